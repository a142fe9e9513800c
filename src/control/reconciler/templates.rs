//! Template namespaces, whose workloads run on the members of a federation and not in this cluster.

use crate::objects::NAMESPACES;
use raftsman_api::placement::TEMPLATE_LABEL;
use raftsman_state::{Key, View};

/// On a placed workload that replaces another cluster's replicas: its autoscaler keeps at least this many.
pub const MIN_REPLICAS_ANNOTATION: &str = "federation.raftsman.io/min-replicas";

/// The controllers that would run a template, allocate something for it, or overwrite its summed status.
const SUSPENDED_CONTROLLERS: [&str; 12] = [
    "deployment-controller",
    "replicaset-controller",
    "replication-controller",
    "statefulset-controller",
    "daemonset-controller",
    "job-controller",
    "cronjob-controller",
    "ttl-after-finished-controller",
    "horizontal-pod-autoscaler",
    "disruption-controller",
    "persistentvolume-binder",
    "service-controller",
];

/// The namespace in which member clusters run the objects of a template namespace; `None` for any other namespace.
pub fn target_namespace<'a>(view: &'a View, namespace: &str) -> Option<&'a str> {
    let object = view.get(&Key::new(&NAMESPACES, "", namespace))?;
    let target = object.meta.label(TEMPLATE_LABEL)?;
    Some(if target.is_empty() { object.key.name() } else { target })
}

/// Whether a controller must leave this key alone. It still removes its finalizers from a terminating object.
pub(crate) fn is_suspended(controller: &str, view: &View, key: &Key) -> bool {
    SUSPENDED_CONTROLLERS.contains(&controller)
        && target_namespace(view, key.namespace()).is_some()
        && view.get(key).is_some_and(|object| !object.meta.deleting)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;
    use serde_json::json;

    #[test]
    fn workload_controllers_skip_only_template_namespaces() {
        let mut cluster = Cluster::default();
        let mut deployment_in = |namespace: &str, labels| {
            cluster.put(
                json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": labels}}),
            );
            let metadata = json!({"namespace": namespace, "name": "web"});
            cluster.put(json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata})).key.clone()
        };

        let template = deployment_in("shop", json!({TEMPLATE_LABEL: ""}));
        let plain = deployment_in("plain", json!({}));
        let view = cluster.view();

        assert_eq!(target_namespace(&view, "shop"), Some("shop"));
        assert!(is_suspended("deployment-controller", &view, &template));
        assert!(!is_suspended("deployment-controller", &view, &plain));
        assert!(!is_suspended("garbage-collector-controller", &view, &template));
    }
}
