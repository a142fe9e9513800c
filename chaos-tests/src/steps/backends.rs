//! End-to-end step for pod network backends: every backend that this kernel supports, and live switches between them.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::federation::run_up;
use crate::steps::poller::Poller;
use anyhow::{Context, Result, ensure};
use std::time::Instant;

const CLUSTER_NAME: &str = "e2e-ways";

/// Switches a running cluster through the backends with `up --backend`, while an external client polls a pod through
/// another node. `check` must pass on every link, including for the largest packets.
pub fn switching(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let cluster = Cluster { name: CLUSTER_NAME.to_owned(), ..c.clone() };
    let up = run_up(&cluster, "--masters 1 --nodes 2 --backend vxlan")?;
    let switched = up.ok().and_then(|_| switch_backends(&cluster, measurements)).with_context(|| cluster.diagnostics());
    let down = cluster.raftsman(&format!("down --name {CLUSTER_NAME}"))?.ok();
    switched?;
    down.map(drop)
}

fn switch_backends(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    c.apply(&format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: web, labels: {{app: web}}}}
spec:
  nodeName: n2
  terminationGracePeriodSeconds: 0
  containers:
  - name: c
    image: {BUSYBOX}
    command: [sh, -c, "mkdir /www; hostname > /www/index.html; exec httpd -f -p 8080 -h /www"]
    readinessProbe: {{httpGet: {{port: 8080}}, periodSeconds: 1}}
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec:
  type: NodePort
  selector: {{app: web}}
  ports: [{{port: 80, targetPort: 8080}}]
"#
    ))?;
    c.k("wait --for=condition=Ready pod web --timeout=60s")?;

    let port = c.field("service web", ".spec.ports[0].nodePort")?;
    let url = format!("http://{}:{port}/", c.address("n1")?);
    c.wait("the pod responds through the other node", std::time::Duration::from_secs(30), || {
        c.http(&url).map(|_| true)
    })?;

    let client = Poller::start(c, vec![vec![url]]);
    let check = || c.raftsman(&format!("check --image {BUSYBOX} --egress none"))?.ok().map(drop);
    check().context("vxlan")?;

    for backend in ["tunnel", "wireguard", "host-gw", "vxlan"] {
        let start = Instant::now();
        let up = run_up(c, &format!("--backend {backend}"))?;
        if backend == "wireguard" && up.code != 0 {
            up.expect_failure("this kernel has no WireGuard")?;
            continue;
        }

        up.ok().context(backend)?;
        measurements.add(&format!("up --backend {backend} with two nodes"), start.elapsed());
        check().context(backend)?;
        client.ensure_no_failures().with_context(|| format!("while the nodes changed to {backend}"))?;
    }

    let responses = client.finish()?;
    ensure!(responses > 20, "the client got only {responses} responses");
    Ok(())
}
