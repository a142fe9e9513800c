//! The binary's commands, and the parser of its command line.

use super::process::VERSION;
use super::{any_cluster, api_only, envtest, master_process};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use raftsman_local::command as local;
use std::path::PathBuf;

/// Kubernetes in one binary, highly available from the inside.
#[derive(Parser)]
#[command(name = "raftsman", version = VERSION, about, after_help = raftsman_cli::kubectl::HELP)]
pub struct CommandLine {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand)]
pub enum Command {
    /// Run this host as a master, a node or both, according to its configuration.
    Serve {
        /// Host configuration file; with --join, the path to write it to [default: DATA_DIR/config.yaml]
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// On a master, keep the cluster level at or below N, so that a rollback to binaries of that level stays
        /// possible; same as `levelAtMost` in the configuration
        #[arg(long, value_name = "N", env = "RAFTSMAN_LEVEL_AT_MOST")]
        level_at_most: Option<u32>,
        #[command(flatten)]
        join: raftsman_cli::join::JoinOptions,
    },
    /// Run the master of a host with both roles (used internally by `serve`)
    #[command(name = master_process::COMMAND, hide = true)]
    ServeMaster {
        /// Host configuration file
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// As for `serve`
        #[arg(long, value_name = "N")]
        level_at_most: Option<u32>,
    },
    /// Keep pod and Service ranges off the default route until `serve` runs (used by raftsman-routes.service)
    #[command(hide = true)]
    BootRoutes {
        /// Host configuration file
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Install, change or upgrade a cluster over SSH, so that it matches a cluster file
    Deploy(raftsman_deploy::DeployOptions),
    /// Print the systemd unit for this binary (used by `deploy`)
    #[command(hide = true)]
    SystemdUnit,
    /// Test the network to other hosts (used by `deploy`)
    #[command(name = raftsman_network::survey::COMMAND, hide = true)]
    SurveyNetwork {
        /// The request, as JSON
        request: String,
    },
    /// Restore a backup as the first master of a new cluster, or restore the data of a claim
    Restore(raftsman_cli::backup::RestoreOptions),
    /// Rebuild the cluster from one surviving master after a permanent loss of quorum
    Recover(raftsman_cli::backup::RecoverOptions),
    /// Resume this host's frozen pods while no master is reachable
    Thaw(raftsman_cli::frozen::ThawOptions),
    /// Remove this host's pods, network state, data and keys from its machine
    Reset(raftsman_reset::ResetOptions),
    /// Start a local cluster, or restart the parts of it that are down
    Up(api_only::UpCommand),
    /// Print the variables that make controller-runtime's envtest use raftsman
    Envtest(envtest::EnvtestOptions),
    /// Stop a local cluster and remove all its state
    Down(local::down::DownOptions),
    /// Show masters and nodes; for a local cluster, also pods
    Status(any_cluster::StatusOptions),
    /// Print the admin kubeconfig
    Kubeconfig(local::kubeconfig::KubeconfigOptions),
    /// Stop, start, kill, disconnect, add or remove a host of a local cluster
    Host(local::host::HostOptions),
    /// Inject faults into a running cluster and check that an application survives
    Chaos(raftsman_chaos::command::ChaosOptions),
    /// Manage container images on all nodes
    Image(any_cluster::ImageOptions),
    /// Run a host's process (used internally by `up`)
    #[command(name = raftsman_local::host::LAUNCH, hide = true)]
    HostLaunch(raftsman_local::host::Launch),
    /// Run a local cluster until the container stops (the entrypoint of the container image)
    #[command(hide = true)]
    ContainerInit(local::up::UpOptions),
    #[command(flatten)]
    Client(Box<raftsman_cli::Command>),
    /// Serve Ingresses and HTTPRoutes, as a pod of the cluster
    Gateway(raftsman_gateway::Options),
    /// Benchmark the API server and the replicated store on this machine
    #[command(subcommand)]
    Bench(raftsman_bench::Command),
    /// Write the manual pages into a directory (used by packages)
    #[command(hide = true)]
    ManualPages {
        /// Output directory
        directory: PathBuf,
    },
}

/// The full command tree, with grouped help.
pub fn command_line() -> clap::Command {
    raftsman_cli::help::grouped(CommandLine::command())
}

/// Parses the command line. Like kubectl, accepts flags before the verb and explicit booleans such as `--force=false`.
pub fn parse(args: Vec<String>) -> Result<CommandLine, clap::Error> {
    let args = raftsman_cli::flags::move_leading_flags(args, &command_line());
    let lenient = raftsman_cli::flags::with_boolean_values(command_line());
    let parsed = lenient.try_get_matches_from(&args).and_then(|matches| CommandLine::from_arg_matches(&matches));

    parsed.map_err(|error| {
        // Prefer the plain parser's help and errors, which show flags in their usual form.
        let plain = command_line().try_get_matches_from(&args).err();
        let error = plain.filter(|plain| plain.kind() == error.kind()).unwrap_or(error);

        let verb = args.get(1).map_or("", String::as_str);
        raftsman_cli::help::with_suggestion(error, verb, &command_line())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_shows_each_command_once() {
        let help = command_line().render_help().to_string();
        for command in CommandLine::command().get_subcommands().filter(|command| !command.is_hide_set()) {
            let prefix = format!("  {} ", command.get_name());
            let lines = help.lines().filter(|line| line.starts_with(&prefix)).count();
            assert_eq!(lines, 1, "{}: {help}", command.get_name());
        }
        assert!(help.contains("--version") && help.contains("kubectl"), "{help}");
    }

    #[test]
    fn command_line_is_valid_and_accepts_kubectl_booleans() {
        raftsman_cli::flags::with_boolean_values(CommandLine::command()).debug_assert();
        for line in [
            "raftsman get pods --all-namespaces=true --no-headers=false -w=false",
            "raftsman delete pod a --ignore-not-found=true --wait=false --force=true",
            "raftsman apply -f a.yaml --server-side=true --force-conflicts=true",
            "raftsman exec -it web -- ls",
            "raftsman -n x --context=c get pods",
            "raftsman -n x create configmap m --from-literal=a=b",
            "raftsman get --raw /api",
            "raftsman up --masters 3 --no-sample",
            "raftsman status --name x",
        ] {
            let parsed = parse(line.split_whitespace().map(str::to_owned).collect());
            assert!(parsed.is_ok(), "{line}: {:?}", parsed.err().map(|error| error.to_string()));
        }
    }
}
