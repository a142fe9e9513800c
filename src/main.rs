//! The `raftsman` binary: parses the command line and dispatches. The logic of each command belongs in its own crate,
//! not here.
//!
//! The crates' entry points return boxed futures. An `async fn` is compiled in the crate that awaits it, so most of the
//! product would otherwise be compiled here, last and on one core.

mod program;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use program::process::{VERSION, block_on, install_tls, report_error, warn_if_heap_is_not_purged};
use program::{any_cluster, api_only, envtest, logging, master_process, recovery, serve};
use raftsman_client::connect::single_server_client;
use raftsman_local::command as local;
use std::path::PathBuf;
use std::process::ExitCode;

/// Thousands of objects of a few kilobytes are allocated on one thread and freed on another. With the C library's
/// allocator, that takes a sixth of a busy master's time. jemalloc's threads also share their partly used pages, which limits
/// fragmentation when threads come and go.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Kubernetes in one binary, highly available from the inside.
#[derive(Parser)]
#[command(name = "raftsman", version = VERSION, about, after_help = raftsman_cli::kubectl::HELP)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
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
    /// Restore a backup as the first master of a new cluster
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
fn command_line() -> clap::Command {
    raftsman_cli::help::grouped(CommandLine::command())
}

fn main() -> ExitCode {
    raftsman_util::version::init(VERSION);

    // A pod's supervisor is a re-exec of this binary. It must be single-threaded, so dispatch before anything starts a
    // thread.
    let args: Vec<String> = std::env::args_os().map(|arg| arg.to_string_lossy().into_owned()).collect();
    if args.get(1).is_some_and(|arg| arg == raftsman_runtime::supervisor::COMMAND) {
        // A supervisor has no logger yet, and works without this setting.
        let _ = raftsman_sys::purge_heap_on_free();
        return ExitCode::from(u8::try_from(raftsman_runtime::supervisor::main(&args[2..])).unwrap_or(1));
    }

    raftsman_sys::disable_nss_modules();
    if args.get(1).is_some_and(|arg| arg == raftsman_network::resolver::COMMAND) {
        return serve::run_resolver(&args[2..]);
    }

    if let Some(result) = envtest::run_if_linked(&args) {
        return result.unwrap_or_else(|error| report_error(&error));
    }

    raftsman_cli::completion::complete_if_requested(command_line, raftsman_local::candidates);
    if let Some(handover) = raftsman_cli::kubectl::KubectlDelegation::from_args(&args) {
        raftsman_sys::restore_transparent_huge_pages();
        return match handover.run() {
            Ok(never) => match never {},
            Err(error) => report_error(&error),
        };
    }

    let command = match parse(args) {
        Ok(line) => line.command,
        Err(error) => error.exit(),
    };

    if !matches!(
        command,
        Command::Serve { .. }
            | Command::ServeMaster { .. }
            | Command::Gateway(_)
            | Command::Bench(raftsman_bench::Command::Member { .. })
    ) {
        // Other commands start programs that would inherit the setting: editors and benchmark baselines.
        raftsman_sys::restore_transparent_huge_pages();
    }

    let result = match command {
        Command::Serve { config, level_at_most, join } => serve::run(config, level_at_most, &join),
        Command::ServeMaster { config, level_at_most } => serve::run_master(&config, level_at_most),
        Command::BootRoutes { config } => block_on(serve::add_boot_routes(&config)),
        Command::Deploy(options) => block_on(raftsman_deploy::run(&options)),
        Command::SurveyNetwork { request } => block_on(async {
            raftsman_client::output::write_verbatim(raftsman_network::survey::run(&request).await?.as_str());
            Ok(ExitCode::SUCCESS)
        }),
        Command::SystemdUnit => {
            raftsman_client::output::write_verbatim(raftsman_deploy::SYSTEMD_UNIT);
            Ok(ExitCode::SUCCESS)
        }
        Command::Restore(options) => block_on(recovery::restore(options)),
        Command::Recover(options) => block_on(recovery::recover(options)),
        Command::Thaw(options) => block_on(raftsman_cli::frozen::thaw(options)),
        Command::Reset(options) => block_on(raftsman_reset::run(&options)),
        Command::Up(options) => block_on(api_only::up(options)),
        Command::Envtest(options) => envtest::install(options),
        Command::Down(options) => block_on(local::down::run(&options)),
        Command::Status(options) => block_on(any_cluster::status(&options)),
        Command::Kubeconfig(options) => local::kubeconfig::run(&options),
        Command::Host(options) => block_on(local::host::run(&options)),
        Command::Chaos(options) => block_on(raftsman_chaos::command::run(&options)),
        Command::Image(options) => block_on(any_cluster::image(&options)),
        Command::HostLaunch(launch) => launch.run().map(|never| match never {}),
        Command::ContainerInit(options) => {
            block_on(raftsman_local::container::run(&options, std::env::args_os().skip(2).collect()))
        }
        Command::Client(command) => block_on(raftsman_cli::run(*command)),
        Command::Gateway(options) => {
            logging::init();
            warn_if_heap_is_not_purged(raftsman_sys::purge_heap_in_background());
            block_on(async { raftsman_gateway::run(options, single_server_client).await.map(|()| ExitCode::SUCCESS) })
        }
        Command::Bench(command) => bench(command),
        Command::ManualPages { directory } => {
            raftsman_cli::help::write_man_pages(CommandLine::command(), &directory).map(|()| ExitCode::SUCCESS)
        }
    };

    result.unwrap_or_else(|error| report_error(&error))
}

/// Parses the command line. Like kubectl, accepts flags before the verb and explicit booleans such as `--force=false`.
fn parse(args: Vec<String>) -> Result<CommandLine, clap::Error> {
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

/// Runs on one thread because it shares the CPUs with the system under test. A store starts its own threads.
fn bench(command: raftsman_bench::Command) -> anyhow::Result<ExitCode> {
    install_tls()?;
    raftsman_sys::purge_heap_in_background()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(raftsman_bench::run(command))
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
