//! Creates, uses and deletes objects under names that are never used again: CRDs with an object and a watch, and pods
//! with a ConfigMap, a Service and a NetworkPolicy. Whatever the hosts keep per name shows as growth.

use super::{Context, Workload};
use crate::lab::ApiResult;
use crate::steps::BUSYBOX;
use anyhow::{Result, ensure};
use async_trait::async_trait;
use futures::StreamExt;
use http::Method;
use serde_json::{Value, json};
use std::time::Duration;

pub(super) const NAMESPACE: &str = "chaos-churn";
/// Selects the CRDs, which outlive the namespace if a fault interrupts their deletion.
pub const CHURN_CRD_SELECTOR: &str = "chaos=churn";
const GROUP: &str = "churn.example.com";
const CRDS_PATH: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// The pause between two cycles, because the test machine may have only two CPUs.
const CYCLE_INTERVAL: Duration = Duration::from_secs(4);
/// A cycle that takes longer is abandoned. Other workloads check the cluster's availability.
const CYCLE_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub struct Churn;

fn crd(name: &str) -> Value {
    let schema = json!({"type": "object", "properties": {
        "size": {"type": "integer", "x-kubernetes-validations": [{"rule": "self > 0", "message": name}]},
    }});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{name}s.{GROUP}"), "labels": {"chaos": "churn"}},
        "spec": {
            "group": GROUP, "scope": "Namespaced",
            "names": {"plural": format!("{name}s"), "singular": name, "kind": name.to_uppercase()},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
        },
    })
}

/// A pod and the objects that refer to it, in the order of their creation, each with the path of its collection.
fn pod_objects(name: &str) -> [(String, Value); 4] {
    let labels = json!({"app": name});
    let object = |api_version: &str, kind: &str, plural: &str, field: &str, content: Value| {
        let prefix = if api_version == "v1" { "api" } else { "apis" };
        let mut object = json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "labels": labels}});
        object[field] = content;
        (format!("/{prefix}/{api_version}/namespaces/{NAMESPACE}/{plural}"), object)
    };

    let pod = json!({
        "terminationGracePeriodSeconds": 1,
        "volumes": [{"name": "www", "configMap": {"name": name}}, {"name": "tmp", "emptyDir": {"medium": "Memory"}}],
        "containers": [{
            "name": "c", "image": BUSYBOX, "command": ["httpd", "-f", "-p", "8080", "-h", "/www"],
            "readinessProbe": {"httpGet": {"port": 8080}, "periodSeconds": 1},
            "volumeMounts": [{"name": "www", "mountPath": "/www"}, {"name": "tmp", "mountPath": "/tmp"}],
        }],
    });
    let service = json!({"selector": labels, "ports": [{"port": 8080}]});
    let policy = json!({"podSelector": {"matchLabels": labels}, "ingress": [{"ports": [{"port": 8080}]}]});

    [
        object("v1", "ConfigMap", "configmaps", "data", json!({"index.html": name})),
        object("v1", "Service", "services", "spec", service),
        object("networking.k8s.io/v1", "NetworkPolicy", "networkpolicies", "spec", policy),
        object("v1", "Pod", "pods", "spec", pod),
    ]
}

/// Sends a request once, and fails unless it succeeds.
async fn send(c: &Context, master: usize, method: Method, path: &str, body: Option<&Value>) -> Result<()> {
    let response = c.api.request(master, method, path, body).await;
    ensure!(matches!(response, ApiResult::Response(200..=299, _)), "{path}: {}", response.describe());
    Ok(())
}

/// Tries each master in turn. What a fault leaves behind is deleted after the round.
async fn delete(c: &Context, path: &str) {
    for master in 0..c.api.names().len() {
        if let ApiResult::Response(200..=299 | 404, _) = c.api.request(master, Method::DELETE, path, None).await {
            return;
        }
    }
}

/// Creates a CRD and an object of it, and waits until a watch reports the object.
async fn use_crd(c: &Context, master: usize, name: &str) -> Result<()> {
    send(c, master, Method::POST, CRDS_PATH, Some(&crd(name))).await?;
    let path = format!("/apis/{GROUP}/v1/namespaces/{NAMESPACE}/{name}s");
    while c.api.get(master, &path).await.is_err() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    let watch = c.api.watch(master, &format!("{path}?watch=true")).await;
    let mut lines = watch.map_err(|(code, message)| anyhow::anyhow!("watch {path}: {code} {message}"))?;

    let api_version = format!("{GROUP}/v1");
    let kind = name.to_uppercase();
    let object = json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "size": 1});
    send(c, master, Method::POST, &path, Some(&object)).await?;

    let line = lines.next().await.transpose()?.unwrap_or_default();
    ensure!(line.contains("ADDED"), "watch {path}: expected ADDED, got {line:?}");
    Ok(())
}

/// Creates a pod with its other objects, and waits until it is ready.
async fn use_pod(c: &Context, master: usize, name: &str) -> Result<()> {
    for (path, object) in pod_objects(name) {
        send(c, master, Method::POST, &path, Some(&object)).await?;
    }
    let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{name}");
    while !super::pods::change(&c.api.get(master, &path).await?, Duration::ZERO).is_some_and(|pod| pod.ready) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn cycle(c: &Context, master: usize, name: &str) -> Result<()> {
    let work = async {
        use_crd(c, master, name).await?;
        use_pod(c, master, name).await
    };
    let result = tokio::time::timeout(CYCLE_TIMEOUT, work).await;
    delete(c, &format!("{CRDS_PATH}/{name}s.{GROUP}")).await;
    for (path, _) in pod_objects(name).into_iter().rev() {
        delete(c, &format!("{path}/{name}")).await;
    }
    result?
}

#[async_trait]
impl Workload for Churn {
    fn name(&self) -> &'static str {
        "churn"
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        c.kubectl(&format!("create namespace {NAMESPACE}")).await?;
        c.kubectl(&format!("-n {NAMESPACE} wait --for=create sa/default --timeout=20s")).await.map(drop)
    }

    async fn run(&self, c: &Context) -> Result<()> {
        let mut started = 0_usize;
        let mut completed = 0;
        let mut last_error = String::new();

        while !c.is_stopped() {
            // The uptime distinguishes the rounds.
            let name = format!("churn{}x{started}", c.uptime().as_secs());
            match cycle(c, started % c.api.names().len().max(1), &name).await {
                Ok(()) => completed += 1,
                Err(error) => last_error = format!("{error:#}"),
            }
            started += 1;
            c.pause(CYCLE_INTERVAL).await;
        }

        ensure!(completed > 0, "none of {started} cycles completed; the last error: {last_error}");
        c.note(format!("churn: {completed} of {started} cycles completed"));
        Ok(())
    }

    async fn finish(&self, _: &Context) -> Result<()> {
        Ok(())
    }
}
