//! Draws the schedule of a run from tactics.

use nemesis::faults::{FAULTS, Fault, Needs, Params};
use nemesis::schedule::Schedule;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use systems::{Reads, System};

use super::{RunConfig, validate::check_steps};
use crate::error::{Error, Result};
use crate::spec::left_out::{LeftOut, Omitted};
use crate::spec::tactics::{Stage, Tactic};

/// The time that a schedule is expected to take. A wait lasts about one and a half election timeouts.
pub(super) fn expected_ms(schedule: &Schedule, election_ms: u64) -> u64 {
    schedule.end_ms() + schedule.waits.len() as u64 * election_ms * 3 / 2
}

impl RunConfig {
    /// Returns whether a correct system with these settings must tolerate the fault in a tactic.
    fn allows(&self, system: &dyn System, fault: &Fault, params: &Params) -> bool {
        let settings = &self.settings;
        let usual = system.settings();
        // A lease relies on the rates of clocks. A removed node can depose every leader that would add it again, unless
        // PreVote and CheckQuorum prevent that (Raft thesis, §4.2.3).
        let breaks_lease = fault.needs == Needs::Clocks
            && !params.has_word("clock", "realtime")
            && settings.reads == Reads::Lease;
        let disturbs = fault.name == "remove-member"
            && (settings.pre_vote, settings.check_quorum) != (usual.pre_vote, usual.check_quorum);
        self.faults.iter().any(|choice| choice.fault == fault.name) && !breaks_lease && !disturbs
    }

    /// Returns the first configuration, with only the faults and tactics that all of them allow. Returns `None` if no
    /// schedule can suit all of them.
    pub(crate) fn common(all: &[Self]) -> Result<Option<Self>> {
        let Some(mut common) = all.first().cloned() else { return Ok(None) };
        for config in all {
            if config.nodes != common.nodes || config.tactics.is_empty() != all[0].tactics.is_empty() {
                return Ok(None);
            }
            let system = systems::of(&config.system, config.described.as_ref())?;
            common.time_limit_ms = common.time_limit_ms.min(config.time_limit_ms);
            common.faults.retain(|choice| config.faults.contains(choice));
            if !config.tactics.is_empty() {
                common.faults.retain(|choice| {
                    FAULTS.iter().any(|fault| {
                        fault.name == choice.fault && config.allows(system, fault, &Params::default())
                    })
                });
                common.tactics.retain(|tactic| {
                    config.draw_tactic(tactic, system, &mut Pcg64Mcg::seed_from_u64(0)).is_ok()
                });
            }
        }
        let reason = "not possible on both sides";
        for config in all {
            for choice in config.faults.iter().filter(|choice| !common.faults.contains(choice)) {
                common.base.left_out.add(Omitted::Fault, &choice.fault, reason);
            }
            for tactic in config
                .tactics
                .iter()
                .filter(|tactic| common.tactics.iter().all(|kept| kept.name != tactic.name))
            {
                common.base.left_out.add(Omitted::Tactic, &tactic.name, reason);
            }
        }
        Ok((common.tactics.is_empty() == all[0].tactics.is_empty()).then_some(common))
    }

    /// Draws one instance of a tactic, or returns why it is not possible.
    pub(crate) fn draw_tactic(
        &self,
        tactic: &Tactic,
        system: &dyn System,
        rng: &mut Pcg64Mcg,
    ) -> Result<Schedule, String> {
        let settings = &self.settings;
        let allows = |fault: &Fault, params: &Params| self.allows(system, fault, params);
        let stage = Stage {
            nodes: self.nodes,
            election_ms: settings.election_ms,
            recovery_ms: self.in_real_time().recovery_limit_ms * u64::from(self.speed()),
            shows_leader: system.facts().shows_leader,
            allows: &allows,
        };
        let drawn = tactic.draw(&stage, rng)?;
        check_steps(&drawn, system).map(|()| drawn).map_err(|error| error.message)
    }

    /// Draws tactics by their weights, each once per round, until the time limit is used. The first one need not fit.
    pub(super) fn draw_tactics(
        &self,
        seed: u64,
        system: &dyn System,
        left_out: &mut LeftOut,
    ) -> Result<Schedule> {
        let rng = &mut Pcg64Mcg::seed_from_u64(seed);
        let mut order = Vec::from_iter(
            self.tactics
                .iter()
                .map(|tactic| (-rng.random::<f64>().ln() / tactic.weight.unwrap_or(1.0), tactic)),
        );
        order.sort_by(|one, other| one.0.total_cmp(&other.0));
        order.retain(|(_, tactic)| {
            let drawn = self.draw_tactic(tactic, system, rng);
            drawn.inspect_err(|reason| left_out.add(Omitted::Tactic, &tactic.name, reason)).is_ok()
        });
        if order.is_empty() {
            return Err(Error::usage("--tactics: no tactic is possible")
                .help(left_out.lines().join("\n") + "\nchoose other --tactics or --nodes; `defaults.tolerates` in a description allows an opt-in fault"));
        }
        let (mut all, mut left_ms, mut misfits) = (Vec::<Vec<Schedule>>::new(), self.time_limit_ms, 0);
        for (_, tactic) in order.iter().cycle() {
            let repeated = Vec::from_iter(
                (0..tactic.repeat.unwrap_or(1)).flat_map(|_| self.draw_tactic(tactic, system, rng)),
            );
            let needs_ms =
                repeated.iter().map(|one| expected_ms(one, self.settings.election_ms)).sum::<u64>();
            if needs_ms <= left_ms || all.is_empty() {
                (left_ms, misfits) = (left_ms.saturating_sub(needs_ms), 0);
                all.push(repeated);
            } else if misfits == order.len() {
                break;
            }
            misfits += 1;
        }
        // Changes of members come last, in reverse order, so that none repairs what the first tactic has exposed.
        let changes = all.extract_if(.., |same| same.iter().any(|one| one.needs(Needs::Membership)));
        let changes = Vec::from_iter(changes).into_iter().rev();
        let schedule = Schedule::join(all.into_iter().chain(changes).flatten());
        for (_, tactic) in
            order.iter().filter(|(_, tactic)| schedule.tactic_starts().all(|(name, _)| name != tactic.name))
        {
            left_out.add(Omitted::Tactic, &tactic.name, "not drawn; other seeds draw other tactics");
        }
        schedule.check(self.nodes.into()).map_err(Error::usage).map(|()| schedule)
    }
}
