//! The order in which a search reads and returns lines.

use crate::model::UnixNanos;

/// Ascends in the order in which lines are returned.
pub(super) type SortKey = (UnixNanos, u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    OldestFirst,
    NewestFirst,
}

impl Order {
    pub(super) fn sort_key(self, time: UnixNanos, position: u64) -> SortKey {
        match self {
            Self::OldestFirst => (time, position),
            Self::NewestFirst => (!time, !position),
        }
    }
}
