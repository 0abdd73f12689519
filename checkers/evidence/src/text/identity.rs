//! Normalizes a crash's message and location, so that every occurrence of one bug looks the same.

/// The words of a longer text are usually data, such as a dump of the state. Its end is kept too, because it
/// has the place.
const WORDS_MAX: usize = 30;
const LAST_WORDS: usize = 4;

/// Removes what differs between runs, nodes, builds and machines: numbers, identifiers, addresses and
/// directories.
///
/// ```
/// use evidence::text::identity;
///
/// assert_eq!(identity("n2 lacks entries [7 8] at /ci/src/log.rs:12:5"), "N lacks entries [N] at log.rs:N");
/// ```
pub fn identity(text: &str) -> String {
    let words = text.split_whitespace().map(without_directory).collect::<Vec<_>>();
    let masked = without_numbers(&words.join(" "));
    let mut words = masked.split(' ').collect::<Vec<_>>();
    if words.len() > WORDS_MAX {
        words.splice(WORDS_MAX - LAST_WORDS..words.len() - LAST_WORDS, ["…"]);
    }
    words.join(" ")
}

/// Shortens an absolute path to its file name. A relative path is the same on all machines.
fn without_directory(word: &str) -> String {
    match (word.find('/'), word.rfind('/')) {
        (Some(first), Some(last)) if !word[..first].ends_with(char::is_alphanumeric) => {
            [&word[..first], &word[last + 1..]].concat()
        }
        _ => word.to_owned(),
    }
}

/// Replaces each number by `N`. A list of numbers, an address or a time becomes a single `N`, because its
/// length varies.
fn without_numbers(text: &str) -> String {
    let characters = text.chars().collect::<Vec<_>>();
    let mut result = String::new();
    let mut after_number = None;

    for token in characters.chunk_by(|one, other| one.is_alphanumeric() == other.is_alphanumeric()) {
        let token: String = token.iter().collect();
        let name = token.trim_end_matches(|character: char| character.is_ascii_digit());
        let is_hexadecimal = name.chars().all(|character| character.is_ascii_hexdigit());
        // A group of a UUID may happen to have no digit.
        let continues_number = after_number.is_some_and(|end| &result[end..] == "-");
        let is_number = token.contains(|character: char| character.is_ascii_digit())
            || (is_hexadecimal && (token.len() >= 8 || continues_number));

        if !is_number {
            result += &token;
        } else if name.len() > 3 && !is_hexadecimal && name.chars().all(char::is_alphabetic) {
            // `node3` and `applyV2` keep their names.
            result += &format!("{name}N");
        } else {
            match after_number {
                Some(end) if result[end..].chars().all(|character| " ,.:-/".contains(character)) => {
                    result.truncate(end);
                }
                _ => result = format!("{}N", result.trim_end_matches('-')),
            }
            after_number = Some(result.len());
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::identity;

    #[test]
    fn only_the_words_of_a_message_distinguish_it() {
        for (one, other) in [
            ("id 0a1b2c3d-beef-4123", "id 0a1b2c3d-1234-4123"),
            ("member 8e9e05c52164694d is at -1", "member abcdefab is at 20"),
            ("node1 (10.0.0.1:2380) has voters [1, 2]", "node12 (10.0.0.12:2380) has voters [1, 2, 3]"),
            ("open \"/ci/run-7/n1/wal\" after 1.5s", "open \"/home/me/n2/wal\" after 20ms"),
        ] {
            assert_eq!(identity(one), identity(other));
        }
        assert_ne!(identity("at applyV2"), identity("at readV2"));
        assert_ne!(identity("at src/log/mod.rs:1"), identity("at src/net/mod.rs:1"));
    }
}
