//! Sends Raft's messages over one TCP connection to each peer, each at most once.
//!
//! A connection begins with a line that has the sender's address. Each message follows its length.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{IpAddr, TcpStream};
use std::sync::mpsc::{self, Sender, SyncSender};
use std::thread;
use std::time::Duration;

use protobuf::Message as _;
use raft::prelude::{Message, MessageType};

use crate::node::Event;
use crate::{Fatal, PEER_PORT};

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const QUEUED_MESSAGES_MAX: usize = 1024;

pub struct Network {
    own_address: IpAddr,
    events: Sender<Event>,
    queues: BTreeMap<IpAddr, SyncSender<Message>>,
}

impl Network {
    pub fn new(own_address: IpAddr, events: Sender<Event>) -> Self {
        Self { own_address, events, queues: BTreeMap::new() }
    }

    /// Never blocks, so that one slow peer cannot stop the node. Raft repeats a dropped message.
    pub fn send(&mut self, address: IpAddr, message: Message) {
        let (to, snapshot) = (message.to, is_snapshot(&message));
        let link =
            || Link { own_address: self.own_address, address, stream: None }.spawn(self.events.clone());

        if self.queues.entry(address).or_insert_with(link).try_send(message).is_err() {
            let _ = self.events.send(Event::Sent { to, snapshot, succeeded: false });
        }
    }
}

struct Link {
    own_address: IpAddr,
    address: IpAddr,
    stream: Option<TcpStream>,
}

impl Link {
    fn spawn(mut self, events: Sender<Event>) -> SyncSender<Message> {
        let (queue, messages) = mpsc::sync_channel(QUEUED_MESSAGES_MAX);
        thread::spawn(move || {
            for message in messages {
                let succeeded = self.send(&message).is_ok();
                let snapshot = is_snapshot(&message);
                // After a snapshot, the leader sends no entries to this peer until it has the result.
                if snapshot || !succeeded {
                    let _ = events.send(Event::Sent { to: message.to, snapshot, succeeded });
                }
            }
        });
        queue
    }

    fn send(&mut self, message: &Message) -> io::Result<()> {
        let mut bytes = Vec::new();
        let mut stream = match self.stream.take().filter(is_open) {
            Some(stream) => stream,
            None => {
                writeln!(bytes, "{}", self.own_address)?;
                self.connect()?
            }
        };

        bytes.extend(message.compute_size().to_le_bytes());
        message.write_to_vec(&mut bytes)?;
        stream.write_all(&bytes)?;

        self.stream = Some(stream);
        Ok(())
    }

    fn connect(&self) -> io::Result<TcpStream> {
        let stream = TcpStream::connect_timeout(&(self.address, PEER_PORT).into(), CONNECT_TIMEOUT)?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}

/// Without this check, the first message to a restarted peer would be lost. Peers never write to this
/// connection, so it is readable only if they have closed it.
fn is_open(stream: &TcpStream) -> bool {
    let peeked = stream.set_nonblocking(true).and_then(|()| stream.peek(&mut [0]));
    let silent = peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
    silent && stream.set_nonblocking(false).is_ok()
}

fn is_snapshot(message: &Message) -> bool {
    message.msg_type == MessageType::MsgSnapshot
}

/// Receives the messages of one peer.
pub fn serve(stream: &TcpStream, events: &Sender<Event>) -> Fatal {
    let mut input = BufReader::new(stream);
    let mut line = String::new();
    input.read_line(&mut line)?;
    let address = line.trim().parse()?;

    loop {
        let mut length = [0; 4];
        input.read_exact(&mut length)?;
        let mut bytes = vec![0; u32::from_le_bytes(length) as usize];
        input.read_exact(&mut bytes)?;

        events.send(Event::Peer(address, Box::new(Message::parse_from_bytes(&bytes)?)))?;
    }
}
