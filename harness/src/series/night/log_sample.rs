//! The log lines that are kept with an occurrence, so that an acceptance with `log` can be tested after the
//! run has been deleted.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};

use evidence::text::identity;
use evidence::text::log_lines::printable;

use crate::failures::Saved;
use crate::os::untrusted;
use crate::results::run_dir::RunDir;

const LINES_MAX: usize = 300;
const LINE_CHARS_MAX: usize = 300;

/// Returns a matching line for each of tonight's acceptances that has one. For acceptances that are written
/// later, it adds the first line of each form, up to a limit. A line that is missing can only keep a failure
/// open.
pub(crate) fn of_run(run: &RunDir, saved: &Saved) -> Vec<String> {
    let mut unmatched: Vec<_> =
        saved.acceptances.iter().filter_map(|(_, acceptance)| acceptance.log.as_ref()).collect();
    let mut forms = BTreeSet::new();
    let mut sample = Vec::new();
    for node in run.read_plan().map(|plan| plan.node_ids()).unwrap_or_default() {
        for log in run.logs(node).iter().flat_map(|path| untrusted::open(run.path(), path)) {
            for line in BufReader::new(log).split(b'\n').map_while(Result::ok) {
                let line = String::from_utf8_lossy(&line);
                if unmatched.extract_if(.., |pattern| pattern.0.is_match(&line)).count() > 0 {
                    sample.push(line.into_owned());
                } else if sample.len() < LINES_MAX && forms.insert(identity(&line)) {
                    sample.push(printable(&line, LINE_CHARS_MAX));
                }
            }
        }
    }
    sample
}
