//! Groups identical stacks in a dump from Go, the JVM, or a tool that begins each stack with `Thread`, such
//! as Python and gdb.
//!
//! Whether a frame belongs to the program or to a library is guessed from its name and path. The guess
//! affects only the order on the page.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;

/// The maximum number of frames of a stack, and of lines of a dump in an unknown format.
const FRAMES_MAX: usize = 40;

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("a test compiles the patterns")
}

/// The first line of a stack, after the status of a response. The group is the state of a goroutine, without
/// its minutes.
static HEAD: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r#"^(?:200 )?(?:goroutine \d+ .*\[([^\],]+).*\]:$|".*" .*\btid=|(?:Thread|Current thread|TID) \d)"#,
    )
});
/// What differs between equal frames: addresses, arguments, offsets, and the creator of a goroutine.
static VARYING: LazyLock<Regex> = LazyLock::new(|| {
    pattern(r"^at |\((?:[{}, ?._]|0x[0-9a-f]+)*\)$| (?:\+|fp=)0x.*| in goroutine \d+| ?<?0x[0-9a-f]+>?")
});
static RUNTIME: LazyLock<Regex> = LazyLock::new(|| {
    let go = "runtime|internal|sync|syscall|net/http|os|io|bufio|time|context|crypto|encoding|reflect|fmt|log|unique";
    pattern(&format!(
        r"^(?:created by |- |(?:{go}|java|javax|jdk|sun|com\.sun)[./]|net\.\S+ )|/lib/python[\d.]+/|\b(?:std|core)::|libc\b"
    ))
});
static LIBRARY: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r"@v\d|/vendor/|-packages/|/\.cargo/|^(?:io\.netty|io\.grpc|com\.google|com\.lmax|com\.alipay|org\.apache\.ratis)\.",
    )
});
/// A thread in this state, or below this frame, is not merely idle.
static BUSY: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r"^(?:running|runnable|semacquire|chan send|BLOCKED)|Semacquire\w*Mutex|Mutex\.R?Lock|Lock\.lock\(",
    )
});

/// Whose code a frame is, beginning with the most interesting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Code {
    Own,
    Library,
    Runtime,
}

/// The threads with the same state and stack.
pub(super) struct StackGroup {
    pub threads: usize,
    /// Such as `sync.Mutex.Lock` or `BLOCKED`; empty if the dump has none.
    pub state: String,
    /// The functions with their places, beginning with the innermost.
    pub frames: Vec<(Code, String)>,
}

impl StackGroup {
    fn nearest(&self) -> &(Code, String) {
        self.frames.iter().min_by_key(|(code, _)| *code).expect("a group has a frame")
    }

    /// The most interesting code in the stack.
    pub(super) fn code(&self) -> Code {
        self.nearest().0
    }

    /// The innermost frame of that code.
    pub(super) fn place(&self) -> &str {
        &self.nearest().1
    }

    /// Whether the threads compute, or wait for a lock or a full channel.
    pub(super) fn is_suspect(&self) -> bool {
        self.code() != Code::Runtime
            && (BUSY.is_match(&self.state) || self.frames.iter().any(|(_, frame)| BUSY.is_match(frame)))
    }
}

/// Returns the groups of a dump. Those in the user's code come first, and among them the suspect and the rare
/// ones: the many threads that wait at one lock are the victims of a single other one.
pub(super) fn group(dump: &str) -> Vec<StackGroup> {
    let mut threads = BTreeMap::<_, usize>::new();
    let mut lines = dump.lines().peekable();
    while let Some(head) = lines.find_map(|line| HEAD.captures(line)) {
        let body: Vec<_> =
            std::iter::from_fn(|| lines.next_if(|line| !line.is_empty() && !HEAD.is_match(line))).collect();
        let stack = match head.get(1) {
            Some(state) => (state.as_str(), goroutine(&body)),
            None => thread(&body),
        };
        *threads.entry(stack).or_default() += 1;
    }
    if threads.is_empty() {
        threads.insert(("unknown format", dump.lines().map(str::to_owned).collect()), 1);
    }

    let mut groups = Vec::new();
    for ((state, frames), threads) in threads.into_iter().filter(|((_, frames), _)| !frames.is_empty()) {
        let frames = frames.into_iter().take(FRAMES_MAX).map(|frame| (code(&frame), frame)).collect();
        groups.push(StackGroup { threads, state: state.to_owned(), frames });
    }

    // An idle loop has a short stack.
    let depth = |group: &StackGroup| group.frames.iter().filter(|(code, _)| *code == Code::Own).count();
    groups.sort_by_key(|group| {
        (group.code(), Reverse(group.is_suspect()), group.threads, Reverse(depth(group)))
    });
    groups
}

fn constant_part(line: &str) -> String {
    VARYING.replace_all(line.trim(), "").into_owned()
}

/// Go writes a function and its place on two lines.
fn goroutine(lines: &[&str]) -> Vec<String> {
    let pairs = lines.windows(2).filter(|pair| pair[1].starts_with('\t'));
    let frames = pairs.map(|pair| format!("{} {}", constant_part(pair[0]), constant_part(pair[1])));
    frames.filter(|frame| !frame.trim_start_matches("created by ").starts_with("runtime.")).collect()
}

fn thread<'a>(lines: &[&'a str]) -> (&'a str, Vec<String>) {
    let state = lines.first().and_then(|line| line.trim().strip_prefix("java.lang.Thread.State: "));
    // The log of the node continues after the dump.
    let is_frame = |line: &&&str| {
        if state.is_some() { line.starts_with('\t') } else { line.starts_with([' ', '\t', '#']) }
    };
    (state.unwrap_or_default(), lines.iter().filter(is_frame).map(|line| constant_part(line)).collect())
}

fn code(frame: &str) -> Code {
    if frame.starts_with("main.") {
        Code::Own
    } else if LIBRARY.is_match(frame) {
        Code::Library
    } else if RUNTIME.is_match(frame) {
        Code::Runtime
    } else {
        Code::Own
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headlines(dump: &str) -> Vec<String> {
        group(dump)
            .iter()
            .map(|group| format!("{} {} {}", group.threads, group.is_suspect(), group.place()))
            .collect()
    }

    #[test]
    fn goroutines_are_equal_whatever_their_arguments() {
        let waiter = |id| {
            format!(
                "goroutine {id} gp=0xc{id} m=nil [sync.Mutex.Lock, {id} minutes]:\nsync.(*Mutex).Lock(...)\n\t/go/src/sync/mutex.go:46\n\
                 main.(*store).get(0xc{id}, {{0x1?, 0x{id}}})\n\t/kv/store.go:7 +0x2b fp=0xc{id}\n\
                 created by net/http.(*Server).Serve in goroutine {id}\n\t/go/src/net/http/server.go:3 +0x4\n\n"
            )
        };
        let idle = "goroutine 1 [select]:\nx.io/raft.run()\n\t/mod/x.io/raft@v1.0.0/raft.go:9 +0x1\n\n";
        assert_eq!(
            headlines(&format!("SIGABRT: abort\n\n{idle}{}{}rax 0x0", waiter(2), waiter(3))),
            [
                "2 true main.(*store).get /kv/store.go:7",
                "1 false x.io/raft.run /mod/x.io/raft@v1.0.0/raft.go:9"
            ]
        );
    }

    #[test]
    fn a_blocked_thread_of_the_user_precedes_those_of_the_jvm() {
        let dump = "\"Finalizer\" #3 tid=0x1\n   java.lang.Thread.State: WAITING\n\tat java.lang.Object.wait(Native Method)\n\n\
                    \"apply\" #9 tid=0x2\n   java.lang.Thread.State: BLOCKED\n\tat net.kv.Store.put(Store.java:5)\n\
                    \t- waiting to lock <0x07> (a java.lang.Object)\n\n\"VM Thread\" tid=0x3 runnable\n";
        assert_eq!(
            headlines(dump),
            ["1 true net.kv.Store.put(Store.java:5)", "1 false java.lang.Object.wait(Native Method)"]
        );
    }
}
