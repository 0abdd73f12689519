//! Converts requests of etcd's JSON gateway to transactions.

use super::fields::{Fields, Invalid};
use crate::kv::{Compare, CompareTarget, KeyRange, Relation, Txn, TxnOp};

/// The maximum length of each of the lists `compare`, `success` and `failure` in a transaction (etcd's
/// default).
const TXN_OPS_MAX: usize = 128;

/// The relations of a compare, in the order of their numbers in etcd's protocol.
const RELATIONS: &[(&str, Relation)] = &[
    ("EQUAL", Relation::Equal),
    ("GREATER", Relation::Greater),
    ("LESS", Relation::Less),
    ("NOT_EQUAL", Relation::NotEqual),
];

/// The fields of a key that a compare can check, in the order of their numbers in etcd's protocol. Each field
/// has a function that parses the value to compare the field with.
const TARGETS: &[(&str, ReadTarget)] = &[
    ("VERSION", |fields| fields.number("version").map(CompareTarget::Version)),
    ("CREATE", |fields| fields.number("create_revision").map(CompareTarget::Create)),
    ("MOD", |fields| fields.number("mod_revision").map(CompareTarget::Mod)),
    ("VALUE", |fields| fields.bytes("value").map(CompareTarget::Value)),
    ("LEASE", |fields| fields.number("lease").map(CompareTarget::Lease)),
];

type ReadTarget = fn(&mut Fields) -> Result<CompareTarget, Invalid>;

/// A request to `/v3/kv/range`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RangeRequest {
    pub(super) op: TxnOp,
    /// Whether to read this node's own state, which may be old.
    pub(super) serializable: bool,
}

pub(super) fn range(mut fields: Fields) -> Result<RangeRequest, Invalid> {
    let keys = key_range(&mut fields)?;
    let limit = usize::try_from(fields.number("limit")?)
        .map_err(|_| fields.wrong("limit", format_args!("must not be negative")))?;
    let op = TxnOp::Range {
        keys,
        limit,
        keys_only: fields.flag("keys_only")?,
        count_only: fields.flag("count_only")?,
    };
    let serializable = fields.flag("serializable")?;
    fields.unsupported(&[
        "revision",
        "sort_order",
        "sort_target",
        "min_mod_revision",
        "max_mod_revision",
        "min_create_revision",
        "max_create_revision",
    ])?;
    fields.finish()?;
    Ok(RangeRequest { op, serializable })
}

pub(super) fn put(mut fields: Fields) -> Result<TxnOp, Invalid> {
    let op = TxnOp::Put {
        key: key(&mut fields)?,
        value: fields.bytes("value")?,
        prev_kv: fields.flag("prev_kv")?,
    };
    fields.unsupported(&["lease", "ignore_value", "ignore_lease"])?;
    fields.finish()?;
    Ok(op)
}

pub(super) fn delete_range(mut fields: Fields) -> Result<TxnOp, Invalid> {
    let op = TxnOp::DeleteRange { keys: key_range(&mut fields)?, prev_kv: fields.flag("prev_kv")? };
    fields.finish()?;
    Ok(op)
}

pub(super) fn txn(mut fields: Fields) -> Result<Txn, Invalid> {
    let compares = fields.objects("compare")?;
    let success = fields.objects("success")?;
    let failure = fields.objects("failure")?;
    fields.finish()?;
    if [&compares, &success, &failure].iter().any(|list| list.len() > TXN_OPS_MAX) {
        return Err(Invalid("etcdserver: too many operations in txn request".into()));
    }
    let txn = Txn {
        compares: compares.into_iter().map(compare).collect::<Result<_, _>>()?,
        success: success.into_iter().map(op).collect::<Result<_, _>>()?,
        failure: failure.into_iter().map(op).collect::<Result<_, _>>()?,
    };
    for branch in [&txn.success, &txn.failure] {
        if puts_a_key_twice(branch) {
            return Err(Invalid("etcdserver: duplicate key given in txn request".into()));
        }
    }
    Ok(txn)
}

fn op(mut fields: Fields) -> Result<TxnOp, Invalid> {
    if fields.has("request_txn") {
        return Err(fields
            .wrong("request_txn", format_args!("raft-kv does not support transactions in transactions")));
    }
    let op = if let Some(request) = fields.object("request_put")? {
        put(request)?
    } else if let Some(request) = fields.object("request_range")? {
        // All reads of a transaction use the same state, so the field `serializable` of a single read has no
        // effect.
        range(request)?.op
    } else if let Some(request) = fields.object("request_delete_range")? {
        delete_range(request)?
    } else {
        let known = "expected request_put, request_range or request_delete_range";
        return Err(fields.wrong("request", format_args!("{known}")));
    };
    fields.finish()?;
    Ok(op)
}

fn compare(mut fields: Fields) -> Result<Compare, Invalid> {
    let relation = fields.choice("result", RELATIONS)?;
    let keys = key_range(&mut fields)?;
    let target = fields.choice("target", TARGETS)?;
    let target = target(&mut fields)?;
    fields.finish()?;
    Ok(Compare { keys, target, relation })
}

fn key(fields: &mut Fields) -> Result<Vec<u8>, Invalid> {
    let key = fields.bytes("key")?;
    if key.is_empty() {
        return Err(fields.wrong("key", format_args!("etcdserver: key is not provided")));
    }
    Ok(key)
}

fn key_range(fields: &mut Fields) -> Result<KeyRange, Invalid> {
    Ok(KeyRange { key: key(fields)?, range_end: fields.bytes("range_end")? })
}

/// Whether a branch of a transaction writes a key twice, or writes a key that it also deletes. etcd rejects
/// such a transaction, because the key would have two states in one revision.
fn puts_a_key_twice(branch: &[TxnOp]) -> bool {
    let puts = || {
        branch.iter().enumerate().filter_map(|(i, op)| match op {
            TxnOp::Put { key, .. } => Some((i, key)),
            TxnOp::Range { .. } | TxnOp::DeleteRange { .. } => None,
        })
    };
    puts().any(|(i, key)| {
        branch.iter().enumerate().any(|(j, op)| match op {
            TxnOp::Put { key: other, .. } => i != j && key == other,
            TxnOp::DeleteRange { keys, .. } => keys.contains(key),
            TxnOp::Range { .. } => false,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(body: &str) -> Fields {
        Fields::from_body(serde_json::from_str(body).unwrap()).unwrap()
    }

    fn error<T: std::fmt::Debug>(outcome: Result<T, Invalid>) -> String {
        outcome.unwrap_err().0
    }

    #[test]
    fn a_compare_and_set_is_read() {
        let body = r#"{"compare":[{"key":"YQ==","target":"VALUE","result":"EQUAL","value":"MQ=="}],
            "success":[{"request_put":{"key":"YQ==","value":"Mg=="}}],
            "failure":[{"requestRange":{"key":"YQ=="}}]}"#;
        let txn = txn(fields(body)).unwrap();
        assert_eq!(txn.compares[0].target, CompareTarget::Value(b"1".to_vec()));
        assert_eq!(txn.success, [TxnOp::Put { key: b"a".into(), value: b"2".into(), prev_kv: false }]);
        assert!(matches!(&txn.failure[0], TxnOp::Range { keys, .. } if keys.range_end.is_empty()));
    }

    #[test]
    fn numbers_may_be_strings_and_choices_may_be_numbers() {
        let body = r#"{"compare":[{"key":"YQ==","target":2,"result":3,"modRevision":"7"}]}"#;
        let compare = &txn(fields(body)).unwrap().compares[0];
        assert_eq!((&compare.target, compare.relation), (&CompareTarget::Mod(7), Relation::NotEqual));
        assert_eq!(
            range(fields(r#"{"key":"YQ==","limit":"2"}"#)),
            range(fields(r#"{"key":"YQ==","limit":2}"#))
        );
    }

    #[test]
    fn the_defaults_of_a_compare_are_those_of_etcd() {
        let compare = &txn(fields(r#"{"compare":[{"key":"YQ=="}]}"#)).unwrap().compares[0];
        assert_eq!((&compare.target, compare.relation), (&CompareTarget::Version(0), Relation::Equal));
    }

    #[test]
    fn an_error_names_the_field() {
        assert_eq!(error(put(fields(r#"{"value":"YQ=="}"#))), "key: etcdserver: key is not provided");
        assert!(error(put(fields(r#"{"key":"a"}"#))).starts_with("key: not base64: "));
        assert_eq!(
            error(range(fields(r#"{"key":"YQ==","limit":"x"}"#))),
            "limit: expected a 64-bit number, found \"x\""
        );
        assert_eq!(
            error(range(fields(r#"{"key":"YQ==","serialisable":true}"#))),
            "serialisable: unknown field"
        );
        assert_eq!(
            error(range(fields(r#"{"key":"YQ==","revision":"3"}"#))),
            "revision: raft-kv does not support this field"
        );
        let nested = r#"{"success":[{"request_put":{"key":"YQ=="}},{"request_put":{"key":7}}]}"#;
        assert_eq!(
            error(txn(fields(nested))),
            "success[1].request_put.key: expected a base64 string, found 7"
        );
        assert_eq!(
            error(txn(fields(r#"{"failure":[{"request_txn":{}}]}"#))),
            "failure[0].request_txn: raft-kv does not support transactions in transactions"
        );
        assert_eq!(
            error(txn(fields(r#"{"compare":[{"key":"YQ==","target":"AGE"}]}"#))),
            "compare[0].target: expected one of VERSION, CREATE, MOD, VALUE, LEASE, found \"AGE\""
        );
        assert_eq!(
            error(Fields::from_body(7.into()).map(|_| ())),
            "the request: expected an object, found 7"
        );
    }

    #[test]
    fn a_transaction_cannot_give_a_key_two_states() {
        let put = r#"{"request_put":{"key":"YQ==","value":"MQ=="}}"#;
        let delete = r#"{"request_delete_range":{"key":"YQ=="}}"#;
        for branch in [format!("[{put},{put}]"), format!("[{put},{delete}]"), format!("[{delete},{put}]")] {
            let body = format!(r#"{{"success":{branch}}}"#);
            assert_eq!(error(txn(fields(&body))), "etcdserver: duplicate key given in txn request");
        }
        assert!(txn(fields(&format!(r#"{{"success":[{put}],"failure":[{put}]}}"#))).is_ok());
    }
}
