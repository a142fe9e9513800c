//! Runs the examples in `docs/`.

use crate::cluster::{Cluster, CommandOutput};
use crate::measurements::Measurements;
use crate::steps::markdown::code_blocks;
use anyhow::{Context, Result, ensure};
use std::path::Path;
use std::process::{Command, Stdio};

/// Marks a block of commands that works on any cluster.
const TESTED_MARKER: &str = "<!-- tried end to end -->";
/// API groups that a plain cluster does not serve: configuration files, and kinds that are installed separately.
const SKIPPED_API_GROUPS: [&str; 4] =
    ["kubescheduler.config.k8s.io/", "gateway.networking.k8s.io/", "federation.raftsman.io/", "multicluster.x-k8s.io/"];

/// Every manifest passes a server-side dry run, and the marked commands succeed.
pub fn examples(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let mut manifests = 0;
    let mut commands = 0;
    for entry in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs")).context("docs")? {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != "md") {
            continue;
        }

        let text = std::fs::read_to_string(&path)?;
        let file_name = || path.display().to_string();
        for manifest in code_blocks(&text).filter(|block| block.language == "yaml").map(|block| block.code) {
            if manifest.contains("apiVersion: ") && !SKIPPED_API_GROUPS.iter().any(|group| manifest.contains(group)) {
                c.kubectl_with(&["apply", "--dry-run=server", "-f", "-"], manifest)?.ok().with_context(file_name)?;
                manifests += 1;
            }
        }

        for block in code_blocks(&text).filter(|block| block.preceding_line == TESTED_MARKER) {
            run_shell(c, block.code)?.ok().with_context(file_name)?;
            commands += 1;
        }
    }

    ensure!(manifests > 1 && commands > 2, "only {manifests} manifests and {commands} blocks of commands were found");

    c.k("delete clusterrolebinding me")?;
    c.k("-n kube-system delete serviceaccount me").map(drop)
}

fn run_shell(c: &Cluster, lines: &str) -> Result<CommandOutput> {
    let binary_dir = c.raftsman.parent().context("the binary's directory")?;
    let path = format!("{}:{}", binary_dir.display(), std::env::var("PATH").unwrap_or_default());
    let mut shell = Command::new("timeout");
    shell.args(["60", "bash", "-ec", lines]).env("PATH", path).env("KUBECONFIG", c.dir().join("admin.kubeconfig"));
    Ok(CommandOutput::from_output(shell.stdin(Stdio::null()).output().context("bash")?))
}
