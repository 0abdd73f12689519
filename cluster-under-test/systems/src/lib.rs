//! Adapters for the systems under test: how each system is downloaded, started, accessed by clients and observed.
//!
//! ```
//! let (system, version) = systems::find_version("etcd@3.5.16")?;
//! assert_eq!((system.name(), version), ("etcd", Some("3.5.16")));
//! assert!(system.facts().has_leases);
//! # Ok::<(), systems::error::Error>(())
//! ```
//!
//! An adapter implements [`System`]: it starts the processes of a node, creates clients and finds out which node leads.
//! An adapter does not depend on plans, workloads or scenarios: these belong to the harness.
//!
//! Each built-in system has its own file or directory in `adapters/`, and one entry in [`SYSTEMS`]. Many other systems
//! need no Rust code: a [`DescriptionFile`] in TOML is enough.

mod adapters;
mod description;
pub mod error;
pub mod fetch;
pub mod file;
pub mod names;
mod node;
mod protocol;
pub mod shell;
mod system;

pub use adapters::{
    Bully, Etcd, REDIS, RaftKv, Redis, SYSTEMS, VALKEY, ZooKeeper, all, find, find_version, of, rules,
};
pub use description::DescriptionFile;
pub use node::observe::{LogLine, Observe, StateDigest, Translator};
pub use node::settings::{Reads, Settings, TIMEOUT_MAX_MS};
pub use node::version::VersionChanges;
pub use node::{NodeSpec, parameters, program};
pub use protocol::etcd::{Posted, simulated_client};

pub use protocol::{BoxFuture, Client, ClientOptions, Guard, Lease, RequestError, SESSION};
pub use system::{
    AskSettings, AskStates, Backups, ClientEndpoint, Compaction, Facts, MemberAdmin, OperatorChange, Points,
    Removed, System, VersionOf,
};
