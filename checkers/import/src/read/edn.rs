//! Reads EDN and JSON, as far as histories use them.
//!
//! The reader returns one value (a *form*) after the other, and stores collections in [`Forms`]. It
//! counts the lines, so that errors can name theirs. The nesting depth of forms is limited, so no input can
//! overflow the stack. Tags are ignored: `#jepsen.history.Op{…}` is read as the map that follows the tag.
//!
//! JSON differs from EDN only in the colon between key and value and in the names of a few atoms. So the same
//! reader reads both notations, and the rest of the crate needs only one type of value.

use std::borrow::Cow;

use evidence::history::Edn;

use super::forms::{Collection, Forms, Item, Node};

/// The error for a text that is not valid EDN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Unreadable {
    /// The line where the error was detected.
    pub(crate) line: usize,
    pub(crate) problem: String,
    /// The line on which the unfinished form begins, if the text ended inside a form.
    pub(crate) unfinished_since: Option<usize>,
}

/// The maximum nesting depth of forms. Histories need far fewer levels, and the stack has room for far more.
const DEPTH_MAX: usize = 64;

/// The notation of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Notation {
    Edn,
    Json,
}

impl Notation {
    /// Returns the name of the notation, for messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Notation::Edn => "EDN",
            Notation::Json => "JSON",
        }
    }
}

/// A reader that returns one value after the other.
pub(crate) struct EdnReader<'a> {
    rest: &'a str,
    line: usize,
    notation: Notation,
}

impl<'a> EdnReader<'a> {
    pub(crate) fn new(text: &'a str, notation: Notation) -> EdnReader<'a> {
        EdnReader::at_line(text, notation, 1)
    }

    /// Creates a reader for a later part of a text, which begins on the given line.
    pub(crate) fn at_line(rest: &'a str, notation: Notation, line: usize) -> EdnReader<'a> {
        EdnReader { rest, line, notation }
    }

    /// Returns the next form of a map or a sequence.
    #[inline]
    pub(crate) fn item(&mut self, forms: &mut Forms) -> Result<Item<'a>, Unreadable> {
        self.skip_blank(1)?;
        self.inner_form(forms, 1)
    }

    /// Stores the next form of a map or a sequence.
    pub(crate) fn node(&mut self, forms: &mut Forms) -> Result<Node, Unreadable> {
        self.item(forms).map(|item| forms.add(&item))
    }

    /// Reads past the next form of a map or a sequence.
    pub(crate) fn skip_item(&mut self) -> Result<(), Unreadable> {
        self.item(&mut Forms::default()).map(drop)
    }

    /// Reads a form that begins at once. Numbers, keywords and strings are the most frequent ones.
    #[inline(always)]
    fn inner_form(&mut self, forms: &mut Forms, depth: usize) -> Result<Item<'a>, Unreadable> {
        if let Some(number) = self.small_number() {
            return Ok(Item::Integer(number.into()));
        }
        match self.rest.as_bytes().first() {
            Some(b':') if depth <= DEPTH_MAX => Ok(Item::Keyword(self.keyword())),
            Some(b'"') if depth <= DEPTH_MAX => self.text().map(Item::Text),
            _ => self.form(forms, depth),
        }
    }

    /// Reads at most 18 digits before a space, a comma or a closing bracket.
    #[inline(always)]
    fn small_number(&mut self) -> Option<u64> {
        let mut number = 0_u64;
        for (length, byte) in self.rest.bytes().enumerate().take(19) {
            match byte {
                b'0'..=b'9' => number = number.wrapping_mul(10).wrapping_add((byte - b'0').into()),
                b' ' | b',' | b']' | b'}' if length > 0 => {
                    self.rest = &self.rest[length..];
                    return Some(number);
                }
                _ => break,
            }
        }
        None
    }

    /// Returns the next key of a map as a name, or `None` after the brace that closes the map.
    #[inline]
    pub(crate) fn key(&mut self) -> Result<Option<Cow<'a, str>>, Unreadable> {
        if self.accept('}')? {
            return Ok(None);
        }
        let name = match self.rest.as_bytes().first() {
            Some(b':') => self.keyword().into(),
            Some(b'"') => self.text()?,
            _ => self.inner_tree()?.name().into(),
        };
        if self.accept('}')? {
            return Err(self.unreadable(format!("the map has a key `:{name}` without a value")));
        }
        Ok(Some(name))
    }

    /// Returns the next form of a map or a sequence as a tree, for rare values and for messages.
    pub(crate) fn inner_tree(&mut self) -> Result<Edn, Unreadable> {
        self.tree(1)
    }

    fn tree(&mut self, depth: usize) -> Result<Edn, Unreadable> {
        let mut forms = Forms::default();
        Ok(self.form(&mut forms, depth)?.into_edn(&forms))
    }

    /// Returns the next form and the line on which it begins; `None` at the end of the text.
    pub(crate) fn next_form(&mut self) -> Result<Option<(usize, Edn)>, Unreadable> {
        self.skip_blank(0)?;
        let line = self.line;
        if self.rest.is_empty() {
            return Ok(None);
        }
        self.tree(0)
            .map(|form| Some((line, form)))
            .map_err(|error| Unreadable { unfinished_since: error.unfinished_since.map(|_| line), ..error })
    }

    /// Consumes the expected character if it comes next. Returns whether the character was consumed.
    #[inline]
    pub(crate) fn accept(&mut self, expected: char) -> Result<bool, Unreadable> {
        self.closes(expected, 0)
    }

    /// Consumes a tag if it comes next. A tag has no meaning, neither before a vector nor before an event.
    pub(crate) fn skip_tag(&mut self) -> Result<(), Unreadable> {
        self.skip_blank(0)?;
        if self.rest.starts_with('#') && !self.rest.starts_with("#{") {
            self.advance();
            self.token();
        }
        Ok(())
    }

    /// Consumes the opening bracket of a vector or list if it comes next, with the tag before it. Returns the
    /// matching closing bracket.
    pub(crate) fn open(&mut self) -> Result<Option<char>, Unreadable> {
        self.skip_tag()?;
        for (bracket, closing) in [('[', ']'), ('(', ')')] {
            if self.accept(bracket)? {
                return Ok(Some(closing));
            }
        }
        Ok(None)
    }

    #[inline(always)]
    fn closes(&mut self, expected: char, depth: usize) -> Result<bool, Unreadable> {
        self.skip_blank(depth)?;
        let found = self.rest.starts_with(expected);
        if found {
            self.rest = &self.rest[expected.len_utf8()..];
        }
        Ok(found)
    }

    /// Returns whether only whitespace and comments are left.
    pub(crate) fn at_end(&mut self) -> Result<bool, Unreadable> {
        self.skip_blank(0)?;
        Ok(self.rest.is_empty())
    }

    /// Returns the text that has not been read yet.
    pub(crate) fn rest(&self) -> &'a str {
        self.rest
    }

    /// Returns the line of the next character.
    pub(crate) fn line(&self) -> usize {
        self.line
    }

    fn form(&mut self, forms: &mut Forms, depth: usize) -> Result<Item<'a>, Unreadable> {
        if depth > DEPTH_MAX {
            return Err(self.unreadable(format!("nested deeper than {DEPTH_MAX} levels")));
        }

        self.skip_blank(depth)?;
        let Some(first) = self.rest.chars().next() else { return Err(self.unfinished()) };
        match first {
            '(' => self.collection(forms, Collection::Sequence, ')', depth),
            '[' => self.collection(forms, Collection::Sequence, ']', depth),
            '{' => self.collection(forms, Collection::Map, '}', depth),
            '"' => self.text().map(Item::Text),
            ':' => Ok(Item::Keyword(self.keyword())),
            '\\' => self.character(),
            '#' if self.rest.starts_with("#{") => {
                self.advance();
                self.collection(forms, Collection::Set, '}', depth)
            }
            // Infinity and numbers that are not a number: `##Inf`, `##NaN`.
            '#' if self.rest.starts_with("##") => {
                self.rest = &self.rest[2..];
                Ok(Item::Symbol(format!("##{}", self.token()).into()))
            }
            // A regular expression.
            '#' if self.rest.starts_with("#\"") => {
                self.advance();
                Ok(Item::Text(self.raw_text()?.into()))
            }
            // Metadata, which describes the form after it.
            '^' => {
                self.advance();
                self.tree(depth + 1)?;
                self.form(forms, depth + 1)
            }
            '#' => {
                self.advance();
                let tag = self.token();
                if tag.is_empty() {
                    return Err(self.unreadable("a `#` without a tag".to_owned()));
                }
                self.form(forms, depth + 1)
            }
            ')' | ']' | '}' => Err(self.unreadable(format!("`{first}` has no matching opening bracket"))),
            _ => self.atom(),
        }
    }

    fn collection(
        &mut self,
        forms: &mut Forms,
        kind: Collection,
        close: char,
        depth: usize,
    ) -> Result<Item<'a>, Unreadable> {
        self.advance();
        let start = forms.unfinished.len();
        while !self.closes(close, depth)? {
            let item = self.inner_form(forms, depth + 1)?;
            let node = forms.add(&item);
            forms.unfinished.push(node);
        }

        if kind == Collection::Map
            && let [key] = forms.unfinished[start..].as_chunks::<2>().1
        {
            let key = forms.get(*key).to_edn();
            return Err(self.unreadable(format!("the map has a key `{key}` without a value")));
        }
        Ok(Item::Collection(forms.finish(kind, start)))
    }

    /// Reads a string. Most strings have no escape, and need no copy.
    #[inline]
    fn text(&mut self) -> Result<Cow<'a, str>, Unreadable> {
        self.rest = &self.rest[1..];
        let plain = self.plain_text();
        match self.rest.strip_prefix('"') {
            Some(rest) => {
                self.rest = rest;
                Ok(plain.into())
            }
            None => self.rest_of_text(plain.to_owned()).map(Cow::Owned),
        }
    }

    /// Consumes the part of a string before the next quotation mark, backslash or line break.
    #[inline]
    fn plain_text(&mut self) -> &'a str {
        let end = memchr::memchr3(b'"', b'\\', b'\n', self.rest.as_bytes());
        let plain;
        (plain, self.rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        plain
    }

    fn rest_of_text(&mut self, mut text: String) -> Result<String, Unreadable> {
        loop {
            match self.advance().ok_or_else(|| self.unfinished())? {
                '"' => return Ok(text),
                '\\' => match self.advance().ok_or_else(|| self.unfinished())? {
                    'n' => text.push('\n'),
                    't' => text.push('\t'),
                    'r' => text.push('\r'),
                    'b' => text.push('\u{8}'),
                    'f' => text.push('\u{c}'),
                    'u' => text.push(self.code_point()?),
                    same @ ('"' | '\\' | '\'' | '/') => text.push(same),
                    other => return Err(self.unreadable(format!("`\\{other}` is not an escape"))),
                },
                other => text.push(other),
            }
            text.push_str(self.plain_text());
        }
    }

    /// Reads a string in which a backslash has no meaning, except before a quotation mark.
    fn raw_text(&mut self) -> Result<String, Unreadable> {
        self.advance();
        let mut text = String::new();
        loop {
            match self.advance().ok_or_else(|| self.unfinished())? {
                '"' => return Ok(text),
                '\\' => {
                    text.push('\\');
                    text.push(self.advance().ok_or_else(|| self.unfinished())?);
                }
                other => text.push(other),
            }
        }
    }

    fn code_point(&mut self) -> Result<char, Unreadable> {
        let first = self.code_unit()?;
        // A character beyond U+FFFF is written as two code units.
        if (0xd800..0xdc00).contains(&first) && self.rest.starts_with("\\u") {
            self.rest = &self.rest[2..];
            let second = self.code_unit()?;
            if let Some(Ok(character)) = char::decode_utf16([first, second]).next() {
                return Ok(character);
            }
        }
        char::from_u32(u32::from(first))
            .ok_or_else(|| self.unreadable(format!("`\\u{first:04x}` is not a character")))
    }

    fn code_unit(&mut self) -> Result<u16, Unreadable> {
        let digits: String = self.rest.chars().take(4).collect();
        if digits.chars().count() < 4 {
            return Err(self.unfinished());
        }
        let unit = match u16::from_str_radix(&digits, 16) {
            // Rust accepts a sign here, and EDN does not.
            Ok(unit) if !digits.starts_with('+') => unit,
            _ => return Err(self.unreadable(format!("`\\u{digits}` is not a character"))),
        };
        self.rest = &self.rest[digits.len()..];
        Ok(unit)
    }

    fn character(&mut self) -> Result<Item<'a>, Unreadable> {
        self.advance();
        let first = self.advance().ok_or_else(|| self.unfinished())?;
        // The name of a character can have several letters, as in `\newline` and `\u0041`.
        let name = if first.is_alphanumeric() { self.token() } else { "" };
        Ok(Item::Symbol(format!("\\{first}{name}").into()))
    }

    #[inline]
    fn keyword(&mut self) -> &'a str {
        self.rest = &self.rest[1..];
        self.token()
    }

    fn atom(&mut self) -> Result<Item<'a>, Unreadable> {
        let token = self.token();
        if token.is_empty() {
            let found = self.rest.chars().next().unwrap_or(' ');
            return Err(self.unreadable(format!("unexpected `{found}`")));
        }
        if token == (if self.notation == Notation::Json { "null" } else { "nil" }) {
            return Ok(Item::Nil);
        }

        let number = token.strip_suffix('N').unwrap_or(token);
        // Parsing 128 bits is several times slower.
        Ok(match number.parse::<i64>().map(i128::from).or_else(|_| number.parse()) {
            Ok(number) => Item::Integer(number),
            Err(_) if self.notation == Notation::Json => {
                json_number(token).unwrap_or(Item::Symbol(token.into()))
            }
            Err(_) => Item::Symbol(token.into()),
        })
    }

    /// Consumes and returns the text up to the next whitespace, bracket or other delimiter.
    #[inline]
    fn token(&mut self) -> &'a str {
        let is_json = self.notation == Notation::Json;
        let ends = |character: char| match character {
            ',' | ';' | '"' | '(' | ')' | '[' | ']' | '{' | '}' | '\\' => true,
            ':' => is_json,
            other => other.is_whitespace(),
        };
        // Bytes are several times faster than characters, and most tokens end at one of the first other
        // bytes.
        let plain = self.rest.bytes().take_while(u8::is_ascii_alphanumeric).count();
        let end = match self.rest.as_bytes().get(plain) {
            Some(b' ' | b',' | b']' | b'}') => plain,
            _ => self.rest[plain..].find(ends).map_or(self.rest.len(), |end| plain + end),
        };
        let (token, rest) = self.rest.split_at(end);
        self.rest = rest;
        token
    }

    /// Skips whitespace, separators, comments, and each form that follows `#_`.
    #[inline(always)]
    fn skip_blank(&mut self, depth: usize) -> Result<(), Unreadable> {
        let mut bytes = self.rest.as_bytes();
        let is_form = loop {
            match bytes.first() {
                Some(b' ' | b',') => {}
                Some(b':') if self.notation == Notation::Json => {}
                Some(b'\n') => self.line += 1,
                first => break matches!(first, Some(b'"' | b'0'..=b':' | b'A'..=b'~')),
            }
            bytes = &bytes[1..];
        };
        self.rest = &self.rest[self.rest.len() - bytes.len()..];
        if is_form { Ok(()) } else { self.skip_any_blank(depth) }
    }

    /// The slower part of [`EdnReader::skip_blank`], for everything but the usual separators.
    fn skip_any_blank(&mut self, depth: usize) -> Result<(), Unreadable> {
        loop {
            match self.rest.chars().next() {
                Some(blank) if blank.is_whitespace() || blank == ',' => {
                    self.advance();
                }
                // In JSON, a colon outside a string only separates a key from its value.
                Some(':') if self.notation == Notation::Json => {
                    self.advance();
                }
                Some(';') => {
                    let end = self.rest.find(['\n', '\r']).unwrap_or(self.rest.len());
                    self.rest = &self.rest[end..];
                }
                Some('#') if self.rest.starts_with("#_") => {
                    self.rest = &self.rest[2..];
                    self.tree(depth + 1)?;
                }
                Some(_) | None => return Ok(()),
            }
        }
    }

    fn advance(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        self.line += usize::from(next == '\n');
        Some(next)
    }

    pub(crate) fn unreadable(&self, problem: String) -> Unreadable {
        Unreadable { line: self.line, problem, unfinished_since: None }
    }

    fn unfinished(&self) -> Unreadable {
        let problem = "the text ends inside a form".to_owned();
        Unreadable { line: self.line, problem, unfinished_since: Some(self.line) }
    }
}

/// Reads a number with a fraction or an exponent. JSON has only one type of number, so `34.0` and `3.4e1` are
/// `34`, and `1.50` is `1.5`. It works on the digits, because a float could round two numbers to one.
fn json_number(token: &str) -> Option<Item<'static>> {
    let (mantissa, exponent) = token.split_once(['e', 'E']).unwrap_or((token, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let mut digits: i128 = format!("{whole}{fraction}").parse().ok()?;
    let mut exponent = i64::from(exponent.parse::<i16>().ok()?) - fraction.len() as i64;
    while exponent < 0 && digits % 10 == 0 {
        digits /= 10;
        exponent += 1;
    }

    let places = exponent.unsigned_abs() as usize;
    if exponent >= 0 {
        return Some(Item::Integer(digits.checked_mul(10_i128.checked_pow(places as u32)?)?));
    }
    // The width of a format is limited to 16 bits.
    let shown = digits.unsigned_abs().to_string();
    let padded = "0".repeat((places + 1).saturating_sub(shown.len())) + &shown;
    let (whole, fraction) = padded.split_at(padded.len() - places);
    Some(Item::Symbol(format!("{}{whole}.{fraction}", if digits < 0 { "-" } else { "" }).into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_are_read_with_their_lines() {
        let text = "; a comment\n{:type :ok, :value [1 -2 3N nil \"a\\nb\" sym 1.5 true \\newline]}\n#{1}\n(x)\n#a/b {:k #_ {:no [1]} :v}";
        let mut reader = EdnReader::new(text, Notation::Edn);
        let mut shown = Vec::new();
        while let Some((line, form)) = reader.next_form().expect("EDN") {
            shown.push(format!("{line} {form}"));
        }
        assert_eq!(
            shown,
            [
                "2 {:type :ok, :value [1 -2 3 nil \"a\\nb\" sym 1.5 true \\newline]}",
                "3 [1]",
                "4 [x]",
                "5 {:k :v}"
            ]
        );
    }

    #[test]
    fn sets_and_maps_are_sorted_like_trees() {
        let elements = r#"{:b 1, :a [2]} {:a 3} [1 "b"] [1] b a :b :a "b" "a" 5000000000 7 -5000000000 nil"#;
        let read = |text: String| EdnReader::new(&text, Notation::Edn).inner_tree().expect("EDN");

        let mut sorted = read(format!("[{elements}]")).elements().expect("a vector").to_vec();
        sorted.sort();
        assert_eq!(read(format!("#{{{elements}}}")), Edn::Sequence(sorted));
        assert_eq!(read("{:b 1, :a #{3 -1 2}}".to_owned()).to_string(), "{:a [-1 2 3], :b 1}");
    }

    #[test]
    fn errors_have_a_line() {
        let error = |text: &str| EdnReader::new(text, Notation::Edn).next_form().expect_err(text);
        let problems = [
            ("\n]", 2, "`]` has no matching opening bracket"),
            ("{:a 1\n:b}", 2, "the map has a key `:b` without a value"),
            ("\"\\q\"", 1, "`\\q` is not an escape"),
            ("\"\\ud800\"", 1, "`\\ud800` is not a character"),
            ("# 1", 1, "a `#` without a tag"),
        ];
        for (text, line, problem) in problems {
            let found = error(text);
            assert_eq!((found.line, found.problem.as_str(), found.unfinished_since), (line, problem, None));
        }
        for unfinished in ["[1\n2", "{:a", "\"abc", "#_ [1", "#{", "#tag", "\\", "\"\\u12"] {
            assert!(error(unfinished).unfinished_since.is_some(), "{unfinished}");
        }
    }

    #[test]
    fn nesting_is_limited() {
        for open in ["[", "(", "{:a ", "#{", "#t ", "#_", "#_[", "[#_"] {
            let found = EdnReader::new(&open.repeat(100_000), Notation::Edn).next_form().expect_err(open);
            assert!(found.unfinished_since.is_some() || found.problem.starts_with("nested"), "{found:?}");
        }
    }
}
