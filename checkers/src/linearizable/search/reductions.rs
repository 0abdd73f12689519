//! The reductions of the search engines: techniques that make the linearizability search faster. Each
//! reduction can be switched off, so that tests can check the reductions one by one.
//!
//! Comments in the code that applies a reduction explain why the reduction is sound.

/// A technique that reduces the number of configurations that the search tries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reduction {
    /// Stores a 128-bit hash of each configuration instead of the configuration itself.
    ShortKeys,
    /// Appends an operation that changes nothing to the order as soon as the model allows the operation.
    EagerPure,
    /// Skips an operation if it would overwrite a value that another operation still needs and that no
    /// operation can write again.
    LastWriter,
    /// Tries only one of several operations that have the same effect and differ only in their times.
    Identical,
    /// Drops a configuration if every order that continues from it can also continue from another
    /// configuration.
    Antichain,
    /// Leaves out operations that never returned and whose effect no other operation can have observed.
    Unobservable,
    /// Appends all dead stores (writes whose values no operation needs) to the order at once.
    DeadStores,
}

#[cfg(test)]
pub(crate) const REDUCTIONS: &[Reduction] = &[
    Reduction::ShortKeys,
    Reduction::EagerPure,
    Reduction::LastWriter,
    Reduction::Identical,
    Reduction::Antichain,
    Reduction::Unobservable,
    Reduction::DeadStores,
];

/// The set of reductions that a search uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reductions {
    on: u8,
    /// A reduction that a test makes unsound on purpose. The tests must detect that it is unsound.
    #[cfg(test)]
    broken: Option<Reduction>,
}

impl Reductions {
    pub(crate) const ALL: Reductions = Reductions {
        on: u8::MAX,
        #[cfg(test)]
        broken: None,
    };

    /// No reductions: the search tries every enabled operation in every configuration. The second check of a
    /// core uses this set.
    pub(crate) const NONE: Reductions = Reductions {
        on: 0,
        #[cfg(test)]
        broken: None,
    };

    pub(crate) fn has(self, reduction: Reduction) -> bool {
        self.on & 1 << reduction as u8 != 0
    }

    #[cfg(test)]
    pub(crate) fn breaks(self, reduction: Reduction) -> bool {
        self.broken == Some(reduction)
    }

    #[cfg(not(test))]
    #[expect(clippy::unused_self, reason = "only tests break reductions")]
    pub(crate) fn breaks(self, _: Reduction) -> bool {
        false
    }
}

#[cfg(test)]
impl Reductions {
    /// Returns this set with one more reduction.
    pub(crate) fn with(self, reduction: Reduction) -> Reductions {
        Reductions { on: self.on | 1 << reduction as u8, ..self }
    }

    /// Returns this set without one reduction.
    pub(crate) fn without(self, reduction: Reduction) -> Reductions {
        Reductions { on: self.on & !(1 << reduction as u8), ..self }
    }

    pub(crate) fn breaking(self, reduction: Reduction) -> Reductions {
        Reductions { broken: Some(reduction), ..self }
    }
}
