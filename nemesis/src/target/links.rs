//! Targets that name links instead of nodes: `leader->n2`, `@old<->followers`.

use std::fmt;
use std::str::FromStr;

use super::{Target, TargetError};

/// The links from each node of one target to each node of another.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LinkTarget {
    pub(super) from: Target,
    pub(super) to: Target,
    /// Whether the links in the opposite direction are included.
    pub(super) both_ways: bool,
}

impl fmt::Display for LinkTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", self.from, if self.both_ways { "<->" } else { "->" }, self.to)
    }
}

impl FromStr for LinkTarget {
    type Err = TargetError;

    fn from_str(text: &str) -> Result<Self, TargetError> {
        let text = text.trim();
        let Some((from, to)) = text.split_once("->").filter(|(_, to)| !to.contains("->")) else {
            return Err(TargetError::NoLink(text.to_owned()));
        };
        let (from, both_ways) = from.strip_suffix('<').map_or((from, false), |from| (from, true));
        Ok(Self { from: from.trim().parse()?, to: to.trim().parse()?, both_ways })
    }
}
