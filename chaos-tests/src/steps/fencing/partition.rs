//! A node is cut off from the others, and its pods are handed over.

use super::{TIMEOUT, longest_gap, wait_all_pods_ready, wait_for_heartbeat, wait_for_witnesses};
use crate::cluster::Cluster;
use crate::lab::uptime;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::heartbeat_log::{Heartbeat, HeartbeatLog};
use crate::steps::output_watcher::OutputWatcher;
use crate::steps::volume_fencing::DiskHandover;
use crate::time_limit::extended;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::{Duration, Instant};

fn stateless_pods() -> String {
    format!(
        r#"
apiVersion: apps/v1
kind: Deployment
metadata: {{name: many}}
spec:
  replicas: 6
  selector: {{matchLabels: {{app: many}}}}
  template:
    metadata: {{labels: {{app: many}}}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{{name: c, image: {BUSYBOX}, command: [sleep, "100000"]}}]
"#
    )
}

/// Partitions a live node. Its stateless pods run elsewhere within ten seconds. Its fenced pod is frozen before the
/// replacement starts, and is cleaned up without running again when the node returns. Its fenced volume
/// moves to another node.
pub fn partitioned_node(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let log = HeartbeatLog::new(c)?;
    c.apply(&log.pod("keeper", "freeze"))?;
    c.apply(&stateless_pods())?;

    c.k("wait --for=condition=Ready pod/keeper --timeout=60s")?;
    c.k("rollout status deployment/many --timeout=60s")?;
    c.wait("the pod writes heartbeats", TIMEOUT, || Ok(log.last("keeper").is_ok()))?;

    let first = log.last("keeper")?;
    let on_node = c.k(&format!("get pods -l app=many --field-selector spec.nodeName={} -oname", first.node))?;
    ensure!(!on_node.is_empty(), "no stateless pod runs on {}", first.node);

    let disk = DiskHandover::start(c, &first.node)?;
    let available = OutputWatcher::kubectl(c, "deployment many", "{.status.availableReplicas}")?;
    wait_for_witnesses(c)?;

    let cut = uptime()?.as_secs_f64();
    let start = Instant::now();
    c.host("cut", &first.node)?;

    let lost = available.wait(c, "pods of the lost node become unavailable", TIMEOUT, start, |line| line != "6")?;
    let moved = available.wait(c, "six pods run", TIMEOUT, lost, |line| line == "6")? - start;
    c.wait("stateless pods run elsewhere", TIMEOUT, || {
        let path = "-ojsonpath={range .items[*]}{.spec.nodeName} {.metadata.deletionTimestamp}{\"\\n\"}{end}";
        let rows = c.kubectl(&["get", "pods", "-l", "app=many", path])?.ok()?;
        // A row with only the node name has no deletion timestamp.
        let on_node = rows.lines().any(|row| row.trim() == first.node);
        Ok(!on_node)
    })?;
    measurements.add("node partitioned to all its stateless pods running elsewhere", moved);

    // The name can be reused as soon as the masters release it.
    let manifest = log.pod("keeper", "freeze");
    c.wait("the pod name is released", Duration::from_secs(60), || {
        Ok(c.kubectl_with(&["create", "-f", "-"], &manifest)?.code == 0)
    })?;
    measurements.add("node partitioned to its fenced pod released", start.elapsed());
    disk.wait_until_moved(c)?;
    measurements.add("node partitioned to its fenced volume in use elsewhere", start.elapsed());

    c.wait("the replacement writes heartbeats", TIMEOUT, || Ok(log.last("keeper")?.node != first.node))?;
    let Handover { last, other } = ensure_handover(&log, "keeper", &first.node)?;
    ensure!(last.at > cut + 20.0, "the pod was frozen too early, after {} s", last.at - cut);
    measurements.add("node partitioned to its fenced pod frozen", Duration::from_secs_f64((last.at - cut).max(0.0)));
    measurements.add("fenced pod frozen to replacement running", Duration::from_secs_f64(other.at - last.at));

    c.wait("an Event reports the release", TIMEOUT, || {
        let events = c.k("get events --field-selector involvedObject.name=keeper")?;
        ensure!(events.contains("GivenAway"), "{events}");
        Ok(true)
    })?;

    c.host("heal", &first.node)?;
    c.k(&format!("wait --for=condition=Ready node/{} --timeout=60s", first.node))?;
    c.wait("the node has cleaned up", TIMEOUT, || Ok(!node_has_pod(c, &first.node, "keeper")?))?;
    let lines = log.heartbeats("keeper");
    ensure!(lines.iter().rfind(|line| line.node == first.node) == Some(&last), "the pod ran again on its old node");
    wait_for_heartbeat(c, &log, "keeper")?;

    disk.finish(c)?;
    c.k("delete pod/keeper deployment/many --timeout=30s")?;
    ensure!(moved < extended(Duration::from_secs(10))?, "moving the stateless pods took {moved:?}");
    Ok(())
}

/// A StatefulSet with one replica that writes heartbeats under the set's name.
fn stateful_set(log: &HeartbeatLog, name: &str, annotations: Value, extra_spec: Value) -> String {
    let labels = json!({"app": name});
    let mut spec = log.spec(name);
    for (field, value) in extra_spec.as_object().into_iter().flatten() {
        spec[field] = value.clone();
    }

    let stateful_set = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name},
        "spec": {
            "serviceName": name, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels, "annotations": annotations}, "spec": spec},
        },
    });
    stateful_set.to_string()
}

struct Handover {
    /// The last heartbeat on the old node.
    last: Heartbeat,
    /// The first one on another node.
    other: Heartbeat,
}

/// Checks that `name` stopped on `node` before it started elsewhere.
fn ensure_handover(log: &HeartbeatLog, name: &str, node: &str) -> Result<Handover> {
    let lines = log.heartbeats(name);
    let last = lines.iter().rfind(|line| line.node == node).context("no line")?.clone();
    let other = lines.iter().find(|line| line.node != node).context("no line")?.clone();
    ensure!(last.at < other.at, "two instances ran at once: {last:?} and {other:?}");

    Ok(Handover { last, other })
}

/// Partitions a live node. A StatefulSet pod is replaced automatically, but only after it is frozen, and the old one
/// never runs again. A pod with the `kubernetes` fencing policy is neither frozen nor released.
///
/// Then kills the replacement's node. The two faults are sequential, because two of three nodes could be each other's
/// witnesses.
pub fn stateful_pod_replaced(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let log = HeartbeatLog::new(c)?;
    // Its `hostPath` volume would otherwise make it wait for its node.
    c.apply(&stateful_set(&log, "keeper", json!({"raftsman.io/fencing": "freeze"}), json!({})))?;
    c.k("rollout status statefulset/keeper --timeout=60s")?;
    let cut_node = c.field("pod keeper-0", ".spec.nodeName")?;

    // This pod keeps running where it is, so pin it to the node that gets partitioned.
    let kubernetes = json!({"raftsman.io/fencing": "kubernetes"});
    let toleration = json!({"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 1});
    let pinned = json!({"nodeSelector": {"kubernetes.io/hostname": cut_node}, "tolerations": [toleration]});
    c.apply(&stateful_set(&log, "free", kubernetes, pinned))?;
    c.k("rollout status statefulset/free --timeout=60s")?;
    for name in ["keeper", "free"] {
        wait_for_heartbeat(c, &log, name)?;
    }

    let first = log.last("keeper")?;
    let free = log.last("free")?;
    ensure!(first.node == cut_node && free.node == cut_node, "the pods are not on the node to be partitioned");
    let uid = c.field("pod free-0", ".metadata.uid")?;
    wait_for_witnesses(c)?;

    let cut = uptime()?.as_secs_f64();
    let start = Instant::now();
    c.host("cut", &cut_node)?;
    let wait_moved_from = |node: &str| {
        c.wait("the replacement writes heartbeats", Duration::from_secs(120), || Ok(log.last("keeper")?.node != node))
            .map(drop)
    };
    wait_moved_from(&cut_node)?;
    measurements.add("node partitioned to StatefulSet pod running elsewhere", start.elapsed());

    let Handover { last, other } = ensure_handover(&log, "keeper", &cut_node)?;
    ensure!(last.at > cut + 20.0, "the pod was frozen too early, after {} s", last.at - cut);
    ensure!(other.at > cut + 25.0, "the pod name was released too early, after {} s", other.at - cut);

    // The pod with the `kubernetes` policy has kept running and has not been replaced.
    wait_for_heartbeat(c, &log, "free")?;
    let gap = longest_gap(&log.heartbeats("free"));
    ensure!(gap < 10.0, "the unfenced pod stalled for {gap} s");
    ensure!(
        log.last("free")?.instance == free.instance && log.last("free")?.node == cut_node,
        "the unfenced pod was restarted"
    );
    ensure!(c.field("pod free-0", ".metadata.uid")? == uid, "the unfenced pod was replaced");

    c.host("heal", &cut_node)?;
    c.k(&format!("wait --for=condition=Ready node/{cut_node} --timeout=60s"))?;
    c.wait("the node has cleaned up", TIMEOUT, || Ok(!node_has_pod(c, &cut_node, "keeper-0")?))?;
    let lines = log.heartbeats("keeper");
    ensure!(lines.iter().rfind(|line| line.node == cut_node) == Some(&last), "the pod ran again on its old node");

    // The pod was deleted during the partition. It terminates when the node returns, and is only then replaced.
    c.wait(
        "the unfenced pod is replaced",
        Duration::from_secs(60),
        || Ok(log.last("free")?.instance != free.instance),
    )?;
    let instances: Vec<String> = log.heartbeats("free").into_iter().map(|line| line.instance).collect();
    let last_old = instances.iter().rposition(|instance| *instance == free.instance);
    let first_new = instances.iter().position(|instance| *instance != free.instance);
    ensure!(last_old < first_new, "two instances of the unfenced pod ran at once");

    wait_for_witnesses(c)?;
    let killed = uptime()?.as_secs_f64();
    let start = Instant::now();
    c.host("kill", &other.node)?;

    wait_moved_from(&other.node)?;
    measurements.add("node killed to StatefulSet pod running elsewhere", start.elapsed());
    let moved = log.last("keeper")?.at - killed;
    ensure!(moved > 25.0, "the pod name was released too early, after {moved} s");

    c.host("start", &other.node)?;
    c.k(&format!("wait --for=condition=Ready node/{} --timeout=60s", other.node))?;
    c.wait("the node has cleaned up", TIMEOUT, || Ok(!node_has_pod(c, &other.node, "keeper-0")?))?;

    c.k("delete statefulset keeper free --cascade=foreground --timeout=60s")?;
    wait_all_pods_ready(c)
}

/// Whether a node still has a pod of this name.
fn node_has_pod(c: &Cluster, node: &str, pod: &str) -> Result<bool> {
    let pods_dir = c.dir().join(node).join("node/pods");
    let mut records = std::fs::read_dir(&pods_dir)?.flatten().map(|entry| entry.path().join("pod.json"));
    let has_name = |path: PathBuf| std::fs::read_to_string(path).is_ok_and(|text| text.contains(&format!("\"{pod}\"")));
    Ok(records.any(has_name))
}
