//! Targets that name links instead of nodes: `leader->n2`, `@old<->followers`, `leader->clients`.

use std::fmt;
use std::str::FromStr;

use super::{Target, TargetError};

/// The name of the end of a link at which all clients are.
const CLIENTS: &str = "clients";

/// The links from each node of one target to each node of another. An end without a target stands for the
/// clients.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LinkTarget {
    pub(super) from: Option<Target>,
    pub(super) to: Option<Target>,
    /// Whether the links in the opposite direction are included.
    pub(super) both_ways: bool,
}

impl fmt::Display for LinkTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [from, to] =
            [&self.from, &self.to].map(|end| end.as_ref().map_or(CLIENTS.to_owned(), Target::to_string));
        write!(f, "{from}{}{to}", if self.both_ways { "<->" } else { "->" })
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
        let end = |text: &str| (text != CLIENTS).then(|| text.parse()).transpose();
        match (end(from.trim())?, end(to.trim())?) {
            (None, None) => Err(TargetError::NoLink(text.to_owned())),
            (from, to) => Ok(Self { from, to, both_ways }),
        }
    }
}
