//! Decides which tests of a program run, from `.ci/tiers.toml` and two variables.
//!
//! Without the variables, a program runs its quick tests, or those that a filter names. `.ci/tier` sets them.

use std::collections::BTreeMap;
use std::env;
use std::sync::LazyLock;
use std::time::Duration;

use serde::Deserialize;

/// The names of the tiers to run, separated by spaces, or `all`.
const TIER: &str = "HARNESS_TESTS_TIER";
/// The part to run of a tier that has parts: a number from 1, or `all`, which is the default.
const PART: &str = "HARNESS_TESTS_PART";

const QUICK: &str = "quick";
/// A filter alone does not select this tier, so that `cargo test etcd` downloads nothing.
const DOWNLOAD: &str = "download";

static TIERS: LazyLock<BTreeMap<String, Tier>> = LazyLock::new(|| {
    let text = include_str!("../../../.ci/tiers.toml");
    toml::from_str(text).unwrap_or_else(|error| panic!(".ci/tiers.toml: {error}"))
});

/// A table of the file, whose header describes the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Tier {
    pub(crate) cpus_per_test: Option<usize>,
    minutes: u64,
    parts: Option<u32>,
    tests: Vec<String>,
}

impl Tier {
    /// The time after which a test is killed.
    pub(crate) fn limit(&self) -> Duration {
        Duration::from_secs(60 * self.minutes)
    }
}

/// The tests that this invocation asks for.
pub(crate) struct Selection {
    tiers: Vec<&'static str>,
    part: Option<u32>,
}

impl Selection {
    /// Reads the variables. A mistake in them would silently switch tests off, so it is an error.
    pub(crate) fn from_environment(has_filter: bool) -> Result<Self, String> {
        let known: Vec<&str> = TIERS.keys().map(String::as_str).collect();
        let mut tiers = known.clone();
        match env::var(TIER).unwrap_or_default().trim() {
            "all" => {}
            "" if has_filter => tiers.retain(|tier| *tier != DOWNLOAD),
            "" => tiers = vec![QUICK],
            names => {
                if let Some(name) = names.split_whitespace().find(|name| !known.contains(name)) {
                    return Err(format!("{TIER}: there is no tier `{name}`, only {}", known.join(", ")));
                }
                tiers.retain(|tier| names.split_whitespace().any(|name| name == *tier));
            }
        }

        let parts = TIERS.values().filter_map(|tier| tier.parts).min().unwrap_or(1);
        let part = match env::var(PART).unwrap_or_default().trim() {
            "" | "all" => None,
            text => match text.parse() {
                Ok(number) if (1..=parts).contains(&number) => Some(number),
                _ => return Err(format!("{PART} is `{text}`, but must be 1 to {parts}, or `all`")),
            },
        };
        Ok(Self { tiers, part })
    }

    /// Returns the tier of a test, if the test is selected. Its `path` begins with its program.
    pub(crate) fn tier_of(&self, path: &str) -> Result<Option<&'static Tier>, String> {
        let (_, name, tier) = entries()
            .filter(|(entry, ..)| fits(entry, path))
            .max_by_key(|(entry, ..)| entry.len())
            .ok_or_else(|| format!("{path} is in no tier; add its program to .ci/tiers.toml"))?;

        // A hash keeps each test in its part when others come and go.
        let is_in_part = match (tier.parts, self.part) {
            (Some(parts), Some(part)) => crc32fast::hash(path.as_bytes()) % parts + 1 == part,
            _ => true,
        };
        Ok((is_in_part && self.tiers.contains(&name)).then_some(tier))
    }
}

/// Fails if an entry for this program fits none of its tests, or stands twice. A renamed test would otherwise
/// change its tier unnoticed.
pub(crate) fn check_entries(program: &str, paths: &[String]) -> Result<(), String> {
    for (entry, ..) in entries().filter(|(entry, ..)| fits(program, entry)) {
        if !paths.iter().any(|path| fits(entry, path)) {
            return Err(format!(".ci/tiers.toml: `{entry}` fits no test"));
        }
        if entries().filter(|(other, ..)| *other == entry).count() > 1 {
            return Err(format!(".ci/tiers.toml: `{entry}` stands twice"));
        }
    }
    Ok(())
}

/// Each entry of the file, with the name and the table of its tier.
fn entries() -> impl Iterator<Item = (&'static str, &'static str, &'static Tier)> {
    TIERS.iter().flat_map(|(name, tier)| tier.tests.iter().map(move |entry| (&**entry, &**name, tier)))
}

/// Whether an entry is this path, or one of its parents.
fn fits(entry: &str, path: &str) -> bool {
    path.strip_prefix(entry).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}
