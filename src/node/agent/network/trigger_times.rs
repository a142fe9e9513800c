//! Finds when the changes happened that the next update of the Service rules applies.

use jiff::Timestamp;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use raftsman_node_objects::cache::{Name, ObjectCache};
use std::collections::{BTreeMap, BTreeSet};

const TRIGGER_TIME_ANNOTATION: &str = "endpoints.kubernetes.io/last-change-trigger-time";

pub(super) struct TriggerTimes {
    /// The delay of an earlier change would include the time in which the agent did not run.
    started_at: Timestamp,
    /// The times on each Service's slices when they were last read.
    seen: BTreeMap<Name, BTreeSet<Timestamp>>,
    /// The earliest change of each Service that is not in the rules yet.
    pending: BTreeMap<Name, Timestamp>,
}

impl TriggerTimes {
    pub fn new(started_at: Timestamp) -> Self {
        Self { started_at, seen: BTreeMap::new(), pending: BTreeMap::new() }
    }

    /// Reads the times on a Service's slices. New ones count only if the Service's rules change.
    pub fn update(&mut self, cache: &ObjectCache, service: &Name, changes_rules: bool) {
        let times = cache.slices(service).filter_map(|slice| trigger_time(slice));
        let times: BTreeSet<Timestamp> = times.filter(|time| *time >= self.started_at).collect();
        let seen = self.seen.remove(service).unwrap_or_default();
        if changes_rules && let Some(earliest) = times.difference(&seen).next() {
            self.pending.entry(service.clone()).or_insert(*earliest);
        }
        if !times.is_empty() {
            self.seen.insert(service.clone(), times);
        }
    }

    /// Call it once the rules are programmed.
    pub fn take_pending(&mut self) -> Vec<Timestamp> {
        std::mem::take(&mut self.pending).into_values().collect()
    }
}

fn trigger_time(slice: &EndpointSlice) -> Option<Timestamp> {
    slice.metadata.annotations.as_ref()?.get(TRIGGER_TIME_ANNOTATION)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn each_change_since_the_start_counts_once() {
        let at = |second: u32| format!("2026-01-01T00:00:{second}Z");
        let service = ("ns".to_owned(), "web".to_owned());
        let mut cache = ObjectCache::default();
        let mut times = TriggerTimes::new(at(20).parse().unwrap());

        let mut apply = |updates: &[(String, bool)]| -> Vec<String> {
            for (time, changes_rules) in updates {
                let metadata = json!({
                    "name": "web",
                    "labels": { "kubernetes.io/service-name": "web" },
                    "annotations": { TRIGGER_TIME_ANNOTATION: time },
                });
                let slice = json!({ "metadata": metadata, "addressType": "IPv4", "endpoints": [] });
                cache.put("discovery.k8s.io/endpointslices", &service, slice.to_string().as_bytes()).unwrap();
                times.update(&cache, &service, *changes_rules);
            }

            times.take_pending().iter().map(Timestamp::to_string).collect()
        };

        assert!(apply(&[(at(19), true)]).is_empty(), "before the start");
        assert_eq!(apply(&[(at(21), true)]), [at(21)]);
        assert!(apply(&[(at(21), true)]).is_empty(), "the rules changed for another reason");
        assert!(apply(&[(at(22), false), (at(22), true)]).is_empty(), "the change needed no rule");
        assert_eq!(apply(&[(at(23), true), (at(24), true)]), [at(23)], "the first attempt failed");
        assert!(apply(&[("yesterday".to_owned(), true)]).is_empty());
    }
}
