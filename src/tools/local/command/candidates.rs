//! Shell completion for the names of local clusters and their hosts.

use crate::command::selection::ROOT;
use crate::command::{ClusterFlags, cluster_dir};
use clap::Arg;
use raftsman_cli::completion::CommandLine;
use std::path::Path;

/// The subcommands whose `--name` is completed.
const SUBCOMMANDS: [&str; 6] = ["up", "down", "status", "kubeconfig", "host", "image"];

/// The host or cluster names that complete `arg`; `None` for any other argument.
pub fn candidates(arg: &Arg, line: &CommandLine) -> Option<Vec<String>> {
    let subcommand = line.subcommands.first().filter(|subcommand| SUBCOMMANDS.contains(&subcommand.as_str()))?;
    match (arg.get_id().as_str(), arg.is_positional()) {
        ("name", false) => {
            Some(cluster_dir::list_in(Path::new(ROOT)).into_iter().map(|cluster| cluster.name).collect())
        }
        ("host", true) if subcommand == "host" => {
            let cluster = cluster_dir::read_existing(&line.flags::<ClusterFlags>()?.location().ok()?).ok()?;
            Some(cluster.hosts.into_iter().map(|host| host.name).collect())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::host::HostOptions;
    use crate::plan::{LocalCluster, choose_ranges};
    use clap::Args;

    #[test]
    fn completes_hosts_of_selected_cluster() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("web");
        let cluster = LocalCluster::plan("web", &dir, "c-1", choose_ranges(&[]).unwrap(), 1, 2).unwrap();
        cluster_dir::write(&cluster).unwrap();
        let root = clap::Command::new("x").subcommand(HostOptions::augment_args(clap::Command::new("host")));
        let flag = format!("--dir={}", dir.display());
        let line = CommandLine::parse(&root, &["x", "host", "kill", flag.as_str()].map(str::to_owned));
        let kill = root.find_subcommand("host").and_then(|host| host.find_subcommand("kill")).unwrap();
        let host = kill.get_positionals().next().unwrap();
        assert_eq!(candidates(host, &line).unwrap(), ["m1", "n1", "n2"]);
        assert_eq!(candidates(host, &CommandLine::default()), None);
    }
}
