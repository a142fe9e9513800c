//! A port of the web that a network policy opens to one pod only, and a pod on every node that knocks there all the time.

use super::{Context, Workload};
use crate::record::Knock;
use crate::steps::BUSYBOX;
use anyhow::Result;
use async_trait::async_trait;

/// The port.
pub(super) const GUARDED: u16 = 8081;
/// The node of the pod that the policy names.
const NAMED: &str = "n1";

/// See the module.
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
  - ports: [{{port: {GUARDED}}}]
    from: [{{podSelector: {{matchLabels: {{app: knock, node: {NAMED}}}}}}}]
---
apiVersion: v1
kind: Service
metadata: {{name: guarded}}
spec: {{selector: {{app: web}}, publishNotReadyAddresses: true, ports: [{{port: 80, targetPort: {GUARDED}}}]}}
"
    )
}

/// It stays on its node whatever happens to that.
fn knocker(node: &str, ip: &str, dir: &str) -> String {
    format!(
        r#"---
apiVersion: v1
kind: Pod
metadata: {{name: knock-{node}, labels: {{app: knock, node: {node}}}}}
spec:
  nodeName: {node}
  terminationGracePeriodSeconds: 0
  tolerations: [{{operator: Exists}}]
  volumes: [{{name: diary, hostPath: {{path: {dir}}}}}]
  containers:
  - name: c
    image: {BUSYBOX}
    volumeMounts: [{{name: diary, mountPath: /diary}}]
    command:
    - sh
    - -c
    - |
      while true; do
        read up rest < /proc/uptime
        if timeout 1 wget -qO /dev/null http://{ip}/; then said=answered; else said=silence; fi
        echo "$up {node} - $said" >> /diary/knock-{node}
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
        let dir = c.diary.dir().display().to_string();
        c.apply(c.cluster.nodes().iter().map(|node| knocker(node, &ip, &dir)).collect()).await?;
        c.kubectl("wait --for=condition=Ready pod -l app=knock --timeout=60s --request-timeout=0").await.map(drop)
    }

    async fn run(&self, _: &Context) -> Result<()> {
        Ok(())
    }

    async fn finish(&self, c: &Context) -> Result<()> {
        let diaries = c.diary.read(c.uptime()).into_iter().filter(|(name, _)| name.starts_with("knock-"));
        let knocks = diaries.flat_map(|(_, lines)| lines).filter(|line| !line.at.is_zero()).map(|line| Knock {
            at: line.at,
            named: line.node == NAMED,
            answered: line.word == "answered",
            node: line.node,
        });
        c.record.lock().knocks.extend(knocks);
        Ok(())
    }
}
