//! The network of a run: a sandbox of namespaces, an address for each node, and a switch between the nodes.
//!
//! ```text
//! harness            the caller's process: waits, forwards signals, returns the exit status
//! └─ pid 1           reaps processes; when it ends, the kernel kills all processes below
//!    └─ harness      the process in which [`enter`] returns; address 10.77.0.254
//!       ├─ n1        own network namespace, tun0 10.77.0.1 ─┐
//!       └─ n2        own network namespace, tun0 10.77.0.2 ─┴─ the switch: one thread, a rule per direction
//! ```
//! Nodes are unmodified programs that use the TCP implementation of the kernel. The network does not require
//! `ip`, `tc` or a firewall. When the process that created the network ends, the kernel removes the whole
//! network.
//!
//! Where namespaces or TUN devices are refused, the nodes get loopback addresses, and a relay of TCP
//! connections applies the same rules. [`SandboxKind`] lists the alternatives.

mod address;
mod capture;
pub mod doctor;
mod held;
mod interface;
mod kept;
pub mod link;
mod namespace;
mod netlink;
mod network;
mod packet;
mod relay;
mod rule;
mod rules;
mod sandbox;
mod setup;
mod supervise;
mod switch;
mod switched;
mod tcp;

pub use address::{current_address, first_address};
pub use capture::CaptureState;
pub use held::{LATENCY_MAX, Waiting};
pub(crate) use namespace::{become_machine, become_root_of};
pub use network::{Network, NetworkError, NetworkOptions};
pub(crate) use relay::intercept;
pub use relay::{foreign, send_without_delay};
pub use rule::{Flap, Rule, Spread};
pub use rules::{Endpoint, Link, LinkCounters, UnroutedPackets};

pub use sandbox::{Request, Sandbox, SandboxError, SandboxKind, enter, prepare};
pub use setup::SetupError;
pub use supervise::become_ordinary_process;
pub use tcp::{Resets, Tcp, TcpStacks};
