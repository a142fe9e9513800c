//! The API-Sla sample: a CRD and an in-cluster controller for it.

use super::BUSYBOX;
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::Result;
use std::time::Duration;

const SAMPLE_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../cluster-configs/samples/api-sla");
/// Fully qualified, because kubectl may have cached the short name for another kind.
const SLA: &str = "api-slas.samples.raftsman.io api";
const TIMEOUT: Duration = Duration::from_secs(90);

/// Three replicas, with an SLA whose cost allows only two.
fn manifest() -> String {
    format!(
        "
apiVersion: apps/v1
kind: Deployment
metadata: {{name: api}}
spec:
  replicas: 3
  selector: {{matchLabels: {{app: api}}}}
  template:
    metadata: {{labels: {{app: api}}}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: api
        image: {BUSYBOX}
        command: [sh, -c, 'echo yes > /tmp/index.html; exec httpd -f -p 8080 -h /tmp']
        readinessProbe: {{tcpSocket: {{port: 8080}}, periodSeconds: 1}}
---
apiVersion: samples.raftsman.io/v1
kind: API-Sla
metadata: {{name: api}}
spec: {{selector: {{app: api}}, port: 8080, percent: 50, latency: 5000ms, cost: 2}}
"
    )
}

/// The controller scales down to the cost limit and reports whether the SLA is met.
pub fn controller_enforces_sla(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.k(&format!("apply -k {SAMPLE_DIR}"))?;
    c.k("wait --for=condition=Established crd/api-slas.samples.raftsman.io --timeout=30s")?;

    c.apply(&manifest())?;
    c.wait("the Deployment is scaled down to the cost limit", TIMEOUT, || {
        Ok(c.field("deploy api", ".spec.replicas")? == "2")
    })?;
    let reason = ".status.conditions[0].reason";
    c.wait("the SLA is met", TIMEOUT, || Ok(c.field(SLA, reason)? == "Kept"))?;

    c.k(&format!(r#"patch {SLA} --type=merge -p {{"spec":{{"path":"/none"}}}}"#))?;
    c.wait("the SLA is violated at the cost limit", TIMEOUT, || Ok(c.field(SLA, reason)? == "CostReached"))?;

    c.k("delete deploy api")?;
    c.k(&format!("delete -k {SAMPLE_DIR} --timeout=60s")).map(drop)
}
