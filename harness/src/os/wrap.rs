//! Breaks long lines between words, at the width of the terminal.

use std::os::fd::AsFd;

use textwrap::{Options, WordSplitter};

/// The column at which the text after a label begins.
const TEXT_COLUMN: usize = 11;
/// A narrower terminal breaks the lines itself.
const WIDTH_MIN: usize = 40;

/// Returns the columns of this stream. Files and pipes get whole lines, unless `COLUMNS` is set.
pub(crate) fn width(stream: impl AsFd) -> Option<usize> {
    let width = terminal_size::terminal_size_of(stream).map(|(width, _)| usize::from(width.0));
    width.or_else(|| std::env::var("COLUMNS").ok()?.parse().ok()).filter(|&width| width >= WIDTH_MIN)
}

/// Wraps the text at the [`width`] of this stream.
pub(crate) fn for_stream(text: &str, stream: impl AsFd) -> String {
    match width(stream) {
        Some(width) => {
            text.split('\n').map(|line| wrap(line, width, TEXT_COLUMN)).collect::<Vec<_>>().join("\n")
        }
        None => text.to_owned(),
    }
}

/// Like [`for_stream`], for text without labels: a line continues two columns further right than it began.
pub(crate) fn prose_for_stream(text: &str, stream: impl AsFd) -> String {
    let Some(width) = width(stream) else { return text.to_owned() };
    let wrapped = text.split('\n').map(|line| wrap(line, width, line.len() - line.trim_start().len() + 2));
    wrapped.into_iter().collect::<Vec<_>>().join("\n")
}

/// Continuations are indented, so quoted text cannot look like a verdict. A long word, such as a path, stays
/// whole.
fn wrap(line: &str, width: usize, indent: usize) -> String {
    // The row of a table continues in its last column, if that leaves enough space.
    let last_column = line.trim_end().rfind("  ").map_or(0, |gap| line[..gap].chars().count() + 2);
    let indent = if (TEXT_COLUMN..=width * 3 / 5).contains(&last_column) { last_column } else { indent };
    if line.chars().count() <= width {
        return line.to_owned();
    }
    // The label stays on the line of the first word, however long that is.
    let start = line.char_indices().take(indent).filter(|(_, character)| *character == ' ').last();
    let (label, text) = line.split_at(start.map_or(0, |(space, _)| space + 1));
    let spaces = " ".repeat(indent);
    let options = Options::new(width).break_words(false).word_splitter(WordSplitter::NoHyphenation);
    textwrap::fill(text, options.initial_indent(label).subsequent_indent(&spaces))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_break_between_words_and_continue_below_the_text() {
        assert_eq!(
            wrap("  ran      one · two three", 20, TEXT_COLUMN),
            "  ran      one · two\n           three"
        );
        assert_eq!(wrap("  report   a/very/long/path", 20, TEXT_COLUMN), "  report   a/very/long/path");
    }
}
