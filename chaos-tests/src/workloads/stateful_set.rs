//! Two StatefulSets whose pods continuously log their identity to the shared directory: a `Parallel` one without
//! volumes, and an `OrderedReady` one whose pods keep a counter in a volume.

use super::{Context, PodLogDir, Workload};
use crate::steps::BUSYBOX;
use anyhow::Result;
use async_trait::async_trait;

pub(super) struct StatefulSet {
    log_dir: PodLogDir,
    /// The StatefulSet's name, and the prefix of its pods' log files.
    name: &'static str,
    replicas: u32,
    has_volume: bool,
}

impl StatefulSet {
    /// Pods that can run on any node. They start on different nodes, so that the loss of any node moves one.
    pub(super) fn stateless(log_dir: &PodLogDir) -> Self {
        Self { log_dir: log_dir.clone(), name: "member", replicas: 3, has_volume: false }
    }

    /// Pods that each keep a counter in a node-local volume.
    pub(super) fn with_volumes(log_dir: &PodLogDir) -> Self {
        Self { log_dir: log_dir.clone(), name: "owner", replicas: 2, has_volume: true }
    }

    fn manifest(&self) -> String {
        let Self { name, replicas, .. } = self;
        let dir = self.log_dir.dir().display();
        let policy = if self.has_volume { "OrderedReady" } else { "Parallel" };

        // All hosts share the log directory, which raftsman cannot know of a `hostPath` volume.
        let annotations = if self.has_volume { "" } else { "raftsman.io/fencing: freeze" };

        let (mount, init, count) = match self.has_volume {
            // Keep counting even if the write fails; the check decides later whether a loss was acceptable.
            true => (
                ", {name: data, mountPath: /data}",
                "n=$(cat /data/n || echo 0)",
                "n=$((n+1)); echo $n > /data/new && mv /data/new /data/n;",
            ),
            false => ("", "n=", ""),
        };
        // An endurance run's backups would freeze the pods, and keep a copy of each round's volumes.
        let claims = match self.has_volume {
            true => {
                "  volumeClaimTemplates:
  - metadata: {name: data, annotations: {raftsman.io/backup: 'false'}}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
"
            }
            false => "",
        };

        format!(
            r#"
apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec: {{clusterIP: None, selector: {{app: {name}}}, ports: [{{port: 8080}}]}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: {name}}}
spec:
  replicas: {replicas}
  serviceName: {name}
  podManagementPolicy: {policy}
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}, annotations: {{{annotations}}}}}
    spec:
      terminationGracePeriodSeconds: 1
      topologySpreadConstraints:
      - {{maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {{matchLabels: {{app: {name}}}}}}}
      volumes: [{{name: podlogs, hostPath: {{path: {dir}}}}}]
      containers:
      - name: c
        image: {BUSYBOX}
        env: [{{name: NODE, valueFrom: {{fieldRef: {{fieldPath: spec.nodeName}}}}}}]
        volumeMounts: [{{name: podlogs, mountPath: /podlogs}}{mount}]
        command:
        - sh
        - -c
        - |
          instance=$(cat /proc/sys/kernel/random/uuid)
          name=$(hostname)
          {init}
          while true; do {count} read up rest < /proc/uptime; echo "$up $NODE $instance $n" >> /podlogs/$name; sleep 0.2; done
{claims}"#
        )
    }
}

#[async_trait]
impl Workload for StatefulSet {
    fn name(&self) -> &'static str {
        if self.has_volume { "stateful set with volumes" } else { "stateful set" }
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        c.apply(self.manifest()).await?;
        let name = self.name;
        c.kubectl(&format!("rollout status statefulset/{name} --timeout=120s --request-timeout=0")).await.map(drop)
    }

    async fn run(&self, _: &Context) -> Result<()> {
        Ok(())
    }

    async fn finish(&self, c: &Context) -> Result<()> {
        let logs = self.log_dir.read(c.uptime()).into_iter().filter(|(file, _)| file.starts_with(self.name));
        let mut record = c.record.lock();
        for (name, lines) in logs {
            if self.has_volume {
                record.node_local_identities.insert(name.clone());
            }
            record.pod_logs.insert(name, lines);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifests_are_valid_yaml_with_expected_fields() -> Result<()> {
        let scratch = tempfile::tempdir()?;
        let log_dir = PodLogDir::new(scratch.path())?;

        for (set, policy, claims) in [
            (StatefulSet::stateless(&log_dir), "Parallel", 0),
            (StatefulSet::with_volumes(&log_dir), "OrderedReady", 1),
        ] {
            let text = set.manifest();
            let documents: Vec<&str> = text.split("---").collect();
            let object: serde_json::Value = serde_yaml::from_str(documents.last().unwrap_or(&""))?;

            assert_eq!(object["spec"]["podManagementPolicy"], policy);
            assert_eq!(object["spec"]["volumeClaimTemplates"].as_array().map_or(0, Vec::len), claims, "{text}");
        }

        Ok(())
    }
}
