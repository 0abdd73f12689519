//! A replay that `--until` has stopped.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use nix::sys::signal::Signal;
use nix::unistd::Pid;

use super::{finish, send};

pub(crate) struct Frozen {
    replay: Child,
    /// What it has printed on standard error.
    pub(crate) screen: String,
}

impl Frozen {
    /// Starts a replay, and waits for its last line.
    #[track_caller]
    pub(crate) fn start(mut command: Command) -> Self {
        let mut replay = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
        let mut output = BufReader::new(replay.stderr.as_mut().expect("a pipe"));
        let mut screen = String::new();
        while !screen.ends_with("Ctrl-C\n") {
            assert!(output.read_line(&mut screen).expect("text") > 0, "it did not freeze:\n{screen}");
        }
        Self { replay, screen }
    }

    /// The words of the line with this label.
    #[track_caller]
    pub(crate) fn words(&self, label: &str) -> Vec<&str> {
        let line = self.screen.lines().find_map(|line| line.trim_start().strip_prefix(label));
        line.expect(&self.screen).split_whitespace().collect()
    }

    /// The first process of a node.
    #[track_caller]
    pub(crate) fn pid(&self, node: &str) -> Pid {
        Pid::from_raw(self.words(node)[1].parse().expect(&self.screen))
    }

    /// Presses Ctrl-C.
    #[track_caller]
    pub(crate) fn end(self) {
        send(Signal::SIGINT, &self.replay);
        finish(0, self.replay);
    }
}
