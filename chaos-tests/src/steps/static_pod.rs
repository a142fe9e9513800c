//! A pod that a node runs from a file of its own, and the mirror that shows it in the API.

use crate::cluster::Cluster;
use crate::figures::Figures;
use crate::steps::machine::first_process;
use crate::steps::pod;
use anyhow::{Context, Result, ensure};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);
const NODE: &str = "n2";
const MIRROR: &str = "pod own-n2";

/// It comes, changes and goes with its file; deleting its mirror does nothing to it.
pub fn follows_its_file(c: &Cluster, _: &mut Figures) -> Result<()> {
    let (manifests, config) = (c.dir().join(NODE).join("manifests"), c.dir().join(NODE).join("config.yaml"));
    std::fs::create_dir_all(&manifests)?;
    let manifest = manifests.join("own.json");
    let write = |word: &str| std::fs::write(&manifest, pod("own", &format!("echo {word}; exec sleep 3600")));
    write("first")?;
    let before = std::fs::read_to_string(&config)?;
    std::fs::write(&config, format!("{before}staticPodPath: {}\n", manifests.display()))?;
    let shown = c.host("restart", NODE).and_then(|()| runs(c, "first"));
    // The node has read its configuration; whoever starts next has no such pods.
    std::fs::write(&config, before)?;
    let process = shown?;
    ensure!(c.field(MIRROR, ".metadata.ownerReferences[0].name")? == NODE, "the mirror is not its node's");
    ensure!(c.k("exec own-n2 -- hostname")?.trim() == "own-n2", "exec by the mirror");

    let mirror = c.field(MIRROR, ".metadata.uid")?;
    c.k("delete pod own-n2 --wait=false")?;
    c.wait("another mirror", PATIENCE, || Ok(c.field(MIRROR, ".metadata.uid")? != mirror))?;
    ensure!(runs(c, "first")? == process, "the pod went with its mirror");

    write("second")?;
    let (uid, _) = runs(c, "second")?;
    c.wait("the first one ends", PATIENCE, || Ok(first_process(&process.0).is_err()))?;

    std::fs::remove_file(&manifest)?;
    let gone = || Ok(c.k("get pod own-n2 --ignore-not-found")?.is_empty() && first_process(&uid).is_err());
    c.wait("the pod and its mirror go", PATIENCE, gone).map(drop)
}

/// Waits until the mirror is ready and its log is this word. Gives the uid by which the node knows the pod, and its process.
fn runs(c: &Cluster, word: &str) -> Result<(String, u32)> {
    c.wait(&format!("the static pod says {word}"), PATIENCE, || {
        Ok(c.field(MIRROR, ".status.phase")? == "Running" && c.k("logs own-n2")?.trim() == word)
    })?;
    let uid = c.k("get pod own-n2 -ojsonpath={.metadata.annotations.kubernetes\\.io/config\\.mirror}")?;
    let process = first_process(&uid).context("the static pod's process")?;
    Ok((uid, process))
}
