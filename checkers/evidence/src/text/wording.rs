//! How the story of a run speaks of a fault.
//!
//! Each fault defines its wording, and the checkers fill it in. Neither knows the other, so the type is here.

/// Returns the wording of the fault with this name.
pub type Wordings = fn(&str) -> Wording;

/// What a story needs to know about a fault, beyond its record.
#[derive(Clone, Copy, Debug)]
pub struct Wording {
    /// The lines about its injection and its heal.
    pub phrases: Phrases,
    /// What follows the phrase about its injection.
    pub remark: Remark,
    /// Whether a leader under this fault may ask another node to take over. It is then not called deposed.
    /// The fault's line also has the time at which it began, and not, as usual, that of the node's exit.
    pub may_hand_over: bool,
}

/// Where the two lines about a fault come from.
#[derive(Clone, Copy, Debug)]
pub enum Phrases {
    /// The recorded effect is specific enough, like that of a kill or a partition.
    OfEffect,
    /// What the fault did, and what its heal did; see [`Wording::new`].
    Fixed(&'static str, &'static str),
    /// The targets are a leader and possibly its successor.
    Transfer,
}

/// A detail from the record of an injection.
#[derive(Clone, Copy, Debug)]
pub enum Remark {
    /// The delay of packets or syncs, if there is one.
    Delay,
    /// That no unsynced data was lost, if none was.
    NoLoss,
    /// The settings of the fault.
    Settings,
    /// No detail.
    Nothing,
}

impl Wording {
    /// Describes the recorded effect. This suits any fault, even an unknown one.
    pub const OF_EFFECT: Self =
        Self { phrases: Phrases::OfEffect, remark: Remark::Delay, may_hand_over: false };
    /// Describes a request to transfer the leadership.
    pub const TRANSFER: Self = Self { phrases: Phrases::Transfer, ..Self::OF_EFFECT }.with_handover();

    /// Takes two clauses in the past tense. `NODES` stands for the fault's targets, `WAS` for the verb that
    /// agrees with them, and `PACKETS` for those on its links.
    pub const fn new(injection: &'static str, heal: &'static str) -> Self {
        Self { phrases: Phrases::Fixed(injection, heal), ..Self::OF_EFFECT }
    }

    /// Replaces the remark about a delay.
    #[must_use]
    pub const fn with(self, remark: Remark) -> Self {
        Self { remark, ..self }
    }

    /// Sets [`may_hand_over`](Self::may_hand_over).
    #[must_use]
    pub const fn with_handover(self) -> Self {
        Self { may_hand_over: true, ..self }
    }
}
