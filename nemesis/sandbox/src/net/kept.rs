//! Keeps the last TCP segments that a link has dropped from each connection, to redeliver them when the link
//! is healed.
//!
//! TCP retransmits unacknowledged data after a timeout, which doubles after each retransmission, up to two
//! minutes. So if a connection was cut for 15 s, it may stall for up to another 15 s *after* the heal. The
//! kernel causes this stall, not the system under test. So the stall would distort measurements of the
//! recovery. A lower maximum for TCP's retransmission timeout is not a solution. This kernel setting exists
//! only since Linux 6.15 and cannot be less than 1 s. The setting also makes connections fail that would
//! otherwise continue.
//!
//! So for each connection, the switch keeps the latest segment that TCP would retransmit, and the latest pure
//! acknowledgement. When the link is healed, the switch delivers both segments. The two ends of the
//! connection only observe delayed packets, which TCP is designed to handle. Every delivered byte was really
//! sent, and programs receive each byte once and in order. The switch does not keep UDP datagrams. Programs
//! receive UDP datagrams directly, so a datagram that is delayed by seconds would be an additional fault.
//!
//! A sender may have given up its connection during the cut. In a real network, an idle receiver never learns
//! this, and its connection stays *half-open*. But here, the receiver acknowledges the redelivered segment,
//! and the sender responds with a reset. The switch drops this one reset, so that systems must handle
//! half-open connections.

use std::collections::HashMap;
use std::time::Duration;

use super::packet::{self, Segment};

/// The maximum number of connections per link whose segments are kept. If a link has more connections, the
/// switch discards the oldest kept segments. The connection of the discarded segments then recovers with the
/// next TCP retransmission. With an MTU of 1500 bytes, the kept segments need less than 1 MB.
const CONNECTIONS_MAX: usize = 256;
/// The time within which a reset counts as a result of the redelivery. Linux delays an acknowledgement by up
/// to 200 ms.
const RESET_WITHIN: Duration = Duration::from_millis(300);

/// The segments that are kept for one link.
#[derive(Default)]
pub(super) struct DroppedSegments {
    connections: HashMap<(u16, u16), KeptConnection>,
    /// The number of segments that were kept so far. This number records the order in which the link dropped
    /// the segments.
    dropped: u64,
    /// The connections with redelivered data on which the sender has sent nothing since.
    redelivered: Vec<(u16, u16)>,
    redelivered_at: Duration,
}

#[derive(Default)]
struct KeptConnection {
    retransmitted: Option<Packet>,
    acknowledgement: Option<Packet>,
}

struct Packet {
    dropped: u64,
    bytes: Box<[u8]>,
}

impl KeptConnection {
    fn newest(&self) -> u64 {
        self.retransmitted.iter().chain(&self.acknowledgement).map(|packet| packet.dropped).max().unwrap_or(0)
    }
}

impl DroppedSegments {
    /// Called when the link drops a packet. Keeps the packet if it is a TCP segment.
    pub(super) fn dropped(&mut self, bytes: &[u8]) {
        let Some(Segment { ports, is_retransmitted, .. }) = packet::segment(bytes) else { return };
        if self.connections.len() >= CONNECTIONS_MAX && !self.connections.contains_key(&ports) {
            let oldest = self.connections.iter().min_by_key(|(_, connection)| connection.newest());
            let oldest = oldest.map(|(&ports, _)| ports).expect("the map is full, so it is not empty");
            self.connections.remove(&oldest);
        }
        self.dropped += 1;
        let packet = Some(Packet { dropped: self.dropped, bytes: bytes.into() });
        let connection = self.connections.entry(ports).or_default();
        if is_retransmitted {
            connection.retransmitted = packet;
        } else {
            connection.acknowledgement = packet;
        }
    }

    /// Called when the link forwards a packet. If the packet is a pure acknowledgement, discards the kept
    /// acknowledgement of the same connection. If the packet is another TCP segment, discards all kept
    /// segments of the same connection.
    pub(super) fn passed(&mut self, bytes: &[u8]) {
        if self.connections.is_empty() {
            return;
        }
        let Some(Segment { ports, is_retransmitted, .. }) = packet::segment(bytes) else { return };
        if is_retransmitted {
            self.connections.remove(&ports);
        } else if let Some(connection) = self.connections.get_mut(&ports) {
            connection.acknowledgement = None;
        }
    }

    /// Returns whether the packet is a reset that only the last redelivery has caused. Called for every
    /// packet.
    pub(super) fn is_provoked_reset(&mut self, bytes: &[u8], now: Duration) -> bool {
        if now > self.redelivered_at + RESET_WITHIN {
            return false;
        }
        let Some(Segment { ports, is_reset, .. }) = packet::segment(bytes) else { return false };
        let Some(position) = self.redelivered.iter().position(|known| *known == ports) else { return false };
        self.redelivered.swap_remove(position);
        is_reset
    }

    /// Removes and returns all kept packets, in the order in which the link dropped them. This order is
    /// necessary, because TCP discards a segment that seems older than the last received segment.
    pub(super) fn take(&mut self, now: Duration) -> Vec<Box<[u8]>> {
        let connections = std::mem::take(&mut self.connections);
        let with_data = connections.iter().filter(|(_, connection)| connection.retransmitted.is_some());
        self.redelivered = with_data.map(|(&ports, _)| ports).collect();
        self.redelivered_at = now;
        let mut packets = connections
            .into_values()
            .flat_map(|c| c.retransmitted.into_iter().chain(c.acknowledgement))
            .collect::<Vec<_>>();
        packets.sort_unstable_by_key(|packet| packet.dropped);
        packets.into_iter().map(|packet| packet.bytes).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a segment from port 7 to `port` with this data.
    fn segment(port: u8, data: &[u8]) -> Vec<u8> {
        let mut packet = vec![0x45, 0, 0, 0, 0, 0, 0, 0, 64, 6, 0, 0, 10, 77, 0, 1, 10, 77, 0, 2];
        packet.extend([0, 7, 0, port, 0, 0, 0, 0, 0, 0, 0, 0, 0x50, 0x10, 0, 0, 0, 0, 0, 0]);
        packet.extend_from_slice(data);
        packet
    }

    #[test]
    fn the_latest_segment_of_each_kind_is_kept_in_order() {
        let mut kept = DroppedSegments::default();
        for packet in [segment(1, b"a"), segment(1, b""), segment(1, b"b"), segment(2, b"")] {
            kept.dropped(&packet);
        }
        let packets = kept.take(Duration::ZERO).into_iter().map(Vec::from).collect::<Vec<_>>();
        assert_eq!(packets, [segment(1, b""), segment(1, b"b"), segment(2, b"")]);
        assert!(kept.take(Duration::ZERO).is_empty());
    }

    #[test]
    fn the_segments_of_a_connection_that_continues_are_discarded() {
        let mut kept = DroppedSegments::default();
        kept.dropped(&segment(1, b"a"));
        kept.dropped(&segment(2, b"a"));
        kept.passed(&segment(1, b""));
        assert_eq!(kept.connections.len(), 2, "an acknowledgement does not replace data");
        kept.passed(&segment(1, b"b"));
        assert_eq!(kept.take(Duration::ZERO), [segment(2, b"a").into()]);
    }

    #[test]
    fn datagrams_are_not_kept() {
        let mut kept = DroppedSegments::default();
        let mut datagram = segment(1, b"a");
        datagram[9] = 17;
        kept.dropped(&datagram);
        assert!(kept.take(Duration::ZERO).is_empty());
    }

    #[test]
    fn only_the_reset_that_a_redelivery_causes_is_dropped() {
        let reset = |port| {
            let mut packet = segment(port, b"");
            packet[33] = 0x04;
            packet
        };
        let mut kept = DroppedSegments::default();
        let now = Duration::ZERO;
        (1..=3).for_each(|port| kept.dropped(&segment(port, b"a")));
        kept.take(now);
        let packets = [reset(1), reset(1), segment(2, b"b"), reset(2), reset(4)];
        assert_eq!(
            packets.map(|packet| kept.is_provoked_reset(&packet, now)),
            [true, false, false, false, false]
        );
        assert!(!kept.is_provoked_reset(&reset(3), 2 * RESET_WITHIN));
    }

    #[test]
    fn the_number_of_connections_is_limited_and_the_oldest_is_discarded_first() {
        let mut kept = DroppedSegments::default();
        for port in 0..=255 {
            kept.dropped(&segment(port, b"a"));
        }
        kept.dropped(&segment(0, b"b"));
        let mut other = segment(1, b"c");
        other[20] = 9;
        kept.dropped(&other);
        let packets = kept.take(Duration::ZERO);
        assert_eq!(packets.len(), CONNECTIONS_MAX);
        assert!(!packets.contains(&segment(1, b"a").into()), "port 1 was the oldest");
        assert!(packets.contains(&segment(0, b"b").into()));
    }
}
