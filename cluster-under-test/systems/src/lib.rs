//! The systems under test: how each system is downloaded, started, accessed by clients and observed.
//!
//! This crate is internal to the program `harness`, and its interface may change in any release.
//!
//! ```
//! let (system, version) = systems::find_version("etcd@3.5.16")?;
//! assert_eq!((&*system.name, version), ("etcd", Some("3.5.16")));
//! assert!(system.client.has_leases());
//! # Ok::<(), systems::error::Error>(())
//! ```
//!
//! Every [`System`] is a [`DescriptionFile`] in TOML, including raft-kv. This crate does not know plans,
//! workloads or scenarios: these belong to the harness.

pub mod compression;
mod description;
pub mod error;
pub mod fetch;
pub mod file;
pub mod image;
pub mod names;
mod node;
mod protocol;
pub mod shell;
mod system;
pub mod terminal;

pub use description::actions::{Action, MemberList};
pub use description::digests::StateComparison;
pub use description::groups::NODES_MAX;
pub use description::leader::PRESETS;
pub use description::reader::{PatternMatches, recognize_library};
pub use description::{ActionError, DescriptionFile, MAIN_PROCESS, checkout};
pub use node::observe::{LogLine, Meaning, Observe, StateDigest, Translator};
pub use node::settings::{BOOT_LIMIT_S, Reads, Settings, TIMEOUT_MAX_MS};
pub use node::version::VersionChanges;
pub use node::{NodeSpec, parameters, program};
pub use protocol::etcd::{Posted, simulated_client};
pub use protocol::shared_answers::SharedAnswers;
pub use protocol::{BoxFuture, Client, ClientOptions, Guard, Lease, Padding, RequestError};
pub use system::{System, all, find, find_version, resolve};
