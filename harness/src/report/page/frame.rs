//! What all web pages have in common: the head, and a content security policy that allows only their own style and script.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use checkers::plain::one_line;
use maud::{DOCTYPE, Markup, PreEscaped, html};
use sha2::{Digest, Sha256};

pub(super) const STYLE: &str = include_str!("page.css");

/// A complete page. `style` is added to the common style.
pub(crate) fn page(title: &str, style: &str, script: &str, body: &Markup) -> String {
    let style = format!("{STYLE}{style}");
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content={ (content_security_policy(script, &[&style])) "; img-src 'self' file:" };
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (one_line(title)) }
                style { (PreEscaped(&style)) }
            }
            body { (body) @if !script.is_empty() { script { (PreEscaped(script)) } } }
        }
    };
    page.into_string()
}

/// The head of a table.
pub(crate) fn table_head(columns: &[impl AsRef<str>]) -> Markup {
    html! { thead { tr { @for column in columns { th scope="col" { (one_line(column.as_ref())) } } } } }
}

/// Allows only this script and these styles.
pub(super) fn content_security_policy(script: &str, styles: &[&str]) -> String {
    let hash = |text: &str| format!("'sha256-{}'", BASE64_STANDARD.encode(Sha256::digest(text)));
    let styles = styles.iter().map(|style| hash(style)).collect::<Vec<_>>().join(" ");
    format!(
        "default-src 'none'; script-src {}; style-src {styles}; base-uri 'none'; form-action 'none'",
        hash(script)
    )
}
