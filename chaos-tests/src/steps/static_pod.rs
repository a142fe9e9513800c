//! Static pods and their mirror pods.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::machine::init_pid;
use crate::steps::pod;
use anyhow::{Context, Result, ensure};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
const NODE: &str = "n2";
const MIRROR_POD: &str = "pod own-n2";

/// A static pod is created, updated and removed with its manifest file. Deleting its mirror pod does not affect it.
pub fn follows_its_file(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let manifests = c.dir().join(NODE).join("manifests");
    let config = c.dir().join(NODE).join("config.yaml");
    std::fs::create_dir_all(&manifests)?;
    let manifest = manifests.join("own.json");
    let write = |message: &str| std::fs::write(&manifest, pod("own", &format!("echo {message}; exec sleep 3600")));
    write("first")?;
    let before = std::fs::read_to_string(&config)?;
    std::fs::write(&config, format!("{before}staticPodPath: {}\n", manifests.display()))?;
    let result = c.host("restart", NODE).and_then(|()| wait_running(c, "first"));
    // The node has read its configuration. Restore it, so that the next start has no static pods.
    std::fs::write(&config, before)?;
    let process = result?;
    ensure!(
        c.field(MIRROR_POD, ".metadata.ownerReferences[0].name")? == NODE,
        "the mirror pod is not owned by its node"
    );
    ensure!(c.k("exec own-n2 -- hostname")?.trim() == "own-n2", "exec through the mirror pod");

    let mirror = c.field(MIRROR_POD, ".metadata.uid")?;
    c.k("delete pod own-n2 --wait=false")?;
    c.wait("the mirror pod is recreated", TIMEOUT, || Ok(c.field(MIRROR_POD, ".metadata.uid")? != mirror))?;
    ensure!(wait_running(c, "first")? == process, "deleting the mirror pod restarted the static pod");

    write("second")?;
    let (uid, _) = wait_running(c, "second")?;
    c.wait("the first static pod exits", TIMEOUT, || Ok(init_pid(&process.0).is_err()))?;

    std::fs::remove_file(&manifest)?;
    let gone = || Ok(c.k("get pod own-n2 --ignore-not-found")?.is_empty() && init_pid(&uid).is_err());
    c.wait("the static pod and its mirror pod are removed", TIMEOUT, gone).map(drop)
}

/// Waits until the mirror pod is running and its log is `message`. Returns the static pod's UID on the node, and its
/// PID.
fn wait_running(c: &Cluster, message: &str) -> Result<(String, u32)> {
    c.wait(&format!("the static pod logs {message}"), TIMEOUT, || {
        Ok(c.field(MIRROR_POD, ".status.phase")? == "Running" && c.k("logs own-n2")?.trim() == message)
    })?;
    let uid = c.k("get pod own-n2 -ojsonpath={.metadata.annotations.kubernetes\\.io/config\\.mirror}")?;
    let process = init_pid(&uid).context("the static pod's process")?;
    Ok((uid, process))
}
