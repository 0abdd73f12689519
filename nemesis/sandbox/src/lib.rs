//! Gives unmodified Linux programs a network, disks and clocks that a test controls.
//!
//! This crate is internal to the program `harness`, and its interface may change in any release.
//!
//! All nodes of a cluster run on one machine, but each must fail as if it had a machine of its own. So the
//! sandbox stands between a node and the kernel, and changes only what that node sees. The host's network,
//! mounts and clocks stay as they are.
//!
//! - [`net`] gives a node an address behind a switch. Start with a [`net::Network`], set a [`net::Rule`] for
//!   a link, and observe its [`net::LinkCounters`].
//! - [`disk`] gives it a file system that knows what was synced. Start with a [`disk::Disk`], change it
//!   through [`disk::FaultyDisk`], and observe its [`disk::ProbeResults`].
//! - [`time`] gives it clocks that can jump or drift. Start with a [`time::NodeClock`], make a
//!   [`time::ClockChange`], and observe it with [`time::probe`].
//! - [`os`] lets its processes be signalled as one. Start with [`os::NodeProcesses`], send signals or add an
//!   [`os::Throttle`], and observe them with [`os::proc`].
//!
//! A [`machine::Machine`] adds a host name and temporary directories, and starts the node's processes. The
//! [`time::stepper`] goes further than a skew: it runs all programs in virtual time and in a fixed order, so
//! that a run can be repeated exactly.
//!
//! These are only mechanisms. The crate `nemesis` builds faults from them, chooses their targets, and decides
//! whether an observation proves their effect.
//!
//! # Example
//!
//! Two nodes, and a link that is cut in one direction:
//!
//! ```standalone_crate
//! use std::time::Duration;
//!
//! use evidence::history::NodeId;
//! use sandbox::net::{self, Link, NetworkOptions, Request, Rule};
//!
//! let [n1, n2] = [NodeId(1), NodeId(2)];
//! let sandbox = net::enter(&Request::default())?;
//! let network = sandbox.network(&[n1, n2], NetworkOptions::default())?;
//!
//! let link = Link::new(n1, n2);
//! assert_eq!(network.burst(&[link], 1, Duration::from_secs(30))?, [true]);
//! network.set(link, Rule::BLOCK);
//! assert_eq!(network.burst(&[link], 1, Duration::from_millis(10))?, [false]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Rules for callers
//!
//! - Call [`net::enter`] once, before the process starts any thread. The kernel gives a user namespace only
//!   to a process with a single thread. A stepped run also calls [`time::stepper::enter`] at that time.
//! - A machine may refuse any of these mechanisms. [`net::doctor::probe`], [`disk::self_test()`] and
//!   [`time::test`] try them out, and an [`os::MissingCapability`] says what the user can do.
//!
//! The interface has no `unsafe` function. ptrace, seccomp, netlink and the FUSE protocol stay inside this
//! crate. The tests that need real namespaces are in `nemesis/tests/sandbox`, together with those of the
//! faults.

pub mod disk;
pub mod machine;
pub mod net;
pub mod os;
pub mod time;

// This is no mechanism for faults. It is here because the sandbox is the lowest crate that has mutants.
#[doc(hidden)]
pub mod mutant;
