//! Cache of upstream DNS responses, with prefetching and serve-stale.

use crate::interface::CacheLimits;
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{RData, Record};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// TTL of a stale response, in seconds.
const STALE_TTL: u32 = 5;
/// An entry with more hits than this is prefetched before it expires.
const PREFETCH_MIN_HITS: u32 = 3;
/// Interval between upstream queries for a stale entry whose refresh failed.
const STALE_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Memory that an entry takes in addition to its packet and name.
const ENTRY_OVERHEAD_BYTES: usize = 320;

/// Identifies an upstream query. Equal keys get equal responses.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct QueryKey {
    /// The name (case-insensitive) and record type.
    pub query: Query,
    /// DO bit: the client wants DNSSEC signatures.
    pub dnssec_ok: bool,
    /// CD bit: the client validates signatures itself.
    pub checking_disabled: bool,
}

#[derive(Debug, PartialEq)]
pub enum CacheLookup {
    Miss,
    /// An unexpired response.
    Fresh {
        /// TTLs are reduced by the entry's age.
        message: Message,
        /// The entry is popular and about to expire.
        prefetch: bool,
    },
    /// An expired response, to be served if upstream gives none.
    Stale {
        /// TTLs are set to `STALE_TTL`.
        message: Message,
        /// The last attempt to refresh the entry failed.
        refresh_failed: bool,
        /// It is time for another attempt.
        retry_due: bool,
    },
}

/// A two-generation cache that approximates LRU. When the young generation reaches half of the memory limit, it
/// replaces the old one. A hit moves an entry to the young generation, so unused entries are evicted first.
#[derive(Debug, Default)]
pub struct Cache {
    limits: CacheLimits,
    young: HashMap<QueryKey, Entry>,
    old: HashMap<QueryKey, Entry>,
    /// Size of the young generation.
    bytes: usize,
}

#[derive(Debug, Clone)]
struct Entry {
    packet: Box<[u8]>,
    is_negative: bool,
    stored_at: Instant,
    lifetime: Duration,
    hits: u32,
    last_refresh_attempt: Option<Instant>,
}

impl Entry {
    fn size(&self, key: &QueryKey) -> usize {
        self.packet.len() + 2 * key.query.name().len() + ENTRY_OVERHEAD_BYTES
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryCounts {
    pub positive: usize,
    pub negative: usize,
}

impl Cache {
    pub fn new(limits: CacheLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    pub fn get(&mut self, key: &QueryKey, now: Instant) -> CacheLookup {
        if let Some(entry) = self.old.remove(key) {
            self.insert(key.clone(), entry);
        }

        let Some(entry) = self.young.get_mut(key) else { return CacheLookup::Miss };
        let age = now.saturating_duration_since(entry.stored_at);
        let message = Message::from_vec(&entry.packet).ok().filter(|_| age < entry.lifetime + self.limits.stale);
        let Some(mut message) = message else {
            self.remove(key);
            return CacheLookup::Miss;
        };

        if age >= entry.lifetime {
            records(&mut message).for_each(|record| record.ttl = STALE_TTL);
            let retry_due = entry
                .last_refresh_attempt
                .is_some_and(|last| now.saturating_duration_since(last) >= STALE_RETRY_INTERVAL);
            if retry_due {
                entry.last_refresh_attempt = Some(now);
            }
            return CacheLookup::Stale { message, refresh_failed: entry.last_refresh_attempt.is_some(), retry_due };
        }

        let seconds = u32::try_from(age.as_secs()).unwrap_or(u32::MAX);
        records(&mut message).for_each(|record| record.ttl = record.ttl.saturating_sub(seconds));

        entry.hits = entry.hits.saturating_add(1);
        let prefetch = entry.hits > PREFETCH_MIN_HITS && entry.lifetime - age <= entry.lifetime / 5;
        if prefetch {
            entry.hits = 0;
        }

        CacheLookup::Fresh { message, prefetch }
    }

    /// Clamps the TTLs of `message` in place, and stores it if it is cacheable.
    pub fn put(&mut self, key: &QueryKey, message: &mut Message, now: Instant) {
        let CacheLimits { min, max, max_negative, .. } = self.limits;
        records(message).for_each(|record| record.ttl = record.ttl.max(min).min(max));
        let is_negative = message.answers.is_empty();
        let lifetime = lifetime(message).map(|seconds| if is_negative { seconds.min(max_negative) } else { seconds });

        self.remove(key);
        self.old.remove(key);
        if let (Some(seconds @ 1..), Ok(packet)) = (lifetime, message.to_vec()) {
            let lifetime = Duration::from_secs(seconds.into());
            let packet = packet.into_boxed_slice();
            self.insert(
                key.clone(),
                Entry { packet, is_negative, stored_at: now, lifetime, hits: 0, last_refresh_attempt: None },
            );
        }
    }

    /// Records that no upstream returned a newer response.
    pub fn mark_refresh_failed(&mut self, key: &QueryKey, now: Instant) {
        if let Some(entry) = self.young.get_mut(key).or_else(|| self.old.get_mut(key)) {
            entry.last_refresh_attempt = Some(now);
        }
    }

    pub fn entry_counts(&self) -> EntryCounts {
        let all = || self.young.values().chain(self.old.values());
        let negative = all().filter(|entry| entry.is_negative).count();

        EntryCounts { positive: all().count() - negative, negative }
    }

    fn remove(&mut self, key: &QueryKey) {
        if let Some(entry) = self.young.remove(key) {
            self.bytes = self.bytes.saturating_sub(entry.size(key));
        }
    }

    fn insert(&mut self, key: QueryKey, entry: Entry) {
        let size = entry.size(&key);
        let half = self.limits.bytes / 2;
        if size > half {
            return;
        }
        if self.bytes + size > half {
            self.old = std::mem::take(&mut self.young);
            self.bytes = 0;
        }
        self.bytes += size;
        self.young.insert(key, entry);
    }
}

fn records(message: &mut Message) -> impl Iterator<Item = &mut Record> {
    message.answers.iter_mut().chain(&mut message.authorities).chain(&mut message.additionals)
}

/// Returns the cache lifetime in seconds, or `None` if the message is not cacheable. Negative responses use the zone's
/// SOA (RFC 2308).
fn lifetime(message: &Message) -> Option<u32> {
    if message.metadata.truncation {
        return None;
    }
    match message.metadata.response_code {
        ResponseCode::NoError if !message.answers.is_empty() => message.answers.iter().map(|record| record.ttl).min(),
        ResponseCode::NoError | ResponseCode::NXDomain => {
            message.authorities.iter().find_map(|record| match &record.data {
                RData::SOA(soa) => Some(record.ttl.min(soa.minimum)),
                _ => None,
            })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_proto::op::{MessageType, OpCode};
    use hickory_proto::rr::rdata::{A, SOA};
    use hickory_proto::rr::{Name, RecordType};

    fn key(name: &str) -> QueryKey {
        let query = Query::query(Name::from_ascii(name).unwrap(), RecordType::A);
        QueryKey { query, dnssec_ok: false, checking_disabled: false }
    }

    fn response(ttl: u32) -> Message {
        let mut message = Message::new(1, MessageType::Response, OpCode::Query);
        message.add_answer(Record::from_rdata(Name::root(), ttl, RData::A(A::new(192, 0, 2, 1))));
        message
    }

    /// Returns the TTL of a fresh entry.
    fn remaining_ttl(cache: &mut Cache, name: &str, now: Instant) -> Option<u32> {
        match cache.get(&key(name), now) {
            CacheLookup::Fresh { message, .. } => {
                Some(message.answers.first().or(message.authorities.first()).unwrap().ttl)
            }
            _ => None,
        }
    }

    #[test]
    fn caches_for_ttl_within_limits() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut cache = Cache::default();
        cache.put(&key("short.example."), &mut response(10), start);
        cache.put(&key("LONG.example."), &mut response(86_400), start);
        cache.put(&key("never.example."), &mut response(0), start);

        assert_eq!(remaining_ttl(&mut cache, "short.example.", at(3)), Some(7));
        assert_eq!(remaining_ttl(&mut cache, "short.example.", at(10)), None);
        assert_eq!(
            (remaining_ttl(&mut cache, "long.example.", at(29)), remaining_ttl(&mut cache, "long.example.", at(30))),
            (Some(1), None)
        );
        assert_eq!(cache.get(&key("never.example."), start), CacheLookup::Miss);

        let mut cache = Cache::new(CacheLimits { min: 5, max: 60, ..CacheLimits::default() });
        cache.put(&key("never.example."), &mut response(0), start);
        cache.put(&key("long.example."), &mut response(86_400), start);
        assert_eq!(
            (remaining_ttl(&mut cache, "never.example.", at(4)), remaining_ttl(&mut cache, "long.example.", at(59))),
            (Some(1), Some(1))
        );
    }

    #[test]
    fn caches_negative_responses_by_soa_but_not_failures() {
        let mut cache = Cache::default();
        let now = Instant::now();
        let mut negative = Message::new(1, MessageType::Response, OpCode::Query);
        negative.metadata.response_code = ResponseCode::NXDomain;

        cache.put(&key("a."), &mut negative.clone(), now);
        assert_eq!(cache.get(&key("a."), now), CacheLookup::Miss, "not cacheable without an SOA");

        let soa = SOA::new(Name::root(), Name::root(), 1, 1, 1, 1, 5);
        negative.add_authority(Record::from_rdata(Name::root(), 3600, RData::SOA(soa)));
        cache.put(&key("a."), &mut negative.clone(), now);
        assert_eq!(cache.entry_counts(), EntryCounts { positive: 0, negative: 1 });
        assert!(remaining_ttl(&mut cache, "a.", now + Duration::from_secs(4)).is_some());
        assert_eq!(remaining_ttl(&mut cache, "a.", now + Duration::from_secs(5)), None);

        negative.metadata.response_code = ResponseCode::ServFail;
        cache.put(&key("b."), &mut negative, now);
        assert_eq!(cache.get(&key("b."), now), CacheLookup::Miss);
    }

    #[test]
    fn prefetches_popular_entries() {
        let mut cache = Cache::default();
        let start = Instant::now();
        let late = start + Duration::from_secs(9);
        let mut prefetches =
            |name: &str, now| matches!(cache.get(&key(name), now), CacheLookup::Fresh { prefetch: true, .. });
        assert!(!prefetches("few.example.", start));

        for name in ["few.example.", "many.example."] {
            cache.put(&key(name), &mut response(10), start);
        }

        let mut prefetches =
            |name: &str, now| matches!(cache.get(&key(name), now), CacheLookup::Fresh { prefetch: true, .. });
        assert!((0..5).all(|_| !prefetches("many.example.", start)));
        assert_eq!((prefetches("few.example.", late), prefetches("many.example.", late)), (false, true));
        assert!(!prefetches("many.example.", late), "once");
    }

    #[test]
    fn serves_stale_while_refresh_fails() {
        let mut cache = Cache::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        cache.put(&key("a."), &mut response(10), start);

        let mut old = |now| match cache.get(&key("a."), now) {
            CacheLookup::Stale { message, refresh_failed, retry_due } => {
                Some((message.answers[0].ttl, refresh_failed, retry_due))
            }
            _ => None,
        };
        assert_eq!(old(at(10)), Some((STALE_TTL, false, false)));

        cache.mark_refresh_failed(&key("a."), at(11));
        let mut old = |now| match cache.get(&key("a."), now) {
            CacheLookup::Stale { message, refresh_failed, retry_due } => {
                Some((message.answers[0].ttl, refresh_failed, retry_due))
            }
            _ => None,
        };
        assert_eq!(old(at(12)), Some((STALE_TTL, true, false)));
        assert_eq!(old(at(16)), Some((STALE_TTL, true, true)), "retry is due");
        assert_eq!(old(at(17)), Some((STALE_TTL, true, false)));
        assert_eq!(old(at(10 + 3600)), None);
        assert_eq!(cache.entry_counts(), EntryCounts { positive: 0, negative: 0 });
    }

    #[test]
    fn bounds_memory_and_evicts_unused_entries_first() {
        let limits = CacheLimits { bytes: 1 << 20, ..CacheLimits::default() };
        let mut cache = Cache::new(limits);
        let now = Instant::now();
        cache.put(&key("first.example."), &mut response(30), now);

        for number in 0..10_000 {
            cache.put(&key(&format!("{number}.example.")), &mut response(30), now);
            assert!(remaining_ttl(&mut cache, "first.example.", now).is_some());
        }

        assert_eq!(remaining_ttl(&mut cache, "7.example.", now), None);
        assert_eq!(remaining_ttl(&mut cache, "9999.example.", now), Some(30));

        let all = cache.young.iter().chain(&cache.old);
        let bytes: usize = all.map(|(key, entry)| entry.size(key)).sum();
        assert!(bytes <= limits.bytes && bytes > limits.bytes / 4, "{bytes}");
    }
}
