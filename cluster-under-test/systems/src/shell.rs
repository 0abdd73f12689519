//! Quotes words in shell commands, so that the user can copy and paste these commands.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

/// Quotes a word for `sh` and `bash`, if quotes are necessary.
pub fn quoted(word: impl AsRef<OsStr>) -> String {
    let bytes = word.as_ref().as_bytes();
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_./:=,@%+".contains(byte);
    if !bytes.is_empty() && bytes.iter().all(is_plain) {
        return String::from_utf8_lossy(bytes).into_owned();
    }
    match std::str::from_utf8(bytes) {
        Ok(text) if evidence::text::plain::one_line(text) == text && !text.contains('\t') => {
            format!("'{}'", text.replace('\'', r"'\''"))
        }
        // Of all shell quotes, only `$'…'` can represent control characters and invalid UTF-8 as printable
        // text.
        Ok(_) | Err(_) => {
            let escaped = bytes.iter().map(|&byte| match byte {
                b'\'' | b'\\' => format!("\\{}", char::from(byte)),
                b' '..=b'~' => char::from(byte).to_string(),
                _ => format!("\\x{byte:02x}"),
            });
            format!("$'{}'", escaped.collect::<String>())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn bash_parses_every_quoted_word_correctly() {
        let words: [&[u8]; 8] = [
            b"results/latest",
            b"",
            b"my results",
            b"$(id)",
            b"it's",
            "für".as_bytes(),
            b"a\n\x1b[2J'\\",
            b"\xff",
        ];
        for word in words {
            let quoted = quoted(OsStr::from_bytes(word));
            let output = Command::new("bash").args(["-c", &format!("printf %s {quoted}")]).output();
            assert_eq!(output.expect("bash runs").stdout, word, "{quoted}");
            assert!(!quoted.contains(['\n', '\x1b']), "{quoted}");
        }
        assert_eq!(quoted("results/raft-kv@1.0"), "results/raft-kv@1.0");
    }
}
