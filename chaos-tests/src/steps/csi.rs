//! CSI volumes: provisioning, attachment, expansion and raw block devices.
//!
//! The step itself plays the CSI sidecars (external-provisioner, -attacher, -resizer), following their protocol.

use crate::cluster::Cluster;
use crate::csi_driver::{CsiDriver, DRIVER_NAME};
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::concurrent::run_concurrently;
use anyhow::{Result, anyhow, ensure};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

fn driver_and_class() -> String {
    format!(
        r#"
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {{name: {DRIVER_NAME}}}
spec: {{attachRequired: true, podInfoOnMount: true, fsGroupPolicy: File}}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {{name: e2e}}
provisioner: {DRIVER_NAME}
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
"#
    )
}

fn claim(name: &str, mode: &str) -> String {
    format!(
        r#"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: {name}}}
spec: {{storageClassName: e2e, volumeMode: {mode}, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 16Mi}}}}}}
"#
    )
}

fn consumer_pod(name: &str, claim: &str, node: &str, volume_usage: &str) -> String {
    format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  terminationGracePeriodSeconds: 0
  nodeSelector: {{kubernetes.io/hostname: {node}}}
  containers: [{{name: c, image: "{BUSYBOX}", command: [sleep, "100000"], {volume_usage}}}]
  volumes: [{{name: d, persistentVolumeClaim: {{claimName: {claim}}}}}]
"#
    )
}

/// Acts as external-provisioner: creates the PersistentVolume once the claim is annotated with this driver.
fn provision(c: &Cluster, name: &str, mode: &str) -> Result<()> {
    let claim = format!("pvc {name}");
    let annotation = r".metadata.annotations.volume\.kubernetes\.io/storage-provisioner";
    c.wait("the claim is annotated with the provisioner", TIMEOUT, || Ok(c.field(&claim, annotation)? == DRIVER_NAME))?;

    let uid = c.field(&claim, ".metadata.uid")?;
    c.apply(&format!(
        r#"
apiVersion: v1
kind: PersistentVolume
metadata: {{name: e2e-{name}, annotations: {{pv.kubernetes.io/provisioned-by: {DRIVER_NAME}}}}}
spec:
  storageClassName: e2e
  volumeMode: {mode}
  accessModes: [ReadWriteOnce]
  capacity: {{storage: 16Mi}}
  persistentVolumeReclaimPolicy: Delete
  claimRef: {{kind: PersistentVolumeClaim, apiVersion: v1, namespace: default, name: {name}, uid: {uid}}}
  csi: {{driver: {DRIVER_NAME}, volumeHandle: e2e-{name}}}
"#
    ))?;
    Ok(())
}

/// Acts as external-attacher: marks the VolumeAttachment as attached.
fn attach(c: &Cluster, volume: &str, node: &str) -> Result<()> {
    let jsonpath =
        "jsonpath={range .items[*]}{.metadata.name}={.spec.source.persistentVolumeName}={.spec.nodeName};{end}";
    let list = || c.kubectl(&["get", "volumeattachments", "-o", jsonpath])?.ok();

    let suffix = format!("={volume}={node}");
    let name = c.wait_for(&format!("a VolumeAttachment exists for {volume} on {node}"), TIMEOUT, || {
        let all = list()?;
        let attachment = all.split(';').find_map(|item| item.strip_suffix(&suffix));
        attachment.map(str::to_owned).ok_or_else(|| anyhow!("there are only: {all}"))
    })?;

    let patch = r#"{"status":{"attached":true}}"#;
    c.k(&format!("patch volumeattachment {name} --subresource=status --type=merge -p {patch}")).map(drop)
}

fn wait_ready(c: &Cluster, pod: &str) -> Result<()> {
    c.k(&format!("wait --for=condition=Ready pod/{pod} --timeout=60s")).map(drop)
}

/// Checks that a volume's data follows its pod to another node, and that a block device is expanded while in use.
pub fn volumes(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let kubelets = c.nodes().map(|node| (node, c.dir().join(node).join("kubelet")));
    let driver = CsiDriver::start(&kubelets, c.dir().join("e2e-volumes"))?;
    c.apply(&driver_and_class())?;

    let is_registered = || -> Result<bool> {
        Ok(c.k("get csinodes -ojsonpath={.items[*].spec.drivers[*].name}")?.matches(DRIVER_NAME).count() == 3)
    };
    c.wait("the driver is registered on all nodes", TIMEOUT, is_registered)?;

    run_concurrently(c, &[move_file_system, expand_block_device])?;

    c.k("delete pod e2esecond e2ethird --timeout=60s")?;
    c.k("delete pvc e2efiles e2edisk --timeout=30s")?;
    let all_released =
        || -> Result<bool> { Ok(c.k("get pv -ojsonpath={.items[*].status.phase}")?.matches("Released").count() == 2) };
    c.wait("the volumes are released", TIMEOUT, all_released)?;

    c.k("delete pv e2e-e2efiles e2e-e2edisk --timeout=30s")?;
    c.wait("nothing is attached", TIMEOUT, || Ok(c.k("get volumeattachments -oname")?.is_empty()))?;

    c.k("delete storageclass e2e")?;
    c.k(&format!("delete csidriver {DRIVER_NAME}"))?;
    drop(driver);
    c.wait("the driver is unregistered", TIMEOUT, || Ok(!c.k("get csinodes -oyaml")?.contains(DRIVER_NAME)))?;

    let mountinfo = std::fs::read_to_string("/proc/self/mountinfo")?;
    // Other clusters on this machine may have volumes.
    let own = format!(" {}/", c.dir().display());
    let mut mounts = mountinfo.lines().filter(|line| line.contains(&own));
    ensure!(
        !mounts.any(|line| line.contains("kubernetes.io~csi") || line.contains("volumeDevices")),
        "a volume is still mounted"
    );
    Ok(())
}

/// Writes to a volume on n1 and reads it on n2.
fn move_file_system(c: &Cluster) -> Result<()> {
    let mounts = "volumeMounts: [{name: d, mountPath: /data}]";
    c.apply(
        &[claim("e2efiles", "Filesystem"), "---".to_owned(), consumer_pod("e2efirst", "e2efiles", "n1", mounts)]
            .concat(),
    )?;

    provision(c, "e2efiles", "Filesystem")?;
    attach(c, "e2e-e2efiles", "n1")?;
    wait_ready(c, "e2efirst")?;
    c.kubectl(&["exec", "e2efirst", "--", "sh", "-c", "echo kept > /data/file"])?.ok()?;

    // The volume survives an agent restart and the deletion of its pod.
    c.kill_process("n1")?;
    c.host("start", "n1")?;
    let used = r#"kubelet_volume_stats_used_bytes{namespace="default",persistentvolumeclaim="e2efiles"} 1048576"#;
    c.wait("the node reports the driver's statistics", TIMEOUT, || {
        Ok(c.k("get --raw /api/v1/nodes/n1/proxy/metrics")?.lines().any(|line| line == used))
    })?;

    c.k("delete pod e2efirst --timeout=60s")?;
    c.apply(&consumer_pod("e2esecond", "e2efiles", "n2", mounts))?;
    attach(c, "e2e-e2efiles", "n2")?;
    wait_ready(c, "e2esecond")?;
    ensure!(c.k("exec e2esecond -- cat /data/file")?.trim() == "kept", "the data is missing on the second node");
    Ok(())
}

/// Expands a block device that is in use on n3.
fn expand_block_device(c: &Cluster) -> Result<()> {
    let devices = "volumeDevices: [{name: d, devicePath: /dev/disk}], securityContext: {runAsUser: 0}";
    c.apply(
        &[claim("e2edisk", "Block"), "---".to_owned(), consumer_pod("e2ethird", "e2edisk", "n3", devices)].concat(),
    )?;

    provision(c, "e2edisk", "Block")?;
    attach(c, "e2e-e2edisk", "n3")?;
    wait_ready(c, "e2ethird")?;

    let size = "wc -c < /dev/disk";
    let has_size = |bytes: &str| -> Result<bool> {
        Ok(c.kubectl(&["exec", "e2ethird", "--", "sh", "-c", size])?.ok()?.trim() == bytes)
    };
    ensure!(has_size("16777216")?, "the device has the wrong size");

    c.k(r#"patch pvc e2edisk -p {"spec":{"resources":{"requests":{"storage":"32Mi"}}}}"#)?;
    // Act as external-resizer: the volume has been expanded, and node expansion is pending.
    c.k(r#"patch pv e2e-e2edisk -p {"spec":{"capacity":{"storage":"32Mi"}}}"#)?;
    let pending = r#"{"status":{"allocatedResourceStatuses":{"storage":"NodeResizePending"}}}"#;
    c.k(&format!("patch pvc e2edisk --subresource=status --type=merge -p {pending}"))?;

    let is_expanded = || -> Result<bool> {
        Ok(c.field("pvc e2edisk", ".status.capacity.storage")? == "32Mi" && has_size("33554432")?)
    };
    c.wait("the device is expanded", TIMEOUT, is_expanded)?;
    Ok(())
}
