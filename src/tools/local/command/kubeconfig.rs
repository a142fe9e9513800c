//! `raftsman kubeconfig`.

use crate::command::{ClusterFlags, cluster_dir};
use anyhow::Context;
use clap::Args;
use raftsman_client::kubeconfig::merged;
use serde_json::{Value, json};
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
    /// Use this URL as the only server, such as the published port of a container
    #[arg(long, value_name = "URL", conflicts_with = "path", value_parser = parse_server)]
    server: Option<String>,
}

pub fn run(options: &KubeconfigOptions) -> anyhow::Result<ExitCode> {
    let cluster = cluster_dir::read_existing(&options.cluster_flags.location_or_default()?)?;
    let file = cluster.kubeconfig();
    if options.path {
        raftsman_client::outln!("{}", file.display());
        return Ok(ExitCode::SUCCESS);
    }

    let mut text = std::fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    if let Some(server) = &options.server {
        text = with_server(&text, &cluster.name, server).with_context(|| file.display().to_string())?;
    }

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

fn parse_server(url: &str) -> anyhow::Result<String> {
    let is_https = url.parse::<http::Uri>().is_ok_and(|uri| uri.scheme_str() == Some("https"));
    anyhow::ensure!(is_https, "expected a URL such as https://127.0.0.1:6443");
    Ok(url.to_owned())
}

/// The admin kubeconfig for a client that can reach `server`, but not the masters' own addresses.
fn with_server(text: &str, name: &str, server: &str) -> anyhow::Result<String> {
    let admin: Value = serde_yaml::from_str(text)?;
    let entry_in = |list: &str| {
        let mut entries = admin[list].as_array().into_iter().flatten();
        entries.find(|entry| entry["name"] == name).with_context(|| format!("{list} has no entry {name:?}"))
    };
    let ca = &entry_in("clusters")?["cluster"]["certificate-authority-data"];
    let context = entry_in("contexts")?;

    // Every master's certificate has the name localhost, whatever the server is called outside.
    let cluster = json!({"server": server, "tls-server-name": "localhost", "certificate-authority-data": ca});
    Ok(serde_yaml::to_string(&json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": name,
        "clusters": [{"name": name, "cluster": cluster}],
        "contexts": [context],
        "users": admin["users"],
    }))?)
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
    fn server_replaces_every_address_of_the_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let ranges = crate::plan::choose_ranges(&[]).unwrap();
        let cluster = crate::plan::LocalCluster::plan("web", dir.path(), "c-1", ranges, 3, 0).unwrap();
        cluster_dir::write(&cluster).unwrap();

        let admin = std::fs::read_to_string(cluster.kubeconfig()).unwrap();
        let outside = with_server(&admin, "web", "https://docker:7443").unwrap();

        assert!(outside.contains("server: https://docker:7443"));
        assert!(!outside.contains("10.89.") && !outside.contains("web-m1"));
        assert!(parse_server("docker:7443").is_err());
    }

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
