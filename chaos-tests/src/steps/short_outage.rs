//! Short outages of a node, which must cost no pod its `emptyDir`.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::node_loss::{MAX_RECOVERY_TIME, wait_for_returned_pods};
use crate::steps::output_watcher::OutputWatcher;
use crate::time_limit::extended;
use anyhow::{Context, Result, ensure};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The pod serves a page from its `emptyDir`, which only its first start writes.
fn manifest() -> String {
    format!(
        r#"
apiVersion: apps/v1
kind: Deployment
metadata: {{name: scratch}}
spec:
  selector: {{matchLabels: {{app: scratch}}}}
  template:
    metadata: {{labels: {{app: scratch}}}}
    spec:
      terminationGracePeriodSeconds: 0
      volumes: [{{name: www, emptyDir: {{}}}}]
      containers:
      - name: c
        image: {BUSYBOX}
        command:
        - sh
        - -c
        - test -e /www/index.html || cp /proc/sys/kernel/random/uuid /www/index.html; exec httpd -f -p 8080 -h /www
        volumeMounts: [{{name: www, mountPath: /www}}]
        readinessProbe: {{httpGet: {{port: 8080}}, periodSeconds: 1}}
---
apiVersion: v1
kind: Service
metadata: {{name: scratch}}
spec: {{type: NodePort, selector: {{app: scratch}}, ports: [{{port: 80, targetPort: 8080}}]}}
"#
    )
}

/// The Deployment's first pod.
struct Original {
    /// As `pod/NAME`.
    pod: String,
    node: String,
    /// The Service's port on another node.
    url: String,
    page: String,
}

impl Original {
    fn start(c: &Cluster) -> Result<Self> {
        c.apply(&manifest())?;
        c.k("rollout status deployment/scratch --timeout=60s")?;

        let pod = c.ready_pods("app=scratch")?.pop().context("no pod is ready")?;
        let node = c.field(&pod, ".spec.nodeName")?;
        let other = c.nodes().into_iter().find(|other| *other != node).context("no other node")?;
        let url = format!("http://{}:{}/", c.address(other)?, c.field("service scratch", ".spec.ports[0].nodePort")?);

        c.wait("the node port responds", TIMEOUT, || c.http(&url).map(|_| true))?;
        let page = c.http(&url)?;
        Ok(Self { pod, node, url, page })
    }

    fn is_only_pod(&self, c: &Cluster) -> Result<bool> {
        Ok(c.k("get pods -l app=scratch -oname")?.trim() == self.pod)
    }

    fn serves(&self, c: &Cluster) -> Result<bool> {
        Ok(c.http(&self.url)? == self.page)
    }
}

/// A stopped agent's pod stays and serves. After a cut, a replacement serves within ten seconds, and gives way to the old
/// pod when the node returns.
pub fn keeps_empty_dir(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let original = Original::start(c)?;

    stop_agent(c, &original).context("with the agent stopped")?;
    let recovery = cut_node(c, &original).context("with the node cut off")?;
    measurements.add("node cut to a replacement of a pod with an emptyDir serving", recovery);

    c.k("delete deployment/scratch service/scratch --timeout=60s")?;
    wait_for_returned_pods(c)?;

    ensure!(recovery < extended(MAX_RECOVERY_TIME)?, "the replacement served only after {recovery:?}");
    Ok(())
}

fn stop_agent(c: &Cluster, original: &Original) -> Result<()> {
    let reason = || c.field(&original.pod, ".status.conditions[?(@.type=='raftsman.io/Replaced')].reason");

    c.host("stop", &original.node)?;
    c.wait("the pod waits because its machine runs", TIMEOUT, || Ok(reason()? == "MachineRunning"))?;
    ensure!(original.is_only_pod(c)?, "the pod has a replacement");
    ensure!(original.serves(c)?, "the Service has another page");

    c.host("start", &original.node)?;
    c.k(&format!("wait --for=condition=Ready node/{} --timeout=60s", original.node))?;
    c.wait("the pod no longer waits", TIMEOUT, || Ok(reason()?.is_empty()))?;

    ensure!(original.is_only_pod(c)? && original.serves(c)?, "the pod or its data did not outlast the agent");
    Ok(())
}

/// Returns the time until the replacement was the Service's only endpoint.
fn cut_node(c: &Cluster, original: &Original) -> Result<Duration> {
    let address = c.field(&original.pod, ".status.podIP")?;
    let endpoints = OutputWatcher::kubectl(c, "endpoints scratch", "[{.subsets[*].addresses[*].ip}]")?;
    let is_replaced = |line: &str| {
        let addresses: Vec<&str> = line.trim_matches(['[', ']']).split_whitespace().collect();
        matches!(addresses[..], [only] if only != address)
    };

    let cut = Instant::now();
    c.host("cut", &original.node)?;
    let replaced = endpoints.wait(c, "the replacement is the only endpoint", TIMEOUT, cut, is_replaced)?;
    c.wait("the replacement responds", TIMEOUT, || Ok(!original.serves(c)?))?;

    c.host("heal", &original.node)?;
    c.wait("the replacement is removed", TIMEOUT, || original.is_only_pod(c))?;
    c.wait("the old pod serves its data again", TIMEOUT, || original.serves(c))?;

    Ok(replaced - cut)
}
