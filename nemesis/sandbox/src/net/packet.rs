//! Reads addresses and TCP headers of IPv4 packets, flips bits in packets, and creates TCP segments.

use std::net::{Ipv4Addr, SocketAddrV4};

/// The size of an IPv4 header without options, in bytes.
const HEADER_BYTES_MIN: usize = 20;
/// The protocol numbers of TCP and UDP in the IP header.
const TCP: u8 = 6;
const UDP: u8 = 17;
/// The flags of TCP.
const SYN: u8 = 0x02;
const SYN_OR_FIN: u8 = 0x03;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;

/// The time to live that distinguishes probes from the datagrams of programs. No system has it as its
/// default.
pub(super) const PROBE_TTL: u8 = 77;

/// Returns the source and destination addresses of a packet, or `None` if the packet is not IPv4.
pub(super) fn addresses(packet: &[u8]) -> Option<(Ipv4Addr, Ipv4Addr)> {
    if packet.len() < HEADER_BYTES_MIN || packet[0] >> 4 != 4 {
        return None;
    }
    let at = |offset: usize| Ipv4Addr::from([0, 1, 2, 3].map(|byte| packet[offset + byte]));
    Some((at(12), at(16)))
}

/// Flips one bit in the payload of an IP packet. The random number `draw` selects the bit. The function does
/// not change the IP header. Otherwise the kernel of the receiver would discard the packet before TCP or UDP
/// receives the packet. Returns false if the packet has no payload.
pub(super) fn flip_bit(packet: &mut [u8], draw: u64) -> bool {
    let header = usize::from(packet[0] & 0x0f) * 4;
    if header >= packet.len() {
        return false;
    }
    let payload = &mut packet[header..];
    let bits = payload.len() as u64 * 8;
    let bit = usize::try_from(draw % bits).expect("a packet's bits fit a usize");
    payload[bit / 8] ^= 1 << (bit % 8);
    true
}

/// The properties of a TCP segment that the switch uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    /// The ports, which identify the connection on a link.
    pub(super) ports: (u16, u16),
    /// Whether TCP retransmits the segment until the receiver acknowledges it. TCP retransmits only segments
    /// that have data or a SYN or FIN flag.
    pub(super) is_retransmitted: bool,
    /// Whether the segment has the flag SYN.
    pub(super) is_syn: bool,
    /// Whether it is the first segment of a handshake: a SYN that acknowledges nothing.
    pub(super) is_dial: bool,
    /// Whether the segment has the flag RST.
    pub(super) is_reset: bool,
    /// The sequence number, and the length of the data.
    pub(super) sequence: u32,
    pub(super) bytes: usize,
}

impl Segment {
    /// Whether the segment only acknowledges others.
    pub(super) fn is_bare_acknowledgement(&self) -> bool {
        !self.is_retransmitted && !self.is_reset
    }
}

/// Reads the TCP segment in a packet; `None` for other protocols and for IP fragments.
pub(super) fn segment(packet: &[u8]) -> Option<Segment> {
    let (protocol, body) = body(packet)?;
    if protocol != TCP || body.len() < 20 {
        return None;
    }
    let header = usize::from(body[12] >> 4) * 4;
    let is_retransmitted = body.len() > header || body[13] & SYN_OR_FIN != 0;
    Some(Segment {
        ports: (word(body, 0), word(body, 2)),
        is_retransmitted,
        is_syn: body[13] & SYN != 0,
        is_dial: body[13] & (SYN | ACK) == SYN,
        is_reset: body[13] & RST != 0,
        sequence: u32::from(word(body, 4)) << 16 | u32::from(word(body, 6)),
        bytes: body.len().saturating_sub(header),
    })
}

/// Whether the packet is a UDP datagram, or a fragment of one.
pub(super) fn is_udp(packet: &[u8]) -> bool {
    packet[9] == UDP
}

/// The source and destination ports of a TCP or UDP packet. Of a fragmented datagram, only the first fragment
/// has them.
pub(super) fn ports(packet: &[u8]) -> Option<[u16; 2]> {
    const FRAGMENT_OFFSET: u16 = 0x1fff;
    let header = usize::from(packet[0] & 0x0f) * 4;
    let has_ports = [TCP, UDP].contains(&packet[9])
        && word(packet, 6) & FRAGMENT_OFFSET == 0
        && packet.len() >= header + 4;
    has_ports.then(|| [word(packet, header), word(packet, header + 2)])
}

/// Whether the packet has data that a node or a client has sent.
pub(super) fn has_data(packet: &[u8]) -> bool {
    (is_udp(packet) && packet[8] != PROBE_TTL) || segment(packet).is_some_and(|segment| segment.bytes > 0)
}

/// Returns the reset with which a host answers a segment of a connection that it does not know (RFC 9293,
/// section 3.10.7.1).
pub(super) fn reset_for(packet: &[u8]) -> Option<Vec<u8>> {
    let ports = segment(packet).filter(|segment| !segment.is_reset)?.ports;
    let (source, destination) = addresses(packet)?;
    let body = body(packet)?.1;
    let number = |at| u32::from(word(body, at)) << 16 | u32::from(word(body, at + 2));
    let (numbers, flags) =
        if body[13] & ACK == 0 { ([0, number(4).wrapping_add(1)], RST | ACK) } else { ([number(8), 0], RST) };
    Some(tcp(SocketAddrV4::new(destination, ports.1), SocketAddrV4::new(source, ports.0), numbers, flags))
}

/// Returns the source and the destination of a TCP segment.
pub(super) fn ends(packet: &[u8]) -> Option<(SocketAddrV4, SocketAddrV4)> {
    let ports = segment(packet)?.ports;
    let (source, destination) = addresses(packet)?;
    Some((SocketAddrV4::new(source, ports.0), SocketAddrV4::new(destination, ports.1)))
}

/// Returns the reset that the sender could have sent in place of this segment.
pub(super) fn reset_instead(packet: &[u8]) -> Option<Vec<u8>> {
    let (source, destination) = ends(packet)?;
    Some(tcp(source, destination, [segment(packet)?.sequence, 0], RST))
}

/// Returns a segment that the end of an open connection answers with an acknowledgement (RFC 5961, section
/// 4).
pub(super) fn challenge(from: SocketAddrV4, to: SocketAddrV4) -> Vec<u8> {
    tcp(from, to, [0; 2], SYN)
}

/// Returns a packet with an empty TCP segment. `numbers` are its sequence and acknowledgement numbers.
fn tcp(from: SocketAddrV4, to: SocketAddrV4, numbers: [u32; 2], flags: u8) -> Vec<u8> {
    let addresses = [from.ip().octets(), to.ip().octets()].concat();
    let mut packet = [&[0x45, 0, 0, 40, 0, 0, 0x40, 0, 64, TCP, 0, 0][..], &addresses].concat();
    packet.extend([from.port(), to.port()].into_iter().flat_map(u16::to_be_bytes));
    packet.extend(numbers.into_iter().flat_map(u32::to_be_bytes).chain([0x50, flags, 0, 0, 0, 0, 0, 0]));
    // The checksum of TCP also covers the addresses, the protocol and the length.
    for (covered, initial, at) in [(0..20, 0, 10), (12..40, u16::from(TCP) + 20, 36)] {
        let sum = covered.step_by(2).fold(!initial, |sum, at| replace_in_checksum(sum, 0, word(&packet, at)));
        packet[at..at + 2].copy_from_slice(&sum.to_be_bytes());
    }
    packet
}

/// Flips one bit in the data of a TCP or UDP packet, and corrects the checksum. The random number `draw`
/// selects the bit. Returns false if the packet is an IP fragment or has no data, such as a pure
/// acknowledgement.
pub(super) fn alter_bit(packet: &mut [u8], draw: u64) -> bool {
    let Some((protocol, body)) = body(packet) else { return false };
    let (data, checksum) = match protocol {
        TCP if body.len() >= 20 => (usize::from(body[12] >> 4) * 4, 16),
        UDP => (8, 6),
        _ => return false,
    };
    if body.len() <= data {
        return false;
    }

    let start = packet.len() - body.len();
    let body = &mut packet[start..];
    let bits = (body.len() - data) as u64 * 8;
    let bit = usize::try_from(draw % bits).expect("a packet's bits fit a usize");
    let byte = data + bit / 8;
    let mask = 1_u8 << (bit % 8);

    // The checksum is a sum of 16-bit words. `shift` is the position of the byte in its word. If the last
    // word has only one byte, the sum pads this word with a zero byte.
    let shift = if byte.is_multiple_of(2) { 8 } else { 0 };
    let before = u16::from(body[byte]) << shift;
    body[byte] ^= mask;
    let after = u16::from(body[byte]) << shift;

    let sum = word(body, checksum);
    // In UDP, a checksum of zero means that the packet has no checksum.
    if protocol != UDP || sum != 0 {
        let repaired = replace_in_checksum(sum, before, after);
        let repaired = if protocol == UDP && repaired == 0 { 0xffff } else { repaired };
        body[checksum..checksum + 2].copy_from_slice(&repaired.to_be_bytes());
    }

    true
}

/// Computes the new checksum after one 16-bit word was replaced, with equation 3 of RFC 1624.
fn replace_in_checksum(checksum: u16, before: u16, after: u16) -> u16 {
    let sum = u32::from(!checksum) + u32::from(!before) + u32::from(after);
    let sum = (sum & 0xffff) + (sum >> 16);
    let sum = (sum & 0xffff) + (sum >> 16);
    !(sum as u16)
}

/// The protocol number and the payload of an IP packet; `None` if the packet is a fragment.
fn body(packet: &[u8]) -> Option<(u8, &[u8])> {
    const MORE_FRAGMENTS_OR_OFFSET: u16 = 0x3fff;
    if packet.len() < HEADER_BYTES_MIN || word(packet, 6) & MORE_FRAGMENTS_OR_OFFSET != 0 {
        return None;
    }
    let header = usize::from(packet[0] & 0x0f) * 4;
    let body = packet.get(header..).filter(|body| body.len() >= 8)?;
    Some((packet[9], body))
}

fn word(bytes: &[u8], at: usize) -> u16 {
    u16::from_be_bytes([bytes[at], bytes[at + 1]])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(payload: &[u8]) -> Vec<u8> {
        let mut packet = vec![0x45, 0, 0, 0, 0, 0, 0, 0, 64, 17, 0, 0, 10, 77, 0, 1, 10, 77, 0, 2];
        packet.extend_from_slice(payload);
        packet
    }

    #[test]
    fn reads_both_addresses() {
        let expected = (Ipv4Addr::new(10, 77, 0, 1), Ipv4Addr::new(10, 77, 0, 2));
        assert_eq!(addresses(&packet(b"x")), Some(expected));
    }

    #[test]
    fn other_protocols_and_incomplete_headers_have_no_addresses() {
        assert_eq!(addresses(&packet(b"")[..19]), None);
        let mut ipv6 = packet(b"");
        ipv6[0] = 0x60;
        assert_eq!(addresses(&ipv6), None);
    }

    #[test]
    fn flips_exactly_one_bit_of_the_payload() {
        for draw in 0..64 {
            let before = packet(&[0; 8]);
            let mut after = before.clone();
            assert!(flip_bit(&mut after, draw));
            assert_eq!(before[..20], after[..20]);
            assert_eq!(after[20..].iter().map(|byte| byte.count_ones()).sum::<u32>(), 1);
        }
    }

    #[test]
    fn a_packet_without_payload_has_no_bit_to_flip() {
        let before = packet(b"");
        let mut after = before.clone();
        assert!(!flip_bit(&mut after, 7));
        assert_eq!(before, after);
    }

    /// Returns the sum with which a receiver verifies a packet. The sum is 0xffff if the checksum is correct.
    /// This function leaves out the pseudo-header, because flipping a bit of the data does not change the
    /// pseudo-header.
    fn sum(bytes: &[u8]) -> u16 {
        let words = bytes
            .chunks(2)
            .map(|pair| u32::from(pair[0]) << 8 | pair.get(1).map_or(0, |&low| u32::from(low)));
        let sum = words.sum::<u32>();
        let sum = (sum & 0xffff) + (sum >> 16);
        ((sum & 0xffff) + (sum >> 16)) as u16
    }

    #[test]
    fn altering_a_packet_flips_one_bit_of_its_data_and_keeps_the_checksum_correct() {
        for length in [1, 2, 7, 8] {
            for draw in 0..200 {
                let mut datagram = vec![0x12, 0x34, 0x56, 0x78, 0, 8 + length, 0, 0];
                datagram.extend((0..length).map(|at| at * 30));
                let checksum = !sum(&datagram);
                datagram[6..8].copy_from_slice(&checksum.to_be_bytes());
                let before = packet(&datagram);
                let mut after = before.clone();
                assert!(alter_bit(&mut after, draw));
                assert_eq!(before[..26], after[..26]);
                let changed = before[28..].iter().zip(&after[28..]).map(|(a, b)| (a ^ b).count_ones());
                assert_eq!(changed.sum::<u32>(), 1);
                assert_eq!(sum(&after[20..]), 0xffff, "{length} bytes, draw {draw}");
            }
        }
    }

    #[test]
    fn packets_without_data_and_fragments_are_not_altered() {
        let mut acknowledgement = packet(&[0; 20]);
        acknowledgement[9] = TCP;
        acknowledgement[32] = 5 << 4;
        assert!(!alter_bit(&mut acknowledgement, 3));
        assert_eq!(
            segment(&acknowledgement),
            Some(Segment {
                ports: (0, 0),
                is_retransmitted: false,
                is_syn: false,
                is_dial: false,
                is_reset: false,
                sequence: 0,
                bytes: 0
            })
        );
        acknowledgement[33] = 0x02;
        assert!(
            segment(&acknowledgement).expect("a segment").is_retransmitted,
            "SYN occupies a sequence number"
        );
        let mut fragment = packet(&[0; 40]);
        fragment[6] = 0x20;
        assert!(!alter_bit(&mut fragment, 3));
    }
}
