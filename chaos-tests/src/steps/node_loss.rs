//! Node loss: a node is killed with its pods, or its Node object is deleted.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::output_watcher::OutputWatcher;
use crate::steps::poller::Poller;
use crate::steps::{BUSYBOX, pod};
use crate::time_limit::extended;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Within this time a lost node's pods run elsewhere and are removed from all Services.
pub(super) const MAX_RECOVERY_TIME: Duration = Duration::from_secs(10);

pub(super) fn manifest(name: &str, replicas: u8) -> String {
    format!(
        r#"
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}}}
spec:
  replicas: {replicas}
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: c
        image: {BUSYBOX}
        command: [sh, -c, "mkdir /www; hostname > /www/index.html; exec httpd -f -p 8080 -h /www"]
        readinessProbe: {{httpGet: {{port: 8080}}, periodSeconds: 1}}
---
apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec: {{type: NodePort, selector: {{app: {name}}}, ports: [{{port: 80, targetPort: 8080}}]}}
"#
    )
}

/// A pod pinned to `node` that tolerates the `unreachable` taint for `seconds`.
fn tolerating_pod(name: &str, node: &str, seconds: u32) -> String {
    let spec = format!(
        r#""spec":{{"nodeName":"{node}","tolerations":[{{"key":"node.kubernetes.io/unreachable","operator":"Exists","effect":"NoExecute","tolerationSeconds":{seconds}}}],"#
    );
    pod(name, "sleep 100000").replace("\"spec\":{", &spec)
}

/// Waits until no pod has a replacement beside it. The sample's database keeps its `emptyDir` through a short outage, and
/// displaces its replacement some time after its node has returned.
pub(super) fn wait_for_returned_pods(c: &Cluster) -> Result<()> {
    let is_settled = || Ok(!c.k("get pods -ojsonpath={.items[*].status.conditions[*].type}")?.contains("/Replaced"));
    c.wait("returned pods have displaced their replacements", 2 * TIMEOUT, is_settled).map(drop)
}

/// The URLs of the Service `moving` on all nodes but `victim`, once each responds.
fn node_port_urls(c: &Cluster, victim: &str) -> Result<Vec<String>> {
    let port = c.field("service moving", ".spec.ports[0].nodePort")?;
    let urls: Vec<String> = c
        .nodes()
        .into_iter()
        .filter(|node| *node != victim)
        .map(|node| Ok(format!("http://{}:{port}/", c.address(node)?)))
        .collect::<Result<_>>()?;

    for url in &urls {
        c.wait("the node port responds", TIMEOUT, || c.http(url).map(|_| true))?;
    }

    Ok(urls)
}

/// Within ten seconds, a lost node's pods run elsewhere and no node forwards Service traffic to the dead ones. Pods
/// with a toleration stay for its duration.
pub fn pods_rescheduled(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let victim = "n2";
    c.apply(&manifest("moving", 6))?;
    c.apply(&tolerating_pod("stays", victim, 3600))?;
    c.apply(&tolerating_pod("leaves", victim, 12))?;
    c.k("rollout status deployment/moving --timeout=60s")?;
    c.k("wait --for=condition=Ready pod/stays pod/leaves --timeout=60s")?;

    let on_victim = c.k(&format!("get pods -l app=moving --field-selector spec.nodeName={victim} -oname"))?;
    ensure!(on_victim.lines().count() > 0, "nothing runs on {victim}");
    let dead_cidr = c.field(&format!("node {victim}"), ".spec.podCIDR")?;
    let dead_prefix = dead_cidr.rsplit_once('.').map(|(net, _)| format!("{net}.")).context("no podCIDR")?;

    let urls = node_port_urls(c, victim)?;

    let nodes = OutputWatcher::kubectl(c, "nodes", "{.metadata.name} {.status.conditions[?(@.type=='Ready')].status}")?;
    let available = OutputWatcher::kubectl(c, "deployment moving", "{.status.availableReplicas}")?;
    let endpoints = OutputWatcher::kubectl(c, "endpoints moving", "[{.subsets[*].addresses[*].ip}]")?;
    let leaving = OutputWatcher::kubectl(c, "pod leaves", "{.metadata.name} {.metadata.deletionTimestamp}")?;
    let mut poller = Poller::start(c, urls.into_iter().map(|url| vec![url]).collect());

    let killed = Instant::now();
    c.host("kill", victim)?;
    let gone = Instant::now();

    let unknown = format!("{victim} Unknown");
    let lost = nodes.wait(c, "the node is lost", TIMEOUT, killed, |line| line == unknown)?;
    measurements.add("node killed to Ready=Unknown", lost - killed);

    let all_endpoints_alive = |line: &str| {
        let ips: Vec<&str> = line.trim_matches(['[', ']']).split_whitespace().collect();
        ips.len() == 6 && !ips.iter().any(|ip| ip.starts_with(&dead_prefix))
    };
    // Each watch is a separate process, so these lines may be timestamped before `lost`.
    let served = endpoints.wait(c, "six endpoints, and none is dead", TIMEOUT, killed, all_endpoints_alive)?;
    let degraded = available.wait(c, "the lost pods are unavailable", TIMEOUT, killed, |line| line != "6")?;
    let recovered = available.wait(c, "six pods run", TIMEOUT, degraded, |line| line == "6")?.max(served);
    measurements.add("node lost to all its pods running elsewhere", recovered - killed);

    let left = leaving.wait(c, "the pod with a 12 s toleration is evicted", TIMEOUT, lost, |line| {
        line.strip_prefix("leaves ").is_some_and(|time| !time.is_empty())
    })?;
    ensure!(
        c.field("pod stays", ".metadata.deletionTimestamp")?.is_empty(),
        "a pod with a one-hour toleration was evicted"
    );

    let uid = c.field("pod stays", ".metadata.uid")?;
    c.host("start", victim)?;
    c.k(&format!("wait --for=condition=Ready node/{victim} --timeout=60s"))?;
    c.wait("the old pods are gone", TIMEOUT, || Ok(c.k("get pods -l app=moving -oname")?.lines().count() == 6))?;
    c.k("wait --for=delete pod/leaves --timeout=60s")?;

    // The pod is restarted in place, as after a power loss.
    c.k("wait --for=condition=Ready pod/stays --timeout=60s")?;
    ensure!(c.field("pod stays", ".metadata.uid")? == uid, "the tolerating pod was replaced");

    // Polling also covered the node's return.
    poller.stop();
    if let Some(last) = poller.last_failure() {
        measurements.add("node killed to the last failed request through the other nodes' ports", last - killed);
    }

    c.k("delete pod/stays deployment/moving service/moving --timeout=60s")?;
    wait_for_returned_pods(c)?;

    let limit = extended(MAX_RECOVERY_TIME)?;
    ensure!(recovered - killed < limit, "recovery took {:?}", recovered - killed);
    poller
        .ensure_no_failures_since(killed + limit)
        .with_context(|| format!("through the surviving nodes' ports, from {limit:?} after the loss"))?;

    check_timing(&Timeline { killed, gone, lost, left })
}

/// The moments of a node's loss.
struct Timeline {
    /// The command that kills the host started.
    killed: Instant,
    /// That command returned.
    gone: Instant,
    /// The node's Ready condition became Unknown.
    lost: Instant,
    /// The pod with a 12 s toleration was evicted.
    left: Instant,
}

fn check_timing(&Timeline { killed, gone, lost, left }: &Timeline) -> Result<()> {
    // A node is lost after five seconds without a heartbeat; heartbeats are sent once a second.
    ensure!(
        lost - killed > Duration::from_millis(3900),
        "the node was declared lost too early, after {:?}",
        lost - killed
    );
    ensure!(
        lost - gone < extended(Duration::from_secs(7))?,
        "the node was declared lost too late, after {:?}",
        lost - gone
    );

    // Measured from the kill, because the watch may report the loss late. A taint's timestamp is truncated to whole
    // seconds.
    let min_delay = Duration::from_millis(3900) + Duration::from_secs(11);
    ensure!(left - killed > min_delay, "the pod with a 12 s toleration was evicted {:?} after the kill", left - killed);

    let tolerated = left - lost;
    ensure!(
        tolerated < extended(Duration::from_secs(16))?,
        "the pod with a 12 s toleration was evicted after {tolerated:?}"
    );
    Ok(())
}

/// `kubectl delete node` of a stopped host moves its pods elsewhere. Once started, the host registers again, with a
/// unique pod CIDR.
pub fn node_deleted(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.apply(&manifest("removed", 3))?;
    c.k("rollout status deployment/removed --timeout=60s")?;

    // Avoid the node that holds the sample's database.
    let kept = c.k("get pods -l app=mysql -ojsonpath={.items[*].spec.nodeName}")?;
    let victim = c.nodes().into_iter().find(|node| !kept.contains(node)).context("no node")?;
    c.apply(&pod("bare", "sleep 100000").replace("\"spec\":{", &format!("\"spec\":{{\"nodeName\":\"{victim}\",")))?;
    c.k("wait --for=condition=Ready pod/bare --timeout=60s")?;

    let uid = c.field(&format!("node {victim}"), ".metadata.uid")?;
    c.host("stop", victim)?;
    c.k(&format!("delete node {victim} --timeout=60s"))?;
    c.k("wait --for=delete pod/bare --timeout=60s")?;

    let pods_on_victim = || c.k(&format!("get pods -A --field-selector spec.nodeName={victim} -oname"));
    c.wait("the node's pods are gone", TIMEOUT, || Ok(pods_on_victim()?.is_empty()))?;
    c.k("rollout status deployment/removed --timeout=60s")?;
    c.wait("the pods run elsewhere", TIMEOUT, || Ok(c.ready_pods("app=removed")?.len() == 3))?;

    c.host("start", victim)?;
    let node = format!("node {victim}");
    c.wait("the node is back", TIMEOUT, || {
        let ready = c.field(&node, ".status.conditions[?(@.type=='Ready')].status")?;
        let has_cidr = !c.field(&node, ".spec.podCIDR")?.is_empty();
        Ok(ready == "True" && has_cidr && c.field(&node, ".metadata.uid")? != uid)
    })?;

    let cidrs = c.k("get nodes -ojsonpath={.items[*].spec.podCIDR}")?;
    let cidrs: Vec<&str> = cidrs.split_whitespace().collect();
    ensure!(cidrs.len() == 3 && cidrs.iter().collect::<BTreeSet<_>>().len() == 3, "pod CIDRs: {cidrs:?}");

    // The pods that ran on the host before are removed from it, and new pods on it are reachable.
    c.apply(
        &pod("bare", "mkdir /www; hostname > /www/index.html; exec httpd -f -p 8080 -h /www")
            .replace("\"spec\":{", &format!("\"spec\":{{\"nodeName\":\"{victim}\",")),
    )?;
    c.k("wait --for=condition=Ready pod/bare --timeout=60s")?;
    let address = c.field("pod bare", ".status.podIP")?;
    let client = c.ready_pods("app=removed")?.into_iter().next().context("no pod")?;
    c.wait("a pod on the node that came back is reached", TIMEOUT, || {
        Ok(c.k(&format!("exec {client} -- timeout 3 wget -qO- http://{address}:8080/"))?.trim() == "bare")
    })?;

    c.wait("the host has only the pods that the API lists", TIMEOUT, || {
        let pods_dir = c.dir().join(victim).join("node/pods");
        let kept = std::fs::read_dir(&pods_dir)
            .map_or(0, |entries| entries.flatten().filter(|e| e.path().join("pod.json").exists()).count());
        let in_api = pods_on_victim()?.lines().count();
        ensure!(kept == in_api, "{victim} has {kept} pods on disk, but {in_api} in the API");
        Ok(true)
    })?;

    c.k("delete pod/bare deployment/removed service/removed --timeout=60s").map(drop)
}
