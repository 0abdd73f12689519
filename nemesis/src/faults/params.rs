//! The parameters of faults, such as the percentage of packets to drop, the offset of a clock, or the file to
//! corrupt.
//!
//! The value of a parameter is either a word or an integer. The unit of an integer is part of the parameter's
//! name. If the user does not set a parameter, its value is drawn together with the schedule. The plan
//! contains the values of all parameters, so that a run can be inspected, repeated and shrunk.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use rand::RngExt;

use crate::Rng;

/// A parameter of a fault.
#[derive(Clone, Copy, Debug)]
pub struct Param {
    /// The name, which includes the unit: `delay_ms`, `percent`.
    pub name: &'static str,
    /// What the parameter controls, as one line for `harness list`.
    pub about: &'static str,
    /// The possible values.
    pub range: Range,
}

type Words = &'static [&'static str];

/// The possible values of a parameter.
#[derive(Clone, Copy, Debug)]
pub enum Range {
    /// An integer.
    Number {
        /// The minimum.
        min: i64,
        /// The maximum.
        max: i64,
        /// If the user does not set the parameter, one of these values is drawn.
        usual: &'static [i64],
    },
    /// An integer from 0 to this maximum. It is never drawn: if the user does not set the parameter, it stays
    /// unset.
    Optional(i64),
    /// One of these words, or any text if there are none. It is never drawn.
    OptionalWord(&'static [&'static str]),
    /// One of these words. If the user does not set the parameter, one of these words is drawn.
    Word(&'static [&'static str]),
    /// One of `words`. If the user does not set the parameter, one of the `usual` words is drawn.
    Choice {
        /// All possible words.
        words: &'static [&'static str],
        /// If the user does not set the parameter, one of these words is drawn.
        usual: &'static [&'static str],
    },
    /// Any text. On the command line, the text cannot contain `:` or `,`. If the user does not set the
    /// parameter, one of these texts is drawn.
    Text(&'static [&'static str]),
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number { min, max, usual } => write!(f, "{min} to {max}; {}", default_value(usual)),
            Self::Optional(max) => write!(f, "0 to {max}; default: 0"),
            Self::OptionalWord([]) => f.write_str("not set by default"),
            Self::OptionalWord(words) => write!(f, "{}; not set by default", words.join(" or ")),
            Self::Word(words) => write!(f, "one of {}", words.join(", ")),
            Self::Choice { words, usual } => {
                write!(f, "one of {}; {}", words.join(", "), default_value(usual))
            }
            Self::Text(usual) => f.write_str(&default_value(usual)),
        }
    }
}

/// Describes the default value: `default: 5`, or `default: one of 5, 10`.
fn default_value<T: ToString>(usual: &[T]) -> String {
    let mut values = usual.iter().map(ToString::to_string).collect::<Vec<_>>();
    // Some values are listed twice, so that they are drawn more often. The description shows each value only
    // once.
    values.dedup();
    let one_of = if values.len() > 1 { "one of " } else { "" };
    format!("default: {one_of}{}", values.join(", "))
}

/// The value of a parameter.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ParamValue {
    Number(i64),
    Word(String),
}

impl fmt::Display for ParamValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Word(word) => f.write_str(word),
        }
    }
}

/// The settings of one injection: a value for each parameter name. As text: `delay_ms=20:order=fifo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Params(BTreeMap<String, ParamValue>);

impl Params {
    /// Whether no parameter is set.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The integer value of a parameter.
    ///
    /// # Panics
    ///
    /// The parameter is not set, or its value is a word.
    pub fn number(&self, name: &str) -> i64 {
        match self.0.get(name) {
            Some(ParamValue::Number(number)) => *number,
            other => {
                panic!("a fault reads only the integer parameters that it declares: {name} is {other:?}")
            }
        }
    }

    /// Like [`number`](Self::number), as a type that the range of the parameter fits into.
    pub(crate) fn get<T: TryFrom<i64>>(&self, name: &str) -> T {
        self.number(name).try_into().ok().expect("the value is within the range of its parameter")
    }

    /// The value of a parameter whose unit is milliseconds.
    pub(crate) fn millis(&self, name: &str) -> Duration {
        Duration::from_millis(self.get(name))
    }

    /// The word that a parameter is set to; `None` if it is not set to a word.
    pub fn optional_word(&self, name: &str) -> Option<&str> {
        if let ParamValue::Word(word) = self.0.get(name)? { Some(word) } else { None }
    }

    /// The word that a parameter is set to.
    ///
    /// # Panics
    ///
    /// The parameter is not set, or its value is a number.
    pub(crate) fn word(&self, name: &str) -> &str {
        self.optional_word(name)
            .unwrap_or_else(|| panic!("a fault reads only the word parameters that it declares: {name}"))
    }

    /// The value of a parameter, if it is set to a number that is not negative.
    pub(crate) fn unsigned(&self, name: &str) -> Option<u64> {
        let Some(ParamValue::Number(number)) = self.0.get(name) else { return None };
        u64::try_from(*number).ok()
    }

    /// Whether a parameter is set to this word.
    pub fn has_word(&self, name: &str, word: &str) -> bool {
        self.optional_word(name) == Some(word)
    }

    /// Sets the parameter `name` to the value that `text` contains. `name` must be one of the `declared`
    /// parameters.
    ///
    /// # Errors
    ///
    /// The name or the value is invalid. The error message contains the valid names or values.
    pub fn set(&mut self, declared: &[Param], name: &str, text: &str) -> Result<(), ParamError> {
        let parameter = find(declared, name)?;
        // A path would swallow the next setting, and then match no file.
        if let Some(next) = declared.iter().find(|next| text.contains(&format!(",{}=", next.name))) {
            return Err(ParamError::Comma(next.name));
        }
        self.0.insert(name.to_owned(), parameter.parse(text)?);
        Ok(())
    }

    /// Sets a numeric parameter to the value in its range that is closest to `wanted`.
    pub(crate) fn set_nearest(&mut self, declared: &[Param], name: &str, wanted: u64) {
        if let Ok(Some([min, max])) = find(declared, name).map(Param::limits) {
            self.0.insert(name.to_owned(), ParamValue::Number(wanted.cast_signed().clamp(min, max)));
        }
    }

    /// Returns these settings, with a random value for each `declared` parameter that is not set.
    #[must_use]
    pub fn complete(&self, declared: &[Param], rng: &mut Rng) -> Self {
        let all = declared.iter().filter_map(|parameter| {
            // A random value is drawn even if the parameter is already set. So setting one parameter does not
            // change the random values of the other parameters.
            let drawn = parameter.draw(rng);
            Some((parameter.name.to_owned(), self.0.get(parameter.name).cloned().or(drawn)?))
        });
        Self(all.collect())
    }
}

impl fmt::Display for Params {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = self.0.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>();
        f.write_str(&settings.join(":"))
    }
}

impl Param {
    pub(super) const fn new(name: &'static str, range: Range) -> Self {
        Self { name, about: "", range }
    }

    pub(super) const fn number(name: &'static str, [min, max]: [i64; 2], usual: &'static [i64]) -> Self {
        Self::new(name, Range::Number { min, max, usual })
    }

    pub(super) const fn choice(name: &'static str, words: Words, usual: Words) -> Self {
        Self::new(name, Range::Choice { words, usual })
    }

    pub(super) const fn word(name: &'static str, words: Words) -> Self {
        Self::new(name, Range::Word(words))
    }

    pub(super) const fn about(self, about: &'static str) -> Self {
        Self { about, ..self }
    }

    /// The least and the greatest value, if the parameter is a number.
    fn limits(&self) -> Option<[i64; 2]> {
        match self.range {
            Range::Number { min, max, .. } => Some([min, max]),
            Range::Optional(max) => Some([0, max]),
            _ => None,
        }
    }

    fn parse(&self, text: &str) -> Result<ParamValue, ParamError> {
        let refuse = |accepted| Err(ParamError::Value { name: self.name, value: text.to_owned(), accepted });
        if let Some([min, max]) = self.limits() {
            return match text.parse() {
                Ok(number) if (min..=max).contains(&number) => Ok(ParamValue::Number(number)),
                Ok(_) => refuse(format!("in the range {min} to {max}")),
                Err(_) => refuse("an integer".to_owned()),
            };
        }
        match self.range {
            Range::Word(words) | Range::Choice { words, .. } | Range::OptionalWord(words @ [_, ..])
                if !words.contains(&text) =>
            {
                refuse(format!("one of {}", words.join(", ")))
            }
            _ if text.is_empty() || text.contains(char::is_whitespace) => refuse("one word".to_owned()),
            _ => Ok(ParamValue::Word(text.to_owned())),
        }
    }

    fn draw(&self, rng: &mut Rng) -> Option<ParamValue> {
        Some(match self.range {
            Range::Optional(_) | Range::OptionalWord(_) => return None,
            Range::Number { usual, .. } => ParamValue::Number(usual[rng.random_range(0..usual.len())]),
            Range::Word(words) | Range::Choice { usual: words, .. } | Range::Text(words) => {
                ParamValue::Word(words[rng.random_range(0..words.len())].to_owned())
            }
        })
    }
}

/// Why a setting of a fault is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ParamError {
    #[error("it has no parameters, so `{0}` cannot be set")]
    None(String),
    #[error("it has no parameter `{0}`; its parameters are {known}", known = .1.join(", "))]
    Unknown(String, Vec<&'static str>),
    #[error("{name}: `{value}` is not {accepted}")]
    Value { name: &'static str, value: String, accepted: String },
    #[error("{0} cannot be such a range or time")]
    Kind(&'static str),
    #[error("write `:` instead of the comma before `{0}`")]
    Comma(&'static str),
}

/// Checks that a parameter can be any number between two `ends`, or without them, a time.
pub(crate) fn check_range(declared: &[Param], name: &str, ends: Option<[i64; 2]>) -> Result<(), ParamError> {
    let parameter = find(declared, name)?;
    if parameter.limits().is_none() || (ends.is_none() && !name.ends_with("_ms")) {
        return Err(ParamError::Kind(parameter.name));
    }
    for end in ends.into_iter().flatten() {
        parameter.parse(&end.to_string())?;
    }
    Ok(())
}

fn find<'a>(declared: &'a [Param], name: &str) -> Result<&'a Param, ParamError> {
    declared.iter().find(|parameter| parameter.name == name).ok_or_else(|| match declared {
        [] => ParamError::None(name.to_owned()),
        _ => ParamError::Unknown(name.to_owned(), declared.iter().map(|parameter| parameter.name).collect()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARAMS: &[Param] = &[
        Param { name: "percent", about: "", range: Range::Number { min: 1, max: 100, usual: &[5, 20] } },
        Param { name: "clock", about: "", range: Range::Word(&["realtime", "monotonic"]) },
        Param { name: "path", about: "", range: Range::Text(&["*"]) },
    ];

    fn set(text: &[(&str, &str)]) -> Result<Params, String> {
        let mut params = Params::default();
        text.iter()
            .try_for_each(|(name, value)| params.set(PARAMS, name, value))
            .map_err(|error| error.to_string())?;
        Ok(params)
    }

    #[test]
    fn given_settings_are_kept_and_the_others_are_drawn() {
        let given = set(&[("percent", "42")]).expect("in range");
        let all = given.complete(PARAMS, &mut Rng::new(1, 1));
        assert_eq!(all.number("percent"), 42);
        assert!(["realtime", "monotonic"].contains(&all.word("clock")));

        let others = Params::default().complete(PARAMS, &mut Rng::new(1, 1));
        assert_eq!(others.word("clock"), all.word("clock"), "setting one parameter does not change another");
    }

    #[test]
    fn a_value_does_not_swallow_a_setting_that_follows_a_comma() {
        let error = set(&[("path", "log,percent=5")]).expect_err("two settings");
        assert_eq!(error, "write `:` instead of the comma before `percent`");
        assert_eq!(set(&[("path", "a,b=c")]).expect("a file name").word("path"), "a,b=c");
    }

    #[test]
    fn an_error_names_the_parameter_and_its_valid_values() {
        assert_eq!(set(&[("percent", "x")]).expect_err("no number"), "percent: `x` is not an integer");
        assert_eq!(
            set(&[("percent", "0")]).expect_err("too small"),
            "percent: `0` is not in the range 1 to 100"
        );
        assert_eq!(
            set(&[("clock", "x")]).expect_err("no word"),
            "clock: `x` is not one of realtime, monotonic"
        );
        let unknown = set(&[("pct", "1")]).expect_err("no such parameter");
        assert_eq!(unknown, "it has no parameter `pct`; its parameters are percent, clock, path");
    }

    #[test]
    fn settings_are_written_as_on_the_command_line() {
        let params = set(&[("percent", "20"), ("path", "*.wal")]).expect("in range");

        assert_eq!(params.to_string(), "path=*.wal:percent=20");
    }
}
