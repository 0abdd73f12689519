//! Reads Fressian, the binary notation of Clojure in which Jepsen stores tests.
//!
//! Each value begins with a code of one byte. A value that is not a number, a text or a list is a *struct*: a tag and a
//! fixed number of fields. Tags and some values are written only once: later codes refer to them by position. The
//! format is documented at <https://github.com/Datomic/fressian/wiki>.
//!
//! A value becomes the same [`Edn`] as its EDN text. So most tags are ignored: a set, an atom or an instant becomes the
//! value that the tag contains. Binary data become a symbol with hexadecimal digits.
//!
//! The data can be damaged. So the lengths in the data never determine how much memory is reserved, and there are
//! limits for the nesting depth and for the size of all copies of repeated values.

use std::rc::Rc;

use super::edn::Edn;

/// The maximum nesting depth of values. A map needs two levels.
const DEPTH_MAX: usize = 128;

/// The maximum size of all copies of cached values, per byte of the data. Jepsen caches short names, and each operation
/// refers to a few of them. Without a limit, each cached value could contain the previous one twice.
const COPIED_BYTES_MAX: usize = 64;

/// The code that follows the last element of a list without a length.
const END: u8 = 0xfd;

/// An iterator over the values that follow each other in Fressian data. It ends after the first error.
///
/// If a list is damaged that is not part of another value, the iterator first returns the elements before the damage,
/// and then the error.
pub(super) struct Decoder<'a> {
    data: &'a [u8],
    position: usize,
    /// The offset of the data in the file, for errors.
    offset: usize,
    /// The values that codes refer to by position; `None` while the value is being read.
    cache: Vec<Option<Edn>>,
    /// The tags that codes refer to by position, each with the number of fields.
    tags: Vec<(Rc<str>, usize)>,
    copied_bytes_left: usize,
    damage: Option<String>,
}

impl Iterator for Decoder<'_> {
    type Item = Result<Edn, String>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.damage.is_none() && self.position < self.data.len() {
            match self.value(0) {
                Ok(value) => return Some(Ok(value)),
                Err(damage) => self.damage = Some(damage),
            }
        }
        self.position = self.data.len();
        self.damage.take().map(Err)
    }
}

impl<'a> Decoder<'a> {
    /// `offset` is the offset of the data in the file.
    pub(super) fn new(data: &'a [u8], offset: usize) -> Decoder<'a> {
        Decoder {
            data,
            position: 0,
            offset,
            cache: Vec::new(),
            tags: Vec::new(),
            copied_bytes_left: data.len().saturating_mul(COPIED_BYTES_MAX),
            damage: None,
        }
    }

    /// Enters a map that extends to the end of the data. Then the iterator returns its keys and values in turn. Returns
    /// their number.
    pub(super) fn enter_map(&mut self) -> Result<usize, String> {
        match (self.byte()?, self.byte()?) {
            (0xc0, short @ 0xe4..=0xeb) => Ok(usize::from(short - 0xe4)),
            (0xc0, 0xec) => self.count(),
            _ => Err(format!("byte {}: expected a map in Fressian (0xc0)", self.offset)),
        }
    }

    fn value(&mut self, depth: usize) -> Result<Edn, String> {
        if depth > DEPTH_MAX {
            return Err(self.expected(&format!("at most {DEPTH_MAX} levels of nested values")));
        }
        let code = self.byte()?;
        Ok(match code {
            0x00..=0x7f | 0xf8 | 0xff => Edn::Integer(self.integer(code)?.into()),
            0x80..=0x9f => self.cached(usize::from(code - 0x80), depth)?,
            0xcc => {
                let position = self.count()?;
                self.cached(position, depth)?
            }
            0xcd => {
                let position = self.cache.len();
                self.cache.push(None);
                let value = self.value(depth + 1)?;
                if let Some(place) = self.cache.get_mut(position) {
                    *place = Some(value);
                }
                self.cached(position, depth)?
            }
            0xa0..=0xaf => self.tagged(usize::from(code - 0xa0), depth)?,
            0xf0 => {
                let position = self.count()?;
                self.tagged(position, depth)?
            }
            0xef => {
                let tag = match self.value(depth + 1)? {
                    Edn::Text(tag) => tag,
                    other => other.to_string(),
                };
                let fields = self.count()?;
                self.tags.push((tag.into(), fields));
                self.tagged(self.tags.len() - 1, depth)?
            }
            // Arrays have the form of a list with a length.
            0xb0..=0xb5 | 0xec => {
                let count = self.count()?;
                Edn::Sequence(self.list(Some(count), depth)?)
            }
            0xe4..=0xeb => Edn::Sequence(self.list(Some(usize::from(code - 0xe4)), depth)?),
            0xed | 0xee => Edn::Sequence(self.list(None, depth)?),
            0xc0 => self.fields("map", 1, depth)?,
            // A set, a regular expression, a URI or a date (in milliseconds since 1970).
            0xc1 => self.fields("set", 1, depth)?,
            0xc4 | 0xc5 | 0xc8 => self.fields("", 1, depth)?,
            0xc3 => self.fields("uuid", 1, depth)?,
            0xc6 => self.fields("bigint", 1, depth)?,
            0xc7 => self.fields("bigdec", 2, depth)?,
            0xc9 => self.fields("sym", 2, depth)?,
            0xca => self.fields("key", 2, depth)?,
            0xd0..=0xd9 => {
                let bytes = self.chunks(code, 0xd0)?;
                Edn::Symbol(bytes.iter().fold("0x".to_owned(), |text, byte| text + &format!("{byte:02x}")))
            }
            0xda..=0xe3 => Edn::Text(text(&self.chunks(code, 0xda)?)),
            0xf5 => Edn::Symbol("true".to_owned()),
            0xf6 => Edn::Symbol("false".to_owned()),
            0xf7 => Edn::Nil,
            // Convert the shortest text of the float: as a double, 0.1 would become 0.10000000149011612.
            0xf9 => {
                let float = f32::from_bits(self.big_endian(0, 4)? as u32);
                Edn::Symbol(decimal(float.to_string().parse().expect("the text of a float is a number")))
            }
            0xfa => Edn::Symbol(decimal(f64::from_bits(self.big_endian(0, 8)? as u64))),
            0xfb => Edn::Symbol(decimal(0.0)),
            0xfc => Edn::Symbol(decimal(1.0)),
            0xfe => {
                self.cache.clear();
                self.tags.clear();
                self.value(depth + 1)?
            }
            _ => return Err(self.unexpected(code, "a value")),
        })
    }

    /// Reads the integer that begins with `code`. The codes of short integers contain their highest bits.
    fn integer(&mut self, code: u8) -> Result<i64, String> {
        let (zero, length) = match code {
            0x00..=0x3f => (0x00, 0),
            0x40..=0x5f => (0x50, 1),
            0x60..=0x6f => (0x68, 2),
            0x70..=0x73 => (0x72, 3),
            0x74..=0x77 => (0x76, 4),
            0x78..=0x7b => (0x7a, 5),
            0x7c..=0x7f => (0x7e, 6),
            0xf8 => return self.big_endian(0, 8),
            0xff => return Ok(-1),
            _ => return Err(self.unexpected(code, "an integer")),
        };
        self.big_endian(i64::from(code) - zero, length)
    }

    fn big_endian(&mut self, high: i64, length: usize) -> Result<i64, String> {
        Ok(self.take(length)?.iter().fold(high, |number, byte| number << 8 | i64::from(*byte)))
    }

    /// Reads a length or a position.
    fn count(&mut self) -> Result<usize, String> {
        let code = self.byte()?;
        let count = self.integer(code)?;
        usize::try_from(count).map_err(|_| self.expected(&format!("a length instead of {count}")))
    }

    /// Reads the elements of a list up to its length, or up to [`END`].
    fn list(&mut self, count: Option<usize>, depth: usize) -> Result<Vec<Edn>, String> {
        let mut elements = Vec::new();
        while count.is_none_or(|count| elements.len() < count) {
            if count.is_none() && self.data.get(self.position) == Some(&END) {
                self.position += 1;
                break;
            }
            match self.value(depth + 1) {
                Ok(element) => elements.push(element),
                Err(damage) if depth == 0 => {
                    self.damage = Some(damage);
                    break;
                }
                Err(damage) => return Err(damage),
            }
        }
        Ok(elements)
    }

    fn tagged(&mut self, position: usize, depth: usize) -> Result<Edn, String> {
        let Some((tag, count)) = self.tags.get(position).cloned() else {
            return Err(self.expected(&format!("the position of a tag instead of {position}")));
        };
        self.fields(&tag, count, depth)
    }

    fn fields(&mut self, tag: &str, count: usize, depth: usize) -> Result<Edn, String> {
        let fields: Result<Vec<Edn>, String> = (0..count).map(|_| self.value(depth + 1)).collect();
        Ok(untagged(tag, fields?))
    }

    /// Reads the bytes of a string or of binary data. `short` is the code for zero bytes. The next codes are for 1 to 7
    /// bytes, for a chunk that another chunk follows, and for the last chunk.
    fn chunks(&mut self, mut code: u8, short: u8) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        loop {
            let length = match code.wrapping_sub(short) {
                length @ 0..=7 => length.into(),
                8 | 9 => self.count()?,
                _ => return Err(self.unexpected(code, "the next chunk")),
            };
            bytes.extend_from_slice(self.take(length)?);
            if code != short + 8 {
                return Ok(bytes);
            }
            code = self.byte()?;
        }
    }

    /// Returns a copy of a cached value.
    fn cached(&mut self, position: usize, depth: usize) -> Result<Edn, String> {
        let Some(Some(value)) = self.cache.get(position) else {
            return Err(self.expected(&format!("the position of a cached value instead of {position}")));
        };
        let Some(left) = size(value, depth).and_then(|size| self.copied_bytes_left.checked_sub(size)) else {
            return Err(self.expected("a smaller cached value"));
        };
        self.copied_bytes_left = left;
        Ok(value.clone())
    }

    fn byte(&mut self) -> Result<u8, String> {
        Ok(self.take(1)?[0])
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], String> {
        let Some((taken, _)) = self.data[self.position..].split_at_checked(length) else {
            return Err(self.expected(&format!("a value of length {length}, but the data end earlier")));
        };
        self.position += length;
        Ok(taken)
    }

    /// Returns the error for the code that was read last.
    fn unexpected(&self, code: u8, what: &str) -> String {
        let offset = self.offset + self.position - 1;
        format!("byte {offset}: expected the code of {what} instead of 0x{code:02x}")
    }

    fn expected(&self, what: &str) -> String {
        format!("byte {}: expected {what}", self.offset + self.position)
    }
}

/// Returns the memory that a value needs; `None` if the value at this depth is nested too deeply.
fn size(value: &Edn, depth: usize) -> Option<usize> {
    let content = match value {
        _ if depth > DEPTH_MAX => return None,
        Edn::Nil | Edn::Integer(_) => 0,
        Edn::Text(text) | Edn::Keyword(text) | Edn::Symbol(text) => text.len(),
        Edn::Sequence(values) => {
            values.iter().try_fold(0, |sum, value| Some(sum + size(value, depth + 1)?))?
        }
        Edn::Map(entries) => entries
            .iter()
            .try_fold(0, |sum, (key, value)| Some(sum + size(key, depth + 1)? + size(value, depth + 1)?))?,
    };
    Some(content + size_of::<Edn>())
}

/// Converts a struct to the value of its EDN text. For an unknown tag, this is the only field or the sequence of all
/// fields.
fn untagged(tag: &str, mut fields: Vec<Edn>) -> Edn {
    match (tag, fields.as_mut_slice()) {
        ("map", [Edn::Sequence(list)]) => entries(std::mem::take(list)),
        ("key", [namespace, Edn::Text(name)]) => Edn::Keyword(qualified(namespace, name)),
        ("sym", [namespace, Edn::Text(name)]) => Edn::Symbol(qualified(namespace, name)),
        // The writer writes an empty set as nil.
        ("persistent-hash-set" | "persistent-sorted-set", [Edn::Nil]) => Edn::Sequence(Vec::new()),
        ("set" | "persistent-hash-set" | "persistent-sorted-set", [Edn::Sequence(elements)]) => {
            Edn::set(std::mem::take(elements))
        }
        ("record", [_class, map]) => std::mem::replace(map, Edn::Nil),
        ("jepsen.history.Op", [index, time, kind, process, function, value, extra]) => {
            let names =
                ["index", "time", "type", "process", "f", "value"].map(|name| Edn::Keyword(name.to_owned()));
            let values =
                [index, time, kind, process, function, value].map(|field| std::mem::replace(field, Edn::Nil));
            let mut entries: Vec<(Edn, Edn)> = names.into_iter().zip(values).collect();
            if let Edn::Map(extra) = extra {
                entries.append(extra);
            }
            Edn::Map(entries)
        }
        ("uuid", [Edn::Symbol(hex)]) if hex.len() == 34 && hex.is_ascii() => {
            let parts = [&hex[2..10], &hex[10..14], &hex[14..18], &hex[18..22], &hex[22..]];
            Edn::Text(parts.join("-"))
        }
        ("bigint", [Edn::Symbol(hex)]) if signed(hex).is_some() => signed(hex).map_or(Edn::Nil, Edn::Integer),
        // The same number as in the EDN text, but always with an exponent.
        ("bigdec", [Edn::Symbol(hex), Edn::Integer(scale)]) => {
            let digits = signed(hex).map_or_else(|| hex.clone(), |number| number.to_string());
            Edn::Symbol(format!("{digits}E{}M", scale.wrapping_neg()))
        }
        ("ratio", [Edn::Integer(numerator), Edn::Integer(denominator)]) => {
            Edn::Symbol(format!("{numerator}/{denominator}"))
        }
        ("char", [Edn::Integer(code)]) => {
            let character = u32::try_from(*code).ok().and_then(char::from_u32);
            Edn::Symbol(match character.unwrap_or(char::REPLACEMENT_CHARACTER) {
                '\n' => "\\newline".to_owned(),
                '\r' => "\\return".to_owned(),
                '\t' => "\\tab".to_owned(),
                ' ' => "\\space".to_owned(),
                other => format!("\\{other}"),
            })
        }
        (_, [_]) => fields.remove(0),
        _ => Edn::Sequence(fields),
    }
}

/// Converts a list of keys and values in turn to a map. A key without a value is left out.
pub(super) fn entries(list: Vec<Edn>) -> Edn {
    let mut list = list.into_iter();
    Edn::Map(std::iter::from_fn(|| list.next().zip(list.next())).collect())
}

fn qualified(namespace: &Edn, name: &mut String) -> String {
    match namespace {
        Edn::Text(namespace) => format!("{namespace}/{name}"),
        _ => std::mem::take(name),
    }
}

/// Returns the value of a signed integer with up to 16 bytes, the highest first.
fn signed(hex: &str) -> Option<i128> {
    let digits = hex.strip_prefix("0x")?;
    let unused_bits = 128_usize.checked_sub(digits.len() * 4)?;
    let number = u128::from_str_radix(digits, 16).ok()?;
    Some((number << unused_bits) as i128 >> unused_bits)
}

/// Decodes a string. Fressian encodes the two UTF-16 code units of an emoji separately, which is not valid UTF-8.
fn text(bytes: &[u8]) -> String {
    if let Ok(text) = std::str::from_utf8(bytes) {
        return text.to_owned();
    }
    let mut units = Vec::new();
    let mut rest = bytes.iter().map(|byte| u16::from(*byte));
    while let Some(first) = rest.next() {
        let mut next = || rest.next().unwrap_or(0) & 0x3f;
        units.push(match first >> 4 {
            0..=7 => first,
            12 | 13 => (first & 0x1f) << 6 | next(),
            14 => (first & 0x0f) << 12 | next() << 6 | next(),
            _ => char::REPLACEMENT_CHARACTER as u16,
        });
    }
    String::from_utf16_lossy(&units)
}

/// Returns the text of a number as Clojure writes it.
fn decimal(number: f64) -> String {
    let exponent = !(1e-3..1e7).contains(&number.abs()) && number != 0.0;
    match number {
        _ if number.is_nan() => "##NaN".to_owned(),
        _ if number.is_infinite() => if number > 0.0 { "##Inf" } else { "##-Inf" }.to_owned(),
        _ if exponent => {
            let text = format!("{number:E}");
            if text.contains('.') { text } else { text.replace('E', ".0E") }
        }
        _ => format!("{number:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the values as EDN text, and then the error.
    fn read(data: &[u8]) -> Vec<String> {
        Decoder::new(data, 0)
            .map(|value| value.map_or_else(|error| error, |value| value.to_string()))
            .collect()
    }

    #[test]
    fn numbers_have_the_text_of_clojure() {
        let numbers: [(&[u8], &str); 20] = [
            (b"\x00", "0"),
            (b"\x3f", "63"),
            (b"\xff", "-1"),
            (b"\x50\x40", "64"),
            (b"\x4f\xfe", "-2"),
            (b"\x69\x11\x70", "70000"),
            (b"\x67\xef\xff", "-4097"),
            (b"\x73\x00\x00\x00", "16777216"),
            (b"\x77\x00\x00\x00\x01", "4294967297"),
            (b"\x79\xff\xff\xff\xff\xff", "-1"),
            (b"\x7f\x00\x00\x00\x00\x00\x00", "281474976710656"),
            (b"\xf8\x80\x00\x00\x00\x00\x00\x00\x00", "-9223372036854775808"),
            (b"\xf9\x3d\xcc\xcc\xcd", "0.1"),
            (b"\xfa\x3f\xf8\x00\x00\x00\x00\x00\x00", "1.5"),
            (b"\xfa\x42\x02\xa0\x5f\x20\x00\x00\x00", "1.0E10"),
            (b"\xfb", "0.0"),
            (b"\xc6\xd2\xff\x00", "-256"),
            (b"\xc6\xd9\x11\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0", "0x0100000000000000000000000000000000"),
            (b"\xc7\xd1\x0f\x01", "15E-1M"),
            (b"\xef\xdfratio\x02\xc6\xd1\x01\xc6\xd1\x03", "1/3"),
        ];
        for (data, text) in numbers {
            assert_eq!(read(data), [text]);
        }
    }

    #[test]
    fn tags_are_ignored() {
        let values: [(&[u8], &str); 19] = [
            (b"\xf5", "true"),
            (b"\xca\xf7\xdcok", ":ok"),
            (b"\xca\xdbn\xdcok", ":n/ok"),
            (b"\xc9\xf7\xdbs", "s"),
            (b"\xe3\x09history: ", "\"history: \""),
            // The emoji has two UTF-16 code units.
            (b"\xe2\x03\xed\xa0\xbd\xdd\xed\xb8\x80", "\"\u{1f600}\""),
            (b"\xd8\x01\x0a\xd9\x01\xff", "0x0aff"),
            (b"\xec\x02\x01\x02", "[1 2]"),
            (b"\xed\x01\x02\xfd", "[1 2]"),
            (b"\xb3\x02\x01\x02", "[1 2]"),
            (b"\xc0\xe6\x01\x02", "{1 2}"),
            (b"\xc1\xe5\x01", "[1]"),
            (b"\xef\xe3\x13persistent-hash-set\x01\xf7", "[]"),
            (b"\xef\xdeatom\x01\x07", "7"),
            (b"\xef\xe3\x09map-entry\x02\x01\x02", "[1 2]"),
            (b"\xef\xe0record\x02\xc9\xf7\xdbC\xc0\xe6\x01\x02", "{1 2}"),
            (b"\xef\xdechar\x01\x50\xe4", "\\ä"),
            (b"\xef\xdechar\x01\x0a", "\\newline"),
            (
                b"\xc3\xd9\x10\0\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x0d\x0e\x0f",
                "\"00010203-0405-0607-0809-0a0b0c0d0e0f\"",
            ),
        ];
        for (data, text) in values {
            assert_eq!(read(data), [text]);
        }
    }

    #[test]
    fn repeated_values_and_tags_are_found_by_position() {
        assert_eq!(read(b"\xcd\xca\xf7\xcd\xdcok\x80\x81\xcc\x01"), [":ok", ":ok", "\"ok\"", "\"ok\""]);
        assert_eq!(read(b"\xef\xdbt\x02\x01\x02\xa0\x03\x04\xf0\x00\x05\x06"), ["[1 2]", "[3 4]", "[5 6]"]);
        let reset = ["1", "byte 4: expected the position of a cached value instead of 0"];
        assert_eq!(read(b"\xcd\x01\xfe\x80"), reset);
    }

    #[test]
    fn an_operation_is_a_map_with_its_extra_fields() {
        let tag = b"\xef\xe3\x11jepsen.history.Op\x07".as_slice();
        let fields = b"\x00\x05\xca\xf7\xdcok\x01\xca\xf7\xdbf\x02\xc0\xe6\xca\xf7\xdbe\x03";
        assert_eq!(
            read(&[tag, fields].concat()),
            ["{:index 0, :time 5, :type :ok, :process 1, :f :f, :value 2, :e 3}"]
        );
    }

    #[test]
    fn complete_elements_before_the_damage_are_kept() {
        let error = "byte 5: expected the code of a value instead of 0xfd";
        assert_eq!(read(b"\xe8\x01\xe5\x02\x03\xfd\x04"), ["[1 [2] 3]", error]);
        assert_eq!(
            read(b"\x01\xc0\xe8\x01\xfd"),
            ["1", "byte 4: expected the code of a value instead of 0xfd"]
        );
    }

    #[test]
    fn damaged_data_need_little_memory() {
        for nested in [b"\xe5".as_slice(), b"\xc0\xe6", b"\xcd", b"\xfe", b"\xef", b"\xed", b"\xca"] {
            let found = read(&nested.repeat(100_000));
            assert!(found.last().is_some_and(|error| error.contains("at most 128 levels")), "{found:?}");
        }
        let length = b"\xf8\x7f\xff\xff\xff\xff\xff\xff\xff";
        for code in [b"\xec".as_slice(), b"\xb3", b"\xd9", b"\xe3", b"\xe2", b"\xef\xdbt", b"\xcc", b"\xf0"] {
            assert!(read(&[code, length].concat()).last().is_some_and(|error| error.starts_with("byte ")));
        }
        // Each list contains the previous one twice.
        let mut data = b"\xcd\xe6\x00\x00".to_vec();
        for previous in 0x80..0x9f {
            data.extend([0xcd, 0xe6, previous, previous]);
        }
        assert!(read(&data).last().is_some_and(|error| error.contains("a smaller cached value")));
    }
}
