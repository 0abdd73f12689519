//! Measures links: sends bursts of numbered datagrams over the links, and records which datagrams arrive, and when.
//!
//! The sender and the receiver are threads of the harness, with sockets in the namespaces of the two endpoints. The
//! sender and the receiver use the same clock, so one-way latencies can be measured. The measurement does not depend on
//! the switch counters.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Socket, Type};

/// The minimum size of the payload, in bytes. The payload contains a sequence number, a time and a checksum.
const BYTES_MIN: usize = 16;
/// The interval at which a receiver checks whether the burst is complete.
const LOOK: Duration = Duration::from_millis(5);
/// The size of the receive buffer, in bytes. The buffer is sufficient for thousands of datagrams, including the
/// overhead of the kernel.
const RECEIVE_BYTES: usize = 8 * 1024 * 1024;
/// The size of the IP and UDP headers, in bytes.
const HEADERS_BYTES: usize = 28;

/// The parameters of a burst.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Burst {
    /// The number of datagrams.
    pub count: u32,
    /// The time between two datagrams.
    pub gap: Duration,
    /// The size of each datagram in bytes, including its headers.
    pub bytes: usize,
    /// The expected latency. While datagrams are missing, the receiver waits at least this long after the last was sent.
    pub delay: Duration,
    /// The time that the receiver waits for another datagram after all datagrams were sent. If no datagram arrives for
    /// this time, the receiver stops.
    pub quiet: Duration,
}

/// The result of a burst on one link.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BurstResult {
    /// The number of datagrams that were sent.
    pub sent: u32,
    /// The size of each datagram in bytes, including its headers.
    pub bytes: usize,
    /// The datagrams that arrived unchanged, in the order of their arrival. The list includes copies.
    pub arrivals: Vec<Arrival>,
    /// The number of datagrams that arrived with altered content.
    pub altered: u32,
    /// Whether they were sent as parts of a stream, in which each waits for the previous one.
    pub is_stream: bool,
}

/// A datagram that arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// The sequence number, counted from zero.
    pub sequence: u32,
    /// When the datagram was sent, as the time since the start of the burst.
    pub sent: Duration,
    /// When the datagram arrived, as the time since the start of the burst.
    pub at: Duration,
}

impl Arrival {
    /// The latency of the datagram.
    pub fn travel(&self) -> Duration {
        self.at.saturating_sub(self.sent)
    }
}

impl BurstResult {
    /// The number of datagrams that did not arrive at all. If copies of altered datagrams arrived, the result is too
    /// low.
    pub fn lost(&self) -> u32 {
        self.sent.saturating_sub(self.distinct() + self.altered)
    }

    /// The number of additional copies that arrived.
    pub fn copies(&self) -> u32 {
        count(self.arrivals.len()) - self.distinct()
    }

    /// Returns the number of datagrams that a later datagram has overtaken, and the number of datagrams that were
    /// examined. The function examines only datagrams that were sent more than `within` before the last datagram. Other
    /// datagrams were sent too late to be overtaken.
    pub fn overtaken(&self, within: Duration) -> (u32, u32) {
        let Some(last_sent) = self.arrivals.iter().map(|arrival| arrival.sent).max() else { return (0, 0) };
        let judged = |arrival: &&Arrival| arrival.sent + within < last_sent;
        let mut newest_before = None;
        let mut overtaken = 0;
        for arrival in &self.arrivals {
            if judged(&arrival) && newest_before.is_some_and(|newest| newest > arrival.sequence) {
                overtaken += 1;
            }
            newest_before = newest_before.max(Some(arrival.sequence));
        }
        (overtaken, count(self.arrivals.iter().filter(judged).count()))
    }

    /// The mean latency; `None` if no datagram arrived.
    pub(crate) fn travel_mean(&self) -> Option<Duration> {
        let total = self.arrivals.iter().map(Arrival::travel).sum::<Duration>();
        (!self.arrivals.is_empty()).then(|| total / count(self.arrivals.len()))
    }

    /// The median latency; `None` if no datagram arrived.
    pub(crate) fn travel_median(&self) -> Option<Duration> {
        let mut travels = self.arrivals.iter().map(Arrival::travel).collect::<Vec<_>>();
        travels.sort_unstable();
        travels.get(travels.len() / 2).copied()
    }

    /// The rate at which datagrams arrived, in bits per second including headers; `None` if too few datagrams arrived.
    pub fn rate(&self) -> Option<f64> {
        let (first, last) = (self.arrivals.first()?, self.arrivals.last()?);
        let bits = (self.arrivals.len() - 1) as f64 * self.bytes as f64 * 8.0;
        let time = last.at.checked_sub(first.at).filter(|time| !time.is_zero())?;
        Some(bits / time.as_secs_f64())
    }

    fn distinct(&self) -> u32 {
        count(self.arrivals.iter().map(|arrival| arrival.sequence).collect::<BTreeSet<_>>().len())
    }
}

/// Sends a burst over each path at the same time. A path consists of two connected sockets: the sender and the receiver.
pub(super) fn send(paths: &[(Socket, Socket)], burst: &Burst) -> io::Result<Vec<BurstResult>> {
    let began = Instant::now();
    thread::scope(|scope| {
        let paths = paths.iter().map(|path| scope.spawn(|| along(path, burst, began))).collect::<Vec<_>>();
        let join = |path: thread::ScopedJoinHandle<'_, _>| {
            path.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        paths.into_iter().map(join).collect()
    })
}

fn along((sender, receiver): &(Socket, Socket), burst: &Burst, began: Instant) -> io::Result<BurstResult> {
    // The default buffer has space for only a few hundred small datagrams. If a busy machine delayed the receiver, the
    // buffer would overflow, which would look like packet loss on the link. Only root can exceed the system's limit for
    // the buffer size.
    setsockopt(receiver, sockopt::RcvBufForce, &RECEIVE_BYTES)
        .or_else(|_| setsockopt(receiver, sockopt::RcvBuf, &RECEIVE_BYTES))?;

    let all_sent = AtomicBool::new(false);
    thread::scope(|scope| {
        let receiving = scope.spawn(|| receive(receiver, burst, began, &all_sent));
        let sent = transmit(sender, burst, began);
        all_sent.store(true, Ordering::Release);
        let result = receiving.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        sent.and(result)
    })
}

/// Fails with `WouldBlock` after the limit. The timeout of a socket would not follow the time of a stepped run.
pub(super) fn read_within(mut socket: &Socket, buffer: &mut [u8], limit: Duration) -> io::Result<usize> {
    socket.set_nonblocking(true)?;
    ppoll(&mut [PollFd::new(socket.as_fd(), PollFlags::POLLIN)], Some(limit.into()), None)?;
    socket.read(buffer)
}

fn transmit(mut sender: &Socket, burst: &Burst, began: Instant) -> io::Result<()> {
    let first = began.elapsed();
    for sequence in 0..burst.count {
        sender.write_all(&datagram(sequence, began.elapsed(), burst.bytes))?;
        // Each sending time is computed from the start of the burst. So a late datagram does not delay the following
        // datagrams.
        let next = first + burst.gap * (sequence + 1);
        thread::sleep(next.saturating_sub(began.elapsed()));
    }
    Ok(())
}

fn receive(
    receiver: &Socket,
    burst: &Burst,
    began: Instant,
    all_sent: &AtomicBool,
) -> io::Result<BurstResult> {
    let is_stream = receiver.r#type()? == Type::STREAM;
    let mut result =
        BurstResult { sent: burst.count, bytes: burst.bytes, is_stream, ..BurstResult::default() };
    let (mut buffer, mut filled) = (datagram(0, Duration::ZERO, burst.bytes), 0);
    let mut quiet_since = Instant::now();
    let (mut is_sending, mut sent_at) = (true, quiet_since);
    loop {
        if is_sending {
            is_sending = !all_sent.load(Ordering::Acquire);
            quiet_since = Instant::now();
            sent_at = quiet_since;
        }
        match read_within(receiver, &mut buffer[filled..], LOOK) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(length) if is_stream && filled + length < buffer.len() => filled += length,
            Ok(length) => {
                let length = std::mem::take(&mut filled) + length;
                let at = began.elapsed();
                match read(&buffer[..length], at) {
                    Some(arrival) => result.arrivals.push(arrival),
                    None => result.altered += 1,
                }
                quiet_since = Instant::now();
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let may_arrive = count(result.arrivals.len()) < burst.count
                    && sent_at.elapsed() < burst.delay + burst.quiet;
                if !is_sending && !may_arrive && quiet_since.elapsed() >= burst.quiet {
                    return Ok(result);
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// Creates a datagram that contains its sequence number, its sending time, padding, and a checksum of all of these. The
/// receiving socket gets only datagrams that this function created. So if a checksum is wrong, the link has altered the
/// datagram.
fn datagram(sequence: u32, sent: Duration, bytes: usize) -> Vec<u8> {
    let mut datagram = vec![0x55; bytes.saturating_sub(HEADERS_BYTES).max(BYTES_MIN)];
    datagram[..4].copy_from_slice(&sequence.to_le_bytes());
    let sent = u64::try_from(sent.as_nanos()).expect("a burst ends within centuries");
    datagram[4..12].copy_from_slice(&sent.to_le_bytes());
    let (contents, checksum) = datagram.split_last_chunk_mut().expect("it is longer than that");
    *checksum = sum(contents);
    datagram
}

fn read(datagram: &[u8], at: Duration) -> Option<Arrival> {
    let (contents, checksum) = datagram.split_last_chunk()?;
    if datagram.len() < BYTES_MIN || sum(contents) != *checksum {
        return None;
    }
    let sequence = u32::from_le_bytes(contents[..4].try_into().ok()?);
    let sent = Duration::from_nanos(u64::from_le_bytes(contents[4..12].try_into().ok()?));
    Some(Arrival { sequence, sent, at })
}

/// The FNV-1a hash. Each step is a bijection, so a single flipped bit always changes the result.
fn sum(bytes: &[u8]) -> [u8; 4] {
    let step = |hash: u32, &byte: &u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    bytes.iter().fold(0x811c_9dc5, step).to_le_bytes()
}

fn count(length: usize) -> u32 {
    u32::try_from(length).expect("a burst has fewer datagrams")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result of a burst whose datagrams were sent at intervals of 1 ms and arrived in this order.
    fn result(sent: u32, arrived: &[u32]) -> BurstResult {
        let arrivals = arrived.iter().zip(0..).map(|(&sequence, nth)| Arrival {
            sequence,
            sent: Duration::from_millis(u64::from(sequence)),
            at: Duration::from_millis(100 + nth),
        });
        BurstResult { sent, bytes: 100, arrivals: arrivals.collect(), ..BurstResult::default() }
    }

    #[test]
    fn a_flipped_bit_is_detected_at_any_position() {
        let sent = datagram(7, Duration::from_millis(3), 60);
        assert_eq!(sent.len(), 60 - HEADERS_BYTES);
        let at = Duration::from_millis(5);
        let arrival = Arrival { sequence: 7, sent: Duration::from_millis(3), at };
        assert_eq!(read(&sent, at), Some(arrival));
        assert_eq!(arrival.travel(), Duration::from_millis(2));
        for bit in 0..sent.len() * 8 {
            let mut damaged = sent.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(read(&damaged, at), None, "bit {bit}");
        }
    }

    #[test]
    fn losses_and_copies_are_counted_separately() {
        let seen = result(5, &[0, 1, 1, 3]);
        assert_eq!((seen.lost(), seen.copies()), (2, 1));
    }

    #[test]
    fn a_datagram_is_overtaken_by_a_later_one_that_arrives_before_it() {
        let seen = result(6, &[1, 0, 2, 4, 3, 5]);
        assert_eq!(seen.overtaken(Duration::from_millis(1)), (2, 4));
        assert_eq!(result(4, &[0, 1, 2, 3]).overtaken(Duration::ZERO), (0, 3));
    }

    #[test]
    fn the_rate_is_that_of_the_arrivals() {
        // The datagrams arrive at a rate of 100 bytes per millisecond.
        assert_eq!(result(5, &[0, 1, 2, 3, 4]).rate(), Some(800_000.0));
        assert_eq!(result(5, &[0]).rate(), None);
    }
}
