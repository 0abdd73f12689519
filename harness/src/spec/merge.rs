//! Merges two layers of options, such as those of the command line and those that a scenario prefers.
//!
//! Each field is listed here, so a new option does not compile until it has a rule.

use systems::parameters::Assignments;

use super::{ClusterSpec, RunSpec};

impl RunSpec {
    /// A copy of this specification, in which the fields that are not set are taken from `base`. An empty
    /// value, as in `bug=`, removes the option.
    #[must_use]
    pub fn over(&self, base: &Self) -> Self {
        // These options exclude each other, so either replaces both.
        let schedule = if self.faults.is_some() || self.scenario.is_some() { self } else { base };
        Self {
            cluster: self.cluster.over(&base.cluster),
            faults: text(schedule.faults.as_deref(), None),
            scenario: text(schedule.scenario.as_deref(), None),
            workload: text(self.workload.as_deref(), base.workload.as_deref()),
            time_limit: self.time_limit.or(base.time_limit),
            mode: self.mode.or(base.mode),
            other_version: text(self.other_version.as_deref(), base.other_version.as_deref()),
            tcp: table(self.tcp.as_ref(), base.tcp.as_ref()),
            rate: self.rate.or(base.rate),
            concurrency: self.concurrency.or(base.concurrency),
            value_bytes: self.value_bytes.or(base.value_bytes),
            operation_timeout: self.operation_timeout.or(base.operation_timeout),
            consistency: text(self.consistency.as_deref(), base.consistency.as_deref()),
            recovery_limit: self.recovery_limit.or(base.recovery_limit),
            unavailable_max: self.unavailable_max.or(base.unavailable_max),
        }
    }
}

impl ClusterSpec {
    fn over(&self, base: &Self) -> Self {
        Self {
            system: text(self.system.as_deref(), base.system.as_deref()),
            binary: text(self.binary.as_deref(), base.binary.as_deref()),
            nodes: self.nodes.or(base.nodes),
            param: table(self.param.as_ref(), base.param.as_ref()),
            pre_vote: self.pre_vote.or(base.pre_vote),
            check_quorum: self.check_quorum.or(base.check_quorum),
            heartbeat: self.heartbeat.or(base.heartbeat),
            election_timeout: self.election_timeout.or(base.election_timeout),
            snapshot_entries: self.snapshot_entries.or(base.snapshot_entries),
            reads: self.reads.or(base.reads),
            unsafe_no_fsync: self.unsafe_no_fsync.or(base.unsafe_no_fsync),
            bug: text(self.bug.as_deref(), base.bug.as_deref()),
        }
    }
}

/// Merges an option that an empty value removes.
fn text(own: Option<&str>, base: Option<&str>) -> Option<String> {
    own.or(base).filter(|text| !text.is_empty()).map(str::to_owned)
}

/// Merges parameters one by one.
fn table(own: Option<&Assignments>, base: Option<&Assignments>) -> Option<Assignments> {
    match (own, base) {
        (Some(own), Some(base)) => Some(own.over(base)),
        _ => own.or(base).cloned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_overridden_one_by_one() {
        let common = RunSpec::from_words("--param r=1,w=1 --rate 5").expect("these are options");
        let side = RunSpec::from_settings("param.w=all").expect("these are options").over(&common);
        assert_eq!(side, RunSpec::from_words("--param r=1,w=all --rate 5").expect("these are options"));
        assert_eq!(RunSpec::from_words(&side.to_options()).expect("it was just written"), side);
        assert_eq!(toml::from_str::<RunSpec>(&side.to_toml()).expect("it was just written"), side);
    }

    #[test]
    fn set_fields_override_those_of_the_base() {
        let read = |text| RunSpec::from_settings(text).expect("these are options");
        let common = read("nodes=3,election-timeout=800ms,scenario=half-split");
        let side = read("pre-vote=off,election-timeout=500ms").over(&common);
        assert_eq!(side, read("nodes=3,election-timeout=500ms,pre-vote=off,scenario=half-split"));
        assert_eq!(read("faults=kill").over(&common).scenario, None);
        assert_eq!(read("bug=").over(&read("bug=stale-read")), RunSpec::default());
        let list = read("faults=kill,delay:delay_ms=5,nodes=3");
        assert_eq!((list.faults.as_deref(), list.cluster.nodes), (Some("kill,delay:delay_ms=5"), Some(3)));
    }
}
