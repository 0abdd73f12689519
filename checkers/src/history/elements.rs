//! Formats the elements of a list. A short list is shown element by element, and a long list as ranges of consecutive
//! elements. If there are many ranges, only the first and the last ranges are shown. Workloads write consecutive
//! values, so a gap between two ranges shows a missing element.

use super::Value;

/// The maximum number of elements or ranges that are listed.
const LISTED_MAX: usize = 8;
/// The number of ranges that are shown at the beginning if the ranges in the middle are left out.
const BEGINNING: usize = 3;

/// Formats the elements of a list in brackets, for example `[1 … 36, 38 … 40]`.
pub(crate) fn elements(values: &[Value]) -> String {
    if values.len() <= LISTED_MAX {
        return format!("{values:?}");
    }
    let follows = |a: &Value, b: &Value| a.checked_add(1) == Some(*b);
    let mut listed: Vec<String> = Vec::new();
    for run in values.chunk_by(follows) {
        match run {
            [first, _, .., last] => listed.push(format!("{first} … {last}")),
            few => listed.extend(few.iter().map(ToString::to_string)),
        }
    }
    if listed.len() > LISTED_MAX {
        listed.splice(BEGINNING..listed.len() - (LISTED_MAX - BEGINNING), ["…".to_owned()]);
    }
    format!("[{}]", listed.join(", "))
}

/// Formats the value of a register. A register without a value is shown as `nil`.
pub(crate) fn show(held: Option<Value>) -> String {
    held.map_or_else(|| "nil".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_elements_are_listed_and_many_are_abbreviated() {
        assert_eq!(elements(&[]), "[]");
        assert_eq!(elements(&[1, 2, 3, 4, 5, 6, 7, 8]), "[1, 2, 3, 4, 5, 6, 7, 8]");
        assert_eq!(elements(&[1, 2, 3, 4, 5, 7, 8, 9, 20]), "[1 … 5, 7 … 9, 20]");
        assert_eq!(elements(&[1, 2, 3, 4, 5, 6, 8, 9, 7]), "[1 … 6, 8, 9, 7]");
        let odd: Vec<u64> = (0..40).map(|value| 2 * value).collect();
        assert_eq!(elements(&odd), "[0, 2, 4, …, 70, 72, 74, 76, 78]");
    }
}
