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
/// The part of the selected tests to run, as in `2/8`. By default, all of them run.
const SHARD: &str = "HARNESS_TESTS_SHARD";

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
    /// The number of the shard, from 1, and the number of shards.
    shard: (usize, usize),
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

        let text = env::var(SHARD).unwrap_or_else(|_| "1/1".to_owned());
        let shard = parse_shard(&text).ok_or_else(|| {
            format!("{SHARD} is `{text}`, but must name one of several shards, such as 2/8")
        })?;
        Ok(Self { tiers, shard })
    }

    /// Returns the selected tests among these sorted `paths`, each with its tier.
    ///
    /// The shards take the tests in turn. Neighbours cost about the same, so the shards do too.
    pub(crate) fn apply<'a>(&self, paths: &'a [String]) -> Result<Vec<(&'a String, &'static Tier)>, String> {
        let mut selected = Vec::new();
        for path in paths {
            let (_, name, tier) = entries()
                .filter(|(entry, ..)| fits(entry, path))
                .max_by_key(|(entry, ..)| entry.len())
                .ok_or_else(|| format!("{path} is in no tier; add its program to .ci/tiers.toml"))?;
            if self.tiers.contains(&name) {
                selected.push((path, tier));
            }
        }

        let (number, shards) = self.shard;
        Ok(selected.into_iter().skip(number - 1).step_by(shards).collect())
    }
}

fn parse_shard(text: &str) -> Option<(usize, usize)> {
    let (number, shards) = text.split_once('/')?;
    let (number, shards) = (number.parse().ok()?, shards.parse().ok()?);
    (1..=shards).contains(&number).then_some((number, shards))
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
