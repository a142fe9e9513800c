//! Sets of record offsets.

use std::ops::Range;

/// Sorted ranges that neither overlap nor touch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Ranges(Vec<Range<u64>>);

impl Ranges {
    pub(super) fn insert(&mut self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        let first = self.0.partition_point(|held| held.end < range.start);
        let last = self.0.partition_point(|held| held.start <= range.end);
        let merged =
            self.0.drain(first..last).fold(range, |all, held| all.start.min(held.start)..all.end.max(held.end));
        self.0.insert(first, merged);
    }

    pub(super) fn remove(&mut self, range: &Range<u64>) {
        if range.is_empty() {
            return;
        }
        let rest = |held: &Range<u64>| [held.start..held.end.min(range.start), held.start.max(range.end)..held.end];
        self.0 = self.0.iter().flat_map(rest).filter(|part| !part.is_empty()).collect();
    }

    pub(super) fn without(&self, other: &Self) -> Self {
        let mut rest = self.clone();
        other.iter().for_each(|range| rest.remove(&range));
        rest
    }

    pub(super) fn contains(&self, offset: u64) -> bool {
        self.0.get(self.0.partition_point(|held| held.end <= offset)).is_some_and(|held| held.contains(&offset))
    }

    pub(super) fn end(&self) -> Option<u64> {
        self.0.last().map(|last| last.end)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Range<u64>> {
        self.0.iter().cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn behaves_like_a_set(changes in prop::collection::vec((any::<bool>(), 0..40_u64, 0..40_u64), 0..20)) {
            let mut ranges = Ranges::default();
            let mut set = BTreeSet::new();

            for (is_insert, start, end) in changes {
                if is_insert {
                    ranges.insert(start..end);
                    set.extend(start..end);
                } else {
                    ranges.remove(&(start..end));
                    set.retain(|offset| !(start..end).contains(offset));
                }
            }

            prop_assert!((0..40).all(|offset| ranges.contains(offset) == set.contains(&offset)));
            prop_assert!(ranges.0.windows(2).all(|pair| pair[0].end < pair[1].start));
        }
    }
}
