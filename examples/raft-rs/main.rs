//! A replicated key-value server built on raft-rs.
//!
//! One thread owns the [`Node`]. The threads that serve connections only pass events to it.

mod disk;
mod http;
mod log;
mod members;
mod network;
mod node;
mod requests;
mod store;

use std::collections::BTreeMap;
use std::error::Error;
use std::net::{IpAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::mpsc::{self, Sender};
use std::time::Duration;
use std::{io, thread};

use raft::Config;
use slog::{Drain, Level, Logger};

use crate::node::{Event, Node};

const CLIENT_PORT: u16 = 8080;
const PEER_PORT: u16 = 8081;

/// An error ends the thread, and in the main thread the process. After a failed write or fsync the disk is in
/// an unknown state, so a node that continues could acknowledge entries that it has not stored.
type Fatal<T = ()> = Result<T, Box<dyn Error>>;

struct Options {
    id: u64,
    address: IpAddr,
    peers: BTreeMap<u64, IpAddr>,
    data: PathBuf,
    election_ms: u64,
    heartbeat_ms: u64,
    snapshot_entries: u64,
    message_bytes: u64,
    pre_vote: bool,
    check_quorum: bool,
    join: bool,
}

fn main() -> Fatal {
    let options = Options::parse()?;
    let (events, inbox) = mpsc::channel();
    let node = Node::open(&options, logger(), events.clone())?;

    listen(TcpListener::bind((options.address, PEER_PORT))?, events.clone(), network::serve);
    listen(TcpListener::bind((options.address, CLIENT_PORT))?, events, http::serve);
    node.run(&inbox, Duration::from_millis(options.heartbeat_ms))
}

/// The logger is synchronous, so that a line appears when its event happens, and a crash loses none.
fn logger() -> Logger {
    let format = slog_term::FullFormat::new(slog_term::PlainSyncDecorator::new(io::stderr())).build();
    Logger::root(format.filter_level(Level::Info).ignore_res(), slog::o!())
}

/// Serves each connection in its own thread. An error ends only that connection.
fn listen(listener: TcpListener, events: Sender<Event>, serve: fn(&TcpStream, &Sender<Event>) -> Fatal) {
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let events = events.clone();
            thread::spawn(move || drop(serve(&stream, &events)));
        }
    });
}

impl Options {
    fn parse() -> Fatal<Self> {
        let mut given = BTreeMap::new();
        for argument in std::env::args().skip(1) {
            let (name, value) = argument.split_once('=').ok_or(format!("{argument} is not --name=value"))?;
            given.insert(name.to_owned(), value.to_owned());
        }
        let mut take = |name: &str| given.remove(name).ok_or(format!("{name} is required"));

        let mut peers = BTreeMap::new();
        for peer in take("--peers").unwrap_or_default().split_terminator(',') {
            let (id, address) = peer.split_once('=').ok_or(format!("{peer} is not ID=IP"))?;
            peers.insert(id.parse()?, address.parse()?);
        }

        let options = Self {
            id: take("--id")?.parse()?,
            address: take("--address")?.parse()?,
            peers,
            data: take("--data")?.into(),
            election_ms: take("--election-ms").map_or(Ok(1000), |value| value.parse())?,
            heartbeat_ms: take("--heartbeat-ms").map_or(Ok(100), |value| value.parse())?,
            snapshot_entries: take("--snapshot-entries").map_or(Ok(1000), |value| value.parse())?,
            message_bytes: take("--message-bytes").map_or(Ok(1 << 20), |value| value.parse())?,
            pre_vote: take("--pre-vote").map_or(Ok(true), |value| value.parse())?,
            check_quorum: take("--check-quorum").map_or(Ok(true), |value| value.parse())?,
            join: take("--join").map_or(Ok(false), |value| value.parse())?,
        };
        match given.keys().next() {
            Some(name) => Err(format!("unknown option {name}").into()),
            None => Ok(options),
        }
    }

    /// The library hands over the committed entries after `applied` again.
    fn config(&self, applied: u64) -> Fatal<Config> {
        let election_ticks = self.election_ms.checked_div(self.heartbeat_ms).ok_or("--heartbeat-ms is 0")?;
        Ok(Config {
            id: self.id,
            applied,
            heartbeat_tick: 1,
            election_tick: election_ticks.try_into()?,
            pre_vote: self.pre_vote,
            check_quorum: self.check_quorum,
            max_size_per_msg: self.message_bytes,
            // The alternative, `LeaseBased`, can return stale values if clocks drift.
            read_only_option: raft::ReadOnlyOption::Safe,
            ..Config::default()
        })
    }
}
