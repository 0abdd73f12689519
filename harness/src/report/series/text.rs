//! The report of a series for the terminal, and as Markdown for the summary of a CI job.

use std::io::stdout;

use evidence::text::plain::one_line;

use super::{Item, Labelled, SeriesReport, Table};
use crate::os::wrap;

/// Without `--verbose`, a failure has this many commands, and the report this many notices.
const COMMANDS_SHOWN: usize = 3;
const NOTICES_SHOWN: usize = 12;

impl SeriesReport<'_> {
    /// The text for the terminal. `directory` has the files of the report.
    pub(crate) fn to_text(&self, directory: &str, verbose: bool) -> String {
        let mut text = String::new();
        // The end of the output is what stays on the screen, so here the details come first.
        if verbose {
            text.extend(self.test_table.iter().map(|table| format!("\n  Tests\n{}", table.to_text())));
            for section in &self.details {
                text += &wrap::for_stream(&format!("\n  {}\n", one_line(&section.title)), stdout());
                text.extend(section.table.iter().map(Table::to_text));
                text.extend(
                    section
                        .items
                        .iter()
                        .map(|item| item.to_text(directory, true, usize::MAX) + &item.story_text()),
                );
            }
        }

        text += &self.verdict_and_failures(directory, verbose);
        text.extend(self.medians.iter().map(|table| format!("\n{}", table.to_text())));
        text.push('\n');
        text.extend(self.promise_lines.iter().map(|(label, rest)| line(label, rest)));

        let shown = if verbose { self.notices.len() } else { self.notices.len().min(NOTICES_SHOWN) };
        text.extend(self.notices[..shown].iter().map(|(label, rest)| line(label, rest)));
        if shown < self.notices.len() {
            text += &line("", &format!("… and {} more in the report", self.notices.len() - shown));
        }

        for (label, rest) in &self.facts {
            text += &if ["explain", "rerun", "retest", "search"].contains(label) {
                unwrapped(label, rest)
            } else {
                line(label, rest)
            };
        }
        text + &unwrapped("report", &format!("{directory}/index.html"))
    }

    fn verdict_and_failures(&self, directory: &str, verbose: bool) -> String {
        let commands = if verbose {
            usize::MAX
        } else if self.is_of_tests {
            1
        } else {
            COMMANDS_SHOWN
        };
        let mut text = format!("\n{}", line(&self.verdict.to_string().to_uppercase(), &self.headline));
        text.extend(
            self.failures.iter().map(|item| format!("\n{}", item.to_text(directory, verbose, commands))),
        );

        let story = |title: &str, item: &Item| format!("\n{}{}", line("story", title), item.story_text());
        let told = self.failures.iter().filter(|item| !item.story.is_empty());
        let (of_tests, others): (Vec<_>, Vec<_>) = told.partition(|item| !item.story_title.is_empty());
        // One bug fails many tests, so the shortest story stands for all.
        let of_test =
            of_tests.iter().min_by_key(|item| item.story.len()).map(|item| story(&item.story_title, item));
        if self.is_of_tests && others.is_empty() {
            return text + &of_test.unwrap_or_default();
        }

        // Several stories would push the verdict off the screen, so they precede it.
        others.iter().map(|item| story(&item.title, item)).chain(of_test).chain([text]).collect()
    }

    pub(crate) fn to_markdown(&self) -> String {
        let labelled = |(label, rest): &Labelled| match *label {
            "" => format!("  - {}\n", escaped(rest)),
            _ => format!("- **{label}** {}\n", escaped(rest)),
        };
        let mut blocks =
            vec![format!("# {}: {}\n", self.verdict.to_string().to_uppercase(), escaped(&self.headline))];
        blocks.extend(self.failures.iter().map(Item::to_markdown));
        blocks.extend(self.medians.iter().map(Table::to_markdown));
        blocks
            .push(self.promise_lines.iter().chain(&self.notices).chain(&self.facts).map(labelled).collect());
        blocks.push("<details><summary>Details</summary>\n".to_owned());
        blocks.extend(self.test_table.iter().map(|table| format!("## Tests\n\n{}", table.to_markdown())));
        for section in &self.details {
            blocks.push(format!("## {}\n", escaped(&section.title)));
            blocks.extend(section.table.iter().map(Table::to_markdown));
            blocks.extend(section.items.iter().map(Item::to_markdown));
        }
        blocks.join("\n") + "\n</details>\n"
    }
}

impl Item {
    fn to_text(&self, directory: &str, verbose: bool, commands: usize) -> String {
        let mut text = match self.label() {
            "" => wrap::for_stream(&format!("    {}\n", one_line(&self.title)), stdout()),
            label => line(label, &self.title),
        };
        text.extend(self.lines.iter().map(|rest| line("", rest)));
        if verbose {
            text.extend(self.more.iter().map(|rest| line("", rest)));
        }
        for (purpose, command) in self.commands.iter().take(commands) {
            text += &unwrapped(purpose, command);
        }
        if verbose && let Some(path) = &self.example {
            text += &unwrapped("example", &format!("{directory}/{path}"));
        }
        text
    }

    fn story_text(&self) -> String {
        self.story.iter().map(|event| line("", &event.to_string())).collect()
    }

    fn to_markdown(&self) -> String {
        let label = self.verdict.map(|_| format!("{}: ", self.label())).unwrap_or_default();
        let mut text = format!("**{label}{}**\n\n", escaped(&self.title));
        let story: Vec<_> = self.story.iter().map(ToString::to_string).collect();
        text.extend(
            self.lines.iter().chain(&story).chain(&self.more).map(|line| format!("- {}\n", escaped(line))),
        );
        for (_, command) in &self.commands {
            text += &format!("\n```sh\n{}\n```\n", one_line(command));
        }
        text
    }
}

impl Table {
    fn all_rows(&self) -> impl Iterator<Item = &Vec<String>> {
        [&self.head].into_iter().chain(self.rows.iter().map(|(_, row)| row))
    }

    /// Columns that do not fit the terminal follow as another table, which repeats the first column.
    fn to_text(&self) -> String {
        let space = wrap::width(stdout()).map_or(usize::MAX, |width| width - 2);
        let column = |nth: usize| -> Vec<String> {
            let width = self.all_rows().map(|row| row[nth].chars().count()).max().unwrap_or(0);
            self.all_rows().map(|row| format!("  {:<width$}", row[nth])).collect()
        };
        let mut lines = Vec::new();
        let mut part = column(0);
        for nth in 1..self.head.len() {
            let cells = column(nth);
            if nth > 1 && part[0].chars().count() + cells[0].chars().count() > space {
                lines.extend(std::mem::replace(&mut part, column(0)));
                lines.push(String::new());
            }
            for (line, cell) in part.iter_mut().zip(cells) {
                *line += &cell;
            }
        }
        lines.extend(part.into_iter().chain(self.note.map(|note| format!("  {note}"))));
        let lines = lines.iter().map(|line| format!("  {}", one_line(line)).trim_end().to_owned() + "\n");
        wrap::for_stream(&lines.into_iter().collect::<String>(), stdout())
    }

    fn to_markdown(&self) -> String {
        let line = |row: &Vec<String>| {
            format!("| {} |\n", row.iter().map(|cell| escaped(cell)).collect::<Vec<_>>().join(" | "))
        };
        let mut lines: Vec<_> = self.all_rows().map(line).collect();
        lines.insert(1, format!("|{}\n", "---|".repeat(self.head.len())));
        lines.extend(self.note.map(|note| format!("\n{note}\n")));
        lines.concat()
    }
}

fn line(label: &str, rest: &str) -> String {
    wrap::for_stream(&unwrapped(label, rest), stdout())
}

/// A command or a path stays one line, so that it can be copied.
fn unwrapped(label: &str, rest: &str) -> String {
    format!("  {label:<8} {}\n", one_line(rest))
}

/// Keeps GitHub's Markdown from interpreting any part of a text. A backslash may precede any punctuation
/// (CommonMark, 2.4), but is left out where it is not needed, so that the file stays readable.
fn escaped(text: &str) -> String {
    // Four spaces would begin a block of code.
    let text = one_line(text.trim());
    let mut escaped = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        let before = &text[..at];
        let after = &text[at + character.len_utf8()..];
        let is_special = match character {
            '\\' | '`' | '*' | '[' | '<' | '&' | '|' | '~' | '$' => true,
            '_' => !before.ends_with(char::is_alphanumeric) || !after.starts_with(char::is_alphanumeric),
            // Headings, quotations and lists.
            '#' => before.is_empty() || after.is_empty(),
            '>' => before.is_empty(),
            '+' | '-' => before.is_empty() && after.starts_with([' ', '-']),
            '.' | ')' if before.bytes().all(|byte| byte.is_ascii_digit()) => {
                after.is_empty() || after.starts_with(' ')
            }
            // Links without brackets.
            '.' => before.ends_with("www"),
            ':' => after.starts_with("//"),
            _ => false,
        };
        if is_special {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_in_a_message_stays_text() {
        for (text, expected) in [
            ("`Vec<u8>` in __init__ of a_b", r"\`Vec\<u8>\` in \_\_init\_\_ of a_b"),
            (r"\[a](http://b) &lt; *c* ~d~", r"\\\[a](http\://b) \&lt; \*c\* \~d\~"),
            ("     1. a", r"1\. a"),
            ("# 2.8 s", r"\# 2.8 s"),
        ] {
            assert_eq!(escaped(text), expected);
        }
    }
}
