//! The names of the situations that a test can need. [`crate::series::kinds`] finds them in a run.

/// Something that only the steps of a stepped run show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString, strum::VariantNames)]
pub(crate) enum Situation {
    #[strum(serialize = "stored writes")]
    StoredWrites,
    #[strum(serialize = "stored votes")]
    StoredVotes,
    #[strum(serialize = "reads within a whole lease")]
    ReadsWithinAWholeLease,
    #[strum(serialize = "reads soon after an answer")]
    ReadsSoonAfterAnAnswer,
    #[strum(serialize = "rivals within a lease")]
    RivalsWithinALease,
    #[strum(serialize = "rivals late in a lease")]
    RivalsLateInALease,
    #[strum(serialize = "timeouts despite requests")]
    TimeoutsDespiteRequests,
    #[strum(serialize = "surviving writes")]
    SurvivingWrites,
}

impl Situation {
    /// True if no other seed can bring about a situation that one run has lacked.
    pub(crate) fn is_lasting(self) -> bool {
        matches!(self, Self::StoredWrites | Self::StoredVotes)
    }

    /// Whether the test's own steps and script show the situation, whatever other tests have done in the
    /// cluster.
    pub(crate) fn survives_sharing(self) -> bool {
        self.is_lasting() || matches!(self, Self::SurvivingWrites)
    }

    /// Why a run without this situation has not tested the rule.
    pub(crate) fn if_absent(self) -> &'static str {
        match self {
            Self::StoredWrites => {
                "no majority wrote to {data} between a write and its acknowledgement, and disk faults reach no \
                    other directory; keep the log there"
            }
            Self::StoredVotes => {
                "no candidate wrote to {data} when it began its term, and disk faults reach no other directory; \
                    keep the term and the vote there"
            }
            Self::ReadsWithinAWholeLease => {
                "the old leader was read only after a lease without any margin would have ended; pass \
                    {election_ms} to the nodes, or give them an election timeout of at least 500 ms"
            }
            Self::ReadsSoonAfterAnAnswer => {
                "the old leader was read only when a whole lease had passed since its last answer from a follower"
            }
            Self::RivalsWithinALease => {
                "no rival reached its voter during the lease, or the old leader was read only after it"
            }
            Self::RivalsLateInALease => {
                "no rival reached its voter in the second half of the lease, or the old leader was read only \
                    after it"
            }
            Self::TimeoutsDespiteRequests => {
                "no request of the node with the fast clock reached the winner within an election timeout \
                    before its election"
            }
            Self::SurvivingWrites => {
                "no read returned the write that the script had left waiting, so its entry may have reached no follower"
            }
        }
    }
}
