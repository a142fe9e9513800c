//! `raftsman volume`: a claim moves under a pod that keeps writing, and its files pass through an archive.

use crate::cluster::Cluster;
use crate::csi_driver::{CsiDriver, DRIVER_NAME};
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use anyhow::{Context, Result, ensure};
use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

/// Appends numbers, and one more line while it terminates. That line is lost if the last pass comes too early.
const WRITER: &str = "echo started >> /data/log; trap 'sleep 1; echo stopped >> /data/log; exit' TERM; \
    while :; do echo $((++n)) >> /data/numbers; sleep 0.1; done";

const OBJECTS: &str = r#"
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: DRIVER}
spec: {attachRequired: true}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: moved}
spec:
  storageClassName: moved
  accessModes: [ReadWriteOnce]
  capacity: {storage: 64Mi}
  csi: {driver: DRIVER, volumeHandle: moved}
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

const TIMEOUT: Duration = Duration::from_secs(60);

/// Acts as external-attacher.
fn attach_volumes(c: &Cluster) -> Result<()> {
    let pending = c.k("get volumeattachments -ojsonpath={.items[?(@.status.attached==false)].metadata.name}")?;
    for name in pending.split_whitespace() {
        c.k(&format!(
            r#"patch volumeattachment {name} --subresource=status --type=merge -p {{"status":{{"attached":true}}}}"#
        ))?;
    }
    Ok(())
}

/// Moves the claim, and waits until its pod has started for the `run`th time, with all that it wrote before.
fn move_claim(c: &Cluster, destination: &str, run: usize) -> Result<()> {
    let line = format!("volume move data-mover-0 {destination} --timeout 60s");
    let mut command = c.raftsman_command(&line).stdout(Stdio::null()).spawn()?;

    let has_ended = c.wait(&line, 3 * TIMEOUT, || {
        attach_volumes(c)?;
        Ok(command.try_wait()?.is_some())
    });
    // It is still running only after a timeout.
    let _ = command.kill();
    let status = command.wait()?;
    has_ended?;
    ensure!(status.success(), "{line}: {status}");

    let expected = vec!["started"; run].join("\nstopped\n");
    c.wait("the pod continues its log on the new volume", TIMEOUT, || {
        attach_volumes(c)?;
        Ok(c.k("exec mover-0 -- cat /data/log")?.trim() == expected)
    })
    .map(drop)
}

/// The claim goes from `local-path` to a CSI volume, and back to `local-path` on another node.
pub fn move_export_import(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let kubelets = c.nodes().map(|node| (node, c.dir().join(node).join("kubelet")));
    let driver = CsiDriver::start(&kubelets, c.dir().join("moved-volumes"))?;
    c.apply(&OBJECTS.replace("IMAGE", BUSYBOX).replace("WRITER", WRITER).replace("DRIVER", DRIVER_NAME))?;
    c.k("rollout status statefulset/mover --timeout=60s")?;

    let source = c.field("pvc data-mover-0", ".spec.volumeName")?;
    move_claim(c, "--class moved", 2)?;
    c.wait("the old volume is deleted", TIMEOUT, || Ok(!c.k("get pv")?.contains(&source)))?;

    let from = c.field("pod mover-0", ".spec.nodeName")?;
    let to = c.nodes().into_iter().find(|node| *node != from).context("no other node")?;
    move_claim(c, &format!("--class local-path --node {to}"), 3)?;

    let list = c.raftsman("volume list")?.ok()?;
    let is_moved = |line: &str| line.split_whitespace().eq(["data-mover-0", "local-path", to, "64Mi", "Bound"]);
    ensure!(list.lines().any(is_moved), "{list}");

    c.k("delete statefulset mover --cascade=foreground --timeout=60s")?;
    copy_through_archive(c)?;

    // The last volume has inherited the policy Retain from the CSI volume.
    let volume = c.field("pvc data-mover-0", ".spec.volumeName")?;
    c.k(&format!(r#"patch pv {volume} -p {{"spec":{{"persistentVolumeReclaimPolicy":"Delete"}}}}"#))?;
    c.k("delete pvc data-mover-0 imported --timeout=60s")?;
    c.wait("nothing is attached", TIMEOUT, || Ok(c.k("get volumeattachments -oname")?.is_empty()))?;
    c.k(&format!("delete pv/moved csidriver/{DRIVER_NAME} --timeout=60s"))?;
    drop(driver);

    c.wait("the volumes and the driver are gone", TIMEOUT, || {
        let objects = c.k("get pv,csinodes -oyaml")?;
        Ok(["name: data-mover-0", "name: imported", DRIVER_NAME].iter().all(|name| !objects.contains(name)))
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
