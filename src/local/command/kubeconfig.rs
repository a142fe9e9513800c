//! `raftsman kubeconfig`.

use crate::command::{ClusterFlags, cluster_dir};
use anyhow::Context;
use clap::Args;
use raftsman_client::kubeconfig::merged;
use serde_json::Value;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// `raftsman kubeconfig`.
#[derive(Debug, Args)]
pub struct KubeconfigOptions {
    #[command(flatten)]
    cluster_flags: ClusterFlags,
    /// Print only the path of the kubeconfig
    #[arg(long)]
    path: bool,
    /// Write the kubeconfig to this file instead (mode 0600)
    #[arg(long, value_name = "FILE")]
    raw: Option<PathBuf>,
    /// Merge the kubeconfig into ~/.kube/config instead, and make it the current context
    #[arg(long, conflicts_with_all = ["path", "raw"])]
    merge: bool,
}

pub fn run(options: &KubeconfigOptions) -> anyhow::Result<ExitCode> {
    let cluster = cluster_dir::read_existing(&options.cluster_flags.location_or_default()?)?;
    let file = cluster.kubeconfig();
    if options.path {
        raftsman_client::outln!("{}", file.display());
        return Ok(ExitCode::SUCCESS);
    }
    let text = std::fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    if options.merge {
        let home = std::env::var_os("HOME").map(PathBuf::from).context("--merge: HOME is not set")?;
        merge_into(&home.join(".kube/config"), &text)?;
        return Ok(ExitCode::SUCCESS);
    }
    match &options.raw {
        Some(target) => raftsman_pki::write_private(target, &text)?,
        None => raftsman_client::out!("{text}"),
    }
    Ok(ExitCode::SUCCESS)
}

/// Merges a kubeconfig into a file that may list other clusters.
fn merge_into(file: &Path, text: &str) -> anyhow::Result<()> {
    // Write through a symlink instead of replacing it.
    let file = std::fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
    let context = || file.display().to_string();
    let existing = match std::fs::read_to_string(&file) {
        Ok(existing) => serde_yaml::from_str(&existing).with_context(context)?,
        Err(error) if error.kind() == ErrorKind::NotFound => Value::Null,
        Err(error) => return Err(error).with_context(context),
    };
    let ours: Value = serde_yaml::from_str(text)?;
    let all = serde_yaml::to_string(&merged(existing, &ours))?;
    raftsman_pki::write_private(&file, &all)?;
    raftsman_client::outln!(
        "{}: the current context is {}",
        file.display(),
        ours["current-context"].as_str().unwrap_or_default()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_keeps_other_clusters() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(".kube/config");
        for name in ["one", "two"] {
            merge_into(&file, &format!("{{current-context: {name}, clusters: [{{name: {name}}}]}}")).unwrap();
        }
        let all: Value = serde_yaml::from_str(&std::fs::read_to_string(&file).unwrap()).unwrap();
        assert_eq!((all["clusters"].as_array().unwrap().len(), &all["current-context"]), (2, &Value::from("two")));
        std::fs::write(&file, "clusters: [").unwrap();
        assert!(merge_into(&file, "{}").is_err(), "an unparsable file is not overwritten");
    }
}
