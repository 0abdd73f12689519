//! Calculations with whole numbers, such as `nodes / 2 + 1`, and conditions, such as
//! `version >= 3.5 and not joins`.
//!
//! ```text
//! condition = all {"or" all}             sum     = product {("+" | "-") product}
//! all       = test {"and" test}          product = operand {("*" | "/" | "%") operand}
//! test      = ["not"] sum [COMPARE sum]  operand = "(" sum ")" | "-" operand
//!                                                | NAME | NUMBER | VERSION | 'TEXT'
//! ```
//!
//! A text is evaluated while it is parsed. General expression languages do not fit: they read `3.10` as less
//! than `3.9`, and reject `3.5.14`.

use std::cmp::Ordering;
use std::sync::LazyLock;

use evidence::text::ParseError;
use regex::Regex;
use serde::{Deserialize, Serialize};
use winnow::Parser;
use winnow::ascii::space0;
use winnow::combinator::{alt, delimited, opt, preceded, separated_foldl1};
use winnow::token::{one_of, take_till, take_while};

use crate::node::package::numbers;

const NESTING_MAX: usize = 64;

type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Returns the placeholders in a calculation or a condition.
pub(super) fn names(text: &str) -> impl Iterator<Item = &str> {
    static WORD: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"'[^']*'|[a-z_0-9.]+").expect("the pattern is valid"));
    WORD.find_iter(text).map(|word| word.as_str()).filter(|word| is_name(word))
}

fn is_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_lowercase() || c == '_') && !["and", "or", "not"].contains(&word)
}

/// Returns the result; `None` if the calculation is invalid, or if an operand of an operator is not a number.
pub(super) fn calculate(text: &str, value: Lookup<'_>) -> Option<String> {
    if is_too_long(text) {
        return None;
    }
    (|input: &mut &str| sum(input, value)).parse(text).ok()?
}

/// Each parenthesis and each minus sign may cost a level of the parser's stack.
pub(super) fn is_too_long(text: &str) -> bool {
    text.matches(['(', '-']).count() > NESTING_MAX
}

/// Describes a text that [`is_too_long`].
pub(super) fn too_long() -> String {
    format!("it exceeds the limit of {NESTING_MAX} parentheses and minus signs")
}

pub(super) fn is_valid(text: &str) -> bool {
    calculate(text, &|_| Some("1".to_owned())).is_some()
}

fn sum(input: &mut &str, value: Lookup<'_>) -> winnow::Result<Option<String>> {
    let product = separated_foldl1(|input: &mut &str| operand(input, value), one_of(['*', '/', '%']), apply);
    separated_foldl1(product, one_of(['+', '-']), apply).parse_next(input)
}

fn operand(input: &mut &str, value: Lookup<'_>) -> winnow::Result<Option<String>> {
    let word = take_while(1.., ('a'..='z', '0'..='9', '_', '.'));
    let forms = alt((
        delimited('(', |input: &mut &str| sum(input, value), ')'),
        preceded('-', |input: &mut &str| operand(input, value))
            .map(|number| apply(Some("0".to_owned()), '-', number)),
        delimited('\'', take_till(0.., '\''), '\'').map(|text: &str| Some(text.to_owned())),
        word.map(|word| if is_name(word) { value(word) } else { Some(word.to_owned()) }),
    ));
    delimited(space0, forms, space0).parse_next(input)
}

fn apply(left: Option<String>, operator: char, right: Option<String>) -> Option<String> {
    let left: i128 = left?.parse().ok()?;
    let right: i128 = right?.parse().ok()?;
    let result = match operator {
        '+' => left.saturating_add(right),
        '-' => left.saturating_sub(right),
        '*' => left.saturating_mul(right),
        '/' => left.checked_div(right).unwrap_or(0),
        _ => left.checked_rem(right).unwrap_or(0),
    };
    Some(result.to_string())
}

/// Comparisons or placeholders that are joined by `and` and `or`, each with an optional `not`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Condition(pub(crate) String);

impl TryFrom<String> for Condition {
    type Error = ParseError;

    fn try_from(text: String) -> Result<Self, ParseError> {
        if is_too_long(&text) {
            return Err(ParseError(format!("this is not a condition: {}", too_long())));
        }
        match evaluate(&text, &|_| None) {
            Some(_) => Ok(Self(text)),
            None => Err(ParseError(format!(
                "`{text}` is not a condition; write for example `version >= 3.5 and not joins`, or `mode == 'sync'`"
            ))),
        }
    }
}

impl Condition {
    pub(crate) fn holds(&self, value: Lookup<'_>) -> bool {
        evaluate(&self.0, value) == Some(true)
    }
}

/// Returns `None` if the text is not a condition.
fn evaluate(text: &str, value: Lookup<'_>) -> Option<bool> {
    let all = separated_foldl1(|input: &mut &str| test(input, value), "and ", |left, _, right| left && right);
    separated_foldl1(all, "or ", |left, _, right| left || right).parse(text).ok()
}

/// A placeholder alone holds unless it is `false`, 0 or empty. Texts other than numbers and versions have no
/// order.
fn test(input: &mut &str, value: Lookup<'_>) -> winnow::Result<bool> {
    let is_negated = opt((space0, "not ")).parse_next(input)?.is_some();
    let left = sum(input, value)?;
    let Some(operator) = opt(alt(["==", "!=", "<=", ">=", "<", ">"])).parse_next(input)? else {
        return Ok(is_negated != left.is_some_and(|text| !["false", "0", ""].contains(&&*text)));
    };
    let holds =
        left.zip(sum(input, value)?).is_some_and(|(left, right)| match (operator, order(&left, &right)) {
            ("==", _) => left == right,
            ("!=", _) => left != right,
            ("<" | "<=", Some(Ordering::Less))
            | (">" | ">=", Some(Ordering::Greater))
            | ("<=" | ">=", Some(Ordering::Equal)) => true,
            _ => false,
        });
    Ok(holds != is_negated)
}

/// Compares two numbers, or two versions without their suffixes. A missing part of a version is 0.
fn order(left: &str, right: &str) -> Option<Ordering> {
    if let (Ok(left), Ok(right)) = (left.parse::<i128>(), right.parse::<i128>()) {
        return Some(left.cmp(&right));
    }
    let mut left = numbers(left.split(['-', '+']).next()?)?;
    let mut right = numbers(right.split(['-', '+']).next()?)?;
    let parts = left.len().max(right.len());
    left.resize(parts, 0);
    right.resize(parts, 0);
    Some(left.cmp(&right))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(name: &str) -> Option<String> {
        let values = [("nodes", "5"), ("version", "3.5.9"), ("joins", "false"), ("mode", "sync")];
        values.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
    }

    #[test]
    fn products_come_before_sums() {
        let results =
            ["nodes / 2 + 1", "1 + 2 * nodes", "(nodes + 9) / 10", "nodes - 2 - 1", "nodes +", "mode * 2"];
        let results = results.map(|text| calculate(text, &value).unwrap_or_default());
        assert_eq!(results, ["3", "11", "1", "2", "", ""]);
    }

    #[test]
    fn versions_are_compared_by_their_parts() {
        let holds = |text: &str| Condition::try_from(text.to_owned()).expect(text).holds(&value);
        assert!(
            ["version < 3.5.14", "version >= 3.5 and not joins", "mode == 'sync'", "nodes % 2 == 1"]
                .into_iter()
                .all(holds)
        );
        assert!(
            !["version >= 3.5.10", "joins", "unset", "mode != 'sync'", "mode > 1"].into_iter().any(holds)
        );
        for text in [
            "joins and unset or nodes == 5",
            "nodes - 9 < 0",
            "0 > nodes - 9",
            "nodes - 9 > -5",
            "3.5 >= 3.5.0",
            "mode != 'a == b and c'",
        ] {
            assert!(holds(text), "{text}");
        }
        assert!(["a = 1", "a or", ""].iter().all(|text| Condition::try_from((*text).to_owned()).is_err()));
    }
}
