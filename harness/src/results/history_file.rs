//! Reads a history without a run directory, whether the harness or another tool recorded it.

use std::path::Path;

use evidence::Evidence;
use evidence::history::History;
use evidence::history::json::Warning;
use evidence::text::input::TextReader;
use import::{CheckOptions, CheckOutcome, Format, Recording};
use systems::error::{Error, ErrorOrigin, Result};

use super::argument::{Imported, Record};
use super::evidence::{check_belongs, damaged, read_history};
use super::history_source::{HistoryInput, HistorySource, STDIN};
use crate::os::untrusted::unreadable;
use crate::plan::{Plan, plan_file};

/// The number of bytes that show whether a history is in the format of the harness.
const START_BYTES: usize = 512;

/// The content of a file.
enum HistoryContent {
    /// A history in the format of the harness, with the plan in its header.
    Own(Box<History>, Option<Box<Plan>>),
    /// A history that another tool recorded.
    Other(Box<Recording>),
}

/// Reads the history of a source.
///
/// # Errors
///
/// Fails if no file of the source contains a history. The error reports the file, line and field.
pub(super) fn read(source: &HistorySource, options: &CheckOptions) -> Result<Record> {
    let path = source.files[0].clone();
    match read_first(&source.files)? {
        (HistoryContent::Own(history, plan), warnings) => {
            let evidence = match &plan {
                Some(plan) => Evidence::from_lone_history(*history, plan.expectations.clone()),
                None => Evidence::from(*history),
            };
            Ok(Record { path, run: None, plan: plan.map(|plan| *plan), evidence, warnings, imported: None })
        }
        (HistoryContent::Other(mut recording), earlier) => {
            let results = source
                .results
                .as_deref()
                .and_then(|path| TextReader::new(HistoryInput::open(path).ok()?).read_all().ok());
            results.inspect(|text| recording.add_results(text));

            let CheckOutcome { evidence, findings, judged_as, open_options, reported, warnings, .. } =
                import::judge(*recording, options).map_err(Error::usage)?;
            let imported = Some(Imported { findings, judged_as: (judged_as, open_options), reported });
            Ok(Record {
                path,
                run: None,
                plan: None,
                evidence,
                warnings: [earlier, warnings].concat(),
                imported,
            })
        }
    }
}

/// Reads the first file that can be read. If there is none, the error about the first file is the most
/// useful.
fn read_first(files: &[impl AsRef<Path>]) -> Result<(HistoryContent, Vec<Warning>)> {
    let first = files[0].as_ref();
    read_file(first).or_else(|error| {
        let Some((next, Ok((content, mut warnings)))) = files[1..]
            .iter()
            .map(|file| (file.as_ref(), read_file(file.as_ref())))
            .find(|(_, read)| read.is_ok())
        else {
            return Err(error);
        };
        let text = format!("{}; {} was judged instead", error.message, next.display());
        warnings.insert(0, Warning { file: first.display().to_string(), line: 1, text, lacks_end: false });
        Ok((content, warnings))
    })
}

fn read_file(path: &Path) -> Result<(HistoryContent, Vec<Warning>)> {
    let name =
        if path == Path::new(STDIN) { "standard input".to_owned() } else { path.display().to_string() };
    let mut input = HistoryInput::open(path)?;
    let mut reader = TextReader::new(&mut input);
    let mut start = String::new();
    reader.append_to(&mut start, START_BYTES).map_err(|error| unreadable(path, &error))?;

    let (mut content, mut warnings) = if Format::from_text(&start) == Format::JsonLines {
        read_own(reader, start, path, &name)?
    } else {
        let recording =
            Recording::read(reader, start, &name).map_err(|malformed| damaged(path, &malformed))?;
        (HistoryContent::Other(Box::new(recording)), Vec::new())
    };
    if input.is_cut_short {
        let text = "the compressed file is incomplete; the end of the history is missing".to_owned();
        let warning = Warning { file: name, line: 1, text, lacks_end: true };
        match &mut content {
            HistoryContent::Own(..) => warnings.push(warning),
            HistoryContent::Other(recording) => recording.warnings.push(warning),
        }
    }
    Ok((content, warnings))
}

/// Reads a history of the harness. A damaged plan only causes a warning, because the operations can still be
/// judged.
fn read_own(
    input: TextReader<'_>,
    start: String,
    path: &Path,
    name: &str,
) -> Result<(HistoryContent, Vec<Warning>)> {
    let (history, header, mut warnings) = read_history(input, start, path, name)?;
    let fields: serde_json::Value = serde_json::from_str(&header).unwrap_or_default();
    let mut plan = None;
    if let Some(text) = fields.get("plan").map(ToString::to_string) {
        let parsed = plan_file::parse_recorded(&text, Path::new("its plan"));
        match parsed.and_then(|parsed| check_belongs(&parsed, &history).map(|()| parsed)) {
            Ok(parsed) => plan = Some(Box::new(parsed)),
            Err(error) if error.origin == ErrorOrigin::NewerVersion => return Err(error.within(name)),
            Err(error) => {
                let text = format!("{}; the history is judged without a plan", error.message);
                warnings.push(Warning { file: name.to_owned(), line: 1, text, lacks_end: false });
            }
        }
    }
    Ok((HistoryContent::Own(Box::new(history), plan), warnings))
}
