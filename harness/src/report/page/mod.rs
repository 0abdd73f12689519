//! The HTML report of a run: one file that opens from disk, without a network.
//!
//! The summary, the counterexample and the tables are static HTML. The timeline needs the script. All text from the run is escaped by
//! maud, or is data that the script shows as text; a content security policy blocks every other script.

pub(crate) mod frame;
mod nodes;
mod sequence;
mod stacks;

use checkers::chart::{ShownFault, ShownFinding, period};
use checkers::plain::{lines, one_line};
use checkers::text::count;
use checkers::{Chart, Diagnosis, Evidence, Finding, Verdict};
use maud::{Markup, html};
use nemesis::script::Injection;
use nemesis::target::Target;
use serde_json::Value as Json;
use systems::shell::quoted;

use self::frame::{STYLE, content_security_policy, table_head};
use self::nodes::NodeSections;
use crate::plan::Plan;
use crate::results::judgement::Judgement;
use crate::results::record::Record;
use crate::results::run_dir::date_of;

const PAGE: &str = include_str!("page.html");
const SCRIPT: &str = include_str!("page.js");

/// The maximum size of a report, in bytes.
const BYTES_MAX: usize = 1_000_000;
/// The number of listed operations. The first one for which the report is small enough is used.
const OPERATIONS_MAX: [usize; 4] = [10_000, 5_000, 2_000, 500];

/// A judged record. The page has no sections for the parts that the record lacks, such as its plan or its logs.
pub(crate) struct RunPage<'a> {
    record: &'a Record,
    evidence: &'a Evidence,
    findings: &'a [Finding],
    failures: &'a [Vec<Diagnosis>],
    /// The symptom at which the page opens.
    diagnosis: Option<&'a Diagnosis>,
    picture: Option<&'a str>,
    /// The model of another tool's history.
    judged_as: Option<&'a str>,
}

impl<'a> RunPage<'a> {
    pub(crate) fn new(record: &'a Record, judgement: &'a Judgement) -> Self {
        Self {
            record,
            evidence: &record.evidence,
            findings: &judgement.findings,
            failures: &judgement.failures,
            diagnosis: judgement.diagnosis(),
            picture: judgement.picture.as_deref(),
            judged_as: judgement.judged_as.as_ref().map(|(model, _)| model.as_str()),
        }
    }

    /// The report as HTML.
    pub(crate) fn to_html(&self) -> String {
        let mut page = String::new();
        let chart =
            Chart::new(self.evidence, self.findings, self.failures, self.diagnosis, OPERATIONS_MAX[3]);
        let nodes = self.record.run.as_ref().map(|run| NodeSections::new(self, run, &chart));
        let steps = self.steps(&chart).into_string();
        for limit in OPERATIONS_MAX {
            page = self.with_operations(limit, &steps, nodes.as_ref());
            if page.len() <= BYTES_MAX {
                break;
            }
        }
        page
    }

    /// The steps up to the end of the violation, if the run was stepped.
    fn steps(&self, chart: &Chart) -> Markup {
        let Record { run: Some(run), plan: Some(plan), .. } = self.record else { return html!() };
        let mut steps = match crate::results::steps::read(run) {
            Ok(steps) if steps.is_empty() => return html!(),
            Ok(steps) => steps,
            Err(error) => return html!(p.note { (error.message) }),
        };
        let origin_ns = self.evidence.history.header().origin_ns;
        if !plan.system().has_terms() {
            steps.iter_mut().for_each(|step| step.term = 0);
        }
        let (_, until_ms) = chart.focus;
        let until_ns =
            self.diagnosis.map_or(u64::MAX, |_| origin_ns.saturating_add(((until_ms + 1.0) * 1e6) as u64));
        sequence::draw(&steps, plan.nodes.into(), origin_ns, until_ns)
    }

    fn with_operations(&self, limit: usize, steps: &str, nodes: Option<&NodeSections<'_>>) -> String {
        let timeline = Chart::new(self.evidence, self.findings, self.failures, self.diagnosis, limit);

        let mut data = serde_json::to_value(&timeline).expect("a timeline has string keys only");
        data["logs"] = nodes.map_or_else(|| serde_json::json!({}), NodeSections::timeline_lines);
        // The data must not be able to end the script element that contains it.
        let escape = |text: String, character: char| {
            text.replace(character, &format!("\\u{:04x}", u32::from(character)))
        };
        let data = ['<', '>', '&', '\u{2028}', '\u{2029}'].into_iter().fold(data.to_string(), escape);
        let title = format!("{}: {}", checkers::verdict(self.findings), self.title());
        let picture = self.picture.unwrap_or_default();
        let of_picture = picture.split_once("<style>").and_then(|(_, rest)| rest.split_once("</style>"));
        let styles =
            [Some(STYLE), of_picture.map(|(style, _)| style)].into_iter().flatten().collect::<Vec<_>>();
        fill(&[
            ("title", &html!((one_line(&title))).into_string()),
            ("csp", &content_security_policy(SCRIPT, &styles)),
            ("css", STYLE),
            (
                "summary",
                &self.summary(&timeline, &nodes.map(NodeSections::hints).unwrap_or_default()).into_string(),
            ),
            ("counterexample", picture),
            ("steps", steps),
            ("nodes", &nodes.map(NodeSections::to_html).unwrap_or_default().into_string()),
            ("data", &data),
            ("js", SCRIPT),
        ])
    }

    /// What happened, in one line.
    fn title(&self) -> String {
        if let Some(diagnosis) = self.diagnosis {
            return diagnosis.heading();
        }
        match self.findings.iter().find(|finding| finding.verdict() == Verdict::Unknown) {
            Some(finding) => format!("{}: {}", finding.checker, finding.summary),
            None => format!("{} operations without a violation", self.evidence.history.operations().len()),
        }
    }

    fn summary(&self, timeline: &Chart, hints: &Markup) -> Markup {
        let verdict = checkers::verdict(self.findings);
        let plan = self.record.plan.as_ref();
        let header = self.evidence.history.header();
        let mut about = match self.judged_as {
            Some(model) => vec![self.evidence.history.name().to_owned(), model.to_owned()],
            None => vec![header.system.clone(), header.workload.clone(), format!("seed {}", header.seed)],
        };
        about.push(date_of(&self.record.path));
        about.extend(plan.map(|plan| format!("harness {}", plan.harness)));
        let about = about.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" · ");
        let causes = self.diagnosis.map(Diagnosis::sentences);
        let not_checked = checkers::finding::not_checked(self.findings);
        let (passed, failed): (Vec<_>, Vec<_>) =
            timeline.findings.iter().enumerate().partition(|(_, finding)| finding.verdict == Verdict::Valid);
        html! {
            header id="summary" class=(verdict.to_string()) {
                p.run { (one_line(&about)) }
                h1 { span.verdict { (verdict) } " " (one_line(&self.title())) }
                @for cause in causes.into_iter().flatten() {
                    p.cause { (one_line(cause)) }
                }
                (hints)
                @if self.failures.iter().flatten().count() > 1 {
                    @for (number, (position, symptom)) in self.failures.iter().flat_map(|failure| failure.iter().enumerate()).enumerate() {
                        p.note.follows[position > 0] {
                            (if position > 0 { "then " } else { "Failure: " })
                            a href=(format!("#finding={number}")) { (one_line(&symptom.heading())) }
                        }
                    }
                }
                @if self.evidence.expectations.lacks_logs { p.note { "Logs: " (super::WITHOUT_LOGS) } }
                @for line in plan.iter().flat_map(|plan| plan.left_out.lines()) { p.note { "Left out: " (line) } }
                @if let Some(excused) = super::terminal::excused(self.findings) { p.note { "Ignored: " (excused) } }
                @if verdict == Verdict::Valid && !not_checked.is_empty() {
                    p.cause { "Not checked: " (not_checked.iter().map(|item| item.promise.as_str()).collect::<Vec<_>>().join(", ")) "." }
                }
                dl.commands {
                    @for (label, command) in self.commands(verdict) {
                        dt { (label) } dd { code { (one_line(&command)) } }
                    }
                }
            }
            section #findings {
                h2 { "Findings" }
                @if !failed.is_empty() {
                    table {
                        (table_head(&["Verdict", "Checker", "Finding", "Time"]))
                        tbody { @for (number, finding) in failed { (finding_row(number, finding)) } }
                    }
                }
                details {
                    summary { (count(passed.len(), "checker")) " found no violation; " (count(not_checked.len(), "promise")) " not checked" }
                    table { tbody {
                        @for (number, finding) in passed { (finding_row(number, finding)) }
                        @for item in &not_checked {
                            tr { td { "not checked" } th scope="row" { (item.checker) } td.text { p { (item.promise) ": " (item.missing) } } td {} }
                        }
                    } }
                }
            }
            @if !timeline.faults.is_empty() {
                section #faults {
                    h2 { "Faults" }
                    table {
                        (table_head(&["Fault", "Nodes", "Time", "Outcome", "Evidence"]))
                        tbody { @for (number, fault) in timeline.faults.iter().enumerate().filter(|(_, fault)| is_listed(fault, verdict)) { (fault_row(number, fault)) } }
                    }
                    @let unlisted = timeline.faults.iter().filter(|fault| fault.text.is_empty()).count();
                    @if unlisted > 0 { p.note { (unlisted) " more faults are in the timeline; history.jsonl contains their evidence." } }
                }
            }
            @if let Some(plan) = plan {
                section #plan {
                    h2 { "Plan" }
                    div.tables { @for (caption, rows) in Self::tables(plan) { (table(caption, &rows)) } }
                }
            }
        }
    }

    fn commands(&self, verdict: Verdict) -> Vec<(&'static str, String)> {
        let run = quoted(self.record.path.display().to_string());
        let commands: &[_] = match verdict {
            Verdict::Invalid if self.record.plan.is_none() => &[("Explain this history", "explain")],
            Verdict::Invalid => &[
                ("Explain this run", "explain"),
                ("Run it again", "replay"),
                ("Test which faults it needs", "shrink"),
            ],
            Verdict::Valid | Verdict::Unknown => &[("Check this run again", "check")],
        };
        commands.iter().map(|(label, command)| (*label, format!("harness {command} {run}"))).collect()
    }

    fn tables(plan: &Plan) -> [(&'static str, Vec<(String, String)>); 3] {
        // A target that refers to a role means nothing without its script.
        let fault = |step: &Injection| match step.target {
            Target::Role(_) | Target::Links(_) => step.fault.name.to_owned(),
            _ => format!("{}:{}", step.fault.name, step.target),
        };
        let mut faults = plan.schedule.injections().map(fault).collect::<Vec<_>>();
        faults.sort_unstable();
        faults.dedup();
        let row = |name: &str, value: String| (name.to_owned(), value);
        let mut run = vec![
            row("Nodes", plan.nodes.to_string()),
            row("Clients", plan.concurrency.to_string()),
            row("Rate", format!("{} operations/s", plan.rate)),
            row("Time limit", format!("{} s", plan.time_limit_ms as f64 / 1000.0)),
            row("Faults", if faults.is_empty() { "none".to_owned() } else { faults.join(", ") }),
        ];
        run.extend(plan.scenario.as_ref().map(|scenario| row("Scenario", scenario.clone())));
        let settings = serde_json::to_value(&plan.settings).expect("settings have string keys only");
        // A description file passes only some of the settings to the nodes.
        let is_used = |name: &str| plan.system().passes(name);
        let settings = settings.as_object().into_iter().flatten();
        let settings = settings.filter(|(name, value)| !value.is_null() && is_used(name));
        let settings = settings.map(|(name, value)| {
            let value = match value {
                Json::Bool(is_on) => if *is_on { "on" } else { "off" }.to_owned(),
                Json::String(text) => text.clone(),
                other => other.to_string(),
            };
            (name.replace('_', " "), value)
        });
        let version = plan.program.as_ref().map_or_else(
            || "part of harness".to_owned(),
            |program| match &program.image {
                Some(id) => format!("{} (image {id})", program.version),
                None => format!("{} (SHA-256 {})", program.version, program.sha256),
            },
        );
        let versions = vec![row("harness", plan.harness.clone()), (plan.system.clone(), version)];
        [("Run", run), ("Settings", settings.collect()), ("Versions", versions)]
    }
}

fn finding_row(number: usize, finding: &ShownFinding) -> Markup {
    html! {
        tr class=(finding.verdict.to_string()) {
            td { @if finding.follows { span.follows { "then" } } @else { span.verdict { (finding.verdict) } } }
            th scope="row" { (finding.checker) }
            td.text { p { (one_line(&finding.title)) } @if !finding.text.is_empty() { pre { (lines(&finding.text)) } } }
            td.time { @if let (Some(from), Some(until)) = (finding.from, finding.until) { a href=(format!("#finding={number}")) { (period(from, until)) } } }
        }
    }
}

/// Whether the table contains the fault. It omits faults without evidence, of which a long run has many. A violation ends the
/// run, so an invalid run also omits the injections that never selected their nodes.
fn is_listed(fault: &ShownFault, verdict: Verdict) -> bool {
    !fault.text.is_empty() && (verdict != Verdict::Invalid || !fault.nodes.is_empty())
}

fn fault_row(number: usize, fault: &ShownFault) -> Markup {
    let evidence = lines(&fault.text);
    html! {
        tr {
            th scope="row" { (one_line(&fault.name)) }
            td { (fault.nodes.join(", ")) }
            td.time { a href=(format!("#fault={number}")) { (period(fault.from, fault.until)) } }
            td { (fault.outcome) }
            td.text {
                @match evidence.split_once('\n') {
                    Some((first, rest)) => details { summary { (first) ", and " (rest.lines().count()) " more" } pre { (rest) } },
                    None => (evidence),
                }
            }
        }
    }
}

fn table(caption: &str, rows: &[(String, String)]) -> Markup {
    html! {
        table {
            caption { (caption) }
            tbody { @for (name, value) in rows { tr { th scope="row" { (one_line(name)) } td { (one_line(value)) } } } }
        }
    }
}

/// Replaces each `{{name}}` of the page once, so that a text with `{{js}}` stays a text.
fn fill(parts: &[(&str, &str)]) -> String {
    let mut page =
        String::with_capacity(parts.iter().map(|(_, text)| text.len()).sum::<usize>() + PAGE.len());
    let mut pieces = PAGE.split("{{");
    page.push_str(pieces.next().unwrap_or_default());
    for piece in pieces {
        let (name, rest) = piece.split_once("}}").expect("every placeholder of the page is closed");
        let (_, text) = parts.iter().find(|(known, _)| *known == name).expect("every placeholder has a text");
        page.push_str(text);
        page.push_str(rest);
    }
    page
}
