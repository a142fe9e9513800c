//! Event recording, as in client-go: repeats increment `count` on one object, and each source is rate limited.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/client-go/tools/record/event.go`.

mod correlator;
mod recorder;

use crate::{Action, EventSpec, objects};
pub use correlator::{CorrelatedEvent, EventCorrelator};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use raftsman_apimachinery::time;
use raftsman_state::Key;
use raftsman_state::View;
pub use recorder::EventRecorder;
use serde_json::json;

/// Where Events of cluster-scoped objects live.
const FALLBACK_NAMESPACE: &str = "default";

/// The reporter of an Event (`v1 EventSource`).
#[derive(Debug, Clone, Copy)]
pub struct EventSource<'a> {
    /// The controller, `default-scheduler`, `kubelet`.
    pub component: &'a str,
    /// The node, for what happened on one.
    pub host: Option<&'a str>,
}

impl<'a> EventSource<'a> {
    pub fn controller(component: &'a str) -> Self {
        Self { component, host: None }
    }
}

/// The write that records a correlated Event: creates the object the first time, and increments its count afterwards.
pub fn record(
    view: &View,
    spec: &EventSpec,
    source: EventSource<'_>,
    correlated: &CorrelatedEvent,
    now: Timestamp,
) -> Action {
    record_occurrences(view, spec, source, correlated, Occurrences { first: now, last: now, count: 1 })
}

/// Repeats of one correlated Event that are recorded in one write.
#[derive(Debug, Clone, Copy)]
struct Occurrences {
    first: Timestamp,
    last: Timestamp,
    count: i32,
}

fn record_occurrences(
    view: &View,
    spec: &EventSpec,
    EventSource { component, host }: EventSource<'_>,
    correlated: &CorrelatedEvent,
    occurrences: Occurrences,
) -> Action {
    let regarding = &spec.regarding;
    let namespace = match regarding.key.namespace() {
        "" => FALLBACK_NAMESPACE,
        namespace => namespace,
    };
    let name = format!("{}.{:016x}", regarding.key.name(), correlated.dedup_key);
    let key = Key::new(&objects::EVENTS, namespace, &name);
    let now = time::format_seconds(occurrences.last);

    if let Some(object) = view.get(&key) {
        let count = objects::decode::<Event>(object).and_then(|event| event.count).unwrap_or(1);
        let patch = json!({ "count": count.saturating_add(occurrences.count), "lastTimestamp": now, "message": correlated.message });
        return Action::patch(object, patch);
    }

    let mut involved = json!({
        "apiVersion": regarding.api_version, "kind": regarding.kind, "name": regarding.key.name(), "uid": &*regarding.uid,
    });
    if !regarding.key.namespace().is_empty() {
        involved["namespace"] = regarding.key.namespace().into();
    }

    let mut source = json!({ "component": component });
    if let Some(host) = host {
        source["host"] = host.into();
    }

    let object = json!({
        "apiVersion": "v1", "kind": "Event",
        "metadata": { "name": name, "namespace": namespace },
        "involvedObject": involved,
        "type": spec.kind.as_str(), "reason": &*spec.reason, "message": correlated.message,
        "source": source, "reportingComponent": component, "reportingInstance": host.unwrap_or_default(),
        "firstTimestamp": time::format_seconds(occurrences.first), "lastTimestamp": now, "count": occurrences.count,
    });
    Action::Create { key, object }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;
    use crate::{EventType, ObjectRef};
    use raftsman_decode::decoded;

    #[test]
    fn a_repeated_event_is_counted_on_the_same_object() {
        let mut cluster = Cluster::default();
        let pod = cluster.put(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "namespace": "x"}}));
        let regarding = ObjectRef { key: pod.key.clone(), api_version: "v1", kind: "Pod", uid: pod.meta.uid.clone() };
        let spec = EventSpec { regarding, kind: EventType::Normal, reason: "Because".into(), message: "m".into() };
        let mut emit = |spec: &EventSpec| {
            let source = EventSource::controller("tests");
            let action =
                record(&cluster.view(), spec, source, &CorrelatedEvent::unaggregated(spec, source), cluster.time);
            cluster.execute(&action).unwrap();
        };

        (0..3).for_each(|_| emit(&spec));
        emit(&EventSpec { message: "n".into(), ..spec });

        let mut counts: Vec<_> = cluster
            .view()
            .list(&objects::EVENTS, Some("x"))
            .map(|event| event.typed(decoded::<Event>).unwrap().count.unwrap())
            .collect();
        counts.sort_unstable();
        assert_eq!(counts, [1, 3]);
    }
}
