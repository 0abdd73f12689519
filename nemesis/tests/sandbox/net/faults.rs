//! Tests of the network faults on real processes that are connected by the real switch. Each fault must take
//! effect and heal completely. A fault without effect must not be reported as installed.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::process::{Child, Stdio};
use std::time::Duration;
use std::{fs, thread};

use evidence::history::{NodeId, Outcome};
use nemesis::cluster::{ActiveFault, Cluster, ClusterError, Links, Processes};
use nemesis::faults::FAULTS;
use nix::sys::socket::{getsockopt, sockopt};
use sandbox::net::{
    Endpoint, Link, LinkCounters, Network, NetworkOptions, Resets, Rule, Sandbox, Tcp, TcpStacks,
};
use test_runner::{again, tests};

use crate::common::{assert_outcome, eventually, healed, healed_with_others, injected};

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const PORT: u16 = 7000;
/// The role of a node. The argument of this role is the address of the node.
pub(crate) const NODE: &str = "echo";

tests!(
    Packets, Each(IMPAIRMENTS):
    impairment_that_stays_after_the_heal_is_indeterminate,
    impairment_without_one_direction_is_indeterminate,
    impairment_that_does_nothing_is_indeterminate,
    impairment_in_an_additional_direction_is_indeterminate,
    every_impairment_takes_effect_and_heals,
);

tests!(
    Packets, InSandbox:
    every_partition_takes_effect_and_heals,
    idle_connections_are_reset_at_both_ends,
    a_connection_stays_half_open_until_the_machine_is_back,
    multicasts_and_broadcasts_reach_other_nodes,
    every_impairment_is_tested,
    connections_have_the_tcp_parameters_of_the_network,
    the_heal_of_a_delay_leaves_a_partition_in_force,
    a_partition_heals_over_a_link_with_a_ramped_delay,
    two_impairments_on_a_link_take_effect_together,
    connections_continue_after_a_partition,
    connections_continue_after_a_one_way_partition,
    connections_continue_after_total_loss,
    altered_data_reaches_programs_and_corrupt_packets_do_not,
    an_isolated_node_is_unreachable_for_clients_but_still_observed,
    packets_are_lost_only_as_requested,
);

/// Runs a node, which sends all received data back.
pub(crate) fn echo(address: &str) -> ! {
    let listener = TcpListener::bind(address).expect("the node's address is free");
    loop {
        let (mut stream, _) = listener.accept().expect("a connection");
        thread::spawn(move || {
            stream.set_nodelay(true)?;
            let mut buffer = [0; 1024];
            loop {
                match stream.read(&mut buffer)? {
                    0 => return Ok::<_, io::Error>(()),
                    length => stream.write_all(&buffer[..length])?,
                }
            }
        });
    }
}

/// A deliberate defect of the links between the test nodes. The faults must detect that a link does not
/// follow the requested rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    None,
    /// The switch gets no rule.
    Ignored,
    /// The switch gets no rule for links from a node to a node with a higher number.
    IgnoredToHigherNodes,
    /// The rule also applies to the opposite direction.
    BothWays,
    /// The switch does not get the rule that opens a link again.
    HealIgnored,
}

/// Nodes that run [`echo`], and the links between them.
struct Nodes {
    network: Network,
    children: Vec<Child>,
    flaw: Flaw,
    /// The rules that the faults requested. With a flaw, the switch may have other rules.
    rules: BTreeMap<Link, Rule>,
}

impl Nodes {
    fn new(sandbox: &Sandbox, size: u16) -> Self {
        let ids = (1..=size).map(NodeId).collect::<Vec<_>>();
        let options = NetworkOptions { seed: 7, ..NetworkOptions::default() };
        let network =
            sandbox.network(&ids, options).unwrap_or_else(|error| panic!("{error}; {}", error.help()));
        let start = |&node: &NodeId| {
            let mut command = again(NODE);
            command.arg(format!("{}:{PORT}", network.address(node))).stdin(Stdio::null());
            network.command_in(node, &mut command).expect("the namespace is open");
            command.spawn().expect("this program starts again")
        };
        let children = ids.iter().map(start).collect();
        let nodes = Self { network, children, flaw: Flaw::None, rules: BTreeMap::new() };
        for &node in &ids {
            eventually("the node listens", || nodes.observe(node).is_ok());
        }
        nodes
    }

    fn with(mut self, flaw: Flaw) -> Self {
        self.flaw = flaw;
        self
    }

    /// Opens a connection through the switch.
    fn connect(&self, from: impl Into<Endpoint>, to: NodeId) -> TcpStream {
        let address = (self.network.address(to), PORT);
        let stream = self.network.inside(from, || TcpStream::connect(address)).flatten();
        let stream = stream.expect("the node listens and the link is open");
        stream.set_nodelay(true).expect("TCP has no other way");
        stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout above zero is valid");
        stream
    }

    /// Opens a connection from inside the network namespace of the node.
    fn observe(&self, node: NodeId) -> io::Result<TcpStream> {
        self.network.inside(node, || TcpStream::connect((self.network.address(node), PORT))).flatten()
    }

    /// The links for which the switch has a rule other than [`Rule::OPEN`].
    fn changed_links(&self) -> String {
        let changed_links =
            self.all_links().into_iter().filter(|&link| self.network.rule(link) != Rule::OPEN);
        changed_links.map(|link| link.to_string()).collect::<Vec<_>>().join(" ")
    }

    fn all_links(&self) -> Vec<Link> {
        let ends =
            self.nodes().into_iter().map(Endpoint::Node).chain([Endpoint::Harness]).collect::<Vec<_>>();
        let pairs = ends.iter().flat_map(|&from| ends.iter().map(move |&to| Link::new(from, to)));
        pairs.filter(|link| link.from != link.to).collect()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for child in &mut self.children {
            child.kill().expect("a child that was not reaped can be signalled");
            child.wait().expect("it is our child");
        }
    }
}

impl Cluster for Nodes {
    fn nodes(&self) -> Vec<NodeId> {
        (1..=u16::try_from(self.children.len()).expect("tests are small")).map(NodeId).collect()
    }

    fn leader(&self) -> Option<NodeId> {
        None
    }

    fn processes(&mut self) -> &mut dyn Processes {
        unreachable!("network faults affect no process")
    }

    fn links(&mut self) -> Option<&mut dyn Links> {
        Some(self)
    }
}

impl TcpStacks for Nodes {
    fn is_refused(&self, link: Link) -> io::Result<bool> {
        self.network.is_refused(link)
    }

    fn reset(&self, links: &[Link]) -> io::Result<Resets> {
        if self.flaw == Flaw::Ignored { Ok(Resets { found: 2, left: 2 }) } else { self.network.reset(links) }
    }

    fn set_power(&self, node: NodeId, is_on: bool) {
        self.network.set_power(node, is_on);
    }

    fn forget(&self, node: NodeId) -> io::Result<Resets> {
        self.network.forget(node)
    }
}

impl Links for Nodes {
    fn tcp(&self) -> Option<&dyn TcpStacks> {
        Some(self)
    }

    fn set(&mut self, link: Link, rule: Rule) {
        self.rules.insert(link, rule);
        let ignored = match self.flaw {
            Flaw::None | Flaw::BothWays => false,
            Flaw::Ignored => true,
            Flaw::IgnoredToHigherNodes => link.from < link.to,
            Flaw::HealIgnored => rule == Rule::OPEN,
        };
        if !ignored {
            self.network.set(link, rule);
        }
        if self.flaw == Flaw::BothWays {
            self.network.set(Link::new(link.to, link.from), rule);
        }
    }

    fn rule(&self, link: Link) -> Rule {
        self.rules.get(&link).copied().unwrap_or_default()
    }

    fn counters(&self, link: Link) -> LinkCounters {
        self.network.counters(link)
    }

    fn probe(&self, link: Link, wait: Duration) -> Result<bool, ClusterError> {
        let arrived = self.network.probe(link.from, link.to, wait);
        arrived.map_err(|source| ClusterError::Link { link, source })
    }

    fn burst(&self, links: &[Link], count: u32, wait: Duration) -> Result<Vec<bool>, ClusterError> {
        let Some(&link) = links.first() else { return Ok(Vec::new()) };
        self.network.burst(links, count, wait).map_err(|source| ClusterError::Link { link, source })
    }
}

/// The faults of the group `packets`, which impair packets. With these parameters, their effect is measurable
/// within a short time.
const IMPAIRMENTS: &[&str] = &[
    "delay:delay_ms=50:jitter_ms=0:direction=both",
    "delay:delay_ms=40:jitter_ms=20:spread=uniform:order=any:direction=out",
    "delay:delay_ms=40:jitter_ms=10:spread=normal:order=fifo:direction=in",
    "delay:delay_ms=40:jitter_ms=10:spread=pareto:order=any:direction=both",
    "loss:percent=20:burst=1:direction=both",
    "loss:percent=10:burst=4:direction=out",
    "duplicate:percent=20:direction=both",
    "reorder:percent=20:gap_ms=10:direction=both",
    "corrupt:percent=20:direction=both",
    "corrupt-data:percent=20:direction=both",
    "bandwidth:kbit_s=2000:direction=both",
    "flap:down_ms=150:up_ms=150:direction=both",
];

fn every_partition_takes_effect_and_heals(sandbox: &Sandbox) {
    let mut nodes = Nodes::new(sandbox, 5);
    for fault in FAULTS.iter().filter(|fault| fault.group == "partitions") {
        let (receipt, mut active) = injected(&mut nodes, fault.name, &[1]);
        assert_outcome(&receipt, Outcome::Installed, "");
        assert_eq!(nodes.changed_links().split(' ').count(), active.cut.len(), "{}", fault.name);
        let receipt = healed(&mut nodes, &mut active);
        assert_outcome(&receipt, Outcome::Installed, "");
        assert_eq!(nodes.changed_links(), "", "{}", fault.name);
    }
}

/// Returns the ends of a connection between n1 and n2.
fn connection(network: &Network) -> [TcpStream; 2] {
    let listener =
        network.inside(NodeId(2), || TcpListener::bind("0.0.0.0:0")).flatten().expect("a port is free");
    let port = listener.local_addr().expect("a socket").port();
    let first = network.inside(N1, || TcpStream::connect((network.address(NodeId(2)), port))).flatten();
    let ends = [first.expect("the link is open"), listener.accept().expect("n1 has connected").0];
    ends.iter().for_each(|end| end.set_read_timeout(Some(Duration::from_secs(30))).expect("a socket"));
    ends
}

fn read_error(mut end: &TcpStream) -> Option<io::ErrorKind> {
    end.read(&mut [0]).err().map(|error| error.kind())
}

fn idle_connections_are_reset_at_both_ends(sandbox: &Sandbox) {
    let mut nodes = Nodes::new(sandbox, 2);
    assert_outcome(&injected(&mut nodes, "reset-connections", &[1]).0, Outcome::Skipped, "no connections");
    let ends = connection(&nodes.network);
    assert_outcome(
        &injected(&mut nodes, "reset-connections", &[1]).0,
        Outcome::Installed,
        "were reset: 2, still open: 0",
    );
    assert!(ends.iter().all(|end| read_error(end) == Some(io::ErrorKind::ConnectionReset)));
    let _new = connection(&nodes.network);
    nodes.flaw = Flaw::Ignored;
    assert_outcome(
        &injected(&mut nodes, "reset-connections", &[1]).0,
        Outcome::Indeterminate,
        "still open: 2",
    );
}

fn a_connection_stays_half_open_until_the_machine_is_back(sandbox: &Sandbox) {
    let network = Nodes::new(sandbox, 2).network.clone();
    let [own, mut peer] = connection(&network);
    network.set_power(N1, false);
    drop(own);
    assert_eq!(network.forget(N1).expect("the kernel lists connections").left, 0);
    peer.write_all(b"anyone there?").expect("the peer has learned nothing");
    while network.counters(Link::new(NodeId(2), N1)).blocked == 0 {
        std::thread::yield_now();
    }
    peer.set_nonblocking(true).expect("a socket");
    assert_eq!(read_error(&peer), Some(io::ErrorKind::WouldBlock));
    network.set_power(N1, true);
    peer.set_nonblocking(false).expect("a socket");
    assert_eq!(read_error(&peer), Some(io::ErrorKind::ConnectionReset));
}

fn multicasts_and_broadcasts_reach_other_nodes(sandbox: &Sandbox) {
    let network = Nodes::new(sandbox, 2).network.clone();
    let [sender, receiver] = [1, 2].map(|id| {
        network.inside(NodeId(id), || UdpSocket::bind("0.0.0.0:7000")).flatten().expect("a socket")
    });
    sender.set_broadcast(true).expect("a socket");
    receiver.set_read_timeout(Some(Duration::from_secs(30))).expect("a socket");
    receiver.join_multicast_v4(&[239, 1, 2, 3].into(), &[0; 4].into()).expect("there is a route");
    for to in ["239.1.2.3", "10.77.0.255", "255.255.255.255"] {
        sender.send_to(b"x", (to, 7000)).expect(to);
        assert_eq!(receiver.recv(&mut [0; 8]).expect(to), 1);
    }
}

fn connections_have_the_tcp_parameters_of_the_network(sandbox: &Sandbox) {
    let tcp = Tcp { congestion: "reno".to_owned(), rto_min_ms: 5000, initial_window: 77, ..Tcp::default() };
    let network = sandbox
        .network(&[N1], NetworkOptions { tcp, ..NetworkOptions::default() })
        .expect("every kernel has reno");
    let address = (network.address(Endpoint::Harness), 0);
    let listener =
        network.inside(Endpoint::Harness, || TcpListener::bind(address)).flatten().expect("a free port");
    let connect = || TcpStream::connect(listener.local_addr()?);
    let stream = network.inside(N1, connect).flatten().expect("the link is open");
    let congestion = getsockopt(&stream, sockopt::TcpCongestion).expect("a TCP socket");
    assert!(congestion.to_string_lossy().starts_with("reno"), "{}", congestion.display());

    // The line of a socket has its retransmission timeout in hundredths of a second, and its window.
    let read = || fs::read_to_string("/proc/thread-self/net/tcp");
    let sockets = network.inside(N1, read).flatten().expect("Linux provides it");
    let fields: Vec<_> = sockets.lines().nth(1).expect("one socket").split_whitespace().collect();
    assert!(fields[12].parse::<u32>().is_ok_and(|timeout| timeout >= 500), "{sockets}");
    assert_eq!(fields[15], "77", "{sockets}");
}

fn the_heal_of_a_delay_leaves_a_partition_in_force(sandbox: &Sandbox) {
    let mut nodes = Nodes::new(sandbox, 2);
    let (_, mut delay) = injected(&mut nodes, "delay:delay_ms=10:jitter_ms=0:direction=both", &[1]);
    let (_, partition) = injected(&mut nodes, "partition", &[1]);
    let receipt = healed_with_others(&mut nodes, &mut delay, &partition);
    assert_outcome(&receipt, Outcome::Installed, "stays affected by other faults");
}

fn a_partition_heals_over_a_link_with_a_ramped_delay(sandbox: &Sandbox) {
    let mut nodes = Nodes::new(sandbox, 2);
    let (receipt, delay) =
        injected(&mut nodes, "delay:delay_ms=300:jitter_ms=0:ramp_ms=100:direction=out", &[1]);
    assert_outcome(&receipt, Outcome::Installed, "n1→n2: delayed");
    let (_, mut cut) = injected(&mut nodes, "partition", &[1]);
    assert_outcome(&healed_with_others(&mut nodes, &mut cut, &delay), Outcome::Installed, "after the heal");
}

fn every_impairment_is_tested(_: &Sandbox) {
    for fault in FAULTS.iter().filter(|fault| {
        fault.group == "packets" && fault.takes_links && !["hold", "reset-connections"].contains(&fault.name)
    }) {
        let is_it = |impairment: &&str| impairment.split(':').next() == Some(fault.name);
        assert!(IMPAIRMENTS.iter().any(is_it), "{} is not in the list", fault.name);
    }
}

fn every_impairment_takes_effect_and_heals(sandbox: &Sandbox, impairment: &str) {
    let mut nodes = Nodes::new(sandbox, 3);
    let (receipt, mut active) = injected(&mut nodes, impairment, &[1]);
    assert_outcome(&receipt, Outcome::Installed, "");
    assert_eq!(nodes.changed_links().split(' ').count(), active.impairment.len());
    let receipt = healed(&mut nodes, &mut active);
    assert_outcome(&receipt, Outcome::Installed, "");
    assert!(active.is_empty());
    assert_eq!(nodes.changed_links(), "");
    assert_eq!(nodes.network.interface_drops(), []);
}

/// Injects a packet fault on links with a flaw, and checks the reported outcome.
fn with_flaw(sandbox: &Sandbox, flaw: Flaw, impairment: &str, outcome: Outcome) {
    let (receipt, _) = injected(&mut Nodes::new(sandbox, 3).with(flaw), impairment, &[1]);
    assert_outcome(&receipt, outcome, "");
}

fn impairment_that_does_nothing_is_indeterminate(sandbox: &Sandbox, impairment: &str) {
    with_flaw(sandbox, Flaw::Ignored, impairment, Outcome::Indeterminate);
}

fn impairment_without_one_direction_is_indeterminate(sandbox: &Sandbox, impairment: &str) {
    // The fault targets n1, which has the lowest number. So the switch gets no rule for packets from n1, but
    // still gets the rules for packets to n1.
    let outcome = if impairment.ends_with("in") { Outcome::Installed } else { Outcome::Indeterminate };
    with_flaw(sandbox, Flaw::IgnoredToHigherNodes, impairment, outcome);
}

fn impairment_in_an_additional_direction_is_indeterminate(sandbox: &Sandbox, impairment: &str) {
    let outcome = if impairment.ends_with("both") { Outcome::Installed } else { Outcome::Indeterminate };
    with_flaw(sandbox, Flaw::BothWays, impairment, outcome);
}

fn impairment_that_stays_after_the_heal_is_indeterminate(sandbox: &Sandbox, impairment: &str) {
    let mut nodes = Nodes::new(sandbox, 3);
    let (_, mut active) = injected(&mut nodes, impairment, &[1]);
    nodes.flaw = Flaw::HealIgnored;
    let receipt = healed(&mut nodes, &mut active);
    assert_outcome(&receipt, Outcome::Indeterminate, "");
}

fn two_impairments_on_a_link_take_effect_together(sandbox: &Sandbox) {
    let mut nodes = Nodes::new(sandbox, 2);
    let (_, mut loss) = injected(&mut nodes, "loss:percent=50:burst=1:direction=out", &[1]);
    let (receipt, mut delay) =
        injected(&mut nodes, "delay:delay_ms=50:jitter_ms=0:order=any:direction=out", &[1]);
    assert_outcome(&receipt, Outcome::Installed, "");
    let (receipt, mut more) = injected(&mut nodes, "loss:percent=50:burst=1:direction=out", &[1]);
    assert_outcome(&receipt, Outcome::Installed, "");
    healed_with_others(&mut nodes, &mut loss, &ActiveFault::union([&delay, &more]));
    healed_with_others(&mut nodes, &mut more, &delay);
    let rule = nodes.network.rule(Link::new(N1, N2));
    assert_eq!(rule, Rule { delay: Duration::from_millis(50), ..Rule::OPEN }, "the delay stays");
    let receipt = healed(&mut nodes, &mut delay);
    assert_outcome(&receipt, Outcome::Installed, "");
    assert_eq!(nodes.changed_links(), "");
}

/// The total number of TCP segments that the two nodes have retransmitted so far.
fn retransmitted(network: &Network) -> u64 {
    let of = |node| {
        let read = || fs::read_to_string("/proc/thread-self/net/snmp");
        let text = network.inside(node, read).flatten().expect("Linux provides it");
        let mut lines = text.lines().filter(|line| line.starts_with("Tcp:")).map(str::split_ascii_whitespace);
        let names = lines.next().expect("the names");
        let numbers = lines.next().expect("the numbers");
        let (_, number) = names.zip(numbers).find(|(name, _)| *name == "RetransSegs").expect("it is counted");
        number.parse::<u64>().expect("a number")
    };
    of(N1) + of(N2)
}

/// Blocks a connection while it is in use. The connection must continue directly after the heal, without
/// waiting for the next TCP retransmission.
fn assert_resumes(sandbox: &Sandbox, links: &[(NodeId, NodeId)], rule: Rule) {
    let mut nodes = Nodes::new(sandbox, 2);
    let network = nodes.network.clone();
    let mut stream = nodes.connect(N1, N2);
    let mut echo_number = |number: u32| {
        stream.write_all(&number.to_le_bytes()).expect("the connection lives");
        let mut reply = [0; 4];
        stream.read_exact(&mut reply).expect("the connection lives");
        assert_eq!(u32::from_le_bytes(reply), number, "replies come in order, each once");
    };
    (0..100).for_each(&mut echo_number);
    set(&mut nodes, links, rule);
    thread::scope(|scope| {
        let client = scope.spawn(|| {
            echo_number(100);
            let retransmitted = retransmitted(&network);
            (101..200).for_each(&mut echo_number);
            retransmitted
        });
        // TCP retransmits 0.2, 0.6, 1.4 and 3 s after the block. The next retransmission would be 2.6 s after
        // the heal.
        thread::sleep(Duration::from_millis(3600));
        assert!(!client.is_finished(), "the link passes nothing while it is blocked");
        let before = retransmitted(&network);
        set(&mut nodes, links, Rule::OPEN);
        assert_eq!(
            client.join().expect("the replies are right"),
            before,
            "the connection waited for a TCP retransmission"
        );
    });
    let redelivered =
        [(N1, N2), (N2, N1)].map(|(from, to)| network.counters(Link::new(from, to)).redelivered);
    assert!(redelivered.iter().sum::<u64>() > 0);
    for (from, to) in [(N1, N2), (N2, N1)] {
        let counted = network.counters(Link::new(from, to));
        let fates =
            counted.delivered + counted.blocked + counted.lost + counted.overflowed + counted.write_errors;
        assert_eq!(counted.seen + counted.duplicated + counted.redelivered, fates, "{from} → {to}");
    }
}

fn set(nodes: &mut Nodes, links: &[(NodeId, NodeId)], rule: Rule) {
    for &(from, to) in links {
        nodes.set(Link::new(from, to), rule);
    }
}

fn connections_continue_after_a_partition(sandbox: &Sandbox) {
    assert_resumes(sandbox, &[(N1, N2), (N2, N1)], Rule::BLOCK);
}

fn connections_continue_after_a_one_way_partition(sandbox: &Sandbox) {
    assert_resumes(sandbox, &[(N1, N2)], Rule::BLOCK);
    assert_resumes(sandbox, &[(N2, N1)], Rule::BLOCK);
}

fn connections_continue_after_total_loss(sandbox: &Sandbox) {
    assert_resumes(sandbox, &[(N1, N2), (N2, N1)], Rule { loss: 1.0, ..Rule::OPEN });
}

fn altered_data_reaches_programs_and_corrupt_packets_do_not(sandbox: &Sandbox) {
    let echoed = |rule: Rule| {
        let mut nodes = Nodes::new(sandbox, 2);
        let mut stream = nodes.connect(N1, N2);
        set(&mut nodes, &[(N1, N2)], rule);
        let sent = [0x55; 64];
        let mut different = 0_u32;
        for _ in 0..20 {
            stream.write_all(&sent).expect("the connection lives");
            let mut reply = [0; 64];
            stream.read_exact(&mut reply).expect("the node answers");
            different += u32::from(reply != sent);
        }
        different
    };
    assert_eq!(echoed(Rule { alter: 1.0, ..Rule::OPEN }), 20, "TCP does not detect altered data");
    assert_eq!(
        echoed(Rule { corrupt: 0.3, ..Rule::OPEN }),
        0,
        "TCP detects damaged packets and retransmits them"
    );
}

fn an_isolated_node_is_unreachable_for_clients_but_still_observed(sandbox: &Sandbox) {
    let mut nodes = Nodes::new(sandbox, 3);
    drop(nodes.connect(Endpoint::Harness, N1));
    let (receipt, mut active) = injected(&mut nodes, "partition-island", &[1]);
    assert_outcome(&receipt, Outcome::Installed, "");
    let mut inside = nodes.observe(N1).expect("the network inside the node's namespace works");
    inside.write_all(b"any bytes").expect("the node listens");
    let mut reply = [0; 9];
    inside.read_exact(&mut reply).expect("the node answers");
    let harness = Link::new(Endpoint::Harness, N1);
    assert!(!nodes.probe(harness, Duration::from_millis(30)).expect("sockets open"));
    healed(&mut nodes, &mut active);
    drop(nodes.connect(Endpoint::Harness, N1));
}

fn packets_are_lost_only_as_requested(sandbox: &Sandbox) {
    let mut nodes = Nodes::new(sandbox, 3);
    for link in nodes.all_links() {
        nodes.set(link, Rule { loss: 0.05, ..Rule::OPEN });
    }
    let sent = (0..200_000).map(|at| (at % 251) as u8).collect::<Vec<_>>();
    let mut writing = nodes.connect(N1, N2);
    let mut reading = writing.try_clone().expect("a socket can be shared");
    thread::scope(|scope| {
        scope.spawn(|| writing.write_all(&sent).expect("the connection lives"));
        let mut received = vec![0; sent.len()];
        reading.read_exact(&mut received).expect("everything comes back");
        assert!(received == sent);
    });
    assert_eq!(nodes.network.interface_drops(), []);
    for link in nodes.all_links() {
        let counted = nodes.counters(link);
        assert_eq!((counted.overflowed, counted.write_errors, counted.blocked), (0, 0, 0), "{link}");
    }
    assert!(nodes.counters(Link::new(N1, N2)).lost > 0);
}
