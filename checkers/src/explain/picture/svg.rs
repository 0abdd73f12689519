//! Writes the SVG shapes that the pictures need. CSS classes define the colors, so one style sheet supports
//! light and dark pages. This module escapes all text that it writes.

/// The width of a character in a monospace font of 12 px, in pixels, as rendered by browsers.
const CHARACTER: f64 = 7.3;

const STYLE: &str = "\
svg{--page:#fff;--ink:#1b1f24;--faint:#6a737d;--line:#d0d7de;--ok:#2da44e;--info:#bf8700;\
--violation:#cf222e;--lead:#0969da;--arrow:#8250df}\
@media(prefers-color-scheme:dark){svg{--page:#0d1117;--ink:#e6edf3;--faint:#8b949e;--line:#30363d;--ok:#3fb950;\
--info:#d29922;--violation:#f85149;--lead:#58a6ff;--arrow:#bc8cff;--shade:.16}}\
text{font:12px ui-monospace,SFMono-Regular,Menlo,Consolas,'DejaVu Sans Mono',monospace;fill:#1b1f24;fill:var(--ink);\
paint-order:stroke;stroke:#fff;stroke:var(--page);stroke-width:2.5px;stroke-opacity:.75}\
.page{fill:#fff;fill:var(--page)}\
.title{font-size:17px;font-weight:bold}\
.faint{fill:#6a737d;fill:var(--faint)}\
.rule{stroke:#d0d7de;stroke:var(--line);fill:none}\
.tick{stroke:#d0d7de;stroke:var(--line);stroke-dasharray:2 3;fill:none}\
.ok{fill:#2da44e;fill:var(--ok);stroke:#2da44e;stroke:var(--ok)}\
.fail{fill:#6a737d;fill:var(--faint);stroke:#6a737d;stroke:var(--faint)}\
.violation{fill:#cf222e;fill:var(--violation);stroke:#cf222e;stroke:var(--violation)}\
.info{fill:#bf8700;fill:var(--info);stroke:#bf8700;stroke:var(--info);stroke-dasharray:4 3}\
.ok,.fail,.info,rect.violation{fill-opacity:.25;stroke-width:1.5}\
.aside{fill-opacity:.12;stroke-opacity:.3;stroke-width:.7}\
.fault{fill:#6a737d;fill:var(--faint);fill-opacity:.07;fill-opacity:var(--shade,.07)}\
.cause{fill:#6a737d;fill:var(--faint);fill-opacity:.2}\
.lead{fill:#0969da;fill:var(--lead);fill-opacity:.22;stroke:#0969da;stroke:var(--lead)}\
.mark{fill:#8250df;fill:var(--arrow)}\
.before,.seen{stroke:#8250df;stroke:var(--arrow);fill:none;stroke-width:1.6}\
.seen{stroke-dasharray:5 4}\
.why{fill:#8250df;fill:var(--arrow);font-size:11px}";

/// A picture that is being drawn, in three layers: shading, shapes and text.
#[derive(Default)]
pub(super) struct Svg {
    back: String,
    body: String,
    front: String,
}

impl Svg {
    pub(super) fn rect(&mut self, class: &str, at: (f64, f64), size: (f64, f64)) {
        self.body += &format!("{}/>\n", open_rect(class, at, size));
    }

    /// Draws a rectangle behind all other shapes.
    pub(super) fn shade(&mut self, class: &str, at: (f64, f64), size: (f64, f64)) {
        self.back += &format!("{}/>\n", open_rect(class, at, size));
    }

    pub(super) fn rect_with_tooltip(&mut self, class: &str, at: (f64, f64), size: (f64, f64), tooltip: &str) {
        self.shape(&format!("{}><title>{}</title></rect>", open_rect(class, at, size), escape(tooltip)));
    }

    /// Draws an entry of a legend: a box of the given height, and its label. Returns the position of the next
    /// entry.
    pub(super) fn legend_box(&mut self, class: &str, (x, y): (f64, f64), height: f64, label: &str) -> f64 {
        self.rect(class, (x, y + 2.0 - height), (18.0, height));
        self.text("faint", (x + 24.0, y), "start", label);
        x + width_of(label) + 44.0
    }

    pub(super) fn text(&mut self, class: &str, (x, y): (f64, f64), anchor: &str, text: &str) {
        let text = escape(text);
        self.front.push_str(&format!(
            r#"<text class="{class}" x="{x:.1}" y="{y:.1}" text-anchor="{anchor}" xml:space="preserve">{text}</text>
"#
        ));
    }

    pub(super) fn line(&mut self, class: &str, (x1, y1): (f64, f64), (x2, y2): (f64, f64)) {
        self.shape(&format!(
            r#"<line class="{class}" x1="{x1:.1}" y1="{y1:.1}" x2="{x2:.1}" y2="{y2:.1}"/>"#
        ));
    }

    pub(super) fn diamond(&mut self, class: &str, (x, y): (f64, f64)) {
        self.shape(&format!(r#"<path class="{class}" d="M{x:.1} {:.1}l6 6-6 6-6-6z"/>"#, y - 6.0));
    }

    /// Draws a curved line with an arrowhead.
    pub(super) fn arrow(&mut self, class: &str, (x1, y1): (f64, f64), (x2, y2): (f64, f64)) {
        let bend = ((x2 - x1).abs() / 2.0).clamp(14.0, 60.0);
        self.shape(&format!(
            r#"<path class="{class}" marker-end="url(#head)" d="M{x1:.1} {y1:.1}C{:.1} {y1:.1} {:.1} {y2:.1} {x2:.1} {y2:.1}"/>"#,
            x1 + bend,
            x2 - bend,
        ));
    }

    fn shape(&mut self, shape: &str) {
        self.body.push_str(shape);
        self.body.push('\n');
    }

    pub(super) fn finish(self, width: f64, height: f64) -> String {
        let Self { back, body, front } = self;
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{width:.0}" height="{height:.0}" viewBox="0 0 {width:.0} {height:.0}" role="img">
<style>{STYLE}</style>
<defs><marker id="head" viewBox="0 0 8 8" refX="7" refY="4" markerWidth="7" markerHeight="7" orient="auto"><path class="mark" d="M0 0L8 4L0 8z"/></marker></defs>
<rect class="page" width="100%" height="100%"/>
{back}{body}{front}</svg>
"#
        )
    }
}

fn open_rect(class: &str, (x, y): (f64, f64), (width, height): (f64, f64)) -> String {
    format!(r#"<rect class="{class}" x="{x:.1}" y="{y:.1}" width="{width:.1}" height="{height:.1}" rx="3""#)
}

/// Returns the approximate width of a text, in pixels.
pub(super) fn width_of(text: &str) -> f64 {
    text.chars().count() as f64 * CHARACTER
}

/// Escapes the characters that have a special meaning in XML. Control characters are not allowed in XML and
/// become spaces.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            control if control.is_control() => escaped.push(' '),
            '\u{fffe}' | '\u{ffff}' => escaped.push(' '),
            other => escaped.push(other),
        }
    }
    escaped
}
