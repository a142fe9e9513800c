//! Fencing: nodes keep running without masters, and a fenced pod never runs twice at the same time.

use crate::api_read;
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::heartbeat_log::{Heartbeat, HeartbeatLog, uptime};
use crate::steps::output_watcher::OutputWatcher;
use crate::steps::replicated_volume;
use crate::steps::volume_fencing::DiskHandover;
use crate::time_limit::extended;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);
const READ_TIMEOUT: Duration = Duration::from_secs(8);

/// Lists a core resource in all namespaces. It runs in-process, so it is cheap to poll.
fn list(c: &Cluster, resource: &str) -> Result<Vec<Value>> {
    let mut response = api_read::read(c, None, &format!("/api/v1/{resource}"), READ_TIMEOUT)?;
    Ok(serde_json::from_value(response["items"].take())?)
}

/// The name, node, UID and IP of every running pod, sorted.
fn running_pods(c: &Cluster) -> Result<String> {
    let path = "-ojsonpath={range .items[*]}{.metadata.namespace}/{.metadata.name} {.spec.nodeName} {.metadata.uid} {.status.podIP}{\"\\n\"}{end}";
    let text = c.kubectl(&["get", "pods", "-A", "--field-selector", "status.phase=Running", path])?.ok()?;
    let mut lines: Vec<&str> = text.lines().map(str::trim).filter(|line| line.contains('/')).collect();
    lines.sort_unstable();
    Ok(lines.join("\n"))
}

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

    let cut = uptime()?;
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

/// Waits until `name` writes another heartbeat.
pub(super) fn wait_for_heartbeat(c: &Cluster, log: &HeartbeatLog, name: &str) -> Result<()> {
    let now = uptime()?;
    c.wait(&format!("{name} writes heartbeats"), TIMEOUT, || Ok(log.last(name)?.at > now)).map(drop)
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

    let cut = uptime()?;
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
    let killed = uptime()?;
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

/// Waits until every node uses the one witness set that its Node lists, and that set has all other nodes.
pub(super) fn wait_for_witnesses(c: &Cluster) -> Result<()> {
    c.wait("all nodes have their witnesses", TIMEOUT, || {
        let nodes = list(c, "nodes")?;
        for node in &nodes {
            let annotation = |name: &str| node["metadata"]["annotations"][name].as_str().unwrap_or("null");
            let sets: Vec<Value> = serde_json::from_str(annotation("raftsman.io/fencing-witnesses"))?;
            let in_use: Value = serde_json::from_str(annotation("raftsman.io/fencing-witnesses-in-use"))?;
            let complete = |set: &Value| set["members"].as_array().is_some_and(|all| all.len() + 1 == nodes.len());
            ensure!(matches!(&sets[..], [set] if set["id"] == in_use && complete(set)), "{sets:?}, in use: {in_use}");
        }

        Ok(true)
    })
    .map(drop)
}

/// The longest gap between two heartbeats, in seconds.
pub(super) fn longest_gap(lines: &[Heartbeat]) -> f64 {
    lines.windows(2).map(|pair| pair[1].at - pair[0].at).fold(0.0, f64::max)
}

/// Waits until every pod is ready and none is terminating.
fn wait_all_pods_ready(c: &Cluster) -> Result<()> {
    c.wait("all pods are ready", Duration::from_secs(180), || {
        for pod in list(c, "pods")? {
            let name = &pod["metadata"]["name"];
            ensure!(pod["metadata"]["deletionTimestamp"].is_null(), "{name} is terminating");
            let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
            let is_ready = conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
            ensure!(is_ready, "{name} is not ready");
        }
        Ok(true)
    })
    .map(drop)
}

/// Whether a node still has a pod of this name.
fn node_has_pod(c: &Cluster, node: &str, pod: &str) -> Result<bool> {
    let pods_dir = c.dir().join(node).join("node/pods");
    let mut records = std::fs::read_dir(&pods_dir)?.flatten().map(|entry| entry.path().join("pod.json"));
    let has_name = |path: PathBuf| std::fs::read_to_string(path).is_ok_and(|text| text.contains(&format!("\"{pod}\"")));
    Ok(records.any(has_name))
}

/// A container that keeps crashing, and a client that records when it reaches a Service by name.
fn outage_workloads(log: &HeartbeatLog) -> String {
    format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: crashing, labels: {{app: crashing}}}}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{}]
  containers:
  - name: main
    image: {BUSYBOX}
    command: [sh, -c, "echo 1 run 1 >> /podlogs/crashing; sleep 20; exit 1"]
    volumeMounts: [{{name: podlogs, mountPath: /podlogs}}]
---
apiVersion: v1
kind: Pod
metadata: {{name: served, labels: {{app: served}}}}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: main
    image: {BUSYBOX}
    command: [sh, -c, "mkdir /www; echo served > /www/index.html; exec httpd -f -p 8080 -h /www"]
---
apiVersion: v1
kind: Service
metadata: {{name: served}}
spec: {{type: NodePort, selector: {{app: served}}, ports: [{{port: 80, targetPort: 8080}}]}}
---
apiVersion: v1
kind: Pod
metadata: {{name: asks}}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{}]
  containers:
  - name: main
    image: {BUSYBOX}
    command: [sh, -c, "while true; do read up rest < /proc/uptime; timeout 2 wget -q -O /dev/null http://served.default.svc.cluster.local && echo $up asks 1 >> /podlogs/asks; sleep 0.5; done"]
    volumeMounts: [{{name: podlogs, mountPath: /podlogs}}]
"#,
        log.volume(),
        log.volume()
    )
}

/// Loses the quorum, then the last master: all pods keep running, even through an agent restart. A node that also loses
/// its witnesses freezes its fenced pod until it is thawed manually. When the masters return, nothing is restarted or
/// moved.
pub fn control_plane_outage(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let log = HeartbeatLog::new(c)?;
    for (name, annotation) in [("keeper", "freeze"), ("free", "kubernetes")] {
        c.apply(&log.pod(name, annotation))?;
    }
    c.apply(&outage_workloads(&log))?;

    c.k("wait --for=condition=Ready pod/keeper pod/free pod/served pod/asks pod/crashing --timeout=60s")?;
    let all = ["keeper", "free", "asks", "crashing"];
    c.wait("all pods write heartbeats", TIMEOUT, || Ok(all.iter().all(|name| log.last(name).is_ok())))?;
    super::node_loss::wait_for_returned_pods(c)?;
    // The sample is shared between steps; a pod of it that is still starting would show up as a change.
    c.wait("the sample is ready", Duration::from_secs(180), || {
        Ok(c.ready_pods("app=mysql")?.len() == 1 && c.ready_pods("app=myweb")?.len() == 2)
    })?;
    super::rebalance::wait_for_sample(c)?;

    let before = running_pods(c)?;
    let first = log.last("keeper")?;
    let restarts = log.heartbeats("crashing").len();
    let [m1, m2, m3] = c.masters();
    wait_for_witnesses(c)?;

    c.host("kill", m1)?;
    c.host("kill", m2)?;
    // From here on there is no quorum, and no renewal is acknowledged.
    let down = uptime()?;

    c.host("stop", &first.node)?;
    c.host("start", &first.node)?;
    c.host("kill", m3)?;

    c.wait("the fenced pod outlives its deadline", Duration::from_secs(90), || {
        Ok(log.last("keeper")?.at > down + 40.0)
    })?;
    ensure!(longest_gap(&log.heartbeats("keeper")) < 10.0, "the fenced pod stalled");
    wait_for_heartbeat(c, &log, "free")?;
    ensure!(longest_gap(&log.heartbeats("free")) < 10.0, "the unfenced pod stalled");

    let since = uptime()?;
    c.wait("DNS and Services work", TIMEOUT, || Ok(log.last("asks")?.at > since))?;
    c.wait("a crashed container is restarted", Duration::from_secs(60), || {
        Ok(log.heartbeats("crashing").len() > restarts)
    })?;

    freeze_and_thaw(c, &log, &first.node)?;

    c.host("heal", &first.node)?;
    let back = Instant::now();
    for master in c.masters() {
        c.host("start", master)?;
    }
    let report = c.dir().join(&first.node).join("node/frozen.json");
    c.wait("fencing resumes", Duration::from_secs(60), || Ok(!report.exists()))?;
    measurements.add("masters started to fencing resumed", back.elapsed());

    let thawed = log.last("keeper")?;
    ensure!(
        (&thawed.node, &thawed.instance) == (&first.node, &first.instance),
        "the pod was restarted: {first:?}, {thawed:?}"
    );

    ensure_pods_unchanged(c, &before)?;

    let counts = c.field("pod keeper", ".status.containerStatuses[0].restartCount")?;
    ensure!(counts == "0", "restarted {counts} times");

    c.k("delete pod/keeper pod/free pod/crashing pod/served pod/asks service/served --timeout=30s").map(drop)
}

/// Partitions the node of `keeper` while the masters are down, and thaws that pod by hand once it is frozen.
fn freeze_and_thaw(c: &Cluster, log: &HeartbeatLog, node: &str) -> Result<()> {
    // Alone, the node cannot tell an outage from a partition.
    c.host("cut", node)?;
    // Missing heartbeats alone may be a stall on a busy machine.
    c.wait("the fenced pod is frozen, and status names it", Duration::from_secs(90), || {
        ensure!(log.seconds_since_last("keeper")? > 3.0, "the pod is still running");
        let status = c.raftsman(&format!("status --name {}", c.name))?;
        ensure!(status.stderr.contains("default/keeper"), "{}", status.stderr);
        Ok(true)
    })?;

    let config = c.dir().join(node).join("config.yaml");
    c.raftsman(&format!("thaw --config {}", config.display()))?.ok()?;
    wait_for_heartbeat(c, log, "keeper")
}

/// Checks that the masters, which have just returned, leave the running pods as they were `before`.
fn ensure_pods_unchanged(c: &Cluster, before: &str) -> Result<()> {
    c.wait("kubectl succeeds", Duration::from_secs(60), || Ok(c.kubectl(&["get", "nodes"])?.code == 0))?;
    c.wait("all nodes are ready", Duration::from_secs(60), || {
        Ok(!c.k("get nodes --no-headers")?.contains("NotReady"))
    })?;

    // Outlast the grace period of a new leader, during which it must move nothing.
    std::thread::sleep(Duration::from_secs(8));
    c.wait("the running pods are unchanged", Duration::from_secs(60), || {
        let after = running_pods(c)?;
        ensure!(after == before, "before:\n{before}\nafter:\n{after}");
        Ok(true)
    })?;

    Ok(())
}

/// Kills all hosts at once, keeping their data. The cluster recovers to the same state by itself.
pub fn power_cut(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let log = HeartbeatLog::new(c)?;
    c.apply(&log.pod("keeper", "freeze"))?;
    c.apply(&log.pod("free", "kubernetes"))?;
    c.k("wait --for=condition=Ready pod/keeper pod/free --timeout=60s")?;
    wait_all_pods_ready(c)?;
    c.wait("both pods write heartbeats", TIMEOUT, || Ok(log.last("keeper").is_ok() && log.last("free").is_ok()))?;
    super::rebalance::wait_for_sample(c)?;

    let before = running_pods(c)?;
    let old = (log.last("keeper")?.instance, log.last("free")?.instance);

    let hosts: Vec<&str> = c.masters().into_iter().chain(c.nodes()).collect();
    for host in &hosts {
        c.host("kill", host)?;
    }
    for host in &hosts {
        c.host("start", host)?;
    }

    let start = Instant::now();
    c.wait("all pods run again", Duration::from_secs(120), || {
        Ok(log.last("keeper")?.instance != old.0 && log.last("free")?.instance != old.1)
    })?;
    c.wait("the same pods run on the same nodes", Duration::from_secs(180), || {
        for pod in list(c, "pods")? {
            let mut containers = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
            let is_ready = containers.any(|status| status["ready"] == true && status["state"]["running"].is_object());
            ensure!(is_ready, "{} has no ready container", pod["metadata"]["name"]);
        }
        let after = running_pods(c)?;
        ensure!(after == before, "before:\n{before}\nafter:\n{after}");
        Ok(true)
    })?;
    measurements.add("power cut of all hosts to full recovery", start.elapsed());

    c.k("delete pod/keeper pod/free --timeout=30s").map(drop)
}

/// Saturates the CPUs and floods the nodes' streams: no node is declared dead, and no pod is frozen.
pub fn overloaded(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let log = HeartbeatLog::new(c)?;
    c.apply(&log.pod("keeper", "freeze"))?;
    c.k("wait --for=condition=Ready pod/keeper --timeout=60s")?;
    c.wait("the pod writes heartbeats", TIMEOUT, || Ok(log.last("keeper").is_ok()))?;
    let first = log.last("keeper")?;

    let not_ready_events = |c: &Cluster| -> Result<usize> {
        Ok(c.k("get events -A --field-selector reason=NodeNotReady,involvedObject.kind=Node --no-headers")?
            .lines()
            .count())
    };
    let before = not_ready_events(c)?;

    replicated_volume::write_during(c, || overload(c))?;
    c.k("delete services -l flood=yes-it-is --timeout=60s")?;

    ensure!(not_ready_events(c)? == before, "a live node was declared dead");
    let last = log.last("keeper")?;
    ensure!((&last.node, &last.instance) == (&first.node, &first.instance), "the fenced pod was restarted");
    let gap = longest_gap(&log.heartbeats("keeper"));
    ensure!(gap < 10.0, "the fenced pod stalled for {gap} s");

    c.k("delete pod/keeper --timeout=30s").map(drop)
}

/// Floods the nodes while all CPUs are busy.
fn overload(c: &Cluster) -> Result<()> {
    let spinners = std::thread::available_parallelism().map_or(4, |cores| cores.get() * 2);
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..spinners {
            scope.spawn(|| {
                while !done.load(Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let flooded = flood(c);
        done.store(true, Relaxed);
        flooded
    })
}

/// Repeatedly updates large Services, which are streamed to every node.
fn flood(c: &Cluster) -> Result<()> {
    let filler = "x".repeat(20_000);
    let start = Instant::now();
    let mut round = 0;
    let mut succeeded = 0u32;
    let mut last = None;
    while start.elapsed() < Duration::from_secs(15) {
        let service = |n: u32| {
            format!(
                "---\napiVersion: v1\nkind: Service\nmetadata: {{name: flood-{n}, labels: {{flood: yes-it-is}}, annotations: {{round: \"{round}\", filler: {filler}}}}}\nspec: {{clusterIP: None, selector: {{app: nobody}}, ports: [{{port: 80}}]}}\n"
            )
        };
        let all: String = (0..40).map(service).collect();

        // An overloaded master may reject the request.
        let output = c.kubectl_with(&["apply", "--server-side", "-f", "-"], &all)?.ok();
        succeeded += u32::from(output.is_ok());
        last = output.err();
        round += 1;
    }

    ensure!(succeeded > 0, "nothing was written: {last:?}");
    Ok(())
}
