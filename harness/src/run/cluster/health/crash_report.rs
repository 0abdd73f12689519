//! Recognizes the report of a crash in a log, and extracts its message and place.
//!
//! As in the triage of fuzzers, the place is the first frame of the stack that belongs to the program, and
//! not to its runtime or its logger. [`evidence::text::identity`] later removes the numbers.
//! [`super::errors`] decides whether a report counts as a crash.

use std::sync::{LazyLock, OnceLock};

use evidence::text::log_lines::{is_error, printable};
use regex::{Captures, Regex, RegexSet};

/// The limit of a message. It is so high that only dumps reach it: where a message is truncated depends on
/// the widths of the numbers in it, so truncation would give one crash several identities.
const MESSAGE_CHARS: usize = 2000;

/// What a report says about the process that wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Severity {
    /// A violation that may end the process. After an error of its disk, a node may stop like this on
    /// purpose.
    Panic,
    /// A violation that may end the process, and is never deliberate.
    MemoryError,
    /// A violation after which the process continues, so it does not explain a later unexpected exit.
    Survived,
    /// A shell reports that a signal ended its child. It adds nothing to a report that the child wrote.
    Signal,
    /// A crash if the node then ends. Programs also log such lines for errors that they handle.
    Fatal,
    /// An uncaught exception of Python or Node.js. Like `Fatal`, but only if no further message follows it.
    Traceback,
}

/// A form of report. All patterns are applied to its lines, and their groups are the result.
struct ReportForm {
    severity: Severity,
    /// Matches the first line.
    start: &'static str,
    message: &'static str,
    /// Matches each frame. Empty if the message contains the place. The group `line` is shown after the
    /// others.
    frame: &'static str,
    stack: StackKind,
}

/// How the place is found among the frames.
#[derive(Clone, Copy)]
enum StackKind {
    /// The innermost frame comes first.
    First,
    /// The innermost frame comes last.
    Python,
    /// Like `First`, but only the last line shows that this is a report. So it consists of the earlier lines.
    Node,
    /// There are two stacks, in the order in which the accesses happened to occur.
    Race,
    /// The last cause of an exception is the original one.
    Java,
    /// The report names a file. If the message comes from the standard library, as for `unwrap`, many bugs in
    /// that file have it, so the function from the backtrace is added.
    Rust,
}

const GO_FRAME: &str = r"^\s*(\S+)\(.*\)\n\s+\S*?(?<line>[^/\s]+\.(?:go|s):\d+)";
/// A function of C++ may have a return type before its name, and spaces in its arguments.
const SANITIZER_FRAME: &str = r"^\s+#\d+ (?:0x\w+ +)?(?:in )?(?:\(anonymous namespace\)::|void |bool |int |auto )*(operator \w+|\S[^\s(]*)";
const SANITIZER_MESSAGE: &str = r"(\w+Sanitizer: .+?)(?: on | \(|$)";
const PYTHON_MESSAGE: &str = r"^  .*\n(\S.*)";

const PYTHON_FRAME: &str = r#"^  File "(.*)", (?<line>line \d+), (in .*)"#;

/// The first form that matches a line applies.
const FORMS: &[ReportForm] = &[
    // Rust before 1.73, current Rust, and the crate color-eyre.
    ReportForm {
        severity: Severity::Panic,
        start: r"thread '.*' panicked at '",
        message: r"panicked at '(.*?)(?:', \S+)?$",
        frame: r"', (\S+:\d+:\d+)$",
        stack: StackKind::First,
    },
    ReportForm {
        severity: Severity::Panic,
        start: r"thread '.*' (\(\d+\) )?panicked at ",
        // A first line that ends with a colon only announces the message.
        message: r"panicked at \S+:\s(?:(.+:) *\n\s*(.+)|(.*[^:\s]) *$)",
        frame: r"panicked at (\S+):\s",
        stack: StackKind::Rust,
    },
    ReportForm {
        severity: Severity::Panic,
        start: "The application panicked",
        message: r"^Message: +(.+)",
        frame: r"^Location: (.+)",
        stack: StackKind::First,
    },
    // Go.
    ReportForm {
        severity: Severity::Panic,
        start: r"^(panic|fatal error): ",
        message: r"^(.+?)(?: \[recovered.*)?$",
        frame: GO_FRAME,
        stack: StackKind::First,
    },
    ReportForm {
        severity: Severity::Survived,
        start: r"http2?: panic serving ",
        message: r"(panic serving .+)",
        frame: GO_FRAME,
        stack: StackKind::First,
    },
    ReportForm {
        severity: Severity::Survived,
        start: r"^WARNING: DATA RACE",
        message: "(DATA RACE)",
        frame: GO_FRAME,
        stack: StackKind::Race,
    },
    ReportForm {
        severity: Severity::MemoryError,
        start: r"^SIG(SEGV|ABRT|BUS|ILL|FPE): [a-z -]+$",
        message: "(.+)",
        frame: GO_FRAME,
        stack: StackKind::First,
    },
    // Java and its virtual machine.
    ReportForm {
        severity: Severity::Panic,
        start: r#"^Exception in thread ""#,
        message: r#"^Exception in thread ".*?" (.+)"#,
        frame: r"^\s+at (\S+)\((?<line>\S+:\d+)?",
        stack: StackKind::Java,
    },
    ReportForm {
        severity: Severity::MemoryError,
        start: r"^# A fatal error has been detected by the Java",
        message: r"^#  (\S.*?)(?: at pc=|, pid=)",
        frame: r"Problematic frame:\n# (.+)",
        stack: StackKind::First,
    },
    // Python.
    ReportForm {
        severity: Severity::Panic,
        start: r"^Exception in thread |^Process \w*Process-[\d:]+$",
        message: PYTHON_MESSAGE,
        frame: PYTHON_FRAME,
        stack: StackKind::Python,
    },
    ReportForm {
        severity: Severity::Traceback,
        start: r"^Traceback \(most recent call last\)",
        message: PYTHON_MESSAGE,
        frame: PYTHON_FRAME,
        stack: StackKind::Python,
    },
    // Node.js 17 and later. It prints the place, that line of the source, a caret, the exception and its
    // stack.
    ReportForm {
        severity: Severity::Traceback,
        start: r"^Node\.js v\d+\.\d+\.\d+$",
        message: r"^(?: *\^+ *\n+|\n)([^\s^].*)",
        frame: r"^(?:\s+at (?:.*\(|async )?)?(?:file://)?(/[^()\n]+?:\d+)(?::\d+.*)?$",
        stack: StackKind::Node,
    },
    // C with glibc or musl, and C++.
    ReportForm {
        severity: Severity::Panic,
        start: r":\d+: .*Assertion .* failed\.$",
        message: r"(Assertion .* failed)",
        frame: r"(\S+:\d+.*?): Assertion ",
        stack: StackKind::First,
    },
    ReportForm {
        severity: Severity::Panic,
        start: r"^Assertion failed: .*\d\)$",
        message: "(.+)",
        frame: "",
        stack: StackKind::First,
    },
    ReportForm {
        severity: Severity::Panic,
        start: r"^terminate called after throwing",
        message: r"(terminate called .+)\n\s+what\(\): +(.+)",
        frame: "",
        stack: StackKind::First,
    },
    // Sanitizers.
    ReportForm {
        severity: Severity::Survived,
        start: r"WARNING: ThreadSanitizer: ",
        message: SANITIZER_MESSAGE,
        frame: SANITIZER_FRAME,
        stack: StackKind::Race,
    },
    ReportForm {
        severity: Severity::MemoryError,
        start: r"== ?(ERROR|WARNING): [A-Za-z]+Sanitizer: ",
        message: SANITIZER_MESSAGE,
        frame: SANITIZER_FRAME,
        stack: StackKind::First,
    },
    ReportForm {
        severity: Severity::MemoryError,
        start: r"^\S+:\d+:\d+: runtime error: ",
        message: r"(runtime error: .+)",
        frame: r"^(\S+): runtime error",
        stack: StackKind::First,
    },
    // dash and bash.
    ReportForm {
        severity: Severity::Signal,
        start: r"(^|: line \d+: +\d+ )(Segmentation fault|Aborted|Bus error|Illegal instruction|Floating point exception)($|  | ?\(core dumped\))",
        message: r"(Segmentation fault|Aborted|Bus error|Illegal instruction|Floating point exception)",
        frame: "",
        stack: StackKind::First,
    },
    // The level `panic` of Go's loggers, as a field and in the text of zap, logrus and zerolog. Only other
    // fields may precede the field, because a message can name this level too.
    ReportForm {
        severity: Severity::Panic,
        start: r#"^([\w.]+=("[^"]*"|\S*) )*(level|lvl)=panic\b|"(level|lvl|severity)": ?"(panic|PANIC)"|\t(panic|PANIC)\t|\[PANIC\]|^PANI\[|^\S+ PNC "#,
        message: "",
        frame: "",
        stack: StackKind::First,
    },
    // The highest level of common loggers: as a word, as a field, and as the letter of glog. The `PANIC` of
    // PostgreSQL is also its deliberate stop after a disk error. And a panic of Go behind a prefix.
    ReportForm {
        severity: Severity::Fatal,
        start: r#"(^|[\s\[|"=])(FATAL|FATA|FTL|PANIC|CRITICAL|EMER)([\s\[\]|":]|$)|(^|\t|\[)[Ff]atal[\s:\]]|(level|lvl)"?[=:] ?"?(fatal|panic|crit)|^F\d{4,8} |[\].|] ?panic: "#,
        message: "",
        frame: "",
        stack: StackKind::First,
    },
];

/// Frames of runtimes, standard libraries and loggers. Many bugs share them.
const FOREIGN_FRAME: &str = concat!(
    // Go.
    r"^(panic$|runtime[./]|internal/|sync[./]|log\.|net/http\.)|/(zap|logrus|zerolog|[gk]log)[./]|\.(Panic|Fatal)(f|ln)?$",
    // Java.
    r"|^(java|jdk|sun)\.|Preconditions\.",
    // C and C++.
    r"|^(__|operator (new|delete))|^(mem(cpy|move|set|cmp|chr)|strn?(cpy|cat|cmp|len|dup)|(m|c|re)alloc|free)$",
    // Python. The pattern does not match `site-packages`, where the program itself may be installed.
    r"|/lib(64)?/python3[.\d]*/(\w+/)*\w+\.py |^<frozen ",
    // Rust.
    r"|^<?(core|std|alloc)::|^<.* as core::|^(rust_begin_unwind|<unknown>)",
);

/// The patterns for the message and the frames of a form. Compiling them is costly, and a run needs few
/// forms.
fn parts(form: usize) -> &'static [Regex; 2] {
    static PARTS: [OnceLock<[Regex; 2]>; FORMS.len()] = [const { OnceLock::new() }; FORMS.len()];
    PARTS[form].get_or_init(|| [FORMS[form].message, FORMS[form].frame].map(pattern))
}

fn pattern(text: &str) -> Regex {
    Regex::new(&format!("(?m){text}")).expect("a test compiles all patterns")
}

/// Returns the groups of a match, except `line`, joined by spaces.
fn groups(found: &Captures<'_>) -> String {
    let groups = found.iter().skip(1).flatten().filter(|group| Some(*group) != found.name("line"));
    groups.map(|group| group.as_str()).collect::<Vec<_>>().join(" ")
}

/// The lines of a report, as far as they have been read.
pub(crate) struct CrashReport {
    /// The position in [`FORMS`].
    form: usize,
    lines: String,
}

impl CrashReport {
    /// Returns the report that begins with this line, if one does.
    pub(crate) fn beginning_with(line: &str) -> Option<Self> {
        static STARTS: LazyLock<RegexSet> = LazyLock::new(|| {
            RegexSet::new(FORMS.iter().map(|form| form.start)).expect("a test compiles all patterns")
        });
        let form = STARTS.matches(line).into_iter().next()?;
        Some(Self { form, lines: format!("{line}\n") })
    }

    /// Gives a report the lines of the log up to its own first one, if it needs them.
    pub(crate) fn after<'a>(mut self, earlier: impl Iterator<Item = &'a str>) -> Self {
        static PLACE: LazyLock<Regex> = LazyLock::new(|| pattern(r"^(/.*|\S+):\d+$"));
        if matches!(FORMS[self.form].stack, StackKind::Node) {
            let lines: Vec<_> = earlier.into_iter().collect();
            let place = lines.iter().rposition(|line| PLACE.is_match(line));
            self.lines = place.map_or(self.lines, |place| lines[place..].join("\n"));
        }
        self
    }

    pub(crate) fn severity(&self) -> Severity {
        FORMS[self.form].severity
    }

    /// Whether a logger has reported a panic. The runtime usually reports it again, with the stack, unless
    /// the process recovers or ends first.
    pub(crate) fn announces_panic(&self) -> bool {
        self.severity() == Severity::Panic && FORMS[self.form].message.is_empty()
    }

    /// Whether this is Go's report of the panic that a logger has `announced`. Loggers panic with their
    /// message, except logrus, which passes a pointer.
    pub(crate) fn repeats(&self, announced: &str) -> bool {
        let Some(rest) = self.lines.strip_prefix("panic: ") else { return false };
        let first_line = rest.lines().next().unwrap_or_default();
        let value = first_line.split(" [recovered").next().unwrap_or_default();
        value.starts_with("(*logrus.Entry)") || announced.contains(&printable(value, MESSAGE_CHARS))
    }

    pub(crate) fn lacks_message(&self) -> bool {
        !parts(self.form)[0].is_match(&self.lines)
    }

    pub(crate) fn add(&mut self, line: &str) {
        // Python first prints the exception that was being handled, which is not the one that ended the
        // thread.
        if line.starts_with("During handling of the above exception") {
            return self.lines.truncate(self.lines.find('\n').map_or(0, |end| end + 1));
        }
        self.lines += line;
        self.lines.push('\n');
    }

    /// Returns the message and the place as one line, and whether both have been read.
    pub(crate) fn describe(&self) -> (String, bool) {
        let first_line = self.lines.lines().next().unwrap_or_default();
        let form = self.form;
        if FORMS[form].message.is_empty() {
            return (message_of(first_line), true);
        }
        let [message, frame] = parts(form);
        let Some(message) = message.captures(&self.lines).map(|found| groups(&found)) else {
            return (message_of(first_line), false);
        };
        let shown = printable(&message, MESSAGE_CHARS);
        if FORMS[form].frame.is_empty() {
            return (shown, true);
        }
        let (place, is_complete) = self.place(FORMS[form].stack, &message, frame);
        match place {
            Some(place) => (format!("{shown} at {}", printable(&place, MESSAGE_CHARS)), is_complete),
            None => (shown, matches!(FORMS[form].stack, StackKind::Node)),
        }
    }

    /// Returns the place as far as it is known, and whether no further line can change it.
    fn place(&self, stack: StackKind, message: &str, frame: &Regex) -> (Option<String>, bool) {
        static GENERIC: LazyLock<Regex> = LazyLock::new(|| {
            pattern(
                r"^(called `|assertion `|attempt to |index out of bounds|range |internal error|explicit panic|not )",
            )
        });
        static FUNCTION: LazyLock<Regex> = LazyLock::new(|| pattern(r"^ +\d+: (?: *0x\w+ - )?(.+)"));
        static AFTER_EXCEPTION: LazyLock<Regex> = LazyLock::new(|| pattern(r"^  .*\n\S.*\n+."));

        let first = |lines: &str| own_frames(lines, frame).into_iter().next();
        match stack {
            StackKind::Python => {
                // A later traceback replaces a plain one, but the exception of a thread is reported only
                // once.
                let has_ended =
                    self.severity() == Severity::Traceback || AFTER_EXCEPTION.is_match(&self.lines);
                let mut place = own_frames(&self.lines, frame).pop();
                // Line numbers change with the build, so an `assert` without a message is identified by its
                // condition.
                let condition = self
                    .lines
                    .lines()
                    .rfind(|line| line.starts_with("    ") && line.contains(char::is_alphanumeric));
                if let (Some(place), Some(condition), "AssertionError") = (&mut place, condition, message) {
                    *place += &format!(": {}", condition.trim());
                }
                (place, has_ended)
            }
            StackKind::Race => {
                let mut places: Vec<_> = self.lines.splitn(2, "Previous ").filter_map(first).collect();
                let is_complete = places.len() == 2;
                places.sort();
                (places.into_iter().reduce(|one, other| format!("{one} and {other}")), is_complete)
            }
            StackKind::Java => {
                let last = self.lines.lines().last().unwrap_or_default();
                let has_ended = !last.starts_with([' ', '\t']) && !last.starts_with("Caused by: ");
                let cause = self.lines.rsplit_once("\nCaused by: ").and_then(|(_, rest)| {
                    Some(format!("{}, caused by {}", first(rest)?, rest.lines().next()?))
                });
                (cause.or_else(|| first(&self.lines)), has_ended)
            }
            StackKind::Rust if GENERIC.is_match(message) => {
                match own_frames(&self.lines, &FUNCTION).first() {
                    Some(function) => (first(&self.lines).map(|file| format!("{file} in {function}")), true),
                    None => (first(&self.lines), self.lines.contains("\nnote: ")),
                }
            }
            StackKind::First | StackKind::Node | StackKind::Rust => (first(&self.lines), true),
        }
    }
}

/// Returns the frames of the program itself.
fn own_frames(stack: &str, frame: &Regex) -> Vec<String> {
    static FOREIGN: LazyLock<Regex> = LazyLock::new(|| pattern(FOREIGN_FRAME));
    // Rust and C name one file and line, and the file may be called like a package of a runtime.
    static FILE: LazyLock<Regex> = LazyLock::new(|| pattern(r"\w:\d"));
    let mut frames = Vec::new();
    for found in frame.captures_iter(stack) {
        let name = groups(&found);
        if FILE.is_match(&name) || !FOREIGN.is_match(&name) {
            let line = found.name("line").map(|line| format!(" ({})", line.as_str()));
            frames.push(name + &line.unwrap_or_default());
        }
    }
    frames
}

/// Returns a line of a log without its time. Of a JSON object, returns the message, the error and the place.
fn message_of(line: &str) -> String {
    static TIME: LazyLock<Regex> =
        LazyLock::new(|| pattern(r"^.{0,24}?\d\d:\d\d:\d\d[\w.,:+-]*[\]|\x22]?\s*"));
    let object = serde_json::from_str::<serde_json::Value>(line).unwrap_or_default();
    let fields = ["msg", "message", "@message", "error", "err", "caller"]
        .iter()
        .filter_map(|field| object[field].as_str());
    let fields = fields.collect::<Vec<_>>().join(": ");
    printable(if fields.is_empty() { TIME.replace(line, "") } else { fields.into() }.trim(), MESSAGE_CHARS)
}

/// Returns the message of a program that ended without a crash report: its last line that is not routine
/// logging, a stack frame, or a notice such as "shutting down".
pub(crate) fn last_message<'a>(lines: impl Iterator<Item = &'a str>) -> Option<String> {
    // A level comes before the first word of the message.
    static ROUTINE: LazyLock<Regex> = LazyLock::new(|| {
        pattern(
            r#"^(\w{3} |\[.*?\]|\S*[\d:]\S*|\W)*(INFO?|DEBUG|TRACE|WARN(ING)?)\b|level"?[=:]"?(info|debug|warn)|^\s|^$|^(Caused by|Stack backtrace):$"#,
        )
    });
    static EXIT_MESSAGE: LazyLock<Regex> = LazyLock::new(|| {
        pattern(r"(?i)^.{0,20}\b(exit|shut|stopp|bye|killed|terminated)[^:]{0,20}(: ?\d+)?$")
    });

    let lines: Vec<_> = lines.into_iter().collect();
    let mut messages = lines
        .iter()
        .enumerate()
        .rev()
        .filter(|(_, line)| !ROUTINE.is_match(line))
        .map(|(at, line)| (at, message_of(line)));
    let (at, message) = messages.find(|(_, message)| is_error(message) || !EXIT_MESSAGE.is_match(message))?;

    // Rust's anyhow lists the causes of an error below it, and the original one last.
    let causes = lines[at..]
        .iter()
        .skip_while(|line| **line != "Caused by:")
        .skip(1)
        .take_while(|line| line.starts_with(' '));
    Some(causes.last().map_or(message.clone(), |cause| format!("{message}: {}", message_of(cause))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_patterns_of_all_forms_compile() {
        for form in 0..FORMS.len() {
            parts(form);
        }
    }

    #[test]
    fn each_form_has_its_message_and_place() {
        let mut forms = std::collections::BTreeSet::new();
        for example in include_str!("crash_reports.txt").split("=> ").skip(1) {
            let mut lines = example.lines();
            let expected = lines.next().expect("a description");
            let report = lines.find_map(CrashReport::beginning_with).expect(expected);
            let mut report = report.after(example.lines());
            while !report.describe().1 {
                report.add(lines.next().expect(expected));
            }
            assert_eq!(report.describe().0, expected);
            forms.insert(report.form);
        }
        assert_eq!(forms.len(), FORMS.len());
    }

    #[test]
    fn ordinary_lines_begin_no_report() {
        for line in [
            "INFO a non-fatal error",
            "Aborted connection 7 to db",
            "recovered from panic: none",
            "LOG_FATAL_ONLY=0",
        ] {
            assert!(CrashReport::beginning_with(line).is_none(), "{line}");
        }
    }

    #[test]
    fn the_level_panic_is_a_panic_but_a_setting_that_names_it_is_not() {
        for (line, is_panic) in [
            (r#"{"level":"panic","msg":"no log"}"#, true),
            (r#"time="10:00:00" level=panic msg="no log""#, true),
            ("2026-12-01T10:00:00Z\tPANIC\traft.go:7\tno log", true),
            ("PANI[0003] no log", true),
            ("10:00AM PNC no log", true),
            (r#"{"level":"info","log-level":"panic"}"#, false),
            ("flags: --log-level=panic", false),
            ("INFO starting with log level=panic", false),
            ("[INFO] panic: handler installed", false),
            ("disk.panic: false", false),
            ("PANIC:  could not fsync file", false),
        ] {
            let report = CrashReport::beginning_with(line);
            assert_eq!(report.is_some_and(|report| report.announces_panic()), is_panic, "{line}");
        }
    }

    #[test]
    fn the_runtime_repeats_only_the_panic_that_was_announced() {
        let announced = message_of(r#"{"level":"panic","caller":"kv/log.go:7","msg":"no \"log\""}"#);
        for (line, repeats) in [
            (r#"panic: no "log""#, true),
            (r#"panic: no "log" [recovered]"#, true),
            ("panic: (*logrus.Entry) 0xc000123", true),
            ("panic: runtime error: index out of range", false),
        ] {
            let report = CrashReport::beginning_with(line).expect(line);
            assert_eq!(report.repeats(&announced), repeats, "{line}");
        }
    }

    #[test]
    fn the_last_message_is_not_a_shutdown_notice() {
        let log = "[ERROR] no contact\n2026/12/01 10:00:00 entry 7 is missing\n[INFO] closing\nexit status 1";
        assert_eq!(last_message(log.lines()).as_deref(), Some("entry 7 is missing"));
        for (log, words) in [
            ("Error: a task failed\n\nCaused by:\n    no log", "Error: a task failed: no log"),
            ("exiting: no log\nkv terminated with status 1\n10:00:00 WARN no TLS", "exiting: no log"),
            ("the log lacks its INFO block", "the log lacks its INFO block"),
        ] {
            assert_eq!(last_message(log.lines()).as_deref(), Some(words));
        }
    }
}
