//! The packet faults: their parameters, and the rule for the switch that results from them.

use evidence::text::wording::Wording;
use sandbox::net::{Flap, Rule, Spread};

use super::{DIRECTION, RAMP};
use crate::faults::partitions::shapes::PARTITION;
use crate::faults::port::PORT;
use crate::faults::{Fault, Mechanism, Needs, Param, Params};
use crate::targets::Target;

/// The defaults of the packet faults.
const PACKETS: Fault = Fault {
    targets: &[Target::Leader, Target::All, Target::One, Target::Minority],
    takes_links: true,
    nodes_min: 2,
    ..Fault::on(Needs::Packets)
};

/// Delays packets by a fixed or random time.
///
/// With jitter, packets overtake each other, as in networks with several routes. TCP may consider a packet
/// lost if later packets overtake it. With `order=fifo`, each packet waits for the previous packet, as behind
/// a single slow router.
///
/// A delay that begins at once interrupts the stream of packets for its whole length, which looks like a
/// short partition. With `ramp_ms`, the delay grows linearly, so a leader keeps receiving responses, which
/// become older.
pub(crate) const DELAY: Fault = Fault {
    name: "delay",
    noun: "packet delay",
    needs: Needs::Links,
    about: "delay packets on the links of the target nodes",
    wording: Wording::new("PACKETS were delayed", "PACKETS were on time again"),
    params: &[
        Param::number("delay_ms", [10, 10_000], &[20, 50, 100]).about("the mean delay of a packet"),
        Param::number("jitter_ms", [0, 10_000], &[0, 5, 20]).about(
            "the variation of the delay: the maximum deviation if uniform, otherwise the standard deviation",
        ),
        Param::word("spread", &["uniform", "normal", "pareto"])
            .about("the distribution of the delays; with pareto, few packets are very late"),
        Param::word("order", &["any", "fifo"])
            .about("any: packets may overtake each other; fifo: they stay in order"),
        DIRECTION,
        PORT,
        RAMP,
    ],
    mechanism: Mechanism::Impair(|params| {
        let spread = match params.word("spread") {
            "normal" => Spread::Normal,
            "pareto" => Spread::Pareto,
            _ => Spread::Uniform,
        };
        Rule {
            delay: params.millis("delay_ms"),
            jitter: params.millis("jitter_ms"),
            spread,
            fifo: params.word("order") == "fifo",
            ..Rule::OPEN
        }
    }),
    ..PACKETS
};

/// Drops packets, individually or in bursts.
///
/// TCP recovers quickly from the loss of a single packet, but slowly from a burst of losses. If all segments
/// in flight are lost, TCP waits for its retransmission timeout, which doubles with each later loss. A link
/// that loses 20 % of its packets still works, but slowly.
pub(crate) const LOSS: Fault = Fault {
    name: "loss",
    noun: "lossy link",
    about: "drop packets at random on the links of the target nodes, individually or in bursts",
    wording: Wording::new("some PACKETS were dropped", "PACKETS were no longer dropped"),
    params: &[
        Param::number("percent", [1, 100], &[5, 10, 20]).about("the percentage of packets that are dropped"),
        Param::number("burst", [1, 10], &[1, 1, 4]).about(
            "the mean number of packets dropped in a row; with 1, each packet is dropped independently",
        ),
        DIRECTION,
        PORT,
    ],
    mechanism: Mechanism::Impair(|params| Rule {
        loss: share(params),
        loss_burst: params.get("burst"),
        ..Rule::OPEN
    }),
    ..PACKETS
};

/// Duplicates packets.
///
/// TCP discards the copy of a packet. Programs that use UDP receive both packets.
pub(crate) const DUPLICATE: Fault = Fault {
    name: "duplicate",
    noun: "duplicated packet",
    about: "duplicate packets on the links of the target nodes",
    wording: Wording::new("some PACKETS were duplicated", "PACKETS were no longer duplicated"),
    params: &[
        Param::number("percent", [1, 100], &[5, 20, 50])
            .about("the percentage of packets that are duplicated"),
        DIRECTION,
        PORT,
    ],
    mechanism: Mechanism::Impair(|params| Rule { duplicate: share(params), ..Rule::OPEN }),
    ..PACKETS
};

/// Holds back some packets, so that later packets overtake them.
///
/// If a packet is held back for more than a few milliseconds, TCP considers the packet lost and retransmits
/// it unnecessarily.
pub(crate) const REORDER: Fault = Fault {
    name: "reorder",
    noun: "reordered packet",
    about: "hold back some packets on the links of the target nodes, so that later packets overtake them",
    wording: Wording::new("some PACKETS were reordered", "PACKETS were in order again"),
    params: &[
        Param::number("percent", [1, 50], &[5, 10, 25])
            // The maximum is 50, because few packets are overtaken if most packets are held back.
            .about("the percentage of packets that are held back"),
        Param::number("gap_ms", [2, 1000], &[5, 10, 20]).about("the time for which they are held back"),
        DIRECTION,
        PORT,
    ],
    mechanism: Mechanism::Impair(|params| Rule {
        reorder: share(params),
        reorder_gap: params.millis("gap_ms"),
        ..Rule::OPEN
    }),
    ..PACKETS
};

/// Corrupts packets without correcting their checksums.
///
/// The kernel of the receiver silently discards packets with a wrong checksum. For TCP and for programs, the
/// effect is the same as packet loss, but no network device counts the packets as dropped. To corrupt the
/// data that programs receive, use [`CORRUPT_DATA`].
pub(crate) const CORRUPT: Fault = Fault {
    name: "corrupt",
    noun: "corrupted packet",
    about: "corrupt packets on the links of the target nodes; the receivers detect the wrong checksum and discard them",
    wording: Wording::new("some PACKETS were corrupted", "PACKETS were intact again"),
    params: &[
        Param::number("percent", [1, 100], &[2, 5, 10]).about("the percentage of packets that are corrupted"),
        DIRECTION,
        PORT,
    ],
    mechanism: Mechanism::Impair(|params| Rule { corrupt: share(params), ..Rule::OPEN }),
    ..PACKETS
};

/// Corrupts data in packets and corrects the checksums, so that the network does not detect the corruption.
///
/// In practice, broken memory in a router or a network card can corrupt data in this way. TCP delivers the
/// corrupt data. Programs detect the corruption only if their own messages have checksums, as in TLS. A
/// system without such checksums accepts a corrupt term, index or value, and may lose any data. Raft does not
/// claim to tolerate corrupt messages, so the selection `all` does not include this fault. The fault is
/// useful for systems that claim to detect corrupt messages.
pub(crate) const CORRUPT_DATA: Fault = Fault {
    name: "corrupt-data",
    noun: "corrupted payload",
    about: "corrupt data on the links of the target nodes and correct the checksums, so that programs receive it",
    wording: Wording::new("data in some PACKETS was altered", "PACKETS were intact again"),
    opt_in_reason: Some("only systems with checksums in their own messages can detect the corrupt data"),
    params: &[
        Param::number("percent", [1, 100], &[1, 2, 5])
            .about("the percentage of packets whose data is corrupted"),
        DIRECTION,
        PORT,
    ],
    mechanism: Mechanism::Impair(|params| Rule { alter: share(params), ..Rule::OPEN }),
    ..PACKETS
};

/// Limits the bandwidth of links.
///
/// Up to 128 KiB of packets are queued on each link; further packets are dropped. Heartbeats arrive late,
/// because they wait in the same queue behind large transfers such as snapshots.
pub(crate) const BANDWIDTH: Fault = Fault {
    name: "bandwidth",
    noun: "bandwidth limit",
    about: "limit the bandwidth of the links of the target nodes; packets are queued, and dropped if the queue is full",
    wording: Wording::new("PACKETS were throttled", "PACKETS were no longer throttled"),
    params: &[
        Param::number("kbit_s", [64, 20_000], &[1000, 4000, 16_000])
            .about("the bandwidth of each link in each direction, including IP headers"),
        DIRECTION,
        PORT,
    ],
    mechanism: Mechanism::Impair(|params| {
        let kbit_s: u64 = params.get("kbit_s");
        Rule { bandwidth: Some(kbit_s * 1000), ..Rule::OPEN }
    }),
    ..PACKETS
};

/// Takes links down and up again, repeatedly.
///
/// If a link is down for less than an election timeout, only some heartbeats are lost. If a link is down for
/// longer than an election timeout, the effect is a partition that ends before the cluster has adapted to it.
/// Each direction of each link flaps independently. In each direction, the first period begins with the first
/// packet.
pub(crate) const FLAP: Fault = Fault {
    name: "flap",
    noun: "flapping link",
    about: "take the links of the target nodes down and up again, repeatedly",
    simpler: Some(&PARTITION),
    wording: Wording::new("the links of NODES began to flap", "the links of NODES were stable again"),
    params: &[
        Param::number("down_ms", [10, 2000], &[100, 200, 300]).about("the time for which a link is down"),
        Param::number("up_ms", [10, 2000], &[300, 500])
            .about("the time for which it is up before it goes down again"),
        DIRECTION,
        PORT,
    ],
    mechanism: Mechanism::Impair(|params| Rule {
        flap: Some(Flap { down: params.millis("down_ms"), up: params.millis("up_ms") }),
        ..Rule::OPEN
    }),
    ..PACKETS
};

/// The parameter `percent` as a probability.
fn share(params: &Params) -> f64 {
    params.number("percent") as f64 / 100.0
}
