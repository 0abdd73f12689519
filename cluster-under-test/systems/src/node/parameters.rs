//! Parameters: settings that only one system has, such as its mode of replication or the size of a quorum.
//!
//! A system declares its parameters in its description file. The user sets them with `--param`, and the plan
//! records the values of all of them. A value is a number or a declared word, so a plan cannot pass arbitrary
//! text to the nodes.

use std::collections::BTreeMap;
use std::fmt;

use evidence::text::ParseError;
use serde::{Deserialize, Serialize};

/// The parameters of a system, by name.
pub type Parameters = BTreeMap<String, Parameter>;

/// The declaration of a parameter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with the fields about, values and default")]
pub struct Parameter {
    /// A description in one line.
    pub about: String,
    /// The accepted values.
    pub values: Domain,
    /// The value if the user sets none.
    pub default: Value,
    /// Other values under which the system keeps its promises, usually tiny ones for a size limit. A search
    /// draws them, so that a short run reaches what would otherwise take a million requests. Shrinking
    /// restores the default if it can.
    #[serde(default, rename = "try", skip_serializing_if = "Vec::is_empty")]
    pub tries: Vec<Value>,
}

/// The accepted values of a parameter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Domain {
    /// One of these values.
    OneOf(Vec<Value>),
    /// A number from the first to the second, inclusive.
    Range([u64; 2]),
    /// A number of nodes, `majority` or `all`. The nodes always get a number.
    Nodes,
}

/// The value of a parameter. Files may contain it as a number or as a string.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Written")]
pub struct Value(pub String);

#[derive(Deserialize)]
#[serde(untagged, expecting = "the value of a parameter must be a string or a whole number")]
enum Written {
    Number(u64),
    Word(String),
}

impl From<Written> for Value {
    fn from(written: Written) -> Self {
        match written {
            Written::Number(number) => Self(number.to_string()),
            Written::Word(word) => Self(word),
        }
    }
}

impl Domain {
    /// Returns the text that the nodes of a cluster of this size get, or `None` if the value is not accepted.
    pub(crate) fn resolve(&self, value: &Value, nodes: usize) -> Option<String> {
        let number = |min, max| value.0.parse::<u64>().ok().filter(|number| (min..=max).contains(number));
        match (self, value.0.as_str()) {
            (Self::OneOf(values), _) => values.contains(value).then(|| value.0.clone()),
            (Self::Range([min, max]), _) => Some(number(*min, *max)?.to_string()),
            (Self::Nodes, "majority") => Some((nodes / 2 + 1).to_string()),
            (Self::Nodes, "all") => Some(nodes.to_string()),
            (Self::Nodes, _) => Some(number(1, nodes as u64)?.to_string()),
        }
    }
}

impl fmt::Display for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OneOf(values) => {
                write!(f, "one of {}", values.iter().map(|value| &*value.0).collect::<Vec<_>>().join(", "))
            }
            Self::Range([min, max]) => write!(f, "{min} to {max}"),
            Self::Nodes => f.write_str("majority, all, or 1 to the number of nodes"),
        }
    }
}

/// Values of parameters, by name. As text, they have the form `r=1,w=2`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignments(pub BTreeMap<String, Value>);

impl Assignments {
    /// Returns the defaults of these parameters.
    pub fn defaults(declared: &Parameters) -> Self {
        Self(declared.iter().map(|(name, parameter)| (name.clone(), parameter.default.clone())).collect())
    }

    /// Returns whether no parameter has a value.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the value of a parameter, if it has one of this type.
    pub fn get<T: std::str::FromStr>(&self, name: &str) -> Option<T> {
        self.0.get(name)?.0.parse().ok()
    }

    /// Returns these values, and those of `base` for all other parameters.
    #[must_use]
    pub fn over(&self, base: &Self) -> Self {
        Self(base.0.clone().into_iter().chain(self.0.clone()).collect())
    }

    /// Returns the text that the nodes get for a parameter. A parameter without a value gets its default.
    pub(crate) fn resolve(&self, declared: &Parameters, name: &str, nodes: usize) -> Option<String> {
        let parameter = declared.get(name)?;
        parameter.values.resolve(self.0.get(name).unwrap_or(&parameter.default), nodes)
    }
}

impl std::str::FromStr for Assignments {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let assignment = |item: &str| match item.split_once('=') {
            Some((name, value)) => Ok((name.trim().to_owned(), Value(value.trim().to_owned()))),
            None => Err(ParseError(format!("`{item}` has no value; write NAME=VALUE, for example w=2,r=2"))),
        };
        text.split(',').map(assignment).collect::<Result<_, _>>().map(Self)
    }
}

impl fmt::Display for Assignments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let items = self.0.iter().map(|(name, value)| format!("{name}={}", value.0));
        f.write_str(&items.collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_nodes_depend_on_the_size_of_the_cluster() {
        let declared = &crate::find("quorum").expect("it is bundled").parameters;
        let set = "w=all".parse::<Assignments>().expect("it has a value");
        let resolve = |name| set.resolve(declared, name, 4);
        assert_eq!(["w", "r", "n"].map(resolve), [Some("4".to_owned()), Some("3".to_owned()), None]);
    }

    #[test]
    fn errors_name_the_parameter_and_its_values() {
        let error = |system, text: &str| {
            let set = text.parse::<Assignments>().expect("it has a value");
            let error = set.check(crate::find(system).expect("it exists"), 3).expect_err(text);
            format!("{}\n{}", error.message, error.help.as_deref().unwrap_or_default())
        };
        assert!(error("quorum", "w=4").contains("--param w=4: choose majority, all, or 1 to"));
        assert!(error("quorum", "read-repair=on").contains("did you mean `read_repair`?"));
        assert!(error("redis", "wait_replicas=99").contains("choose 0 to 98"));
        assert!(error("redis", "appendonly=off").contains("choose one of yes, no"));
        assert!(error("raft-kv", "w=1").contains("raft-kv has no parameter `w`"));
        assert!("w".parse::<Assignments>().is_err());
    }
}
