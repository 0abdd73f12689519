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
