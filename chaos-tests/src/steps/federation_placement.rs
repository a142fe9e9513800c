//! Placement across clusters: grants, the manual's example, policy authors' permissions, failover, moves and deletion.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::federation::Federation;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(90);
const MANUAL: &str = include_str!("../../../docs/federation-placement.md");
const TEMPLATES: &str = "shop-templates";

fn on_hub(hub: &Cluster, line: &str) -> Result<String> {
    hub.k(&format!("-n {TEMPLATES} {line}"))
}

fn policy(name: &str, spec: &Value) -> String {
    let metadata = json!({"name": name, "namespace": TEMPLATES});
    json!({"apiVersion": "federation.raftsman.io/v1alpha1", "kind": "PlacementPolicy", "metadata": metadata, "spec": spec})
        .to_string()
}

/// Waits until each cluster has exactly this many replicas of the workload, all ready.
fn wait_for_replicas(workload: &str, clusters: &[&Cluster], replicas: u32) -> Result<()> {
    for cluster in clusters {
        cluster.wait(&format!("{} runs {replicas} replicas of {workload}", cluster.name), TIMEOUT, || {
            let counts = cluster
                .k(&format!("-n shop get {workload} -o jsonpath={{.spec.replicas}}/{{.status.readyReplicas}}"))?;
            Ok(counts.trim() == format!("{replicas}/{replicas}"))
        })?;
    }
    Ok(())
}

pub fn placement(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    Federation::run(c, |federation| {
        let [hub, east, west] = &federation.clusters;
        check_placement(hub, east, west, measurements)
    })
}

fn check_placement(hub: &Cluster, east: &Cluster, west: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let all = [hub, east, west];
    let example = MANUAL.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next());
    hub.apply(example.context("the manual's first manifest")?)?;
    on_hub(hub, r#"patch placementpolicy web --type=merge -p {"spec":{"returnSeconds":2}}"#)?;

    hub.wait("the missing grant is reported", TIMEOUT, || {
        Ok(on_hub(hub, "get placementpolicy web -o jsonpath={.status.problems}")?.contains("federation grant shop"))
    })?;
    ensure!(
        east.k("get deployments -A -o name")?.lines().all(|line| !line.ends_with("/web")),
        "applied without a grant"
    );
    for cluster in all {
        cluster.raftsman("federation grant shop")?.ok()?;
    }
    wait_for_replicas("deployment/web", &all, 2)?;
    on_hub(hub, "wait --for=condition=Ready placementpolicy/web --timeout=60s")?;
    hub.wait("the summed status", TIMEOUT, || {
        Ok(on_hub(hub, "get deployment web -o jsonpath={.status.readyReplicas}")?.trim() == "6")
    })?;
    ensure!(on_hub(hub, "get replicasets,pods -o name")?.trim().is_empty(), "the hub runs a template");
    ensure!(west.k("-n shop exec deployment/web -- printenv COLOR")?.trim() == "blue", "the ConfigMap is missing");

    check_author_permissions(hub)?;

    let (east_name, west_name) = (&east.name, &west.name);
    place_stateful_set(hub, east_name, west_name)?;
    wait_for_replicas("statefulset/db", &[east], 1)?;

    let start = Instant::now();
    east.host("kill", "m1")?;
    wait_for_replicas("deployment/web", &[hub, west], 3)?;
    measurements.add("a member's control plane is lost, until its replicas run elsewhere", start.elapsed());
    ensure!(west.k("-n shop get statefulset db -o jsonpath={.spec.replicas}")?.trim() == "0", "a StatefulSet moved");
    east.host("start", "m1")?;
    wait_for_replicas("deployment/web", &all, 2)?;

    hub.wait("the move is accepted", TIMEOUT, || {
        let command = format!("federation move statefulset/db -n {TEMPLATES} --from {east_name} --to {west_name}");
        hub.raftsman(&command)?.ok().map(|_| true)
    })?;
    wait_for_replicas("statefulset/db", &[west], 1)?;
    ensure!(east.k("-n shop get pod db-0 --ignore-not-found -o name")?.trim().is_empty(), "db-0 runs twice");

    on_hub(hub, "delete deployment/web statefulset/db")?;
    for cluster in all {
        cluster.wait("the copies and their ConfigMap are deleted", TIMEOUT, || {
            let left =
                cluster.k("-n shop get deployments,statefulsets,configmaps -l federation.raftsman.io/work -o name")?;
            Ok(left.trim().is_empty())
        })?;
    }
    Ok(())
}

/// Someone who may only write policies cannot place anything with them.
fn check_author_permissions(hub: &Cluster) -> Result<()> {
    on_hub(hub, "create role author --verb=create --resource=placementpolicies.federation.raftsman.io")?;
    on_hub(hub, "create rolebinding author --role=author --user=jane")?;
    let secrets = policy("secrets", &json!({"resources": [{"resource": "secrets"}]}));
    hub.kubectl_with(&["--as=jane", "create", "-f", "-"], &secrets)?.expect_failure("needs more permissions")?;
    let nodes = policy("nodes", &json!({"resources": [{"resource": "nodes"}]}));
    hub.kubectl_with(&["create", "-f", "-"], &nodes)?.expect_failure("cannot be placed").map(drop)
}

/// One replica on `primary`, with `standby` at weight 0.
fn place_stateful_set(hub: &Cluster, primary: &str, standby: &str) -> Result<()> {
    let labels = json!({"app": "db"});
    let container = json!({"name": "db", "image": BUSYBOX, "command": ["sleep", "3600"]});
    let pod = json!({"metadata": {"labels": labels}, "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]}});
    let spec = json!({"replicas": 1, "selector": {"matchLabels": labels}, "template": pod});
    let metadata = json!({"name": "db", "namespace": TEMPLATES});
    hub.apply(
        &json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": spec}).to_string(),
    )?;
    let spec = json!({
        "resources": [{"group": "apps", "resource": "statefulsets"}],
        "clusters": {"names": [primary, standby]},
        "strategy": "Divide",
        "weights": [{"clusters": {"names": [standby]}, "weight": 0}],
    });
    hub.apply(&policy("db", &spec)).map(drop)
}
