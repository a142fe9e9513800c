//! Selects the cluster for commands about masters: a local one by `--name` or `--dir`, else the kubeconfig's.

use anyhow::ensure;
use clap::Args;
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use raftsman_config::is_dns_label;
use std::path::{Path, PathBuf};

/// Each local cluster has a directory here, named after it.
const LOCAL_ROOT: &str = "/var/lib/raftsman";

/// The flags that choose a cluster.
#[derive(Debug, Clone, Default, Args)]
pub struct ClusterChoice {
    /// Use this local cluster instead of the kubeconfig's
    #[arg(long = "name", id = "local-name", value_name = "NAME", help_heading = "Cluster")]
    name: Option<String>,
    /// State directory of the local cluster [default: /var/lib/raftsman/NAME]
    #[arg(long = "dir", id = "local-dir", value_name = "DIR", help_heading = "Cluster")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    target: Target,
}

impl From<Target> for ClusterChoice {
    fn from(target: Target) -> Self {
        Self { name: None, dir: None, target }
    }
}

impl ClusterChoice {
    /// The target flags, with the local cluster's kubeconfig if one was chosen.
    ///
    /// # Errors
    /// Fails if there is no such local cluster; there is no fallback.
    pub fn target(&self) -> anyhow::Result<Target> {
        let dir = match (&self.dir, &self.name) {
            (Some(dir), _) => dir.clone(),
            (None, Some(name)) => {
                ensure!(
                    is_dns_label(name),
                    "--name {name:?} is not a cluster name: use lower-case letters, digits and -"
                );
                Path::new(LOCAL_ROOT).join(name)
            }
            (None, None) => return Ok(self.target.clone()),
        };

        let kubeconfig = dir.join("admin.kubeconfig");
        // Let an unreadable file pass, so that the later error names the cause.
        ensure!(
            kubeconfig.try_exists().unwrap_or(true),
            "there is no local cluster in {}; --name and --dir choose one that `raftsman up` made",
            dir.display()
        );

        // Its kubeconfig has a context of the cluster's name: using that rejects a --dir that holds another cluster.
        let context = self.target.context.clone().or_else(|| self.name.clone());
        Ok(Target { kubeconfig: Some(kubeconfig), context, bypass_proxy: true, ..self.target.clone() })
    }

    /// Connects to the chosen cluster.
    ///
    /// # Errors
    /// Fails if there is no such cluster or its kubeconfig is unusable.
    pub async fn open(&self) -> anyhow::Result<Cluster> {
        Cluster::open(&self.target()?).await
    }
}

#[cfg(test)]
mod tests {
    use crate::Command;
    use clap::Parser;

    #[derive(Parser)]
    struct TestArgs {
        #[command(subcommand)]
        command: Command,
    }

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        choice: super::ClusterChoice,
    }

    #[tokio::test]
    async fn unknown_local_cluster_name_is_an_error_without_fallback() {
        let commands = [
            "members list",
            "members add m4 10.0.0.4",
            "members token list",
            "backup b",
            "upgrade",
            "encryption status",
        ];

        for command in commands {
            let line =
                TestArgs::try_parse_from(format!("raftsman {command} --name no-such-cluster").split(' ')).unwrap();
            let error = format!("{:#}", crate::run(line.command).await.unwrap_err());
            // Root is told that the cluster is missing, and other users that its kubeconfig is.
            assert!(error.contains("/var/lib/raftsman/no-such-cluster"), "{command}: {error}");
        }
    }

    #[test]
    fn a_local_cluster_overrides_the_kubeconfig() {
        let dir = tempfile::tempdir().unwrap();
        let kubeconfig = dir.path().join("admin.kubeconfig");
        std::fs::write(&kubeconfig, "").unwrap();
        let args = ["raftsman", "--kubeconfig", "/other", "--name", "two", "--dir", dir.path().to_str().unwrap()];
        let target = Flags::try_parse_from(args).unwrap().choice.target().unwrap();
        assert_eq!((target.kubeconfig, target.context.as_deref()), (Some(kubeconfig), Some("two")));
    }
}
