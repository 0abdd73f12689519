//! Calculations with whole numbers, such as `nodes / 2 + 1`, and conditions, such as `version >= 3.5 and not joins`.

use std::cmp::Ordering;
use std::iter::Peekable;
use std::sync::LazyLock;

use regex::Regex;
use serde::{Deserialize, Serialize};

use crate::node::package::numbers;

type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;
type Tokens<'a> = Peekable<std::vec::IntoIter<&'a str>>;

/// The operators, from the lowest to the highest precedence.
const LEVELS: [&[&str]; 2] = [&["+", "-"], &["*", "/", "%"]];
const COMPARISONS: [&str; 6] = ["==", "!=", "<=", ">=", "<", ">"];

fn tokens(text: &str) -> Tokens<'_> {
    static TOKEN: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"'[^']*'|[a-z_0-9.]+|[^ ]").expect("the pattern is valid"));
    TOKEN.find_iter(text).map(|token| token.as_str()).collect::<Vec<_>>().into_iter().peekable()
}

fn is_name(token: &str) -> bool {
    token.starts_with(|c: char| c.is_ascii_lowercase() || c == '_') && !["and", "not"].contains(&token)
}

/// Returns the placeholders in a calculation or a condition.
pub(super) fn names(text: &str) -> impl Iterator<Item = &str> {
    tokens(text).filter(|token| is_name(token))
}

/// Returns the result; `None` if the calculation is invalid, or if an operand of an operator is not a number.
pub(super) fn calculate(text: &str, value: Lookup<'_>) -> Option<String> {
    let mut tokens = tokens(text);
    operand(&mut tokens, 0, value).filter(|_| tokens.next().is_none())
}

pub(super) fn is_valid(text: &str) -> bool {
    calculate(text, &|_| Some("1".to_owned())).is_some()
}

fn operand(tokens: &mut Tokens<'_>, level: usize, value: Lookup<'_>) -> Option<String> {
    let Some(operators) = LEVELS.get(level) else {
        return match tokens.next()? {
            "(" => operand(tokens, 0, value).filter(|_| tokens.next() == Some(")")),
            "-" => Some(operand(tokens, level, value)?.parse::<i128>().ok()?.saturating_neg().to_string()),
            name if is_name(name) => value(name),
            number if number.starts_with(|c: char| c.is_ascii_digit()) => Some(number.to_owned()),
            quoted => Some(quoted.strip_prefix('\'')?.strip_suffix('\'')?.to_owned()),
        };
    };
    let mut result = operand(tokens, level + 1, value)?;
    while let Some(operator) = tokens.next_if(|token| operators.contains(token)) {
        let (left, right) =
            (result.parse::<i128>().ok()?, operand(tokens, level + 1, value)?.parse::<i128>().ok()?);
        let number = match operator {
            "+" => left.saturating_add(right),
            "-" => left.saturating_sub(right),
            "*" => left.saturating_mul(right),
            "/" => left.checked_div(right).unwrap_or(0),
            _ => left.checked_rem(right).unwrap_or(0),
        };
        result = number.to_string();
    }
    Some(result)
}

/// Comparisons or placeholders that are joined by `and`, each with an optional `not`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Condition(pub(crate) String);

fn split_outside_quotes<'a>(text: &'a str, separator: &str) -> Option<(&'a str, &'a str)> {
    let (at, _) =
        text.match_indices(separator).find(|(at, _)| text[..*at].matches('\'').count().is_multiple_of(2))?;
    Some((&text[..at], &text[at + separator.len()..]))
}

/// Returns the parts of a condition that `and` joins.
fn parts(mut text: &str) -> impl Iterator<Item = &str> {
    let mut parts = Vec::new();
    while let Some((part, rest)) = split_outside_quotes(text, " and ") {
        parts.push(part.trim());
        text = rest;
    }
    parts.push(text.trim());
    parts.into_iter()
}

/// Returns the sides of a comparison with its operator. A placeholder alone holds unless it is `false`, 0 or empty.
fn comparison(part: &str) -> (&str, Option<(&str, &str)>) {
    let split =
        COMPARISONS.iter().find_map(|&operator| Some((operator, split_outside_quotes(part, operator)?)));
    split.map_or((part, None), |(operator, (left, right))| (left, Some((operator, right))))
}

impl TryFrom<String> for Condition {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if parts(&text)
            .map(|part| comparison(part.strip_prefix("not ").unwrap_or(part)))
            .all(|(left, right)| is_valid(left) && right.is_none_or(|(_, right)| is_valid(right)))
        {
            return Ok(Self(text));
        }
        Err(format!(
            "`{text}` is not a condition; write for example `version >= 3.5 and not joins`, or `mode == 'sync'`"
        ))
    }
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

impl Condition {
    /// Numbers and versions are compared by their parts, and other texts only for equality.
    pub(crate) fn holds(&self, value: Lookup<'_>) -> bool {
        let holds = |part: &str| {
            let (left, right) = comparison(part);
            let left = calculate(left, value)?;
            let Some((operator, right)) = right else { return Some(!["false", "0", ""].contains(&&*left)) };
            let right = calculate(right, value)?;
            let order = || order(&left, &right);
            Some(match operator {
                "==" => left == right,
                "!=" => left != right,
                "<" => order()?.is_lt(),
                "<=" => order()?.is_le(),
                ">" => order()?.is_gt(),
                _ => order()?.is_ge(),
            })
        };
        parts(&self.0).all(|part| match part.strip_prefix("not ") {
            Some(part) => holds(part) != Some(true),
            None => holds(part) == Some(true),
        })
    }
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
        for text in
            ["nodes - 9 < 0", "0 > nodes - 9", "nodes - 9 > -5", "3.5 >= 3.5.0", "mode != 'a == b and c'"]
        {
            assert!(holds(text), "{text}");
        }
        assert!(["a = 1", "a or b", ""].iter().all(|text| Condition::try_from((*text).to_owned()).is_err()));
    }
}
