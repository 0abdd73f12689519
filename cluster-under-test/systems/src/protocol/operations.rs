//! The operations that a client supports, as the field `operations` of a description lists them.
//!
//! The name of an operation is not enough, because sets and counters both have `add`, and a store may have
//! only one of the two.

use evidence::history::{Object, OpKind};
use serde::de::value::{Error, StrDeserializer};
use serde::{Deserialize, Serialize};

/// One item of `operations`: `add` stands for all objects, and `counter.add` or `set.add` for one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct ListedOperation {
    object: Option<Object>,
    kind: OpKind,
}

/// Returns whether a list has this operation for this object.
pub(crate) fn is_listed(list: &[ListedOperation], object: Object, kind: OpKind) -> bool {
    list.iter().any(|listed| listed.kind == kind && listed.object.is_none_or(|only| only == object))
}

impl TryFrom<String> for ListedOperation {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let object = match &*text {
            "counter.add" => Object::Counter,
            "set.add" => Object::Set,
            name => {
                let kind = OpKind::deserialize(StrDeserializer::<Error>::new(name))
                    .map_err(|error| format!("{error}, `counter.add`, `set.add`"))?;
                return Ok(Self { object: None, kind });
            }
        };
        Ok(Self { object: Some(object), kind: OpKind::Add })
    }
}

impl From<ListedOperation> for String {
    fn from(ListedOperation { object, kind }: ListedOperation) -> Self {
        object.map_or(kind.to_string(), |object| format!("{}.{kind}", object.name()))
    }
}
