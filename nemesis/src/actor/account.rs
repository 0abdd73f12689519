//! Puts into words what a step command has done, for the story of a run. The next lines of the story tell the
//! consequences.

use std::collections::BTreeSet;

use evidence::history::MILLISECOND;
use evidence::history::script::{FailureCause, LinkBytes, StepEffect};
use evidence::text::{count, joined, seconds};
use sandbox::net::Link;

use super::driver::{Ledger, Miss, links_between};
use super::step_commands::Operands;
use crate::script::{DeliveryGoal, StepCommand};

/// Returns nothing for a command that has changed nothing.
pub(super) fn account(
    command: &StepCommand,
    operands: &Operands,
    ledger: &Ledger,
    miss: Option<&Miss>,
) -> String {
    let has_changed_something = match command {
        StepCommand::SameTerm(_) => false,
        StepCommand::Deliver { .. } | StepCommand::Lose(_) | StepCommand::Elect { .. } => {
            !ledger.effect.delivered.is_empty() || !ledger.effect.lost.is_empty()
        }
        _ => true,
    };
    if !has_changed_something {
        return String::new();
    }

    let mut text = describe(command, operands, &ledger.effect);
    if !ledger.unblocked.is_empty() {
        text += &format!(", with messages lost on {}", joined(&Vec::from_iter(&ledger.unblocked), ", "));
    }
    if let Some(miss) = miss {
        text += ", but ";
        text += if miss.cause == FailureCause::VotesRefused { "no election was won" } else { &miss.seen };
    }
    text
}

fn describe(command: &StepCommand, operands: &Operands, effect: &StepEffect) -> String {
    let nodes = joined(&operands.nodes, ", ");
    let voters = joined(&operands.voters, ", ");
    let links = describe_links(operands);

    match *command {
        StepCommand::Elect { .. } => format!("{nodes} was made to ask {voters} for votes"),
        StepCommand::Campaign { .. } => {
            format!("{nodes} was made to campaign, with its vote requests held back")
        }
        StepCommand::SameTerm(_) => format!("the harness checked that {nodes} had the newest term"),
        StepCommand::Deliver { trips, until, .. } => {
            let is_two_way = operands.links.iter().any(|link| operands.links.contains(&link.reversed()));
            let trips = trips
                .filter(|_| is_two_way)
                .map(|trips| format!(" for {}", count(trips as usize, "round trip")));
            let until = match until {
                None => "",
                Some(DeliveryGoal::Commit) => " until a commit",
                Some(DeliveryGoal::Leader) => " until a node won",
                Some(DeliveryGoal::Snapshot) => " until a snapshot was installed",
            };
            format!("messages {links} were delivered{}{until}", trips.unwrap_or_default())
        }
        StepCommand::Lose(_) => {
            let links: Vec<_> =
                effect.lost.iter().map(|&LinkBytes(from, to, _)| Link::new(from, to)).collect();
            format!("the waiting messages on {} were lost", joined(&links, ", "))
        }
        StepCommand::Write(times, _) => format!("clients sent {nodes} {}", count(times as usize, "write")),
        StepCommand::WriteAgain(_) => format!("a client sent {nodes} another write to the same key"),
        StepCommand::Read(_) => format!("a client asked {nodes} for the key of the last write"),
        StepCommand::Advance(time_ms, _) => {
            format!("time was advanced by {} for {nodes} alone", seconds(time_ms * MILLISECOND))
        }
        StepCommand::Sync(_) => format!("the files of {nodes} were synced"),
        StepCommand::Measure(..) => format!("the timers of {nodes} were measured"),
    }
}

fn describe_links(Operands { nodes, links, members, .. }: &Operands) -> String {
    let is_complete =
        links.iter().collect::<BTreeSet<_>>() == links_between(nodes, nodes).iter().collect::<BTreeSet<_>>();
    match &nodes[..] {
        _ if !is_complete => {
            // One arrow stands for both directions.
            let name = |link: &Link| match links.contains(&link.reversed()) {
                true => (link.from < link.to).then(|| format!("{}↔{}", link.from, link.to)),
                false => Some(link.to_string()),
            };
            format!("on {}", joined(&links.iter().filter_map(name).collect::<Vec<_>>(), ", "))
        }
        [one, other] => format!("between {one} and {other}"),
        _ if nodes == members => "among all nodes".to_owned(),
        _ => format!("among {}", joined(nodes, ", ")),
    }
}
