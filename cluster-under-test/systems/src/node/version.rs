//! Compares the versions of programs, and decides which changes of version a system supports.

use serde::{Deserialize, Serialize};

/// The major, minor and patch number of a version.
type Release = [u64; 3];

/// Parses a version such as `3.5.16`, `3.6.0-rc.1` or `4.0`. Returns `None` for other texts, such as a
/// checksum.
fn release(version: &str) -> Option<Release> {
    let mut numbers = version.split(['.', '-', '+']).map(|number| number.parse().ok());
    Some([numbers.next()??, numbers.next()??, numbers.next().flatten().unwrap_or(0)])
}

/// The changes of version that a running cluster supports. Changes within a minor version are always
/// supported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VersionChanges {
    /// A node can change to any newer version.
    #[default]
    Upgrades,
    /// A node can change to the next minor version.
    NextMinor,
    /// All nodes must have the same minor version.
    SameMinor,
}

impl VersionChanges {
    /// Returns why a node cannot change between these versions, or `None` if it can. Programs without a
    /// version number are builds of the user, who knows whether they are compatible.
    pub fn refusal(self, from: &str, to: &str) -> Option<&'static str> {
        let minor = |version| release(version).map(|[major, minor, _]| (major, minor));
        let (from, to) = (minor(from)?, minor(to)?);
        match self {
            _ if from == to => None,
            Self::SameMinor => Some("a node may be unable to replicate from a newer minor version"),
            _ if to < from => Some("a restart is not a supported way to downgrade to an older minor version"),
            Self::NextMinor if to != (from.0, from.1.saturating_add(1)) => {
                Some("an upgrade must not skip a minor version")
            }
            Self::NextMinor | Self::Upgrades => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::VersionChanges::{NextMinor, SameMinor, Upgrades};

    #[test]
    fn supported_changes_depend_on_the_minor_versions() {
        let supported =
            |from, to| [Upgrades, NextMinor, SameMinor].map(|rule| rule.refusal(from, to).is_none());
        assert_eq!(supported("3.5.30", "3.5.16"), [true; 3]);
        assert_eq!(supported("3.4.23", "3.5.1"), [true, true, false]);
        assert_eq!(supported("3.4.23", "3.10.0"), [true, false, false]);
        assert_eq!(supported("3.5.1", "3.4.23"), [false; 3]);
        assert_eq!(supported("90123456", "12345678"), [true; 3]);
    }
}
