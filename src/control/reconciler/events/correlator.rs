//! Aggregation and spam filtering of Events, following client-go's `EventCorrelator`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/client-go/tools/record/events_cache.go`.

use super::EventSource;
use crate::{EventSpec, objects};
use lru::LruCache;
use std::num::NonZeroUsize;
use std::time::Duration;

/// Events that differ only in their message are aggregated from this many on.
const AGGREGATE_MAX_EVENTS: usize = 10;
/// Aggregation resets after a gap of this length.
const AGGREGATE_INTERVAL: Duration = Duration::from_secs(600);
const COMBINED_PREFIX: &str = "(combined from similar events): ";
/// The number of Events that a source may record about one object in a burst.
const SPAM_BURST: f64 = 25.0;
/// One more Event is allowed after each interval.
const SPAM_REFILL_INTERVAL: Duration = Duration::from_secs(300);
/// Capacity of each LRU cache.
const MAX_CACHE_ENTRIES: NonZeroUsize = NonZeroUsize::MIN.saturating_add(4095);

pub struct EventCorrelator {
    similar: LruCache<u64, SimilarEvents>,
    buckets: LruCache<u64, TokenBucket>,
}

impl Default for EventCorrelator {
    fn default() -> Self {
        Self { similar: LruCache::new(MAX_CACHE_ENTRIES), buckets: LruCache::new(MAX_CACHE_ENTRIES) }
    }
}

/// Events that differ in their message only.
#[derive(Default)]
struct SimilarEvents {
    messages: Vec<u64>,
    last: Duration,
}

/// The spam filter's state for one source and object.
struct TokenBucket {
    tokens: f64,
    updated_at: Duration,
}

/// An Event's identity and message after aggregation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CorrelatedEvent {
    /// Equal for all Events that are counted on one object.
    pub(super) dedup_key: u64,
    pub(super) message: String,
}

/// Identifies the source and the involved object.
fn spam_key(event: &EventSpec, source: EventSource<'_>) -> u64 {
    let regarding = &event.regarding;
    objects::hash(&[
        source.component,
        source.host.unwrap_or_default(),
        regarding.api_version,
        regarding.kind,
        regarding.key.namespace(),
        regarding.key.name(),
        &regarding.uid,
    ])
}

impl CorrelatedEvent {
    /// An Event on its own, identified by the object's UID, the source, type, reason and message.
    pub fn unaggregated(event: &EventSpec, EventSource { component, host }: EventSource<'_>) -> Self {
        let host = host.unwrap_or_default();
        let parts = [&*event.regarding.uid, component, host, event.kind.as_str(), &*event.reason, &*event.message];
        Self { dedup_key: objects::hash(&parts), message: event.message.clone() }
    }
}

impl EventCorrelator {
    /// Correlates an Event at the monotonic time `now`; `None` if the spam filter drops it.
    pub fn admit(&mut self, event: &EventSpec, source: EventSource<'_>, now: Duration) -> Option<CorrelatedEvent> {
        let spam_key = spam_key(event, source);
        let correlated = self.aggregate(spam_key, event, source, now);
        let bucket = self.buckets.get_or_insert_mut(spam_key, || TokenBucket { tokens: SPAM_BURST, updated_at: now });
        let refill = now.saturating_sub(bucket.updated_at).as_secs_f64() / SPAM_REFILL_INTERVAL.as_secs_f64();
        *bucket =
            TokenBucket { tokens: (bucket.tokens + refill).min(SPAM_BURST), updated_at: now.max(bucket.updated_at) };
        if bucket.tokens < 1.0 {
            return None;
        }
        bucket.tokens -= 1.0;
        Some(correlated)
    }

    fn aggregate(
        &mut self,
        spam_key: u64,
        event: &EventSpec,
        source: EventSource<'_>,
        now: Duration,
    ) -> CorrelatedEvent {
        let group = objects::hash(&[&spam_key.to_string(), event.kind.as_str(), &event.reason]);
        let similar = self.similar.get_or_insert_mut(group, SimilarEvents::default);
        if now.saturating_sub(similar.last) > AGGREGATE_INTERVAL {
            similar.messages.clear();
        }
        similar.last = now;

        let message = objects::hash(&[&event.message]);
        if similar.messages.contains(&message) {
            return CorrelatedEvent::unaggregated(event, source);
        }
        if similar.messages.len() + 1 >= AGGREGATE_MAX_EVENTS {
            return CorrelatedEvent { dedup_key: group, message: format!("{COMBINED_PREFIX}{}", event.message) };
        }

        similar.messages.push(message);
        CorrelatedEvent::unaggregated(event, source)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::PODS;
    use crate::{EventType, ObjectRef};
    use raftsman_state::Key;

    const SECOND: Duration = Duration::from_secs(1);

    fn event(name: &str, message: impl ToString) -> EventSpec {
        let regarding = ObjectRef { key: Key::new(&PODS, "x", name), api_version: "v1", kind: "Pod", uid: name.into() };
        EventSpec { regarding, kind: EventType::Warning, reason: "Because".into(), message: message.to_string() }
    }

    fn tests() -> EventSource<'static> {
        EventSource::controller("tests")
    }

    #[test]
    fn similar_events_are_aggregated() {
        let mut events = EventCorrelator::default();
        let mut admit = |message: u32, at| events.admit(&event("a", message), tests(), at);
        for message in 0..9 {
            assert_eq!(admit(message, SECOND), Some(CorrelatedEvent::unaggregated(&event("a", message), tests())));
        }

        let tenth = admit(9, SECOND);
        let eleventh = admit(10, SECOND * 2);
        let text =
            |correlated: &Option<CorrelatedEvent>| correlated.as_ref().map(|correlated| correlated.message.clone());
        assert_eq!(text(&tenth).as_deref(), Some("(combined from similar events): 9"));
        assert_eq!(tenth.map(|correlated| correlated.dedup_key), eleventh.map(|correlated| correlated.dedup_key));

        assert_eq!(text(&admit(3, SECOND * 3)).as_deref(), Some("3"), "a known message is counted on its own Event");
        assert_eq!(text(&admit(11, SECOND * 700)).as_deref(), Some("11"), "the aggregation interval has passed");
    }

    #[test]
    fn spam_filter_limits_each_source_and_object() {
        let mut events = EventCorrelator::default();
        let mut admitted =
            |name, source, at| (0..30).filter(|_| events.admit(&event(name, ""), source, at).is_some()).count();
        assert_eq!(admitted("a", tests(), SECOND), 25);
        assert_eq!(admitted("b", tests(), SECOND), 25, "of another object");
        assert_eq!(admitted("a", EventSource { host: Some("n1"), ..tests() }, SECOND), 25, "from another host");
        assert_eq!(admitted("a", tests(), SECOND * 300), 0);
        assert_eq!(admitted("a", tests(), SECOND * 302), 1);
        assert_eq!(admitted("a", tests(), SECOND * 1000), 2);
    }
}
