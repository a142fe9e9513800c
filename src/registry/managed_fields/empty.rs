//! Zero-value objects as upstream's Go types serialize them. Creating an object does not take ownership of these
//! fields.

use serde_json::{Map, Value, json};
use std::sync::LazyLock;

static EMPTY_OBJECTS: LazyLock<Map<String, Value>> = LazyLock::new(|| {
    let template = || json!({ "metadata": {}, "spec": { "containers": null } });
    let specs = [
        ("CronJob", json!({ "jobTemplate": { "metadata": {}, "spec": { "template": template() } } })),
        ("DaemonSet", json!({ "template": template(), "updateStrategy": {} })),
        ("Deployment", json!({ "strategy": {}, "template": template() })),
        ("HorizontalPodAutoscaler", json!({ "scaleTargetRef": {} })),
        ("IPAddress", json!({})),
        ("Job", json!({ "template": template() })),
        ("Lease", json!({})),
        ("Namespace", json!({})),
        ("Node", json!({})),
        ("PersistentVolume", json!({})),
        ("PersistentVolumeClaim", json!({ "resources": {} })),
        ("Pod", json!({ "containers": null })),
        ("PodDisruptionBudget", json!({})),
        ("ReplicaSet", json!({ "template": template() })),
        ("ReplicationController", json!({})),
        ("Service", json!({})),
        ("StatefulSet", json!({ "template": template(), "updateStrategy": {} })),
    ];
    let mut objects: Map<String, Value> =
        specs.into_iter().map(|(kind, spec)| (kind.to_owned(), json!({ "spec": spec }))).collect();
    objects.insert("Event".to_owned(), json!({ "involvedObject": {}, "source": {} }));
    objects.insert("PodTemplate".to_owned(), json!({ "template": template() }));
    objects
});

pub(super) fn empty_object(kind: &str) -> &'static Value {
    EMPTY_OBJECTS.get(kind).unwrap_or(&Value::Null)
}
