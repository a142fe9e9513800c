//! `NodeMetrics` and `PodMetrics`, as upstream's metrics server writes them.

use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::time;
use raftsman_proto::v1::{PastUsage, StatsResponse, Usage};
use raftsman_state::Object;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

/// Builds the metrics of a node or pod from its node's statistics; `None` if they do not include it.
pub(super) fn object_metrics(object: &Object, stats: &StatsResponse) -> Option<Value> {
    let time = time::format_seconds(time::from_system(UNIX_EPOCH.checked_add(Duration::from_millis(stats.time_ms))?));

    let mut metadata = json!({ "name": object.key.name(), "creationTimestamp": time });
    if !object.key.namespace().is_empty() {
        metadata["namespace"] = object.key.namespace().into();
    }
    if !object.meta.labels.is_empty() {
        let labels: BTreeMap<&str, &str> = object.meta.labels.iter().map(|(key, value)| (&**key, &**value)).collect();
        metadata["labels"] = json!(labels);
    }

    let window = format!("{}s", Duration::from_millis(stats.window_ms).as_secs_f64());
    let mut metrics = json!({ "metadata": metadata, "timestamp": time, "window": window });
    if object.key.resource.plural() == "nodes" {
        metrics["usage"] = usage(stats.node.as_ref()?);
        return Some(metrics);
    }

    let pod = stats.pods.iter().find(|pod| pod.pod.as_ref().is_some_and(|pod| pod.uid == *object.meta.uid))?;
    let containers = pod.containers.iter();
    let containers = containers
        .filter_map(|container| Some(json!({ "name": container.name, "usage": usage(container.usage.as_ref()?) })));
    metrics["containers"] = containers.collect();
    Some(metrics)
}

/// Builds one sample of the usage history.
pub(super) fn history_sample(used: &PastUsage) -> Option<Value> {
    let time = time::format_seconds(time::from_system(UNIX_EPOCH.checked_add(Duration::from_millis(used.time_ms))?));
    let mut past = usage(&Usage { cpu_total: 0, cpu_rate: used.cpu_rate, memory: used.memory });
    past["timestamp"] = json!(time);
    Some(past)
}

fn usage(used: &Usage) -> Value {
    let cpu: Quantity = format!("{}n", used.cpu_rate).parse().unwrap_or_default();
    let memory = Quantity::from_bytes(i64::try_from(used.memory).unwrap_or(i64::MAX));
    json!({ "cpu": cpu.to_string(), "memory": memory.to_string() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_proto::v1::{ContainerUsage, PodRef, PodUsage};
    use raftsman_state::{Body, Key, Meta, Resource};
    use std::sync::Arc;

    fn object(resource: &str, namespace: &str, uid: &str) -> Object {
        let labels = vec![("app".into(), "web".into())];
        let meta = Meta { uid: uid.into(), labels, ..Meta::default() };
        Object::new(Key::new(&Resource::from(resource), namespace, "x"), Arc::new(meta), &Body::plain("{}"), 1)
    }

    #[test]
    fn metrics_look_like_upstreams() {
        let used = |cpu_rate: u64, memory: u64| Some(Usage { cpu_total: 9, cpu_rate, memory });
        let pod = PodUsage {
            pod: Some(PodRef { uid: "u".to_owned(), ..PodRef::default() }),
            usage: used(9, 9),
            containers: vec![ContainerUsage { name: "c".to_owned(), usage: used(0, 5 << 20) }],
        };
        let stats = StatsResponse {
            time_ms: 1_767_366_245_678,
            window_ms: 15_044,
            node: used(187_621_438, 1_466_016 * 1024),
            pods: vec![pod],
            past: Vec::new(),
        };

        let time = "2026-01-02T15:04:05Z";
        let node = json!({
            "metadata": { "name": "x", "creationTimestamp": time, "labels": { "app": "web" } },
            "timestamp": time, "window": "15.044s", "usage": { "cpu": "187621438n", "memory": "1466016Ki" },
        });
        assert_eq!(object_metrics(&object("nodes", "", "n"), &stats).unwrap(), node);

        let pod = json!({
            "metadata": { "name": "x", "namespace": "a", "creationTimestamp": time, "labels": { "app": "web" } },
            "timestamp": time, "window": "15.044s",
            "containers": [{ "name": "c", "usage": { "cpu": "0", "memory": "5Mi" } }],
        });
        assert_eq!(object_metrics(&object("pods", "a", "u"), &stats).unwrap(), pod);
        assert_eq!(object_metrics(&object("pods", "a", "another"), &stats), None);
    }
}
