//! Holds the TCP segments of a stepped run, until a step delivers them. The switch and the relay use the same
//! queues. For the relay, a segment is what it has read at once.
//!
//! The kernel's TCP timers run in real time, so a stepped run must never depend on one, such as the
//! retransmission timer. Therefore no segment is dropped: a cut link queues all of them until its heal, as if
//! they had been retransmitted then. On an open link, handshakes and acknowledgements pass at once, and only
//! data is queued. The bytes of a connection stay in order, and are lost only if the connection is reset.
//!
//! On a link that a script holds, the last acknowledgement of a handshake is queued too. The dial succeeds,
//! but the server accepts the connection only when a step delivers it, together with the first bytes. Many
//! servers read those bytes before they accept the next connection, and would otherwise wait for them.

use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::packet::{self, Segment};
use super::relay::Chunk;
use super::{Endpoint, Link, Network};
use crate::time::stepper;

/// The maximum latency of a message on a link without faults.
pub const LATENCY_MAX: Duration = Duration::from_millis(3);

/// Draws the latency of the messages that enter a link at `now`. It does not depend on earlier messages, so
/// an additional message does not change the rest of a replay. It is at least 1 ms, or else time would never
/// advance while nodes answer each other.
///
/// In three of four ticks, all links have the same latency. The messages of a broadcast then arrive together,
/// and share the cost of their steps. The other ticks vary the order of the responses.
pub(super) fn latency(seed: u64, link: usize, now: Duration) -> Duration {
    let mut rng = Pcg64Mcg::seed_from_u64(seed ^ now.as_millis() as u64);
    if rng.random_ratio(1, 4) {
        rng = Pcg64Mcg::seed_from_u64(rng.random::<u64>() ^ link as u64);
    }
    Duration::from_millis(rng.random_range(1..=LATENCY_MAX.as_millis() as u64))
}

/// What the switch or the relay needs to deliver a segment.
pub(super) enum Payload {
    Packet(Vec<u8>),
    Chunk(Chunk),
}

/// The queues of all links.
pub(super) struct HeldSegments {
    links: Mutex<Vec<Queue>>,
}

#[derive(Default)]
struct Queue {
    segments: VecDeque<(Instant, Segment, Payload)>,
    /// The number of segments with data so far.
    sent: u64,
    /// Whether only the script delivers here. New segments then do not [wake](HeldSegments::notify) the step
    /// controller.
    is_held: bool,
    /// The ports of the connections that were dialled while the link was held, until their next segment.
    dialled: Vec<(u16, u16)>,
    stall: Option<HeldConnections>,
}

impl Queue {
    /// Follows the handshakes on a held link. Returns whether this segment ends one.
    fn ends_handshake(&mut self, segment: &Segment) -> bool {
        let was_dialled = self.dialled.contains(&segment.ports);
        self.dialled.retain(|&ports| ports != segment.ports);
        if self.is_held && segment.is_dial {
            self.dialled.push(segment.ports);
        }
        self.is_held && was_dialled && segment.is_bare_acknowledgement()
    }

    /// Its segments, including those of stalled connections.
    fn all(&self) -> impl Iterator<Item = &Segment> {
        let stalled = self.stall.iter().flat_map(|stall| &stall.segments);
        self.segments.iter().chain(stalled).map(|(_, segment, _)| segment)
    }
}

/// The connections that `hold:connections=…` has stalled, by their ports, and their segments. The other
/// connections of the link overtake them. While `ports` is empty, the next connection that sends data is
/// stalled.
#[derive(Default)]
struct HeldConnections {
    ports: Vec<(u16, u16)>,
    segments: VecDeque<(Instant, Segment, Payload)>,
}

/// The state of the queue of a link.
#[derive(Clone, Copy, Debug, Default)]
pub struct Waiting {
    /// The number of segments.
    pub segments: usize,
    /// The bytes of their data. A segment that only opens or closes a connection has none.
    pub bytes: usize,
    /// When the first of them arrives; `None` if there is none, or if the link is cut.
    pub due: Option<Instant>,
    /// The number of segments with data that have ever waited.
    pub sent: u64,
}

impl HeldSegments {
    pub(super) fn new(links: usize) -> Self {
        Self { links: Mutex::new((0..links).map(|_| Queue::default()).collect()) }
    }

    /// Whether only the script delivers on this link.
    pub(super) fn is_held(&self, link: usize) -> bool {
        self.links.lock()[link].is_held
    }

    /// Queues a segment if it `must_wait`, if it ends a handshake on a held link, or if it would overtake
    /// queued data of its connection. Otherwise returns its payload, which the caller delivers.
    pub(super) fn keep(
        &self,
        link: usize,
        segment: Segment,
        payload: Payload,
        due: Instant,
        must_wait: bool,
    ) -> Option<Payload> {
        let queue = &mut self.links.lock()[link];
        let must_wait = queue.ends_handshake(&segment) || must_wait;

        // Data, SYN, FIN and RST keep their order within a connection. A bare acknowledgement may overtake
        // them.
        let is_ordered = !segment.is_bare_acknowledgement();
        if let Some(stall) = &mut queue.stall {
            if stall.ports.is_empty() && segment.bytes > 0 {
                stall.ports.push(segment.ports);
            }
            if is_ordered && stall.ports.contains(&segment.ports) {
                stall.segments.push_back((due, segment, payload));
                return None;
            }
        }
        let is_behind = is_ordered && queue.segments.iter().any(|(_, other, _)| other.ports == segment.ports);
        if !must_wait && !is_behind {
            return Some(payload);
        }
        queue.sent += u64::from(segment.bytes > 0);
        queue.segments.push_back((due, segment, payload));
        if !queue.is_held {
            self.notify();
        }
        None
    }

    /// Whether the sender's kernel has only sent this segment again because the switch holds the original, or
    /// the answer to a SYN. `back` is the link in the other direction.
    pub(super) fn is_repetition(&self, link: usize, back: usize, segment: &Segment) -> bool {
        let links = self.links.lock();
        let is_answer = |other: &Segment| {
            let has_flags = if segment.is_dial { other.is_syn } else { other.is_bare_acknowledgement() };
            has_flags && other.ports == (segment.ports.1, segment.ports.0)
        };
        (segment.is_retransmitted && links[link].all().any(|other| other == segment))
            || (segment.is_syn && links[back].all().any(is_answer))
    }

    /// Wakes the step controller, because the result of [`Network::waiting`] may have changed.
    pub(super) fn notify(&self) {
        stepper::set_alarm(Instant::now());
    }
}

impl Network {
    /// Returns the state of the queue of a link.
    pub fn waiting(&self, link: Link) -> Waiting {
        let mut waiting = Waiting { due: self.next_lane(link).map(|(due, _)| due), ..Waiting::default() };
        for lane in self.lanes(link) {
            let queue = &self.table().held.links.lock()[lane];
            waiting.segments += queue.segments.len();
            waiting.bytes += queue.segments.iter().map(|(_, segment, _)| segment.bytes).sum::<usize>();
            waiting.sent += queue.sent;
        }
        waiting
    }

    /// Each lane of a link has its own queue, so that a fault on one port does not hold up the others.
    fn lanes(&self, link: Link) -> impl Iterator<Item = usize> {
        self.table().lanes_of(self.link(link))
    }

    /// Returns when the next segment of a link arrives, and its lane.
    fn next_lane(&self, link: Link) -> Option<(Instant, usize)> {
        let table = self.table();
        if table.is_off[self.number(link.to)].load(Ordering::SeqCst) {
            return None;
        }
        let first_due = |lane: usize| {
            let queues = table.held.links.lock();
            let (due, first, _) = queues[lane].segments.front()?;
            (!self.waits_for_power(link, first)).then_some((*due, lane))
        };
        self.lanes(link).filter(|&lane| !table.rule(lane).block).filter_map(first_due).min()
    }

    /// Whether a segment is a reset from a node without power, which must wait until the power returns.
    /// Segments from before the power loss are in flight and do arrive. If they waited too, a heartbeat of a
    /// crashed leader would arrive long after the crash, without any network fault.
    fn waits_for_power(&self, link: Link, segment: &Segment) -> bool {
        segment.is_reset && self.table().is_off[self.number(link.from)].load(Ordering::SeqCst)
    }

    /// Sets whether only the script delivers on this link. New segments then do not set the
    /// [alarm](stepper::await_alarm), and new connections wait like data.
    pub fn set_held(&self, link: Link, is_held: bool) {
        let table = self.table();
        for lane in self.lanes(link) {
            table.held.links.lock()[lane].is_held = is_held;
        }
        table.held.notify();
    }

    /// Begins or ends a stall of the connections whose segments wait on this link, as after a lost packet.
    /// Other connections overtake them. Returns the number of their segments.
    pub fn set_stalled(&self, link: Link, is_stalled: bool) -> usize {
        self.lanes(link).map(|lane| self.set_lane_stalled(lane, is_stalled)).sum()
    }

    fn set_lane_stalled(&self, lane: usize, is_stalled: bool) -> usize {
        let table = self.table();
        let queue = &mut table.held.links.lock()[lane];
        let mut stall = queue.stall.take().unwrap_or_default();
        let released = stall.segments.len();
        stall.ports.extend(queue.segments.iter().map(|(_, segment, _)| segment.ports));
        stall.segments.append(&mut queue.segments);
        if is_stalled {
            return queue.stall.insert(stall).segments.len();
        }
        queue.segments = stall.segments;
        table.held.notify();
        released
    }

    /// Delivers the first segment of a link, and the other ones that are due by this time. Returns the bytes
    /// of their data.
    ///
    /// # Errors
    ///
    /// A packet waits in a sandbox that has no switch.
    pub fn deliver(&self, link: Link, due_by: Option<Instant>) -> io::Result<usize> {
        let table = self.table();
        let Some((_, number)) = self.next_lane(link) else { return Ok(0) };
        // The switch and the relay take these locks in the same order.
        let counted = &mut *table.counted(number);
        let segments = &mut table.held.links.lock()[number].segments;
        let mut bytes = 0;
        while let Some((_, segment, payload)) = segments.pop_front() {
            match payload {
                Payload::Packet(packet) => super::switch::deliver(self.tun(link.to)?, counted, &packet),
                Payload::Chunk(chunk) => {
                    counted.delivered += 1;
                    chunk.deliver();
                }
            }
            bytes += segment.bytes;
            if segments
                .front()
                .is_some_and(|(due, next, _)| Some(*due) > due_by || self.waits_for_power(link, next))
            {
                break;
            }
        }
        Ok(bytes)
    }

    /// Resets each connection that has segments on the link. Returns the bytes of the lost data.
    ///
    /// # Errors
    ///
    /// The switch cannot write a reset.
    pub fn lose(&self, link: Link) -> io::Result<usize> {
        let table = self.table();
        let [from, to] = [link.from, link.to].map(|end| self.number(end));
        let mut links = table.held.links.lock();
        let lost: Vec<_> =
            self.lanes(link).flat_map(|lane| std::mem::take(&mut links[lane].segments)).collect();
        let is_cut = self.lanes(link).any(|lane| table.rule(lane).block);
        let mut reset = Vec::new();
        for (_, Segment { ports, .. }, payload) in &lost {
            if reset.contains(ports) {
                continue;
            }
            reset.push(*ports);
            let back = table.lane(table.link(to, from), &[ports.0, ports.1]);
            links[back].segments.retain(|(_, other, _)| other.ports != (ports.1, ports.0));
            match payload {
                Payload::Packet(packet) => {
                    let last = lost.iter().rev().find_map(|(_, segment, payload)| match payload {
                        Payload::Packet(last) if is_cut && segment.ports == *ports => Some(&last[..]),
                        _ => None,
                    });
                    self.reset_connection(link, packet, last)?;
                }
                Payload::Chunk(chunk) => chunk.reset_connection(),
            }
        }
        Ok(lost.iter().map(|(_, segment, _)| segment.bytes).sum())
    }

    /// The receiver of a packet gets a reset in its place. The sender is made to send a challenge ACK (RFC
    /// 5961), to which the receiver's kernel responds with a reset. That ACK cannot cross a cut link, so
    /// there the sender gets a reset for its `last` packet instead.
    fn reset_connection(&self, link: Link, packet: &[u8], last: Option<&[u8]>) -> io::Result<()> {
        let Some((source, destination)) = packet::ends(packet) else { return Ok(()) };
        let to_sender =
            last.and_then(packet::reset_for).unwrap_or_else(|| packet::challenge(destination, source));
        nix::unistd::write(self.tun(link.to)?, &packet::reset_instead(packet).unwrap_or_default())?;
        nix::unistd::write(self.tun(link.from)?, &to_sender)?;
        Ok(())
    }

    fn tun(&self, endpoint: Endpoint) -> io::Result<&OwnedFd> {
        Ok(&self.switched()?.networks[self.number(endpoint)].tun)
    }
}
