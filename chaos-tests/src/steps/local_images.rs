//! The images of a local cluster: unpacking on first use, loading from standard input, and the hints about `:latest`.

use crate::cluster::{Cluster, CommandOutput};
use crate::environment::busybox_archive;
use crate::measurements::Measurements;
use crate::steps::counter_pod::CounterPod;
use anyhow::{Context, Result, ensure};
use std::fs::{self, File};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Nothing listens on this port of a node.
const LATEST_IMAGE: &str = "127.0.0.1:1/web:latest";
const HINT: &str = "imagePullPolicy: IfNotPresent";

/// Runs on a cluster of its own, whose images have not been used.
pub fn load_and_first_use(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let prefix: String = c.name.chars().take(7).collect();
    let cluster = Cluster { name: format!("{prefix}-im"), ..c.clone() };

    // On failure the cluster is kept for its logs.
    let down = format!("down --name {}", cluster.name);
    let result = check_first_use(&cluster).and_then(|()| check_latest_from_stdin(&cluster));
    result.with_context(|| format!("`raftsman {down}` removes what is left"))?;
    cluster.raftsman(&down)?.ok().map(drop)
}

fn is_busybox_unpacked(c: &Cluster) -> Result<bool> {
    let layers = fs::read_dir(c.dir().join("images/layers"))?;
    Ok(layers.flatten().any(|layer| layer.path().join("usr/bin/busybox").exists()))
}

fn check_first_use(c: &Cluster) -> Result<()> {
    let archives = tempfile::tempdir()?;
    fs::copy(busybox_archive()?, archives.path().join("busybox.tar"))?;

    let up = format!("up --name {} --masters 1 --no-sample --image-dir {}", c.name, archives.path().display());
    c.raftsman(&format!("{up} --nodes 1"))?.ok()?;
    archives.close()?;
    c.host("restart", "n1")?;
    c.raftsman(&format!("{up} --nodes 2"))?.ok()?;

    let listed = c.raftsman("image ls")?.ok()?;
    ensure!(listed.contains("raftsman.local/busybox:1"), "busybox is not listed: {listed}");
    ensure!(!is_busybox_unpacked(c)?, "busybox was unpacked before its first use");

    CounterPod::start(c, "on-added-node", "n2")?;
    CounterPod::start(c, "on-restarted-node", "n1")?;
    ensure!(is_busybox_unpacked(c)?, "the unpacked layer of busybox was not found");
    Ok(())
}

fn check_latest_from_stdin(c: &Cluster) -> Result<()> {
    let load = |arguments: &str| -> Result<CommandOutput> {
        let mut command = c.raftsman_command(&format!("image load {arguments}"));
        Ok(CommandOutput::from_output(command.stdin(File::open(busybox_archive()?)?).output()?))
    };

    c.raftsman("image load -")?.expect_failure("standard input")?;
    load("- -")?.expect_failure("only once")?;
    for (tag, expects_hint) in [("web:1", false), (LATEST_IMAGE, true)] {
        let output = load(&format!("- --tag {tag}"))?;
        ensure!(output.code == 0 && output.stderr.contains(HINT) == expects_hint, "{tag}: {output:?}");
    }

    c.k(&format!("run default-policy --image={LATEST_IMAGE} -- sleep 1000"))?;
    c.wait("an Event with the hint", TIMEOUT, || Ok(c.k("get events")?.contains(HINT)))?;

    c.k(&format!("run hinted-policy --image={LATEST_IMAGE} --image-pull-policy=IfNotPresent -- sleep 1000"))?;
    c.k("wait --for=condition=Ready pod/hinted-policy --timeout=60s").map(drop)
}
