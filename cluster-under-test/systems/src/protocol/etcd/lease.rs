//! Locks that expire with a lease, implemented as in etcd's own clients.
//!
//! To acquire a lock, a client first gets a lease for a few seconds. The client then creates the key of the
//! lock with this lease, if the key does not exist. While the client holds the lock, it keeps the lease
//! alive. If the client stops sending keep-alives, the lease expires and etcd deletes the key of the lock.
//! The revision at which the key of the lock was created is the **fencing token** of the lock's owner. Each
//! fencing token is unique.
//!
//! The client treats a lease as lost well before the lease can expire. The client assumes that a lease began
//! just before it sent the request for the lease. No client can avoid two risks: the client may be paused
//! while it holds a lock, and the clock of the cluster may run fast.

use std::time::Duration;

use evidence::history::{Completion, FailureReason, Reply, Value};
use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep, sleep_until};

use super::{EtcdGateway, OpResult, PUT, RANGE, TXN, fail, info, post, wire};

const GRANT: &str = "/v3/lease/grant";
const KEEP_ALIVE: &str = "/v3/lease/keepalive";
const REVOKE: &str = "/v3/lease/revoke";

/// The duration of the requested lease, in seconds. With an election timeout of 1 s, etcd grants no lease
/// that is shorter than 2 s. With a longer election timeout, the shortest possible lease is longer too.
const TTL_S: u64 = 2;
/// The first polling interval while another client holds the lock. It then doubles, because the lock of a
/// lost owner stays for seconds.
const POLL: Duration = Duration::from_millis(40);
const POLL_MAX: Duration = Duration::from_millis(320);
/// The delay between the read and the write of a client that holds a lock. During this delay, a fault can
/// make the client lose the lock.
const WORK: Duration = Duration::from_millis(100);

/// A lock that this client holds, unless its lease has expired unnoticed.
pub(super) struct HeldLock {
    key: String,
    lease: String,
    /// The revision at which the key of the lock was created.
    fencing_revision: i64,
    ttl: Duration,
    /// The time just before the client sent the last successful request to get or keep the lease.
    requested_at: Instant,
}

impl HeldLock {
    /// Returns the time at which the client must send the next keep-alive.
    fn next_keep_alive(&self) -> Instant {
        self.requested_at + self.ttl / 4
    }

    /// Returns the time from which the client assumes that it has lost the lock.
    fn assumed_expiry(&self) -> Instant {
        self.requested_at + self.ttl * 2 / 3
    }
}

impl EtcdGateway {
    /// Waits until no client holds the lock, and then acquires the lock. If an error occurs after the lock
    /// was acquired, the lock is released when its lease expires.
    async fn lock(&mut self, key: &str) -> OpResult<HeldLock> {
        let mut poll = POLL;
        while Instant::now() < self.deadline {
            let held = self.ask(RANGE, wire::range(key), wire::held).await?;
            if held.text.is_none()
                && let Some(held_lock) = self.try_lock(key).await?
            {
                return Ok(held_lock);
            }
            sleep(poll).await;
            poll = POLL_MAX.min(2 * poll);
        }
        fail("another client holds the lock")
    }

    async fn try_lock(&mut self, key: &str) -> OpResult<Option<HeldLock>> {
        let requested_at = Instant::now();
        let granted = |answer: &Json| {
            Some((answer["ID"].as_str()?.to_owned(), answer["TTL"].as_str()?.parse::<u64>().ok()?))
        };
        let (lease, ttl_s) = self.ask(GRANT, json!({ "TTL": TTL_S.to_string() }), granted).await?;
        let mut put = wire::put(key, &self.connection.fresh_token().to_string());
        put["lease"] = json!(lease);
        let body = json!({
            "compare": [wire::created_at(key, 0)],
            "success": [wire::request_op("request_put", put)],
        });
        let written = |answer: &Json| {
            let revision = answer["header"]["revision"].as_str()?.parse().ok()?;
            Some((answer["succeeded"] == true).then_some(revision))
        };
        let Some(fencing_revision) = self.update(TXN, body, written).await? else { return Ok(None) };
        let ttl = Duration::from_secs(ttl_s);
        let held_lock = HeldLock { key: key.to_owned(), lease, fencing_revision, ttl, requested_at };
        if Instant::now() < held_lock.assumed_expiry() {
            return Ok(Some(held_lock));
        }
        Err(Completion::Info { reason: "the lease had almost expired when the lock was acquired".into() })
    }

    /// Releases the lock by revoking its lease. If the request fails, the lock is released when its lease
    /// expires.
    async fn unlock(&mut self, held_lock: &HeldLock) -> OpResult<()> {
        // The error `lease not found` counts as success: the lease has expired, and etcd has deleted the lock
        // with the lease.
        match post(&mut self.connection, REVOKE, json!({ "ID": held_lock.lease }), self.deadline).await {
            Err(error) if !error.reason.text.contains("lease not found") => {
                Err(Completion::Info { reason: error.reason })
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Renews the lease with this key, or obtains it.
    pub(super) async fn renew(&mut self, key: &str) -> OpResult<Reply> {
        // A request that is stuck at a former leader must not use up the lease.
        self.deadline = self.deadline.min(Instant::now() + Duration::from_secs(TTL_S) / 4);
        let ttl_ms = |lease: &Json| Some(lease["TTL"].as_str()?.parse::<u64>().ok()? * 1000);
        let Some((_, id)) = self.lease.as_ref().filter(|(known, _)| known == key) else {
            let granted = |answer: &Json| Some((answer.get("ID")?.clone(), ttl_ms(answer)?));
            let (id, ttl_ms) = self.ask(GRANT, json!({ "TTL": TTL_S.to_string() }), granted).await?;
            // As in a service registry, the lease has a key. No client reads it, but the digests show a node
            // that fails to delete it.
            let mut put = wire::put(key, "registered");
            put["lease"] = id.clone();
            let _ = post(&mut self.connection, PUT, put, self.deadline).await;
            self.lease = Some((key.to_owned(), id));
            return Ok(Reply::Renewed { ttl_ms });
        };
        match post(&mut self.connection, KEEP_ALIVE, json!({ "ID": id }), self.deadline).await {
            Ok(answer) if answer["result"].is_object() => {
                Ok(ttl_ms(&answer["result"]).map_or(Reply::Expired, |ttl_ms| Reply::Renewed { ttl_ms }))
            }
            Ok(answer) => info(FailureReason::undeclared(answer.to_string())),
            Err(error) if error.may_have_effect => info(error.reason),
            Err(error) => fail(error.reason),
        }
    }

    pub(super) async fn acquire_leased(&mut self, key: &str) -> OpResult<Reply> {
        self.held_lock = Some(self.lock(key).await?);
        Ok(Reply::Acquire)
    }

    pub(super) async fn release_leased(&mut self, key: &str) -> OpResult<Reply> {
        let Some(held_lock) = self.held_lock.take_if(|held_lock| held_lock.key == key) else {
            return fail("this client does not hold the lock");
        };
        self.unlock(&held_lock).await?;
        Ok(Reply::Release)
    }

    /// Keeps the lease of the held lock alive. Returns when the client has lost the lease or may have lost
    /// it.
    pub(super) async fn keep_alive(&mut self) {
        while let Some(held_lock) = &self.held_lock {
            let due_at = held_lock.next_keep_alive();
            let lost_at = held_lock.assumed_expiry();
            let body = json!({ "ID": held_lock.lease });
            sleep_until(due_at).await;
            let requested_at = Instant::now();
            let answer = post(&mut self.connection, KEEP_ALIVE, body, lost_at).await;
            // A response without a TTL means that the lease has already expired.
            let is_kept = answer.as_ref().is_ok_and(|answer| answer["result"]["TTL"].is_string());
            let held_lock = self.held_lock.as_mut().expect("only this method changes the lock while it runs");
            if is_kept && Instant::now() < lost_at {
                held_lock.requested_at = requested_at;
            } else if answer.is_ok() || Instant::now() >= lost_at {
                return;
            } else {
                sleep(held_lock.ttl / 20).await;
            }
        }
        std::future::pending::<()>().await;
    }

    /// Appends to a list while holding a lock. With fencing, the write takes effect only if this client still
    /// holds the lock.
    pub(super) async fn append_locked(
        &mut self,
        key: &str,
        value: Value,
        uses_fencing: bool,
    ) -> OpResult<Reply> {
        let lock = format!("lock/{key}");
        // If the client does not know whether it has acquired the lock, the append is still a `fail`, because
        // the client has not changed the list.
        let held_lock = match self.lock(&lock).await {
            Err(Completion::Info { reason }) => return fail(reason),
            held_lock => held_lock?,
        };
        let appended = self.append_holding(&held_lock, key, value, uses_fencing).await;
        // The result of the append does not depend on the release of the lock.
        let _ = self.unlock(&held_lock).await;
        appended
    }

    async fn append_holding(
        &mut self,
        held_lock: &HeldLock,
        key: &str,
        value: Value,
        uses_fencing: bool,
    ) -> OpResult<Reply> {
        let Some(mut list) = self.ask(RANGE, wire::range(key), wire::held).await?.list() else {
            return fail(FailureReason::invalid_response(&format!("{key} does not contain a list")));
        };
        sleep(WORK).await;
        list.push(value);
        // Set a new deadline for the write. With the old deadline, a client that was paused before the write
        // would time out instead of writing.
        self.deadline = Instant::now() + self.options.timeout;
        let guard = uses_fencing.then(|| wire::created_at(&held_lock.key, held_lock.fencing_revision));
        let write = wire::request_op("request_put", wire::put(key, &wire::list(&list)));
        if self.guarded(guard.into_iter().collect(), vec![write]).await? {
            return Ok(Reply::Append);
        }
        fail("another client has acquired the lock in the meantime")
    }
}

#[cfg(test)]
mod tests {
    use evidence::history::Object;
    use evidence::history::Op;

    use super::super::tests::{Script, client, gateway, list_at};
    use super::*;
    use crate::node::settings::Reads;
    use crate::{Client, Lease};

    const LOCKED: &str = r#"{ "header": { "revision": "5" }, "succeeded": true }"#;

    fn answer(text: &str) -> (u16, Json) {
        (200, serde_json::from_str(text).expect("JSON"))
    }

    /// Returns a client whose gateway first reports that the lock is free, and then grants a lease. `answers`
    /// are the gateway's responses to all later requests.
    async fn granted(object: Object, lease: Lease, answers: &[(u16, Json)]) -> (EtcdGateway, Script) {
        let mut all =
            vec![answer(r#"{ "header": {} }"#), answer(r#"{ "header": {}, "ID": "7", "TTL": "60" }"#)];
        all.extend_from_slice(answers);
        let (address, script) = gateway(&all).await;
        let mut client = client(address, object, Reads::ReadIndex);
        client.options.lease = Some(lease);
        (client, script)
    }

    #[tokio::test]
    async fn a_lock_is_created_with_a_lease_and_released_by_revoking_it() {
        let answers = [answer(LOCKED), answer("{}")];
        let (mut client, script) = granted(Object::Lock, Lease::Bare, &answers).await;
        let key = || "l".to_owned();
        assert_eq!(client.invoke(&Op::Acquire { key: key() }).await, Completion::Ok(Reply::Acquire));
        assert_eq!(client.invoke(&Op::Release { key: key() }).await, Completion::Ok(Reply::Release));
        let requests = script.requests();
        assert_eq!(requests[2].1["compare"], json!([wire::created_at("l", 0)]));
        assert_eq!(requests[2].1["success"][0]["request_put"]["lease"], "7");
        assert_eq!(requests[3], (REVOKE.to_owned(), json!({ "ID": "7" })));
    }

    #[tokio::test]
    async fn a_lost_lease_is_detected_and_releasing_its_lock_succeeds() {
        let lease_not_found = (404, json!({ "message": "etcdserver: requested lease not found" }));
        let answers = [answer(LOCKED), answer(r#"{ "result": { "ID": "7" } }"#), lease_not_found];
        let (mut client, script) = granted(Object::Lock, Lease::Bare, &answers).await;
        let key = || "l".to_owned();
        assert_eq!(client.invoke(&Op::Acquire { key: key() }).await, Completion::Ok(Reply::Acquire));
        let held_lock = client.held_lock.as_mut().expect("the client holds the lock");
        // Simulate that the next keep-alive is due.
        held_lock.requested_at -= held_lock.ttl / 4;
        client.idle().await;
        assert_eq!(script.requests()[3], (KEEP_ALIVE.to_owned(), json!({ "ID": "7" })));
        assert_eq!(client.invoke(&Op::Release { key: key() }).await, Completion::Ok(Reply::Release));
    }

    #[tokio::test]
    async fn a_fenced_write_is_conditional_on_the_lock() {
        for (lease, guards) in
            [(Lease::Fenced, json!([wire::created_at("lock/a", 5)])), (Lease::Bare, json!([]))]
        {
            let refused = answer(r#"{ "header": {} }"#);
            let answers = [answer(LOCKED), (200, list_at("4", "1")), refused, answer("{}")];
            let (mut client, script) = granted(Object::List, lease, &answers).await;
            let completion = client.invoke(&Op::Append { key: "a".into(), value: 2 }).await;
            assert!(matches!(completion, Completion::Fail { .. }), "{completion:?}");
            let (_, write) = &script.requests()[4];
            assert_eq!(write["compare"], guards);
            assert_eq!(write["success"][0]["request_put"], wire::put("a", "1,2"));
        }
    }
}
