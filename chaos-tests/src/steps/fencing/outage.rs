//! All masters, or all hosts, are down. Afterwards, the same pods run on the same nodes.

use super::{TIMEOUT, list, longest_gap, wait_all_pods_ready, wait_for_heartbeat, wait_for_witnesses};
use crate::cluster::Cluster;
use crate::lab::uptime;
use crate::measurements::Measurements;
use crate::steps::heartbeat_log::HeartbeatLog;
use crate::steps::{BUSYBOX, node_loss, rebalance};
use anyhow::{Result, ensure};
use std::time::{Duration, Instant};

/// The name, node, UID and IP of every running pod, sorted.
fn running_pods(c: &Cluster) -> Result<String> {
    let path = "-ojsonpath={range .items[*]}{.metadata.namespace}/{.metadata.name} {.spec.nodeName} {.metadata.uid} {.status.podIP}{\"\\n\"}{end}";
    let text = c.kubectl(&["get", "pods", "-A", "--field-selector", "status.phase=Running", path])?.ok()?;
    let mut lines: Vec<&str> = text.lines().map(str::trim).filter(|line| line.contains('/')).collect();
    lines.sort_unstable();
    Ok(lines.join("\n"))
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
    node_loss::wait_for_returned_pods(c)?;
    // The sample is shared between steps; a pod of it that is still starting would show up as a change.
    c.wait("the sample is ready", Duration::from_secs(180), || {
        Ok(c.ready_pods("app=mysql")?.len() == 1 && c.ready_pods("app=myweb")?.len() == 2)
    })?;
    rebalance::wait_for_sample(c)?;

    let before = running_pods(c)?;
    let first = log.last("keeper")?;
    let restarts = log.heartbeats("crashing").len();
    let [m1, m2, m3] = c.masters();
    wait_for_witnesses(c)?;

    c.host("kill", m1)?;
    c.host("kill", m2)?;
    // From here on there is no quorum, and no renewal is acknowledged.
    let down = uptime()?.as_secs_f64();

    c.host("stop", &first.node)?;
    c.host("start", &first.node)?;
    c.host("kill", m3)?;

    c.wait("the fenced pod outlives its deadline", Duration::from_secs(90), || {
        Ok(log.last("keeper")?.at > down + 40.0)
    })?;
    ensure!(longest_gap(&log.heartbeats("keeper")) < 10.0, "the fenced pod stalled");
    wait_for_heartbeat(c, &log, "free")?;
    ensure!(longest_gap(&log.heartbeats("free")) < 10.0, "the unfenced pod stalled");

    let since = uptime()?.as_secs_f64();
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
    rebalance::wait_for_sample(c)?;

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
