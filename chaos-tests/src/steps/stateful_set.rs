//! StatefulSets: names, ordering, updates, and pod identity on a partitioned node.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use anyhow::{Result, ensure};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);
/// A pod on a partitioned node is frozen after 30 s. The test observes it for less than that, leaving a margin for the
/// request.
const BEFORE_FREEZE_PERIOD: Duration = Duration::from_secs(20);

/// A StatefulSet of three pods, each serving its host name.
fn manifest(extra: &str, env: &str) -> String {
    format!(
        r#"
apiVersion: v1
kind: Service
metadata: {{name: peers}}
spec: {{clusterIP: None, selector: {{app: member}}, ports: [{{name: http, port: 8080}}]}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: member}}
spec:
  replicas: 3
  serviceName: peers
  {extra}
  selector: {{matchLabels: {{app: member}}}}
  template:
    metadata: {{labels: {{app: member}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: c
        image: {BUSYBOX}
        env: [{{name: COLOUR, value: {env}}}]
        command: [sh, -c, "trap exit TERM; mkdir /www; hostname > /www/index.html; httpd -f -p 8080 -h /www & wait"]
        ports: [{{containerPort: 8080}}]
        readinessProbe: {{httpGet: {{port: 8080}}, periodSeconds: 1}}
"#
    )
}

fn uid(c: &Cluster, pod: &str) -> Result<String> {
    c.field(&format!("pod {pod}"), ".metadata.uid")
}

/// Names and DNS, scaling in order, rollout, history, undo, restart, partition.
pub fn lifecycle(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let start = Instant::now();
    c.apply(&manifest("", "blue"))?;
    c.k("rollout status statefulset/member --timeout=60s")?;
    measurements.add("three pods of a StatefulSet, one after the other", start.elapsed());

    let times = c.k("get pods -l app=member -ojsonpath={.items[*].metadata.creationTimestamp}")?;
    ensure!(times.split_whitespace().is_sorted(), "not in order: {times}");
    let table = c.k("get sts member")?;
    ensure!(table.contains("3/3"), "the table: {table}");

    for (from, to) in [("member-0", "member-2"), ("member-2", "member-0")] {
        c.wait(&format!("{to} by its name from {from}"), TIMEOUT, || {
            Ok(c.k(&format!("exec {from} -- timeout 3 wget -qO- http://{to}.peers:8080/"))?.trim() == to)
        })?;
    }
    let fqdn = c.k("exec member-1 -- hostname -f")?;
    ensure!(fqdn.trim() == "member-1.peers.default.svc.cluster.local", "wrong FQDN: {fqdn}");
    let label = c.field("pod member-1", ".metadata.labels.apps\\.kubernetes\\.io/pod-index")?;
    ensure!(label == "1", "the ordinal's label: {label}");

    c.k("scale sts/member --replicas=1")?;
    c.k("wait --for=delete pod/member-1 pod/member-2 --timeout=30s")?;
    c.k("scale sts/member --replicas=3")?;
    c.k("rollout status statefulset/member --timeout=60s")?;

    let first = uid(c, "member-0")?;
    c.k("patch sts member --type=merge -p {\"spec\":{\"updateStrategy\":{\"rollingUpdate\":{\"partition\":2}}}}")?;
    c.k("set env sts/member COLOUR=green")?;
    c.wait("the pod above the partition", Duration::from_secs(60), || {
        Ok(c.field("sts member", ".status.updatedReplicas")? == "1"
            && c.field("sts member", ".status.readyReplicas")? == "3")
    })?;
    ensure!(uid(c, "member-0")? == first, "a pod below the partition was replaced");
    ensure!(c.k("exec member-2 -- env")?.contains("COLOUR=green"), "the new template");

    c.k("patch sts member --type=merge -p {\"spec\":{\"updateStrategy\":{\"rollingUpdate\":{\"partition\":0}}}}")?;
    c.k("rollout status statefulset/member --timeout=60s")?;
    ensure!(c.k("exec member-0 -- env")?.contains("COLOUR=green"), "the new template");

    let history = c.k("rollout history statefulset/member")?;
    ensure!(history.lines().filter(|line| line.starts_with(['1', '2'])).count() == 2, "the history: {history}");
    c.k("rollout undo statefulset/member")?;
    c.k("rollout status statefulset/member --timeout=60s")?;
    ensure!(c.k("exec member-0 -- env")?.contains("COLOUR=blue"), "undo left the new template");

    let before = uid(c, "member-1")?;
    c.k("rollout restart statefulset/member")?;
    c.k("rollout status statefulset/member --timeout=60s")?;
    ensure!(uid(c, "member-1")? != before, "restart left a pod");

    c.wait("an Event", TIMEOUT, || Ok(c.k("describe sts member")?.contains("SuccessfulCreate")))?;
    c.kubectl(&["patch", "sts", "member", "--type=merge", "-p", r#"{"spec":{"serviceName":"other"}}"#])?
        .expect_failure("updates to statefulset spec for fields other than")?;

    c.k("delete sts member --cascade=foreground --timeout=60s")?;
    ensure!(
        c.k("get pods,controllerrevisions -l app=member -oname")?.is_empty(),
        "foreground deletion left dependents"
    );
    c.k("delete service peers").map(drop)
}

/// While a node is partitioned, its pod is terminating and is not replaced, until the node returns or is removed from
/// the cluster.
pub fn lost_node(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.apply(&manifest("podManagementPolicy: Parallel", "blue"))?;
    c.k("rollout status statefulset/member --timeout=60s")?;
    let pod = "member-0";
    let before = uid(c, pod)?;
    let node = c.field(&format!("pod {pod}"), ".spec.nodeName")?;

    let cut = Instant::now();
    c.host("cut", &node)?;
    c.wait("the lost node's pod is terminating", BEFORE_FREEZE_PERIOD, || {
        Ok(!c.field(&format!("pod {pod}"), ".metadata.deletionTimestamp")?.is_empty())
    })?;

    // The pod must not be replaced while it may still be running.
    loop {
        let now = uid(c, pod)?;
        // After this period a replacement may be legitimate.
        if cut.elapsed() > BEFORE_FREEZE_PERIOD {
            break;
        }

        ensure!(
            now == before,
            "a second {pod} was created {:?} after the partition, while the first may still run",
            cut.elapsed()
        );
        std::thread::sleep(Duration::from_millis(200));
    }

    c.host("heal", &node)?;
    c.wait("the pod is replaced after the old one has terminated", Duration::from_secs(60), || {
        Ok(uid(c, pod).is_ok_and(|now| now != before) && c.field("sts member", ".status.readyReplicas")? == "3")
    })?;
    c.wait("the node is back", TIMEOUT, || Ok(c.k(&format!("get node {node}"))?.contains(" Ready")))?;

    c.k("delete sts member --cascade=foreground --timeout=60s")?;
    c.k("delete service peers").map(drop)
}
