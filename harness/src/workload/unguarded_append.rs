//! The operations of [`Append`], sent as requests without a condition.
//!
//! If a system applies a guarded append twice, the guard rejects the repetition, and no client notices it. Without the
//! guard, every later read contains the element twice.

use std::sync::Arc;

use checkers::history::OpKind;
use systems::Guard;

use super::{Append, Generator, Workload};

/// The workload `unguarded-append`.
pub struct UnguardedAppend;

impl Workload for UnguardedAppend {
    fn name(&self) -> &'static str {
        "unguarded-append"
    }

    fn about(&self) -> &'static str {
        "independent lists: append a unique element without a guard, read; shows requests that are applied twice"
    }

    fn operation_kinds(&self) -> &'static [OpKind] {
        &[OpKind::Append, OpKind::Read]
    }

    fn guard(&self) -> Guard {
        Guard::Unguarded
    }

    fn generator(&self) -> Arc<dyn Generator> {
        Append.generator()
    }
}
