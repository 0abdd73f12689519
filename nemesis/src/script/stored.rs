//! How a plan stores a script: each instruction as a line of text, in which a heal counts faults from 1.

use std::fmt;

use evidence::text::ParseError;
use serde::{Deserialize, Serialize};

use super::{Instruction, Origin, Script, parse};
use crate::targets::Roles;
use crate::{Rng, Timers};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StoredScript {
    name: String,
    #[serde(default, skip_serializing_if = "Roles::is_empty")]
    roles: Roles,
    steps: Vec<Instruction>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_ending: bool,
    /// The origin of each step, unless no step has one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    origins: Vec<Origin>,
}

impl From<Script> for StoredScript {
    fn from(script: Script) -> Self {
        let steps = script.written();
        let mut origins: Vec<_> = script.entries.into_iter().map(|entry| entry.origin).collect();
        if origins.iter().all(|origin| *origin == Origin::default()) {
            origins.clear();
        }
        Self { name: script.name, roles: script.roles, steps, is_ending: script.is_ending, origins }
    }
}

impl From<StoredScript> for Script {
    fn from(stored: StoredScript) -> Self {
        let StoredScript { name, roles, steps, is_ending, mut origins } = stored;
        // A user who has added or removed steps in the file must not give the others a wrong origin.
        if origins.len() != steps.len() {
            origins = vec![Origin::default(); steps.len()];
        }

        let mut script = Self { name, roles, is_ending, ..Self::default() };
        for (step, origin) in steps.into_iter().zip(origins) {
            script.push_from(step, origin);
        }
        script
    }
}

impl Serialize for Instruction {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Instruction {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

impl std::str::FromStr for Instruction {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let refuse = |reason: &dyn fmt::Display| ParseError(format!("`{text}`: {reason}"));
        let line = parse::line(text).map_err(|error| refuse(&error))?;
        let draw = |election_ms| line.draw(Timers::usual(election_ms), &mut Rng::new(0, 0));
        // A plan has absolute times. A line whose result depends on the election timeout has a time without a
        // unit.
        match draw(1) {
            Some(instruction) if draw(1000).as_ref() == Some(&instruction) => Ok(instruction),
            _ => Err(refuse(
                &"a plan has only faults, heals and waits, and each time and `within` needs its unit",
            )),
        }
    }
}
