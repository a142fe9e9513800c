//! The Deployments and Services of the load. Their proportions follow Kubernetes' load test (perf-tests).

use crate::api::RetryingClient;
use serde_json::{Value, json};

/// Pods of each Deployment.
pub(super) const REPLICAS: u32 = 30;
const DEPLOYMENTS_PER_NAMESPACE: u32 = 100;
const DEPLOYMENTS_PER_SERVICE: u32 = 5;
pub(super) const PROBE_NAMESPACE: &str = "probe";
pub(super) const BACKLOG_NAMESPACE: &str = "backlog";

pub(super) struct Deployment {
    pub(super) namespace: String,
    name: String,
    replicas: u32,
    has_service: bool,
}

impl Deployment {
    pub(super) fn of_load(number: u32) -> Self {
        Self {
            namespace: format!("load-{}", number / DEPLOYMENTS_PER_NAMESPACE),
            name: format!("load-{number}"),
            replicas: REPLICAS,
            has_service: number.is_multiple_of(DEPLOYMENTS_PER_SERVICE),
        }
    }

    /// Deployments with this many pods in total.
    pub(super) fn backlog(pods: u32) -> Vec<Self> {
        let deployment = |first: u32| Self {
            namespace: BACKLOG_NAMESPACE.to_owned(),
            name: format!("backlog-{}", first / REPLICAS),
            replicas: REPLICAS.min(pods - first),
            has_service: false,
        };
        (0..pods).step_by(REPLICAS as usize).map(deployment).collect()
    }

    /// A Deployment of one pod, whose start is timed.
    pub(super) fn probe(number: u32) -> Self {
        Self { namespace: PROBE_NAMESPACE.to_owned(), name: format!("probe-{number}"), replicas: 1, has_service: false }
    }

    pub(super) fn path(&self) -> String {
        format!("/apis/apps/v1/namespaces/{}/deployments/{}", self.namespace, self.name)
    }

    pub(super) async fn create(&self, api: &RetryingClient) -> anyhow::Result<()> {
        let Self { namespace, name, replicas, has_service } = self;
        let container = json!({
            "name": "web",
            "image": "registry.example/web:1.2.3",
            "env": [{ "name": "MODE", "value": "production" }],
            "ports": [{ "containerPort": 80 }],
            "resources": { "requests": { "cpu": "10m", "memory": "10M" } },
        });
        let template = json!({ "metadata": { "labels": { "app": name, "group": "load" } }, "spec": { "containers": [container] } });
        let deployment = json!({
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": { "name": name },
            "spec": { "replicas": replicas, "selector": { "matchLabels": { "app": name } }, "template": template },
        });
        api.create(&format!("/apis/apps/v1/namespaces/{namespace}/deployments"), &deployment).await?;

        if *has_service {
            let service = json!({
                "apiVersion": "v1",
                "kind": "Service",
                "metadata": { "name": name },
                "spec": { "selector": { "app": name }, "ports": [{ "port": 80 }] },
            });
            api.create(&format!("/api/v1/namespaces/{namespace}/services"), &service).await?;
        }

        Ok(())
    }

    /// Deletes the Deployment and its Service, without waiting for the pods.
    pub(super) async fn delete(&self, api: &RetryingClient) -> anyhow::Result<()> {
        if self.has_service {
            api.delete(&format!("/api/v1/namespaces/{}/services/{}", self.namespace, self.name)).await?;
        }
        api.delete(&self.path()).await
    }

    pub(super) async fn is_rolled_out(&self, api: &RetryingClient) -> anyhow::Result<bool> {
        Ok(is_rolled_out(&api.get(&self.path()).await?))
    }

    /// One of the Deployment's pods; `Null` if it has none. Any revision will do, so that Kubernetes answers from its cache.
    pub(super) async fn any_pod(&self, api: &RetryingClient) -> anyhow::Result<Value> {
        let path = format!(
            "/api/v1/namespaces/{}/pods?labelSelector=app%3D{}&limit=1&resourceVersion=0",
            self.namespace, self.name
        );
        Ok(api.get(&path).await?["items"][0].clone())
    }
}

/// Whether all pods are of the current template, and available.
fn is_rolled_out(deployment: &Value) -> bool {
    let status = &deployment["status"];
    let wanted = &deployment["spec"]["replicas"];
    wanted.is_number()
        && status["observedGeneration"] == deployment["metadata"]["generation"]
        && ["replicas", "updatedReplicas", "availableReplicas"].iter().all(|count| status[*count] == *wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rollout_needs_current_generation_and_no_old_pods() {
        let deployment = |observed: u32, replicas: u32| {
            let status = json!({
                "observedGeneration": observed, "replicas": replicas, "updatedReplicas": 3, "availableReplicas": 3,
            });
            json!({ "metadata": { "generation": 2 }, "spec": { "replicas": 3 }, "status": status })
        };
        assert!(is_rolled_out(&deployment(2, 3)));
        assert!(!is_rolled_out(&deployment(1, 3)));
        assert!(!is_rolled_out(&deployment(2, 4)));
        assert!(!is_rolled_out(&Value::Null));
    }

    #[test]
    fn backlog_has_the_requested_pods() {
        let replicas: Vec<u32> = Deployment::backlog(70).iter().map(|deployment| deployment.replicas).collect();
        assert_eq!(replicas, [30, 30, 10]);
    }
}
