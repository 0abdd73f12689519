//! Reads addresses and TCP headers of IPv4 packets, flips bits in packets, and creates TCP segments.

use std::net::{Ipv4Addr, SocketAddrV4};

use etherparse::{IpNumber, Ipv4HeaderSlice, PacketBuilder, TcpHeader, TcpHeaderSlice, UdpHeader};

/// The time to live that distinguishes probes from the datagrams of programs. No system has it as its
/// default.
pub(super) const PROBE_TTL: u8 = 77;

/// Returns the source and destination addresses of a packet, or `None` if the packet is not IPv4.
pub(super) fn addresses(packet: &[u8]) -> Option<(Ipv4Addr, Ipv4Addr)> {
    let (header, _) = split(packet)?;
    Some((header.source_addr(), header.destination_addr()))
}

/// Flips one bit in the payload of an IP packet. The random number `draw` selects the bit. The function does
/// not change the IP header. Otherwise the kernel of the receiver would discard the packet before TCP or UDP
/// receives the packet. Returns false if the packet has no payload.
pub(super) fn flip_bit(packet: &mut [u8], draw: u64) -> bool {
    let Some(start) = split(packet).map(|(header, _)| header.slice().len()) else { return false };
    let Some((byte, mask)) = draw_bit(packet.len() - start, draw) else { return false };
    packet[start + byte] ^= mask;
    true
}

/// Returns the position of one of this number of bytes, and the mask of one of its bits.
fn draw_bit(bytes: usize, draw: u64) -> Option<(usize, u8)> {
    let bit = draw.checked_rem(bytes as u64 * 8)? as usize;
    Some((bit / 8, 1 << (bit % 8)))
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
    let (header, data) = split_tcp(packet)?;
    Some(Segment {
        ports: (header.source_port(), header.destination_port()),
        is_retransmitted: !data.is_empty() || header.syn() || header.fin(),
        is_syn: header.syn(),
        is_dial: header.syn() && !header.ack(),
        is_reset: header.rst(),
        sequence: header.sequence_number(),
        bytes: data.len(),
    })
}

/// Whether the packet is a UDP datagram, or a fragment of one.
pub(super) fn is_udp(packet: &[u8]) -> bool {
    split(packet).is_some_and(|(header, _)| header.protocol() == IpNumber::UDP)
}

/// The source and destination ports of a TCP or UDP packet. Of a fragmented datagram, only the first fragment
/// has them.
pub(super) fn ports(packet: &[u8]) -> Option<[u16; 2]> {
    let (header, payload) = split(packet)?;
    let has_ports =
        [IpNumber::TCP, IpNumber::UDP].contains(&header.protocol()) && header.fragments_offset().value() == 0;
    let (&[source, destination, ..], _) = payload.as_chunks() else { return None };
    has_ports.then(|| [source, destination].map(u16::from_be_bytes))
}

/// Whether the packet has data that a node or a client has sent.
pub(super) fn has_data(packet: &[u8]) -> bool {
    match split(packet) {
        Some((header, _)) if header.protocol() == IpNumber::UDP => header.ttl() != PROBE_TTL,
        _ => split_tcp(packet).is_some_and(|(_, data)| !data.is_empty()),
    }
}

/// Returns the reset with which a host answers a segment of a connection that it does not know (RFC 9293,
/// section 3.10.7.1).
pub(super) fn reset_for(packet: &[u8]) -> Option<Vec<u8>> {
    let (received, _) = split_tcp(packet).filter(|(header, _)| !header.rst())?;
    let (source, destination) = ends(packet)?;
    let mut reset = TcpHeader { rst: true, ..TcpHeader::default() };
    if received.ack() {
        reset.sequence_number = received.acknowledgment_number();
    } else {
        reset.ack = true;
        reset.acknowledgment_number = received.sequence_number().wrapping_add(1);
    }
    Some(empty_segment(destination, source, reset))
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
    let reset = TcpHeader { rst: true, sequence_number: segment(packet)?.sequence, ..TcpHeader::default() };
    Some(empty_segment(source, destination, reset))
}

/// Returns a segment that the end of an open connection answers with an acknowledgement (RFC 5961, section
/// 4).
pub(super) fn challenge(from: SocketAddrV4, to: SocketAddrV4) -> Vec<u8> {
    empty_segment(from, to, TcpHeader { syn: true, ..TcpHeader::default() })
}

/// Returns a packet with a TCP segment that has this header, and no data.
fn empty_segment(from: SocketAddrV4, to: SocketAddrV4, header: TcpHeader) -> Vec<u8> {
    const TTL: u8 = 64;
    let header = TcpHeader { source_port: from.port(), destination_port: to.port(), ..header };
    let builder = PacketBuilder::ipv4(from.ip().octets(), to.ip().octets(), TTL).tcp_header(header);
    let mut packet = Vec::with_capacity(builder.size(0));
    builder.write(&mut packet, &[]).expect("an empty segment fits into a packet");
    packet
}

/// Flips one bit in the data of a TCP or UDP packet, and corrects the checksum. The random number `draw`
/// selects the bit. Returns false if the packet is an IP fragment or has no data, such as a pure
/// acknowledgement.
pub(super) fn alter_bit(packet: &mut [u8], draw: u64) -> bool {
    let Some((header, body)) = split(packet).filter(|(header, _)| !header.is_fragmenting_payload()) else {
        return false;
    };
    let protocol = header.protocol();
    let (data, checksum) = match split_tcp(packet) {
        Some((header, _)) => (header.slice().len(), 16),
        None if protocol == IpNumber::UDP => (UdpHeader::LEN, 6),
        None => return false,
    };
    let Some((byte, mask)) = draw_bit(body.len().saturating_sub(data), draw) else { return false };
    let byte = data + byte;
    let start = header.slice().len();
    let body = &mut packet[start..];

    // The checksum is a sum of 16-bit words. `shift` is the position of the byte in its word. If the last
    // word has only one byte, the sum pads this word with a zero byte.
    let shift = if byte.is_multiple_of(2) { 8 } else { 0 };
    let before = u16::from(body[byte]) << shift;
    body[byte] ^= mask;
    let after = u16::from(body[byte]) << shift;

    let sum = u16::from_be_bytes([body[checksum], body[checksum + 1]]);
    // In UDP, a checksum of zero means that the packet has no checksum.
    if protocol != IpNumber::UDP || sum != 0 {
        let repaired = replace_in_checksum(sum, before, after);
        let repaired = if protocol == IpNumber::UDP && repaired == 0 { 0xffff } else { repaired };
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

/// The header and the payload of an IPv4 packet.
fn split(packet: &[u8]) -> Option<(Ipv4HeaderSlice<'_>, &[u8])> {
    let header = Ipv4HeaderSlice::from_slice(packet).ok()?;
    Some((header, &packet[header.slice().len()..]))
}

/// The header and the data of the TCP segment in a packet that is no fragment.
fn split_tcp(packet: &[u8]) -> Option<(TcpHeaderSlice<'_>, &[u8])> {
    let (header, payload) = split(packet)?;
    if header.protocol() != IpNumber::TCP || header.is_fragmenting_payload() {
        return None;
    }
    let header = TcpHeaderSlice::from_slice(payload).ok()?;
    let data = &payload[header.slice().len()..];
    Some((header, data))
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
        acknowledgement[9] = IpNumber::TCP.0;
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
