//! The flags of `raftsman up`.

use crate::command::ClusterFlags;
use clap::Args;
use raftsman_cli::check::UpgradeGate;
use raftsman_config::{BackendName, GatewayClasses};
use std::path::{Path, PathBuf};

/// Size, location and contents of the cluster.
#[derive(Debug, Args)]
pub struct UpOptions {
    #[command(flatten)]
    pub(crate) cluster_flags: ClusterFlags,
    /// Number of masters, which must be odd; additional masters join a running cluster [default: 3, or the current
    /// number]
    #[arg(long, value_name = "N")]
    pub(super) masters: Option<u8>,
    /// Make the last master a tiebreaker, which votes and stores but by preference neither leads nor serves; only for a
    /// new cluster
    #[arg(long, conflicts_with = "restore")]
    pub(super) tiebreaker: bool,
    /// Make the masters nodes too, in addition to --nodes; only for a new cluster, and not for masters that join later
    #[arg(long, conflicts_with = "restore")]
    pub(super) both_roles: bool,
    /// Number of nodes [default: 3, or the current number]
    #[arg(long, value_name = "N")]
    pub(super) nodes: Option<u8>,
    /// Number of additional simulated nodes, for capacity planning; their pods are only reported as running, so
    /// thousands are possible
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=100_000))]
    pub(super) simulated_nodes: Option<u32>,
    /// Give hosts, pods and Services both IPv4 and IPv6 addresses; only for a new cluster
    #[arg(long)]
    pub(super) dual_stack: bool,
    /// Start a federation of N clusters: the hub NAME, and the members NAME-2 to NAME-N
    #[arg(long, value_name = "N", conflicts_with = "restore", value_parser = clap::value_parser!(u8).range(2..=16))]
    pub(super) federation: Option<u8>,
    /// Pod network backend: host-gw, vxlan, wireguard or tunnel; a running cluster is migrated [default: host-gw, or
    /// the current backend]
    #[arg(long, value_name = "NAME")]
    pub(super) backend: Option<BackendName>,
    /// Install the gateway, which serves Ingresses and the Gateway API; with `--gateway=nginx` also the class nginx
    #[arg(long, value_name = "CLASS", num_args = 0..=1, default_missing_value = "default")]
    pub(super) gateway: Option<GatewayClasses>,
    /// Load these image archives
    #[arg(long = "image", value_name = "FILE")]
    pub(super) images: Vec<PathBuf>,
    /// Directory of the archives built by scripts/images.sh [default: ~/.cache/raftsman/images, then
    /// /usr/share/raftsman/images]
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_IMAGES")]
    pub(super) image_dir: Option<PathBuf>,
    /// Registry mirrors, credentials and certificates for all nodes, in the format of k3s' `registries.yaml`. Running
    /// nodes apply them when they restart
    #[arg(long, value_name = "FILE")]
    pub(super) registries: Option<PathBuf>,
    /// Create the cluster from this backup; the cluster must not exist yet
    #[arg(long, value_name = "FILE", conflicts_with = "dual_stack")]
    pub(super) restore: Option<PathBuf>,
    #[command(flatten)]
    pub(super) passphrase: raftsman_cli::backup::PassphraseOptions,
    /// Deploy the sample, even to an existing or restored cluster; a new cluster gets it by default
    #[arg(long, conflicts_with = "no_sample")]
    pub(super) sample: bool,
    /// Do not deploy the sample
    #[arg(long)]
    pub(super) no_sample: bool,
    /// Restart the hosts that run another binary than this one, one at a time; pods keep running. Stops first if
    /// `raftsman check --upgrade` has a finding
    #[arg(long)]
    pub(super) upgrade: bool,
    #[command(flatten)]
    pub(super) gate: UpgradeGate,
    /// Fail if the cluster is not ready after this many seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 180)]
    pub(super) timeout: u64,
}

impl UpOptions {
    pub fn dir(&self) -> Option<&Path> {
        self.cluster_flags.given_dir()
    }

    pub fn simulated_nodes(&self) -> u32 {
        self.simulated_nodes.unwrap_or(0)
    }

    /// Whether to deploy the sample. `by_default` applies if neither flag is given.
    pub(super) fn wants_sample(&self, by_default: bool) -> bool {
        self.sample || (by_default && !self.no_sample)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, clap::Parser)]
    struct Cli {
        #[command(flatten)]
        options: UpOptions,
    }

    #[test]
    fn gateway_takes_an_optional_class() {
        let parse = |flags: &[&str]| <Cli as clap::Parser>::try_parse_from(flags).map(|cli| cli.options.gateway).ok();
        assert_eq!(parse(&["up"]), Some(None));
        assert_eq!(parse(&["up", "--gateway", "--no-sample"]), Some(Some(GatewayClasses::Default)));
        assert_eq!(parse(&["up", "--gateway=nginx"]), Some(Some(GatewayClasses::Nginx)));
        assert_eq!(parse(&["up", "--gateway=traefik"]), None);
    }

    #[test]
    fn sample_is_redeployed_only_on_request() {
        for (flags, new, deployed) in
            [(&["up"][..], true, false), (&["up", "--no-sample"], false, false), (&["up", "--sample"], true, true)]
        {
            let options = <Cli as clap::Parser>::try_parse_from(flags).unwrap().options;
            assert_eq!((options.wants_sample(true), options.wants_sample(false)), (new, deployed), "{flags:?}");
        }
    }
}
