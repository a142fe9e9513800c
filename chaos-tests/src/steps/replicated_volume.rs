//! A writer on a replicated claim loses its node, and none of its acknowledged writes.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use anyhow::{Context, Result, ensure};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Checks that the file holds the numbers from 1 on, and prints the last. Then it appends more, and prints each once it is
/// synced. A record has 16 bytes, so none spans two blocks.
const WRITER: &str = "trap exit TERM; touch /data/numbers; n=$(($(wc -c < /data/numbers) / 16)); \
    awk '$1 + 0 != NR { exit 1 }' /data/numbers || exit 1; echo found $n; \
    while printf '%15d\\\\n' $((n + 1)) | dd of=/data/numbers bs=16 seek=$n conv=notrunc,fsync 2> /dev/null; \
    do echo synced $((++n)); sleep 0.02; done";

const STATEFUL_SET: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: ledger}
spec:
  serviceName: ledger
  selector: {matchLabels: {app: ledger}}
  template:
    metadata: {labels: {app: ledger}}
    spec:
      securityContext: {runAsUser: 1000, fsGroup: 1000}
      containers:
      - name: c
        image: IMAGE
        command: [sh, -c, "WRITER"]
        volumeMounts: [{name: data, mountPath: /data, subPath: ledger}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {storageClassName: replicated, accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
"#;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than a volume lease.
const AGENT_OUTAGE: Duration = Duration::from_secs(7);

/// One pod of the StatefulSet.
struct Writer {
    node: String,
    /// On its node's disk, where it can be read without the agent.
    log: PathBuf,
}

impl Writer {
    fn start(c: &Cluster) -> Result<Self> {
        c.apply(&STATEFUL_SET.replace("IMAGE", BUSYBOX).replace("WRITER", WRITER))?;
        Self::wait(c, "")
    }

    /// Waits until the StatefulSet has a pod that is not on `former_node`, and has synced a write.
    fn wait(c: &Cluster, former_node: &str) -> Result<Self> {
        c.wait_for("the writer syncs", TIMEOUT, || {
            let node = c.field("pod ledger-0", ".spec.nodeName")?;
            let uid = c.field("pod ledger-0", ".metadata.uid")?;

            let log = c.dir().join(&node).join(format!("var/log/pods/default_ledger-0_{uid}/c/0.log"));
            let writer = Self { node, log };
            ensure!(writer.node != former_node, "the pod is still on {former_node}");

            writer.last("synced")?;
            Ok(writer)
        })
    }

    /// Only the pod's first container counts, which exits at its first failed write.
    fn wait_for_write(&self, c: &Cluster) -> Result<()> {
        let before = self.last("synced")?;
        c.wait("the writer syncs again", TIMEOUT, || Ok(self.last("synced")? > before)).map(drop)
    }

    /// The number in the last line that has this word.
    fn last(&self, word: &str) -> Result<u64> {
        let log = std::fs::read_to_string(&self.log)?;
        let number = log.lines().rev().find_map(|line| line.split_once(word)?.1.trim().parse().ok());

        number.with_context(|| format!("{} has no line with {word:?}", self.log.display()))
    }
}

pub fn survives_its_node(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let first = Writer::start(c)?;
    let volume = c.field("pvc data-ledger-0", ".spec.volumeName")?;
    check_reported_protections(c, &first.node)?;

    c.host("stop", &first.node)?;
    std::thread::sleep(AGENT_OUTAGE);
    first.wait_for_write(c).context("without its agent")?;

    c.host("start", &first.node)?;
    wait_until_healthy(c, &volume)?;

    let start = Instant::now();
    c.host("kill", &first.node)?;
    let second = Writer::wait(c, &first.node)?;
    measurements.add("node killed to a replicated volume written elsewhere", start.elapsed());

    let acknowledged = first.last("synced")?;
    let found = second.last("found")?;
    ensure!(found >= acknowledged, "{acknowledged} writes were acknowledged, but the replacement found {found}");

    c.host("start", &first.node)?;
    wait_until_healthy(c, &volume)?;

    remove(c)
}

/// Runs `work` beside a writer, none of whose writes may fail.
pub(super) fn write_during(c: &Cluster, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let writer = Writer::start(c)?;
    work()?;
    writer.wait_for_write(c)?;

    remove(c)
}

/// A host that refuses the flag, as a container does, serves volumes and says so on its Node.
fn check_reported_protections(c: &Cluster, node: &str) -> Result<()> {
    const FLAG: &str = "PR_SET_IO_FLUSHER";
    let is_refused = std::fs::read_to_string(c.dir().join(node).join("node/volume-process/log"))?.contains(FLAG);

    c.wait("the Node says whether the flag was refused", TIMEOUT, || {
        let storage = c.field(&format!("node {node}"), r".metadata.annotations.raftsman\.io/replicated-storage")?;
        Ok(storage.contains(FLAG) == is_refused)
    })
    .map(drop)
}

/// Deletes the writer and its claim, and checks that no node keeps anything of the volume.
fn remove(c: &Cluster) -> Result<()> {
    let volume = c.field("pvc data-ledger-0", ".spec.volumeName")?;

    c.k("delete statefulset ledger --cascade=foreground --timeout=60s")?;
    c.k("delete pvc data-ledger-0 --timeout=60s")?;
    c.wait("the volume is deleted", TIMEOUT, || Ok(!c.k("get pv -oname")?.contains(&volume)))?;

    for node in c.nodes() {
        for directory in ["node/replicated", "node/replicated-mounts"] {
            let left = std::fs::read_dir(c.dir().join(node).join(directory))?.count();
            ensure!(left == 0, "{node} has {left} entries left in {directory}");
        }
    }
    Ok(())
}

pub(super) fn wait_until_healthy(c: &Cluster, volume: &str) -> Result<()> {
    c.wait("the volume has three healthy copies", TIMEOUT, || is_healthy(c, volume)).map(drop)
}

pub(super) fn is_healthy(c: &Cluster, volume: &str) -> Result<bool> {
    let record = c.field(&format!("pv {volume}"), r".metadata.annotations.raftsman\.io/replication")?;

    Ok(record.contains(r#""state":"Healthy""#))
}
