//! Clusters with several kinds of nodes.

use nemesis::faults::Needs;
use serde_json::json;
use test_runner::require;

use crate::support::Checkout;

const TEST: &str = "test --system gateways.toml --nodes 3 --seed 1 --mode stepped --rate 5 --workload set";

#[apply(case)]
fn gateways_do_not_count_towards_a_majority() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    let text = checkout.run(0, &format!("{TEST} --scenario ./two-servers-down.toml"));
    assert!(text.contains("gateway: n4–n5"), "{text}");
    assert_eq!(checkout.finding("recovery")["checked"]["nodes"], 5);
}

#[apply(case)]
fn clients_use_only_servers_and_a_gateway_that_never_fails_over_is_an_outage() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    checkout.edit("gateways.toml", "[groups.gateway]", "[groups.main]\nserves = false\n[groups.gateway]");
    checkout.write(
        "down.toml",
        "[down]\nsteps = '''kill all-of-gateway\nwait 8s\nheal\nwait 3\nkill n1\nwait 8s'''",
    );
    checkout.run(0, &format!("{TEST} --scenario ./down.toml"));
    assert_eq!(checkout.events("fault")[0]["nodes"], json!(["n4", "n5"]));
    assert!(checkout.events("invoke").iter().all(|event| event["node"] == "n4" || event["node"] == "n5"));

    checkout.edit("gateways.toml", "each = \"{address}\"", "each = \"n1\"");
    let text = checkout.run(1, &format!("{TEST} --scenario ./down.toml"));
    assert!(text.contains("n2, n3 are a connected majority, and reach n4, n5"), "{text}");
}

#[apply(case)]
fn partitions_treat_gateways_as_clients() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    checkout.edit("gateways.toml", "[groups.gateway]", "[groups.main]\nserves = false\n[groups.gateway]");
    let faults =
        ["partition n1", "partition-clients n1", "partition-no-majority all", "partition n1<->clients"];
    checkout.write("cuts.toml", &format!("[cuts]\nsteps = '''{}'''", faults.join("\nheal\n")));
    let text = checkout.run(2, &format!("{TEST} --scenario ./cuts.toml --verbose"));
    assert!(text.contains("no client uses these nodes"), "{text}");

    let mut injections = checkout.events("fault");
    injections.retain(|event| event["action"] == "inject");
    let cut = |nth: usize| injections[nth]["effect"]["cut"].to_string().replace(['"', '[', ']', 'n'], "");
    assert_eq!([0, 1, 2].map(cut), ["1,2,1,3,2,1,3,1", "1,4,1,5,4,1,5,1", "1,2,1,3,2,1,2,3,3,1,3,2"]);
}

#[apply(case)]
fn a_witness_is_a_member_without_clients() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    let text = checkout.read("gateways.toml");
    let (main, _) = text.split_once("values.servers").expect("it is there");
    let node = &main[main.find("node.member").expect("it is there")..];
    checkout.write(
        "gateways.toml",
        &format!("{main}[groups.witness]\ncount = 1\nvotes = true\nserves = false\n{node}"),
    );
    checkout.run(0, &format!("{TEST} --faults kill:one-of-main,kill:leader --time-limit 6"));
    assert!(checkout.events("invoke").iter().all(|event| event["node"] != "n3"));
    assert!(checkout.read("results/latest/nodes/n3/trace.jsonl").contains("follower"));
}

#[apply(case)]
fn mistakes_in_groups_are_named() {
    let checkout = Checkout::with_python();
    let text = checkout.run(254, "test --system gateways.toml --faults kill:one-of-proxy");
    assert!(text.contains("no group `proxy`"), "{text}");
    for (from, to, error) in [
        ("votes = false", "", "groups.gateway: write `votes"),
        ("\"main\"", "\"raft\"", "values.servers: `of = \"raft\"`"),
        ("\"-S\"", "\"{port}\"", "line 14: groups.gateway.node.command"),
        ("\"python3\"", "\"missing\"", "the group gateway"),
        (
            "[groups.gateway]",
            "[groups.main]\nvotes = false\n[groups.gateway]",
            "some group needs `votes = true`",
        ),
    ] {
        checkout.write("wrong.toml", &checkout.edited("gateways.toml", from, to));
        let text = checkout.run(254, "test --system wrong.toml");
        assert!(text.contains(error), "{text}");
    }
}
