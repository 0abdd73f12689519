//! A minimal document model for the report of a series, rendered as terminal text, Markdown and HTML.
//!
//! The content is built once, so the three forms agree. It includes text from nodes and files, so the renderers pass it through
//! `one_line`, which keeps line breaks and control characters out of the output.

use std::io;

use checkers::plain::one_line;
use maud::html;

use crate::failures::SeriesVerdict;
use crate::os::wrap;
use crate::report::page::frame::{self, table_head};

const PAGE_STYLE: &str = "h2 { margin-top: 32px; } h3 { margin: 16px 0 0; font-size: 14px; } ul { margin: 4px 0; } \
    .table { overflow-x: auto; } td { font-variant-numeric: tabular-nums; overflow-wrap: normal; } img { max-width: 100%; }";

pub(super) enum ReportBlock {
    /// The verdict, with the result in one sentence.
    Title(SeriesVerdict, String),
    Heading(String),
    Text(String),
    /// The first row has the column headings. In HTML, the verdict of a row selects the style of its second cell.
    Table(Vec<(Option<SeriesVerdict>, Vec<String>)>),
    /// A paragraph about one failure or case: its title, its lines, and the directory of its example run, relative to the
    /// report.
    Item(String, Vec<String>, Option<String>),
    /// The name of an image file beside the report, and its alternative text.
    Picture(String, &'static str),
}

impl ReportBlock {
    /// A table with these column headings.
    pub(super) fn table(head: &[&str], mut rows: Vec<(Option<SeriesVerdict>, Vec<String>)>) -> Self {
        rows.insert(0, (None, head.iter().map(ToString::to_string).collect()));
        Self::Table(rows)
    }
}

/// Formats the blocks for the terminal. Paths begin with `directory`.
pub(super) fn text(blocks: &[ReportBlock], directory: &str) -> String {
    let lines = |block: &ReportBlock| match block {
        ReportBlock::Title(verdict, text) => vec![format!("{:<9}{text}", verdict.to_string().to_uppercase())],
        ReportBlock::Heading(text) => vec![String::new(), text.clone()],
        ReportBlock::Text(text) => vec![text.clone()],
        ReportBlock::Table(rows) => {
            table_lines(rows, wrap::width(io::stdout()).map_or(usize::MAX, |width| width - 2))
        }
        ReportBlock::Item(name, lines, example) => {
            let example = example.iter().map(|path| format!("example: {directory}/{path}"));
            [format!("  {name}")]
                .into_iter()
                .chain(lines.iter().cloned().chain(example).map(|line| format!("    {line}")))
                .collect()
        }
        ReportBlock::Picture(file, _) => vec![format!("  picture: {directory}/{file}")],
    };
    blocks
        .iter()
        .flat_map(lines)
        .map(|line| format!("  {}", one_line(&line)).trim_end().to_owned() + "\n")
        .collect()
}

/// Columns that do not fit into `space` characters follow as a further table, which repeats the first column.
fn table_lines(rows: &[(Option<SeriesVerdict>, Vec<String>)], space: usize) -> Vec<String> {
    let column = |nth: usize| -> Vec<String> {
        let width = rows.iter().map(|(_, row)| row[nth].chars().count()).max().unwrap_or(0);
        rows.iter().map(|(_, row)| format!("  {:<width$}", row[nth])).collect()
    };
    let mut lines = Vec::new();
    let mut part = column(0);
    for nth in 1..rows[0].1.len() {
        let cells = column(nth);
        if nth > 1 && part[0].chars().count() + cells[0].chars().count() > space {
            lines.extend(std::mem::replace(&mut part, column(0)));
            lines.push(String::new());
        }
        for (line, cell) in part.iter_mut().zip(cells) {
            *line += &cell;
        }
    }
    [lines, part].concat()
}

pub(super) fn markdown(blocks: &[ReportBlock]) -> String {
    let plain = |text: &str| one_line(text).replace('|', "\\|").replace('<', "&lt;").replace('[', "\\[");
    let block = |block: &ReportBlock| match block {
        ReportBlock::Title(verdict, text) => {
            format!("# {}: {}\n", verdict.to_string().to_uppercase(), plain(text))
        }
        ReportBlock::Heading(text) => format!("## {}\n", plain(text)),
        ReportBlock::Text(text) => format!("{}\n", plain(text)),
        ReportBlock::Table(rows) => {
            let line = |(_, row): &(_, Vec<String>)| {
                format!("| {} |\n", row.iter().map(|cell| plain(cell)).collect::<Vec<_>>().join(" | "))
            };
            let rule = "---|".repeat(rows[0].1.len());
            let body = rows[1..].iter().map(line).collect::<String>();
            format!("{}|{rule}\n{body}", line(&rows[0]))
        }
        ReportBlock::Item(name, lines, example) => {
            let lines = lines
                .iter()
                .map(|line| plain(line))
                .chain(example.iter().map(|path| format!("example: `{path}`")));
            format!("**{}**\n\n{}", plain(name), lines.map(|line| format!("- {line}\n")).collect::<String>())
        }
        ReportBlock::Picture(file, about) => format!("![{about}]({file})\n"),
    };
    blocks.iter().map(block).collect::<Vec<_>>().join("\n")
}

pub(super) fn page(title: &str, blocks: &[ReportBlock]) -> String {
    let body = html! { p.note { (title) } @for block in blocks { @match block {
        ReportBlock::Title(verdict, text) => h1 class=(verdict) { span.verdict { (verdict) } " " (one_line(text)) },
        ReportBlock::Heading(text) => h2 { (one_line(text)) },
        ReportBlock::Text(text) => p { (one_line(text)) },
        ReportBlock::Table(rows) => div.table { table {
            (table_head(&rows[0].1))
            tbody { @for (verdict, row) in &rows[1..] { tr class=[verdict] {
                @for (column, cell) in row.iter().enumerate() { td.verdict[column == 1 && verdict.is_some()] { (one_line(cell)) } }
            } } }
        } },
        ReportBlock::Item(name, lines, example) => {
            h3 { (one_line(name)) }
            ul {
                @for line in lines { li { (one_line(line)) } }
                @if let Some(path) = example { li { a href={ (path) "/report.html" } { "report of an example" } } }
            }
        },
        ReportBlock::Picture(file, about) => p { img src=(file) alt=(about); },
    } } };
    frame::page(title, PAGE_STYLE, "", &body)
}
