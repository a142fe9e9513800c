//! Dynamically provisioned volumes: created on the first consumer's node, and kept as long as they are claimed.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

const RANCHER_CLASS: &str = "
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local-path}
provisioner: rancher.io/local-path
volumeBindingMode: WaitForFirstConsumer
";

fn manifest() -> String {
    format!(
        r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: store}}
spec:
  replicas: 2
  serviceName: store
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {{whenDeleted: Delete, whenScaled: Retain}}
  selector: {{matchLabels: {{app: store}}}}
  template:
    metadata: {{labels: {{app: store}}}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: c
        image: {BUSYBOX}
        command: [sh, -c, "hostname >> /data/log; exec sleep 100000"]
        volumeMounts: [{{name: data, mountPath: /data}}]
  volumeClaimTemplates:
  - metadata: {{name: data}}
    spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 64Mi}}}}}}
"#
    )
}

/// The entries of `parent` that are named `name`.
fn volume_dirs(parent: &Path, name: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(parent).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.ends_with(name)).collect()
}

/// Waits until a pod of this name is ready and has a UID other than `old_uid`.
fn wait_replaced(c: &Cluster, pod: &str, old_uid: &str) -> Result<()> {
    let object = format!("pod {pod}");
    c.wait(&format!("another {pod} is ready"), Duration::from_secs(60), || {
        let status = c.field(&object, ".status.conditions[?(@.type=='Ready')].status")?;
        Ok(status == "True" && c.field(&object, ".metadata.uid")? != old_uid)
    })
    .map(drop)
}

/// A pod finds the volume and the log of store-0 at the paths that backup tools and log collectors use.
fn read_as_node_agent(c: &Cluster, node: &str, uid: &str, volume: &str) -> Result<()> {
    let script = format!("cat /pods/{uid}/volumes/*/{volume}/mount/log && ls -L /var/log/containers/store-0_*");
    let pod = serde_json::json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "node-agent" },
        "spec": {
            "nodeName": node, "restartPolicy": "Never",
            "containers": [{ "name": "c", "image": BUSYBOX, "command": ["sh", "-c", script], "volumeMounts": [
                { "name": "pods", "mountPath": "/pods", "mountPropagation": "HostToContainer" },
                { "name": "logs", "mountPath": "/var/log" },
            ] }],
            "volumes": [
                { "name": "pods", "hostPath": { "path": "/var/lib/kubelet/pods" } },
                { "name": "logs", "hostPath": { "path": "/var/log" } },
            ],
        },
    });
    c.apply(&pod.to_string())?;

    let phase = || c.field("pod node-agent", ".status.phase");
    c.wait("the pod has finished", TIMEOUT, || Ok(matches!(phase()?.as_str(), "Succeeded" | "Failed")))?;
    let output = c.k("logs node-agent")?;
    ensure!(phase()? == "Succeeded" && output.starts_with("store-0\n"), "a pod with host paths printed: {output}");

    c.k("delete pod node-agent --timeout=30s").map(drop)
}

/// A StatefulSet's volumes outlive their pods, pin them to their node, and are deleted with their claims.
pub fn claims(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.apply(&manifest())?;
    c.k("rollout status statefulset/store --timeout=60s")?;
    c.wait("two bound claims", TIMEOUT, || Ok(c.k("get pvc")?.matches("Bound").count() == 2))?;

    let node = c.field("pod store-0", ".spec.nodeName")?;
    let volume = c.field("pvc data-store-0", ".spec.volumeName")?;
    ensure!(c.k("get pv")?.contains("default/data-store-0"), "the volume's claim");
    let local_path = c.dir().join(&node).join("node/local-path");
    let dirs = if local_path.exists() { volume_dirs(&local_path, &volume) } else { Vec::new() };

    // A pod is ready as soon as its container has started, which may be before it has written.
    for pod in ["store-0", "store-1"] {
        c.wait(&format!("{pod} has written to its volume"), TIMEOUT, || {
            Ok(c.k(&format!("exec {pod} -- cat /data/log"))?.trim() == pod)
        })?;
    }

    let before = c.field("pod store-0", ".metadata.uid")?;
    read_as_node_agent(c, &node, &before, &volume)?;
    c.k("delete pod store-0 --timeout=30s")?;
    let kubelet_dir = c.dir().join(&node).join("kubelet/pods").join(&before);
    c.wait("the deleted pod has no kubelet directory", TIMEOUT, || Ok(!kubelet_dir.exists()))?;

    // The StatefulSet's status may be stale, so check the pod itself.
    wait_replaced(c, "store-0", &before)?;
    ensure!(c.field("pod store-0", ".spec.nodeName")? == node, "the pod moved away from the node with its data");
    c.wait("both pod instances are in the log", TIMEOUT, || {
        Ok(c.k("exec store-0 -- cat /data/log")?.lines().count() == 2)
    })?;

    // The volumes are still mounted and reclaimed after Rancher's provisioner has taken the class.
    c.apply(RANCHER_CLASS)?;
    c.k("scale sts/store --replicas=1")?;
    c.k("wait --for=delete pod/store-1 --timeout=30s")?;
    ensure!(c.k("get pvc -oname")?.lines().count() == 2, "scaling down deleted a claim");
    c.k("scale sts/store --replicas=2")?;
    wait_replaced(c, "store-1", "")?;
    c.wait("the claim is reused", TIMEOUT, || Ok(c.k("exec store-1 -- cat /data/log")?.lines().count() == 2))?;

    // A claim that is in use is not removed.
    c.k("delete pvc data-store-1 --wait=false")?;
    ensure!(!c.field("pvc data-store-1", ".metadata.deletionTimestamp")?.is_empty(), "a claim in use is gone");
    ensure!(c.k("get pvc data-store-1")?.contains("Terminating"), "a claim in use");

    c.k("delete sts store --timeout=40s")?;
    c.wait("claims and volumes are gone", Duration::from_secs(40), || {
        Ok(c.k("get pvc -oname")?.is_empty() && c.k("get pv -oname")?.is_empty())
    })?;
    let left = || dirs.iter().filter(|dir| dir.exists()).count();
    c.wait("the directories are gone", TIMEOUT, || Ok(left() == 0)).context("after reclaim")?;
    ensure!(!dirs.is_empty(), "the volume's directory was not found under {}", local_path.display());

    c.k("delete storageclass local-path --wait=false")?;
    c.wait("the built-in class is back", TIMEOUT, || {
        Ok(c.field("storageclass local-path", ".provisioner")?.contains("raftsman"))
    })
    .map(drop)
}
