//! A follower is cut off, and returns. PreVote keeps it from deposing a working leader (Raft thesis, 9.6).

use evidence::history::{Event, Time};

use crate::play;
use crate::support::recorded_run::Injection;

/// Cuts off a follower until it has sought election twice.
const ISOLATION: &str = "partition @away; until 2 timeouts by @away within 60; heal";

#[apply(case)]
fn without_pre_vote_an_isolated_node_raises_its_term_and_deposes_the_leader() {
    let record = play(&format!("{ISOLATION}; until leader within 60"), "--pre-vote off");
    let Injection { nodes, period, .. } = record.injections().remove(0);
    let raised = record.terms(nodes[0], period.clone()).pop();
    let elected = record.leaders(period.end..Time::MAX).pop().map(|(_, term)| term);
    assert!(raised.is_some() && elected > raised, "{raised:?}, {elected:?}");
}

#[apply(case)]
fn with_pre_vote_an_isolated_node_keeps_its_term_and_the_leader_stays() {
    let record = play(&format!("{ISOLATION}; until answer by @away within 60; wait 3"), "--pre-vote on");
    let Injection { nodes, period, .. } = record.injections().remove(0);
    assert_eq!(record.terms(nodes[0], period.clone()).pop(), None);
    // A leader that gets no CPU for an election timeout is rightly replaced.
    let was_overloaded =
        record.0.history.incidents().iter().any(|(_, event)| matches!(event, Event::Overload { .. }));
    let elected = record.leaders(period.end..Time::MAX);
    assert!(elected.is_empty() || was_overloaded, "{elected:?}");
}
