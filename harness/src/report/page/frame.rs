//! What the web pages have in common: the head, with a content security policy that allows only their own
//! styles and script; commands to copy; and the timeline.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use checkers::explain::narrative::StoryLine;
use evidence::text::plain::one_line;
use maud::{DOCTYPE, Html, html};
use sha2::{Digest, Sha256};

use super::chart::Chart;

const STYLE: &str = include_str!("page.css");

/// A complete page. `styles` are the contents of the style elements in its body.
pub(crate) fn page(title: &str, styles: &[&str], script: &str, body: &Html) -> String {
    let hash = |text: &str| format!("'sha256-{}'", BASE64_STANDARD.encode(Sha256::digest(text)));
    let styles = [STYLE].iter().chain(styles).map(|style| hash(style)).collect::<Vec<_>>().join(" ");
    let policy = format!(
        "default-src 'none'; script-src {}; style-src {styles}; base-uri 'none'; form-action 'none'",
        hash(script)
    );
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content=(policy);
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (without_backticks(&one_line(title))) }
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            body { (body) script { (Html::from_already_escaped(script.to_owned())) } }
        }
    };
    page.into_string()
}

/// The script of a page about a run or a series.
pub(crate) fn script(has_timeline: bool) -> String {
    let timeline = concat!(include_str!("timeline.js"), include_str!("input.js"));
    [include_str!("page.js"), if has_timeline { timeline } else { "" }].concat()
}

/// The section in which the script paints these runs on one time axis.
pub(crate) fn timeline(charts: &[Chart]) -> Html {
    // The data must not be able to end the script element that contains it.
    let data = serde_json::json!(charts).to_string().replace('<', "\\u003c");
    html! {
        noscript { p.note { "The timeline needs JavaScript. Everything else is on this page." } }
        section #timeline hidden { (Html::from_already_escaped_const(include_str!("timeline.html"))) }
        script #charts type="application/json" { (Html::from_already_escaped(data)) }
    }
}

/// Commands, each given with the word that the terminal puts before it. The script adds the buttons that copy
/// them.
pub(crate) fn commands(commands: &[(&str, String)]) -> Html {
    let purpose = |word| match word {
        "explain" => "Explain it",
        "replay" | "run" => "Run it again",
        "shrink" => "Test which faults it needs",
        "check" => "Check it again",
        "accept" => "Let nights pass despite it",
        "close" => "Close it as fixed",
        other => other,
    };
    html! { dl.commands { @for (word, command) in commands { dt { (purpose(*word)) } dd { code { (one_line(command)) } } } } }
}

/// The head of a table.
pub(crate) fn table_head(columns: &[impl AsRef<str>]) -> Html {
    html! { thead { tr { @for column in columns { th scope="col" { (one_line(column.as_ref())) } } } } }
}

/// Returns a line of text, in which each pair of backticks marks code, as it does in the terminal.
pub(crate) fn prose(text: &str) -> Html {
    let line = one_line(text);
    html! { @for (position, part) in split_at_code(&line).iter().enumerate() {
        @if position.is_multiple_of(2) { (part) } @else { code { (part) } }
    } }
}

/// Like [`prose`], for a place that has only one font.
pub(super) fn without_backticks(text: &str) -> String {
    split_at_code(text).concat()
}

/// Splits a text into prose and code, which alternate.
fn split_at_code(text: &str) -> Vec<&str> {
    let parts: Vec<_> = text.split('`').collect();
    // A log line may have a single backtick, which marks nothing.
    if parts.len().is_multiple_of(2) { vec![text] } else { parts }
}

/// The lines of a story, with their times in a column.
pub(crate) fn story(lines: &[StoryLine]) -> Html {
    // Many steps happen in one instant, so a time is shown only when it has changed.
    let mut last_time = "";
    html! { @if !lines.is_empty() {
        ol.lines tabindex="0" { @for line in lines {
            @match line {
                StoryLine::Event { time, text, is_violation } => li.violation[*is_violation] {
                    @let previous = std::mem::replace(&mut last_time, time);
                    time { @if time != previous { (one_line(time)) } }
                    span { (prose(text)) }
                },
                StoryLine::Heading { part } => li.heading { span {} strong { (one_line(part)) } },
                StoryLine::Note(text) => li { span {} em { (prose(text)) } },
            }
        } }
    } }
}
