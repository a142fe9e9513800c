//! Decides which segments to remove. Pure.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::{Duration, SystemTime};

/// Kept even under disk pressure: the newest lines often explain it.
pub(super) const MIN_KEPT_BYTES: u64 = 8 << 20;
/// The free space that logs leave on their file system, at most a quarter of it.
const FREE_SPACE_FLOOR: u64 = 2 << 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    pub max_bytes: u64,
    pub max_age: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self { max_bytes: 1 << 30, max_age: Duration::from_secs(7 * 24 * 3600) }
    }
}

impl Limits {
    /// A segment is a small part of both limits, because it is removed as a whole.
    pub(super) fn is_segment_full(self, length: u64, created: SystemTime, now: SystemTime) -> bool {
        length >= (self.max_bytes / 256).clamp(64 << 10, 4 << 20)
            || now.duration_since(created).is_ok_and(|age| age >= self.max_age / 8)
    }

    /// The bytes that logs may take, given that they take `used` now.
    pub(super) fn budget(self, used: u64, disk: Option<DiskSpace>) -> u64 {
        let Some(DiskSpace { total, available }) = disk else { return self.max_bytes };
        let fitting = used.saturating_add(available).saturating_sub(FREE_SPACE_FLOOR.min(total / 4));
        fitting.max(MIN_KEPT_BYTES).min(self.max_bytes)
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct DiskSpace {
    pub total: u64,
    pub available: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct SegmentUsage {
    pub cost: u64,
    pub modified: SystemTime,
}

#[derive(Debug, Clone)]
pub(super) struct StreamUsage {
    /// Streams with the same value share a part of the budget.
    pub tenant: String,
    /// The same for all instances of a container.
    pub writer: String,
    /// Oldest first.
    pub segments: VecDeque<SegmentUsage>,
}

/// Returns for each stream how many of its oldest segments to remove.
///
/// Segments last written before `cutoff` go first. Then, while more than `budget` is used, the largest tenant loses its
/// oldest segment. If one writer holds over a quarter of that tenant's bytes, it loses its oldest segment instead, so that a
/// noisy container does not displace the others of its namespace, however often it restarts.
pub(super) fn plan(streams: &[StreamUsage], budget: u64, cutoff: SystemTime) -> Vec<usize> {
    let expired = |stream: &StreamUsage| stream.segments.iter().take_while(|segment| segment.modified < cutoff).count();
    let mut removed: Vec<usize> = streams.iter().map(expired).collect();

    let size_of =
        |index: usize| -> u64 { streams[index].segments.iter().skip(removed[index]).map(|segment| segment.cost).sum() };
    let mut total: u64 = (0..streams.len()).map(size_of).sum();
    if total <= budget {
        return removed;
    }

    // The streams of a writer are represented by the first of them, whose entry in `sizes` has their sum.
    let mut sizes = vec![0; streams.len()];
    let mut writers = HashMap::new();
    let mut tenants: BTreeMap<&str, (u64, Vec<_>)> = BTreeMap::new();
    for (index, stream) in streams.iter().enumerate() {
        let size = size_of(index);
        let writer = *writers.entry((&stream.tenant, &stream.writer)).or_insert(index);

        let (tenant_size, members) = tenants.entry(stream.tenant.as_str()).or_default();
        *tenant_size += size;
        members.push((index, writer));
        sizes[writer] += size;
    }

    while total > budget {
        let Some((tenant_size, members)) = tenants.values_mut().max_by_key(|(size, _)| *size) else { break };
        let largest = members.iter().map(|(_, writer)| *writer).max_by_key(|writer| sizes[*writer]);
        let dominant = largest.filter(|writer| sizes[*writer] > *tenant_size / 4);

        let victim = members
            .iter()
            .filter(|(_, writer)| dominant.is_none_or(|dominant| dominant == *writer))
            .filter_map(|&(index, writer)| Some((index, writer, *streams[index].segments.get(removed[index])?)))
            .min_by_key(|(_, _, segment)| segment.modified);
        let Some((index, writer, segment)) = victim else { break };

        removed[index] += 1;
        sizes[writer] -= segment.cost;
        *tenant_size -= segment.cost;
        total -= segment.cost;
    }

    removed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(second)
    }

    /// Segments of 10 bytes, written at these times.
    fn stream(tenant: &str, seconds: std::ops::Range<u64>) -> StreamUsage {
        let writer = seconds.start.to_string();
        let segments = seconds.map(|second| SegmentUsage { cost: 10, modified: at(second) }).collect();
        StreamUsage { tenant: tenant.to_owned(), writer, segments }
    }

    #[test]
    fn expired_segments_go_within_the_budget() {
        assert_eq!(plan(&[stream("a", 0..5), stream("b", 3..5)], 1000, at(3)), [3, 0]);
    }

    #[test]
    fn the_largest_tenant_pays_even_if_its_lines_are_newer() {
        let streams = [stream("quiet", 0..3), stream("noisy", 100..120)];
        assert_eq!(plan(&streams, 100, at(0)), [0, 13]);
        assert_eq!(plan(&streams, 40, at(0)), [1, 18]);
        assert_eq!(plan(&streams, 0, at(0)), [3, 20]);
    }

    #[test]
    fn a_noisy_stream_does_not_displace_others_of_its_tenant() {
        assert_eq!(plan(&[stream("a", 0..2), stream("a", 100..120)], 100, at(0)), [0, 12]);
    }

    #[test]
    fn neither_does_a_noisy_container_that_restarts() {
        let instance = |start| StreamUsage { writer: "noisy".to_owned(), ..stream("a", start..start + 2) };
        let streams: Vec<_> = [stream("a", 0..1)].into_iter().chain([50, 10, 20, 30, 40].map(instance)).collect();
        assert_eq!(plan(&streams, 80, at(0)), [0, 0, 2, 1, 0, 0]);
    }

    #[test]
    fn among_similar_streams_the_oldest_goes() {
        let streams = [5, 1, 4, 3, 2, 6].map(|second| stream("a", second..second + 1));
        assert_eq!(plan(&streams, 40, at(0)), [0, 1, 0, 0, 1, 0]);
    }

    #[test]
    fn the_budget_shrinks_with_the_free_space() {
        let budget = |used, available| Limits::default().budget(used, Some(DiskSpace { total: 100 << 30, available }));
        assert_eq!(budget(0, 50 << 30), 1 << 30);
        assert_eq!(budget(1 << 30, 1536 << 20), 512 << 20);
        assert_eq!(budget(1 << 30, 0), MIN_KEPT_BYTES);
    }
}
