//! Placement across clusters: grants, the manual's example, policy authors' permissions, failover, moves and deletion.

use crate::api_read;
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::federation::Federation;
use crate::steps::federation_manual::MANUAL;
use crate::steps::markdown::code_blocks;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(90);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
pub const TEMPLATES: &str = "shop-templates";

pub fn on_hub(hub: &Cluster, line: &str) -> Result<String> {
    hub.k(&format!("-n {TEMPLATES} {line}"))
}

pub fn field_on_hub(hub: &Cluster, object: &str, path: &str) -> Result<String> {
    hub.field(&format!("{object} -n {TEMPLATES}"), path)
}

/// Lets the hub place objects in the namespace `shop` of each cluster.
pub fn grant_shop<'a>(clusters: impl IntoIterator<Item = &'a Cluster>) -> Result<()> {
    clusters.into_iter().try_for_each(|cluster| cluster.raftsman("federation grant shop")?.ok().map(drop))
}

fn policy(name: &str, spec: &Value) -> String {
    let metadata = json!({"name": name, "namespace": TEMPLATES});
    json!({"apiVersion": "federation.raftsman.io/v1alpha1", "kind": "PlacementPolicy", "metadata": metadata, "spec": spec})
        .to_string()
}

/// Waits until each cluster has exactly this many replicas of the workload, all ready.
pub fn wait_for_replicas(workload: &str, clusters: &[&Cluster], replicas: u32) -> Result<()> {
    let (kind, name) = workload.split_once('/').context("expected KIND/NAME")?;
    let path = format!("/apis/apps/v1/namespaces/shop/{kind}s/{name}");
    for cluster in clusters {
        cluster.wait(&format!("{} runs {replicas} replicas of {workload}", cluster.name), TIMEOUT, || {
            let object = api_read::read(cluster, None, &path, REQUEST_TIMEOUT)?;
            Ok(object["spec"]["replicas"] == replicas && object["status"]["readyReplicas"] == replicas)
        })?;
    }
    Ok(())
}

/// The manual's first example: six replicas of `deployment/web` and their ConfigMap, divided among all clusters.
pub fn apply_example(hub: &Cluster) -> Result<()> {
    let example = code_blocks(MANUAL).find(|block| block.language == "yaml");
    hub.apply(example.context("the manual's first manifest")?.code)?;
    on_hub(
        hub,
        r#"patch placementpolicy web --type=merge -p {"spec":{"returnSeconds":2,"rollout":{"pauseSeconds":0}}}"#,
    )
    .map(drop)
}

pub fn placement(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    Federation::run(c, |federation| {
        let [hub, east, west] = &federation.clusters;
        check_placement(hub, east, west, measurements)
    })
}

fn check_placement(hub: &Cluster, east: &Cluster, west: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let all = [hub, east, west];
    apply_example(hub)?;

    hub.wait("the missing grant is reported", TIMEOUT, || {
        Ok(field_on_hub(hub, "placementpolicy web", ".status.problems")?.contains("federation grant shop"))
    })?;
    ensure!(
        east.k("get deployments -A -o name")?.lines().all(|line| !line.ends_with("/web")),
        "applied without a grant"
    );
    grant_shop(all)?;
    wait_for_replicas("deployment/web", &all, 2)?;
    on_hub(hub, "wait --for=condition=Ready placementpolicy/web --timeout=60s")?;
    hub.wait(
        "the summed status",
        TIMEOUT,
        || Ok(field_on_hub(hub, "deployment web", ".status.readyReplicas")? == "6"),
    )?;
    ensure!(on_hub(hub, "get pods -o name")?.trim().is_empty(), "the hub runs a template");
    ensure!(west.k("-n shop exec deployment/web -- env")?.contains("COLOR=blue"), "the ConfigMap is missing");

    check_author_permissions(hub)?;
    place_custom_objects(hub, west)?;

    let east_name = &east.name;
    let west_name = &west.name;
    place_stateful_set(hub, east_name, west_name)?;
    wait_for_replicas("statefulset/db", &[east], 1)?;
    hub.raftsman(&format!("federation remove {east_name}"))?.expect_failure("would then run twice")?;
    east.raftsman("federation leave")?.expect_failure("would then run twice")?;

    let start = Instant::now();
    east.host("kill", "m1")?;
    east.host("kill", "n1")?;
    wait_for_replicas("deployment/web", &[hub, west], 3)?;
    measurements.add("a member is lost, until its replicas run elsewhere", start.elapsed());
    ensure!(west.k("-n shop get statefulset db -o jsonpath={.spec.replicas}")?.trim() == "0", "a StatefulSet moved");
    east.host("start", "m1")?;
    east.host("start", "n1")?;
    wait_for_replicas("deployment/web", &all, 2)?;

    hub.wait("the move is accepted", TIMEOUT, || {
        let command = format!("federation move statefulset/db -n {TEMPLATES} --from {east_name} --to {west_name}");
        hub.raftsman(&command)?.ok().map(|_| true)
    })?;
    wait_for_replicas("statefulset/db", &[west], 1)?;
    ensure!(east.k("-n shop get pod db-0 --ignore-not-found -o name")?.trim().is_empty(), "db-0 runs twice");

    // Only the last command deletes anything on members. It also shows that the hub has processed the others.
    on_hub(hub, "delete service/web --cascade=orphan")?;
    on_hub(hub, "delete customresourcedefinition/widgets.example.com placementpolicy/extras")?;
    on_hub(hub, "delete deployment/web statefulset/db")?;
    for cluster in all {
        cluster.wait("the copies and their ConfigMap are deleted", TIMEOUT, || {
            let left =
                cluster.k("-n shop get deployments,statefulsets,configmaps -l federation.raftsman.io/work -o name")?;
            Ok(left.trim().is_empty())
        })?;
    }
    let withdrawn = hub.k("get works -A -o jsonpath={.items[?(@.spec.withdrawn==true)].spec.source.resource}")?;
    ensure!(!withdrawn.contains("widgets") && !withdrawn.contains("services"), "withdrawn: {withdrawn}");
    west.k("-n shop get widget/blue service/web job/migrate").context("a copy was deleted without an order").map(drop)
}

/// A CRD with an object and an override, a Service and a Job.
fn place_custom_objects(hub: &Cluster, member: &Cluster) -> Result<()> {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let version = json!({"name": "v1", "served": true, "storage": true, "schema": schema});
    let names = json!({"kind": "Widget", "plural": "widgets"});
    let crd = json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]},
    });
    hub.apply(&crd.to_string())?;
    hub.k("wait --for=condition=Established customresourcedefinition/widgets.example.com")?;

    let metadata = json!({"name": "blue", "namespace": TEMPLATES});
    hub.apply(
        &json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata, "spec": {"size": 1}})
            .to_string(),
    )?;
    on_hub(hub, "create service nodeport web --tcp=80:8080")?;
    on_hub(hub, &format!("create job migrate --image={BUSYBOX} -- true"))?;

    let patch = json!([{"op": "replace", "path": "/spec/size", "value": 2}]);
    let spec = json!({
        "resources": [
            {"group": "apiextensions.k8s.io", "resource": "customresourcedefinitions"},
            {"group": "example.com", "resource": "widgets"},
            {"group": "batch", "resource": "jobs"},
            {"resource": "services"},
        ],
        "clusters": {"zones": ["zone-3"]},
        "overrides": [{"group": "example.com", "resource": "widgets", "patch": patch}],
    });
    hub.apply(&policy("extras", &spec))?;
    hub.wait("the missing permission for CRDs is reported", TIMEOUT, || {
        Ok(field_on_hub(hub, "placementpolicy extras", ".status.problems")?.contains("bind a ClusterRole"))
    })?;

    for command in MANUAL.lines().filter_map(|line| line.strip_prefix("kubectl ")) {
        if command.starts_with("create ") || command.starts_with("-n shop create ") {
            member.k(&command.replace('\'', ""))?;
        }
    }

    on_hub(hub, "wait --for=condition=Ready placementpolicy/extras --timeout=60s")?;
    ensure!(member.k("-n shop get widget blue -o jsonpath={.spec.size}")?.trim() == "2", "the override is missing");
    on_hub(hub, "wait --for=condition=Complete job/migrate --timeout=60s")?;
    Ok(())
}

/// Someone who may write policies cannot place more with them than they could create.
fn check_author_permissions(hub: &Cluster) -> Result<()> {
    on_hub(hub, "create role author --verb=create --resource=placementpolicies.federation.raftsman.io")?;
    on_hub(hub, "create rolebinding author --role=author --user=jane")?;
    let secrets = policy("secrets", &json!({"resources": [{"resource": "secrets"}]}));
    hub.kubectl_with(&["--as=jane", "create", "-f", "-"], &secrets)?.expect_failure("needs more permissions")?;
    on_hub(hub, "create rolebinding admin --clusterrole=admin --user=jane")?;
    let bindings = json!({"resources": [{"group": "rbac.authorization.k8s.io", "resource": "rolebindings"}]});
    hub.kubectl_with(&["--as=jane", "create", "-f", "-"], &policy("bindings", &bindings))?
        .expect_failure("placing RBAC objects needs more permissions")?;
    hub.kubectl_with(&["--as=jane", "create", "--dry-run=server", "-f", "-"], &secrets)?.ok()?;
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
