//! A NetworkPolicy opens a port of the web pods to one pod only, while a pod on every node probes that port
//! continuously.

use super::{Context, Workload};
use crate::record::PolicyProbe;
use crate::steps::BUSYBOX;
use anyhow::Result;
use async_trait::async_trait;

pub(super) const RESTRICTED_PORT: u16 = 8081;
/// The node of the pod that the policy allows.
const ALLOWED_NODE: &str = "n1";

pub(super) struct Policy;

fn manifest() -> String {
    format!(
        "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{name: web}}
spec:
  podSelector: {{matchLabels: {{app: web}}}}
  ingress:
  - ports: [{{port: 8080}}]
  - ports: [{{port: {RESTRICTED_PORT}}}]
    from: [{{podSelector: {{matchLabels: {{app: prober, node: {ALLOWED_NODE}}}}}}}]
---
apiVersion: v1
kind: Service
metadata: {{name: guarded}}
spec: {{selector: {{app: web}}, publishNotReadyAddresses: true, ports: [{{port: 80, targetPort: {RESTRICTED_PORT}}}]}}
"
    )
}

/// A probe pod that stays on its node through all faults.
fn probe_pod(node: &str, ip: &str, dir: &str) -> String {
    format!(
        r#"---
apiVersion: v1
kind: Pod
metadata: {{name: prober-{node}, labels: {{app: prober, node: {node}}}}}
spec:
  nodeName: {node}
  terminationGracePeriodSeconds: 0
  tolerations: [{{operator: Exists}}]
  volumes: [{{name: podlogs, hostPath: {{path: {dir}}}}}]
  containers:
  - name: c
    image: {BUSYBOX}
    volumeMounts: [{{name: podlogs, mountPath: /podlogs}}]
    command:
    - sh
    - -c
    - |
      while true; do
        read up rest < /proc/uptime
        if timeout 1 wget -qO /dev/null http://{ip}/; then result=connected; else result=failed; fi
        echo "$up {node} - $result" >> /podlogs/prober-{node}
        sleep 0.2
      done 2>/dev/null
"#
    )
}

#[async_trait]
impl Workload for Policy {
    fn name(&self) -> &'static str {
        "network policy"
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        c.apply(manifest()).await?;
        let ip = c.kubectl("get service guarded -ojsonpath={.spec.clusterIP}").await?;
        let dir = c.log_dir.dir().display().to_string();
        c.apply(c.cluster.nodes().iter().map(|node| probe_pod(node, &ip, &dir)).collect()).await?;
        c.kubectl("wait --for=condition=Ready pod -l app=prober --timeout=60s --request-timeout=0").await.map(drop)
    }

    async fn run(&self, _: &Context) -> Result<()> {
        Ok(())
    }

    async fn finish(&self, c: &Context) -> Result<()> {
        let logs = c.log_dir.read(c.uptime()).into_iter().filter(|(name, _)| name.starts_with("prober-"));
        let probes = logs.flat_map(|(_, lines)| lines).filter(|line| !line.at.is_zero()).map(|line| PolicyProbe {
            at: line.at,
            allowed: line.node == ALLOWED_NODE,
            connected: line.message == "connected",
            node: line.node,
        });
        c.record.lock().policy_probes.extend(probes);
        Ok(())
    }
}
