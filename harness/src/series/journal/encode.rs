//! JSON encoding and SHA-256 digests of the values in a journal.

use systems::program::sha256_of;

pub(crate) fn json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).expect("all keys are strings")
}

pub(crate) fn digest(value: &impl serde::Serialize) -> String {
    sha256_of(json(value).as_bytes())
}
