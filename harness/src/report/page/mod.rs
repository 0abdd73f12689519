//! The HTML report of a run: one file that opens from disk, without a network.
//!
//! The first screen of a laptop has the verdict, the story and the timeline; everything else follows below.
//!
//! The summary, the counterexample and the tables are static HTML. The timeline needs the script. All text
//! from the run is escaped by maud, or is data that the script shows as text; a content security policy
//! blocks every other script.

pub(crate) mod chart;
pub(crate) mod frame;
mod nodes;
mod sequence;
mod stacks;

use checkers::{Diagnosis, Finding, Verdict, picture};
use evidence::Evidence;
use evidence::text::plain::one_line;
use evidence::text::{count, joined};
use maud::{Html, html};
use nemesis::script::Injection;
use nemesis::targets::Target;
use serde_json::Value as Json;
use systems::shell::quoted;

use self::chart::{Chart, Placed, ShownFault};
use self::frame::table_head;
use self::nodes::NodeSections;
use crate::os::short_path;
use crate::plan::{Plan, outline};
use crate::results::argument::Record;
use crate::results::judgement::Judgement;
use crate::results::locate::name_of_example;
use crate::results::run_dir::date_of;

/// The maximum size of a report, in bytes.
const BYTES_MAX: usize = 1_000_000;
/// The number of listed operations. The first one for which the report is small enough is used.
const OPERATIONS_MAX: [usize; 4] = [10_000, 5_000, 2_000, 500];

/// A judged record. The page has no sections for the parts that the record lacks, such as its plan or its
/// logs.
pub(crate) struct RunPage<'a> {
    record: &'a Record,
    evidence: &'a Evidence,
    findings: &'a [Finding],
    failures: &'a [Vec<Diagnosis>],
    /// The symptom at which the page opens.
    diagnosis: Option<&'a Diagnosis>,
    narrative: &'a [checkers::explain::narrative::StoryLine],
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
            narrative: &judgement.narrative,
            judged_as: judgement.judged_as.as_ref().map(|(model, _)| model.as_str()),
        }
    }

    /// The report as HTML.
    pub(crate) fn to_html(&self) -> String {
        let mut chart = Chart::new(self.evidence, self.failures, self.diagnosis);
        let nodes = self.record.run.as_ref().map(|run| NodeSections::new(self, run, &chart));
        chart.logs = nodes.as_ref().map(NodeSections::timeline_lines).unwrap_or_default();

        let summary = self.summary(&nodes.as_ref().map(NodeSections::hints).unwrap_or_default());
        let picture =
            self.diagnosis.and_then(|shown| picture::draw_without_text(self.evidence, shown.violation()));
        let below = html! {
            @if let Some(shown) = self.diagnosis { (proof(shown, picture.as_deref())) }
            (self.findings(&chart))
            @if let Some(nodes) = &nodes { (nodes.to_html()) }
            (self.steps(&chart))
            (self.faults_and_plan(&chart))
        };

        let title = format!("{}: {}", checkers::verdict(self.findings), self.title());
        let style = picture
            .as_ref()
            .and_then(|picture| Some(picture.split_once("<style>")?.1.split_once("</style>")?.0));

        // List fewer operations until the page is small enough, or the last limit is reached.
        let mut page = String::new();
        for limit in OPERATIONS_MAX {
            chart.list_operations(self.evidence, limit);
            let body = html! { (summary) (frame::timeline(std::slice::from_ref(&chart))) (below) };
            page = frame::page(&title, style.as_slice(), &frame::script(true), &body);
            if page.len() <= BYTES_MAX {
                break;
            }
        }
        page
    }

    /// The steps up to the end of the violation, if the run was stepped.
    fn steps(&self, chart: &Chart) -> Html {
        let Record { run: Some(run), plan: Some(plan), .. } = self.record else { return html!() };
        let mut steps = match crate::results::steps::read(run) {
            Ok(steps) if steps.is_empty() => return html!(),
            Ok(steps) => steps,
            Err(error) => return html!(p.note { (error.message) }),
        };
        let origin_ns = self.evidence.history.header().origin_ns;
        if !plan.expectations.shown.contains(evidence::Observable::Term) {
            steps.iter_mut().for_each(|step| step.term = 0);
        }
        let (_, until_ms) = chart.focus;
        let until_ns =
            self.diagnosis.map_or(u64::MAX, |_| origin_ns.saturating_add(((until_ms + 1.0) * 1e6) as u64));
        sequence::draw(&steps, plan.node_ids().len(), origin_ns, until_ns)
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

    fn summary(&self, hints: &Html) -> Html {
        let verdict = checkers::verdict(self.findings);
        let plan = self.record.plan.as_ref();
        let header = self.evidence.history.header();
        let mut about = match self.judged_as {
            Some(model) => vec![self.evidence.history.name().to_owned(), model.to_owned()],
            None => vec![header.system.clone(), header.workload.clone(), format!("seed {}", header.seed)],
        };
        if let Some(plan) = plan {
            about.extend(plan.scenario.iter().map(|scenario| format!("scenario {scenario}")));
            let pre_vote =
                plan.settings.pre_vote.map(|is_on| if is_on { "PreVote on" } else { "PreVote off" });
            about.extend(pre_vote.map(str::to_owned));
        }
        about.push(date_of(&self.record.path));
        about.extend(plan.map(|plan| format!("harness {}", plan.harness)));
        let about = about.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" · ");

        let not_checked = checkers::finding::not_checked(self.findings);
        let others = self
            .failures
            .iter()
            .flatten()
            .enumerate()
            .filter(|(_, symptom)| Some(*symptom) != self.diagnosis);

        html! {
            header #summary class=(verdict) {
                p.run { (one_line(&about)) }
                h1 { span.verdict { (verdict) } " " (frame::prose(&self.title())) }
                div {
                    div.story tabindex="0" {
                        @if let Some(shown) = self.diagnosis { p { (frame::prose(&shown.observed)) } }
                        @if verdict == Verdict::Valid {
                            p { "Checked: " (one_line(&super::terminal::promises_held(self.findings).join("; "))) "." }
                        }
                        (hints)
                        @for sentence in self.diagnosis.iter().flat_map(|shown| &shown.circumstances) { p { (frame::prose(sentence)) } }
                        @for (number, symptom) in others {
                            p { "Also: " a href={ "#finding=" (number) } { (one_line(&symptom.heading())) } }
                        }
                        @if verdict == Verdict::Valid && !not_checked.is_empty() {
                            p { "Not checked: " (not_checked.iter().map(|item| &*item.promise).collect::<Vec<_>>().join(", ")) "." }
                        }
                        @if self.evidence.expectations.lacks_logs { p { "Logs: " (frame::prose(super::WITHOUT_LOGS)) } }
                    }
                    (self.commands(verdict))
                }
                div #story {
                    @if !self.narrative.is_empty() { h2 { "What happened" } }
                    (frame::story(self.narrative))
                }
            }
        }
    }

    fn findings(&self, chart: &Chart) -> Html {
        let not_checked = checkers::finding::not_checked(self.findings);
        let has_no_symptom =
            |finding: &&Finding| finding.violations.iter().all(|violation| !violation.kind.is_symptom());
        let (passed, undecided): (Vec<_>, Vec<_>) = self
            .findings
            .iter()
            .filter(has_no_symptom)
            .partition(|finding| finding.verdict() == Verdict::Valid);
        let symptoms = self.failures.iter().flatten().zip(chart.findings.iter().enumerate());

        html! {
            section #findings {
                h2 { @if self.diagnosis.is_some() { "Other findings" } @else { "Findings" } }
                table { tbody {
                    @for (symptom, place) in symptoms {
                        @if Some(symptom) != self.diagnosis { (finding_row(&symptom.finding, Some(place))) }
                    }
                    @for finding in undecided { (finding_row(finding, None)) }
                } }
                details {
                    summary { (count(passed.len(), "checker")) " found no violation; " (count(not_checked.len(), "promise")) " not checked" }
                    table { tbody {
                        @for finding in passed { (finding_row(finding, None)) }
                        @for item in &not_checked {
                            tr { td { "not checked" } th scope="row" { (item.checker) } td.text { p { (item.promise) ": " (frame::prose(&item.missing)) } } td {} }
                        }
                    } }
                }
                @for line in self.record.plan.iter().flat_map(|plan| plan.left_out.lines()) { p.note { "Left out: " (frame::prose(&line)) } }
                @if let Some(excused) = super::terminal::excused(self.findings) { p.note { "Ignored: " (frame::prose(&excused)) } }
            }
        }
    }

    fn faults_and_plan(&self, chart: &Chart) -> Html {
        let verdict = checkers::verdict(self.findings);
        html! {
            @if !chart.faults.is_empty() {
                section #faults {
                    h2 { "Faults" }
                    table {
                        (table_head(&["Fault", "Nodes", "Time", "Outcome", "Evidence"]))
                        tbody { @for (number, fault) in chart.faults.iter().enumerate().filter(|(_, fault)| is_listed(fault, verdict)) { (fault_row(number, fault)) } }
                    }
                    @let unlisted = chart.faults.iter().filter(|fault| fault.span.text.is_empty()).count();
                    @if unlisted > 0 { p.note { (unlisted) " more faults are in the timeline; history.jsonl contains their evidence." } }
                }
            }
            @if let Ok(plan) = self.record.plan_to_run() {
                section #plan {
                    h2 { "Plan" }
                    div.tables { @for (caption, rows) in Self::tables(plan) { (table(caption, &rows)) } }
                }
            }
        }
    }

    /// A page may be read on another machine. The name of a failure works there too; a path is relative to
    /// the checkout, and the script corrects it if the page has moved.
    fn commands(&self, verdict: Verdict) -> Html {
        let commands: &[_] = match verdict {
            Verdict::Invalid if self.record.plan_to_run().is_err() => &["explain"],
            Verdict::Invalid => &["explain", "replay", "shrink"],
            Verdict::Valid | Verdict::Unknown => &["check"],
        };
        let list = |argument: &str| {
            frame::commands(
                &commands
                    .iter()
                    .map(|&command| (command, format!("harness {command} {}", quoted(argument))))
                    .collect::<Vec<_>>(),
            )
        };
        if let Some(name) = name_of_example(&self.record.path) {
            return list(name);
        }
        let path = short_path(&self.record.path);
        let suffix = if self.record.run.is_some() { "/report.html" } else { ".html" };
        html! { div #record data-path=(one_line(&path)) data-suffix=(suffix) { (list(&path)) } }
    }

    fn tables(plan: &Plan) -> [(&'static str, Vec<(String, String)>); 3] {
        // A target that refers to a role means nothing without its script.
        let fault = |step: &Injection| match step.target {
            Target::Role(_) | Target::Union(_) | Target::Links(_) => step.fault.name.to_owned(),
            _ => format!("{}:{}", step.fault.name, step.target),
        };
        let mut faults = plan.schedule.injections().map(fault).collect::<Vec<_>>();
        faults.sort_unstable();
        faults.dedup();

        let row = |name: &str, value: String| (name.to_owned(), value);
        let mut run = vec![
            row("Cluster", plan.describe_nodes()),
            row("Clients", plan.concurrency.to_string()),
            row("Rate", format!("{} operations/s", plan.rate)),
            row("Time limit", format!("{} s", plan.time_limit_ms as f64 / 1000.0)),
            row("Faults", if faults.is_empty() { "none".to_owned() } else { faults.join(", ") }),
        ];
        run.extend(plan.scenario.as_ref().map(|scenario| row("Scenario", scenario.clone())));

        let settings = serde_json::to_value(&plan.settings).expect("settings have string keys only");
        // A description file passes only some of the settings to the nodes.
        let passed = outline::passed_settings(plan);
        let settings = settings.as_object().into_iter().flatten();
        let settings = settings.filter(|(name, value)| !value.is_null() && passed.contains(*name));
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
                None if program.version.is_empty() => "not known".to_owned(),
                None => format!("{} (SHA-256 {})", program.version, program.sha256),
            },
        );
        let versions = vec![row("harness", plan.harness.clone()), (plan.system.clone(), version)];

        [("Run", run), ("Settings", settings.collect()), ("Versions", versions)]
    }
}

/// The evidence for the symptom at which the page opens, without the lines that the summary has.
fn proof(shown: &Diagnosis, picture: Option<&str>) -> Html {
    let mut lines: Vec<_> = shown.violation().text.iter().skip(1).collect();
    lines.retain(|line| !shown.circumstances.contains(line));
    if lines.is_empty() && picture.is_none() {
        return html!();
    }
    html! {
        section #proof {
            h2 { "Evidence" }
            pre { @for line in lines { (chart::sentence(line)) "\n" } }
        }
        @if let Some(picture) = picture {
            figure #counterexample tabindex="0" role="group" aria-label="Picture of the counterexample" {
                (Html::from_already_escaped(picture.to_owned()))
            }
        }
    }
}

/// `place` is the number of a symptom, and what the timeline has of it.
fn finding_row(finding: &Finding, place: Option<(usize, &Placed)>) -> Html {
    html! {
        tr class=(finding.verdict()) {
            td { span.verdict { (finding.verdict()) } }
            th scope="row" { (finding.checker) }
            @match place {
                Some((number, span)) => {
                    td.text { p { (span.title) } pre { (span.text) } }
                    td.time { a href={ "#finding=" (number) } { (span.period()) } }
                },
                None => { td.text { (frame::prose(&chart::short(&finding.summary))) } td {} },
            }
        }
    }
}

/// Whether the table contains the fault. It omits faults without evidence, of which a long run has many. A
/// violation ends the run, so an invalid run also omits the injections that never selected their nodes.
fn is_listed(fault: &ShownFault, verdict: Verdict) -> bool {
    !fault.span.text.is_empty() && (verdict != Verdict::Invalid || !fault.span.nodes.is_empty())
}

fn fault_row(number: usize, ShownFault { span, outcome, .. }: &ShownFault) -> Html {
    html! {
        tr {
            th scope="row" { (span.title) }
            td { (joined(&span.nodes, ", ")) }
            td.time { a href={ "#fault=" (number) } { (span.period()) } }
            td { (outcome) }
            td.text { details { summary { (count(span.text.lines().count(), "observation")) } pre { (span.text) } } }
        }
    }
}

fn table(caption: &str, rows: &[(String, String)]) -> Html {
    html! {
        table {
            caption { (caption) }
            tbody { @for (name, value) in rows { tr { th scope="row" { (one_line(name)) } td { (one_line(value)) } } } }
        }
    }
}
