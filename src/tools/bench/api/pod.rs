//! The pod that clients create.

use crate::load::value;
use bytes::{Bytes, BytesMut};
use serde_json::json;

/// Placeholder for the pod's name.
const NAME_PLACEHOLDER: &str = "NAME-OF-THE-POD";

/// A pod's JSON, split at its name.
#[derive(Clone)]
pub(crate) struct PodTemplate {
    before: Bytes,
    after: Bytes,
}

impl PodTemplate {
    /// A typical pod, padded to about `size` bytes with an annotation. No scheduler handles it, so only the API is
    /// measured.
    pub(crate) fn new(size: usize) -> Self {
        let pod = |fill: &str| {
            let pod = json!({
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": {
                    "name": NAME_PLACEHOLDER,
                    "labels": { "app": "bench", "tier": "web", "pod-template-hash": "7d9c5b6f4" },
                    "annotations": { "bench.example/fill": fill },
                },
                "spec": {
                    "schedulerName": "nobody",
                    "terminationGracePeriodSeconds": 0,
                    "containers": [{
                        "name": "web",
                        "image": "registry.example/web:1.2.3",
                        "ports": [{ "name": "http", "containerPort": 8080 }],
                        "env": [
                            { "name": "MODE", "value": "production" },
                            { "name": "NODE", "valueFrom": { "fieldRef": { "fieldPath": "spec.nodeName" } } },
                        ],
                        "resources": {
                            "requests": { "cpu": "100m", "memory": "64Mi" },
                            "limits": { "cpu": "500m", "memory": "128Mi" },
                        },
                        "readinessProbe": { "httpGet": { "path": "/ready", "port": "http" }, "periodSeconds": 5 },
                        "volumeMounts": [{ "name": "scratch", "mountPath": "/scratch" }],
                    }],
                    "volumes": [{ "name": "scratch", "emptyDir": {} }],
                },
            });
            pod.to_string()
        };

        let fill = value(size.saturating_sub(pod("").len()), 0);
        let json = pod(&String::from_utf8_lossy(&fill));
        let (before, after) = json.split_once(NAME_PLACEHOLDER).unwrap_or((&json, ""));
        Self { before: Bytes::copy_from_slice(before.as_bytes()), after: Bytes::copy_from_slice(after.as_bytes()) }
    }

    /// The JSON of the pod with this name.
    pub(crate) fn render(&self, name: &str) -> Bytes {
        let mut pod = BytesMut::with_capacity(self.before.len() + name.len() + self.after.len());
        for part in [&self.before[..], name.as_bytes(), &self.after[..]] {
            pod.extend_from_slice(part);
        }
        pod.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rendered_pod_has_name_and_size() {
        let pod = PodTemplate::new(2048).render("c1-7");
        assert!((2000..=2048).contains(&pod.len()), "{}", pod.len());
        let parsed: serde_json::Value = serde_json::from_slice(&pod).unwrap();
        assert_eq!(parsed["metadata"]["name"], "c1-7");
        assert!(PodTemplate::new(0).render("x").len() > 500);
    }
}
