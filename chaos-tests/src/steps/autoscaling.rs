//! End-to-end step for HorizontalPodAutoscalers driven by a custom and external metrics adapter.

use super::BUSYBOX;
use crate::cluster::Cluster;
use crate::lab::HttpsServer;
use crate::measurements::Measurements;
use anyhow::{Result, ensure};
use base64::Engine as _;
use http::{HeaderMap, Uri};
use serde_json::{Value, json};
use std::time::Duration;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const HPA_USER: &str = "system:serviceaccount:kube-system:horizontal-pod-autoscaler";
const CUSTOM_METRICS_GROUP: &str = "custom.metrics.k8s.io";

/// A fake metrics adapter. It serves only the HPA controller, and only the expected queries.
fn adapter(uri: &Uri, headers: &HeaderMap, _: Value) -> (u16, Value) {
    let error = |code: u16, message: String| (code, json!({ "kind": "Status", "code": code, "message": message }));
    let Some((group, metric)) = uri.path().split_once("/namespaces/default/") else {
        let version = uri.path().trim_start_matches("/apis/");
        let resources =
            json!([{ "name": "pods/requests", "namespaced": true, "kind": "MetricValueList", "verbs": ["get"] }]);
        return (
            200,
            json!({ "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": version, "resources": resources }),
        );
    };

    if headers.get("x-remote-user").is_none_or(|user| user != HPA_USER) {
        return error(403, format!("only {HPA_USER} may ask"));
    }

    let values: &[(&str, &str)] = match (group.trim_start_matches("/apis/"), metric, uri.query().unwrap_or("")) {
        (
            "custom.metrics.k8s.io/v1beta2",
            "pods/*/requests",
            "labelSelector=app%3Dby-pods&metricLabelSelector=verb%3DGET",
        ) => &[("by-pods-0", "20"), ("by-pods-1", "0")],
        ("custom.metrics.k8s.io/v1beta1", "services/adapter/hits", "") => &[("adapter", "20")],
        ("external.metrics.k8s.io/v1beta1", "waiting", "labelSelector=queue%3Dmail") => &[("", "12"), ("", "7500m")],
        (_, "slow", _) => {
            tokio::task::block_in_place(|| std::thread::sleep(Duration::from_secs(6)));
            &[]
        }
        _ => return error(404, format!("the adapter has no {uri}")),
    };

    let item = |(name, value): &(&str, &str)| json!({ "describedObject": { "name": name }, "value": value });
    (200, json!({ "items": values.iter().map(item).collect::<Vec<_>>() }))
}

fn labelled(api_version: &str, kind: &str, name: &str, spec: Value) -> Value {
    json!({ "apiVersion": api_version, "kind": kind, "metadata": { "name": name, "labels": { "step": "metrics" } }, "spec": spec })
}

fn apply(c: &Cluster, items: &[Value]) -> Result<()> {
    c.apply(&json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string()).map(drop)
}

fn workload(name: &str) -> Value {
    let container = json!({ "name": "c", "image": BUSYBOX, "command": ["sleep", "1000"] });
    let pod = json!({ "metadata": { "labels": { "app": name } }, "spec": { "terminationGracePeriodSeconds": 0, "containers": [container] } });
    labelled("apps/v1", "StatefulSet", name, json!({ "selector": { "matchLabels": { "app": name } }, "template": pod }))
}

/// An HPA for the workload of the same name, with a target average of ten per pod.
fn autoscaler(name: &str, (kind, field): (&str, &str), mut source: Value) -> Value {
    source["target"] = json!({ "type": "AverageValue", "averageValue": "10" });
    let target = json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": name });
    let spec = json!({ "scaleTargetRef": target, "maxReplicas": 4, "metrics": [{ "type": kind, field: source }] });
    labelled("autoscaling/v2", "HorizontalPodAutoscaler", name, spec)
}

/// Covers each metric type at each version that adapters serve. A slow metric is reported and does not block the
/// others.
pub fn by_metrics(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let server = HttpsServer::start(c, &["adapter.default.svc"], adapter)?;

    let api = |version: &str, group: &str| {
        let spec = json!({
            "group": group, "version": version, "groupPriorityMinimum": 100, "versionPriority": 10,
            "service": { "name": "adapter", "namespace": "default" },
            "caBundle": base64::engine::general_purpose::STANDARD.encode(&server.certificate),
        });
        labelled("apiregistration.k8s.io/v1", "APIService", &format!("{version}.{group}"), spec)
    };
    let service =
        labelled("v1", "Service", "adapter", json!({ "ports": [{ "port": 443, "targetPort": server.port }] }));
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": { "name": "adapter-1", "labels": { "kubernetes.io/service-name": "adapter", "step": "metrics" } },
        "ports": [{ "port": server.port }], "endpoints": [{ "addresses": [server.ip.to_string()] }],
    });

    let names = ["by-pods", "by-queue", "by-object", "by-slow"];
    apply(
        c,
        &[
            service,
            slice,
            api("v1beta2", CUSTOM_METRICS_GROUP),
            api("v1beta1", CUSTOM_METRICS_GROUP),
            api("v1beta1", "external.metrics.k8s.io"),
        ],
    )?;
    apply(c, &names.map(workload))?;

    let wait_for_field = |object: &str, path: &str, wanted: &str| {
        c.wait(&format!("{object} {path} has {wanted:?}"), WAIT_TIMEOUT, || {
            let actual = c.field(object, path)?;
            ensure!(actual.contains(wanted), "found {actual:?}");
            Ok(true)
        })
    };
    for name in names {
        wait_for_field(&format!("sts {name}"), ".status.readyReplicas", "1")?;
    }

    let metric =
        |name: &str, labels: Value| json!({ "metric": { "name": name, "selector": { "matchLabels": labels } } });
    let object = json!({ "metric": { "name": "hits" }, "describedObject": { "apiVersion": "v1", "kind": "Service", "name": "adapter" } });
    let autoscalers = [
        autoscaler("by-slow", ("External", "external"), metric("slow", json!({}))),
        autoscaler("by-pods", ("Pods", "pods"), metric("requests", json!({ "verb": "GET" }))),
        autoscaler("by-queue", ("External", "external"), metric("waiting", json!({ "queue": "mail" }))),
        autoscaler("by-object", ("Object", "object"), object.clone()),
    ];
    apply(c, &autoscalers)?;

    wait_for_field("sts by-pods", ".spec.replicas", "2")?;
    wait_for_field("sts by-queue", ".spec.replicas", "2")?;
    wait_for_field("hpa by-queue", ".status.currentMetrics[0].external.metric.name", "waiting")?;

    // The newer version is queried while it exists, and the adapter's error is passed on.
    wait_for_field(
        "hpa by-object",
        ".status.conditions[*].message",
        "the adapter has no /apis/custom.metrics.k8s.io/v1beta2/",
    )?;

    c.k(&format!("delete hpa/by-object apiservice/v1beta2.{CUSTOM_METRICS_GROUP}"))?;
    wait_for_field("hpa by-slow", ".status.conditions[*].message", "request timed out")?;
    apply(c, &[autoscaler("by-object", ("Object", "object"), object)])?;
    wait_for_field("sts by-object", ".spec.replicas", "2")?;

    c.k("delete hpa,sts,apiservice,service,endpointslice -l step=metrics --cascade=foreground --timeout=60s").map(drop)
}
