//! Volume fencing: a network disk moves away from a partitioned node, which never writes to it again. These checks run
//! within [`super::fencing::partitioned_node`], to share its wait.

use crate::cluster::Cluster;
use crate::steps::BUSYBOX;
use crate::steps::network_disk::{DISK, NetworkDisk};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Syncs numbered files and acknowledges each outside the disk. The unsynced file keeps dirty pages pending.
const WRITER: &str = "i=0; while i=$((i+1)); echo $i | dd of=/data/row-$i conv=fsync 2>/dev/null; do \
    echo $i >> /acks/rows; echo $i >> /data/unsynced; sleep 0.2; done";

/// A pod that writes to a network disk, and a pod on another node that waits for the disk.
pub struct DiskHandover {
    disk: NetworkDisk,
    acks: PathBuf,
}

impl DiskHandover {
    /// Starts the writer on `node`.
    pub fn start(c: &Cluster, node: &str) -> Result<Self> {
        let handover = Self { disk: NetworkDisk::create(c, 32)?, acks: c.dir().join("e2e-volumes/acks") };
        c.apply(&handover.pod("disk-writer", node, WRITER))?;
        c.wait("the pod writes to its disk", TIMEOUT, || Ok(!handover.acknowledged()?.is_empty()))?;
        handover.disk.wait_until_fenced(node)?;
        let other = c.nodes().into_iter().find(|other| *other != node).context("no other node")?;
        c.apply(&handover.pod("disk-reader", other, "sleep 100000"))?;
        Ok(handover)
    }

    fn pod(&self, name: &str, node: &str, script: &str) -> String {
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            // Without the annotation, a pod that has no controller stays on a lost node for 300 s.
            "metadata": {"name": name, "labels": {"app": DISK}, "annotations": {"raftsman.io/fencing": "freeze"}},
            "spec": {
                "terminationGracePeriodSeconds": 0,
                "nodeSelector": {"kubernetes.io/hostname": node},
                "containers": [{
                    "name": "main", "image": BUSYBOX, "command": ["sh", "-c", script],
                    "volumeMounts": [{"name": "data", "mountPath": "/data"}, {"name": "acks", "mountPath": "/acks"}],
                }],
                "volumes": [
                    {"name": "data", "persistentVolumeClaim": {"claimName": DISK}},
                    {"name": "acks", "hostPath": {"path": self.acks, "type": "DirectoryOrCreate"}},
                ],
            },
        });
        pod.to_string()
    }

    fn acknowledged(&self) -> Result<String> {
        Ok(std::fs::read_to_string(self.acks.join("rows"))?)
    }

    /// Waits until the other node has the disk.
    pub fn wait_until_moved(&self, c: &Cluster) -> Result<()> {
        let is_running = || -> Result<bool> { Ok(c.field("pod disk-reader", ".status.phase")? == "Running") };
        c.wait("the disk moves to another node", TIMEOUT, is_running).map(drop)
    }

    /// Checks the disk after the writer's node has returned.
    pub fn finish(self, c: &Cluster) -> Result<()> {
        self.disk.ensure_no_late_writes()?;
        let rows = c.kubectl(&["exec", "disk-reader", "--", "sh", "-c", "cat /data/row-*"])?.ok()?;
        let acknowledged = self.acknowledged()?;
        let lost: Vec<&str> = acknowledged.lines().filter(|row| !rows.lines().any(|stored| stored == *row)).collect();
        ensure!(lost.is_empty(), "acknowledged rows were lost: {lost:?}");
        self.disk.finish()
    }
}
