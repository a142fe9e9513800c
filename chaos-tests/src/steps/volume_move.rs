//! `raftsman volume`: a claim moves under a pod that keeps writing, and its files pass through an archive.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use anyhow::{Context, Result, ensure};
use std::fs::File;
use std::time::Duration;

/// Appends numbers, and one more line while it terminates. That line is lost if the last pass comes too early.
const WRITER: &str = "echo started >> /data/log; trap 'sleep 1; echo stopped >> /data/log; exit' TERM; \
    while :; do echo $((++n)) >> /data/numbers; sleep 0.1; done";

const OBJECTS: &str = r#"
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: moved}
provisioner: local-path.raftsman.io
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: imported}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: mover}
spec:
  serviceName: mover
  selector: {matchLabels: {app: mover}}
  template:
    metadata: {labels: {app: mover}}
    spec:
      containers:
      - name: c
        image: IMAGE
        command: [sh, -c, "WRITER"]
        readinessProbe: {exec: {command: [test, -s, /data/numbers]}, periodSeconds: 1}
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
"#;

pub fn move_export_import(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.apply(&OBJECTS.replace("IMAGE", BUSYBOX).replace("WRITER", WRITER))?;
    c.k("rollout status statefulset/mover --timeout=60s")?;

    let source = c.field("pvc data-mover-0", ".spec.volumeName")?;
    let from = c.field("pod mover-0", ".spec.nodeName")?;
    let to = c.nodes().into_iter().find(|node| *node != from).context("no other node")?;

    c.raftsman(&format!("volume move data-mover-0 --class moved --node {to} --timeout 60s"))?.ok()?;
    c.wait("the pod continues its log on the new volume", Duration::from_secs(60), || {
        Ok(c.k("exec mover-0 -- cat /data/log")?.split_whitespace().eq(["started", "stopped", "started"]))
    })?;
    ensure!(c.field("pod mover-0", ".spec.nodeName")? == to, "the pod is not on {to}");

    let list = c.raftsman("volume list")?.ok()?;
    let is_moved = |line: &str| line.split_whitespace().eq(["data-mover-0", "moved", to, "64Mi", "Bound"]);
    ensure!(list.lines().any(is_moved), "{list}");
    c.wait("the old volume is deleted", Duration::from_secs(30), || Ok(!c.k("get pv")?.contains(&source)))?;

    c.k("delete statefulset mover --cascade=foreground --timeout=60s")?;
    copy_through_archive(c)?;

    c.k("delete pvc data-mover-0 imported --timeout=60s")?;
    c.k("delete storageclass moved")?;
    c.wait("the volumes are deleted", Duration::from_secs(30), || {
        let volumes = c.k("get pv")?;
        Ok(!volumes.contains("default/data-mover-0") && !volumes.contains("default/imported"))
    })
    .map(drop)
}

fn copy_through_archive(c: &Cluster) -> Result<()> {
    let export = |claim: &str| {
        let output = c.raftsman_command(&format!("volume export {claim}")).output()?;
        ensure!(output.status.success(), "export of {claim}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(output.stdout)
    };
    let is_imported = |archive: &[u8]| -> Result<bool> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), archive)?;
        Ok(c.raftsman_command("volume import imported").stdin(File::open(file.path())?).output()?.status.success())
    };

    let archive = export("data-mover-0")?;
    ensure!(!is_imported(&archive[..archive.len() - 1024])?, "a cut archive was imported");
    ensure!(is_imported(&archive)?, "the import failed");
    ensure!(!is_imported(&archive)?, "an import overwrote data");
    ensure!(export("imported")? == archive, "the imported files differ");

    Ok(())
}
