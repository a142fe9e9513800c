//! Sets of Job completion indexes in Kubernetes' notation: `1,3-5,7` (`batch/v1 JobStatus.completedIndexes`).
//!
//! Mirrors Kubernetes' `pkg/controller/job/indexed_job_utils.go`.

use std::fmt;

/// Indexes as ordered, disjoint, non-adjacent intervals, both ends included.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IndexSet {
    intervals: Vec<(u32, u32)>,
}

impl IndexSet {
    /// Parses `1,3-5,7`. Fails on malformed text and on indexes of `count` or more.
    pub fn parse(text: &str, count: u32) -> Result<Self, String> {
        let mut set = Self::default();
        if text.is_empty() {
            return Ok(set);
        }

        let number = |text: &str| {
            let number = text.parse::<u32>().map_err(|_| format!("cannot convert {text:?} to an index"))?;
            if number < count { Ok(number) } else { Err(format!("index {number} is not below {count}")) }
        };

        for part in text.split(',') {
            let (first, last) = match part.split_once('-') {
                Some((first, last)) => (number(first)?, number(last)?),
                None => (number(part)?, number(part)?),
            };
            if first > last {
                return Err(format!("the interval {part:?} ends before it begins"));
            }
            if set.intervals.last().is_some_and(|(_, end)| first <= *end) {
                return Err(format!("{part:?} is not in increasing order"));
            }

            set.push(first, last);
        }

        Ok(set)
    }

    /// Parses text that the server wrote. Skips malformed parts and indexes of `count` or more (left by a Job that was
    /// scaled down).
    pub fn parse_lenient(text: &str, count: u32) -> Self {
        let mut all = Vec::new();
        for part in text.split(',').filter(|part| !part.is_empty()) {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            if let (Ok(first), Ok(last)) = (first.parse::<u32>(), last.parse::<u32>())
                && first <= last
                && first < count
            {
                all.push((first, last.min(count - 1)));
            }
        }
        all.sort_unstable();

        let mut set = Self::default();
        all.into_iter().for_each(|(first, last)| set.push(first, last));
        set
    }

    /// Adds an interval that begins no earlier than the last one.
    fn push(&mut self, first: u32, last: u32) {
        match self.intervals.last_mut() {
            Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
            _ => self.intervals.push((first, last)),
        }
    }

    /// The input may be in any order.
    pub fn from_indexes(indexes: impl IntoIterator<Item = u32>) -> Self {
        let mut all: Vec<u32> = indexes.into_iter().collect();
        all.sort_unstable();
        let mut set = Self::default();
        all.into_iter().for_each(|index| set.push(index, index));
        set
    }

    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        let mut all: Vec<(u32, u32)> = self.intervals.iter().chain(&other.intervals).copied().collect();
        all.sort_unstable();
        let mut set = Self::default();
        all.into_iter().for_each(|(first, last)| set.push(first, last));
        set
    }

    pub fn contains(&self, index: u32) -> bool {
        let at = self.intervals.partition_point(|(_, last)| *last < index);
        self.intervals.get(at).is_some_and(|(first, _)| *first <= index)
    }

    /// The indexes below `count` that are not in the set, in ascending order. Skips whole intervals at no cost.
    pub fn missing(&self, count: u32) -> impl Iterator<Item = u32> + use<'_> {
        let begins = std::iter::once(0).chain(self.intervals.iter().map(|(_, last)| last.saturating_add(1)));
        let ends = self.intervals.iter().map(|(first, _)| *first).chain([count]);
        begins.zip(ends).flat_map(move |(begin, end)| begin..end.min(count))
    }

    pub fn len(&self) -> usize {
        self.intervals.iter().map(|(first, last)| (last - first) as usize + 1).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.intervals.is_empty()
    }

    pub fn intersection_len(&self, other: &Self) -> usize {
        let mut a = 0;
        let mut b = 0;
        let mut count = 0;

        while let (Some(left), Some(right)) = (self.intervals.get(a), other.intervals.get(b)) {
            let first = left.0.max(right.0);
            let last = left.1.min(right.1);
            if first <= last {
                count += (last - first) as usize + 1;
            }
            if left.1 < right.1 { a += 1 } else { b += 1 }
        }

        count
    }
}

/// `1,3-5,7`. Two adjacent indexes are written as `1,2`, as upstream does.
impl fmt::Display for IndexSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (first, last)) in self.intervals.iter().enumerate() {
            let comma = if at > 0 { "," } else { "" };
            match last - first {
                0 => write!(f, "{comma}{first}")?,
                1 => write!(f, "{comma}{first},{last}")?,
                _ => write!(f, "{comma}{first}-{last}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn round_trips_and_rejects_invalid_text() {
        for text in ["", "0", "1,2", "1-3", "0,2,4-6,8,9"] {
            assert_eq!(IndexSet::parse(text, 10).unwrap().to_string(), text);
            assert_eq!(IndexSet::parse_lenient(text, 10).to_string(), text);
        }
        for invalid in ["a", "1-", "3-1", "1,1", "2,1", "10", "1-10", "-1", ","] {
            assert!(IndexSet::parse(invalid, 10).is_err(), "{invalid}");
        }
        assert_eq!(IndexSet::parse_lenient("0,3-7,9,x", 6).to_string(), "0,3-5");
    }

    proptest! {
        #[test]
        fn behaves_like_btree_set(a in prop::collection::btree_set(0..40_u32, 0..20), b in prop::collection::btree_set(0..40_u32, 0..20)) {
            let left = IndexSet::from_indexes(a.iter().copied());
            let right = IndexSet::from_indexes(b.iter().copied());
            prop_assert_eq!(left.len(), a.len());
            prop_assert!((0..40).all(|index| left.contains(index) == a.contains(&index)));
            prop_assert!(left.missing(30).eq((0..30).filter(|index| !a.contains(index))));
            prop_assert_eq!(left.intersection_len(&right), a.intersection(&b).count());
            prop_assert_eq!(left.union(&right), IndexSet::from_indexes(a.union(&b).copied()));
            prop_assert_eq!(&IndexSet::parse_lenient(&left.to_string(), 40), &left);
            prop_assert_eq!(&IndexSet::parse(&left.to_string(), 40).unwrap(), &left);
        }
    }
}
