//! The `raftsman` binary: parses the command line and dispatches. The logic of each command belongs in its own crate,
//! not here.

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use raftsman_config::{HostConfig, Role};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use tokio_util::sync::CancellationToken;

/// Thousands of objects of a few kilobytes are allocated on one thread and freed on another. With the C library's
/// allocator, that takes a sixth of a busy master's time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Kubernetes in one binary, highly available from the inside.
#[derive(Parser)]
#[command(name = "raftsman", version, about, after_help = raftsman_cli::kubectl::HELP)]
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
    /// Restore a backup as the first master of a new cluster
    Restore(raftsman_cli::backup::RestoreOptions),
    /// Rebuild the cluster from one surviving master after a permanent loss of quorum
    Recover(raftsman_cli::backup::RecoverOptions),
    /// Resume this host's frozen pods while no master is reachable
    Thaw(raftsman_cli::frozen::ThawOptions),
    #[command(flatten)]
    Local(raftsman_local::Command),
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
    // A pod's supervisor is a re-exec of this binary. It must be single-threaded, so dispatch before anything starts a
    // thread.
    let args: Vec<String> = std::env::args_os().map(|arg| arg.to_string_lossy().into_owned()).collect();
    if args.get(1).is_some_and(|arg| arg == raftsman_runtime::supervisor::COMMAND) {
        return ExitCode::from(u8::try_from(raftsman_runtime::supervisor::main(&args[2..])).unwrap_or(1));
    }
    raftsman_sys::disable_nss_modules();
    if args.get(1).is_some_and(|arg| arg == raftsman_network::resolver::COMMAND) {
        return run_resolver(&args[2..]);
    }
    raftsman_cli::completion::complete_if_requested(command_line, raftsman_local::candidates);
    if let Some(handover) = raftsman_cli::kubectl::KubectlDelegation::from_args(&args) {
        return match handover.run() {
            Ok(never) => match never {},
            Err(error) => report_error(&error),
        };
    }
    let command = match parse(args) {
        Ok(line) => line.command,
        Err(error) => error.exit(),
    };
    let result = match command {
        Command::Serve { config, level_at_most, join } => resolve_config_path(config, &join)
            .and_then(|path| load_host_config(&path))
            .and_then(|config| serve(HostConfig { level_at_most: level_at_most.or(config.level_at_most), ..config }))
            .map(|()| ExitCode::SUCCESS),
        Command::Restore(options) => block_on(restore(options)),
        Command::Recover(options) => block_on(recover(options)),
        Command::Thaw(options) => block_on(raftsman_cli::frozen::thaw(options)),
        Command::Local(command) => block_on(raftsman_local::run(command)),
        Command::Client(command) => block_on(raftsman_cli::run(*command)),
        Command::Gateway(options) => {
            init_logging();
            raftsman_runtime::delay_memory_purge();
            block_on(async { raftsman_gateway::run(options).await.map(|()| ExitCode::SUCCESS) })
        }
        Command::Bench(command) => bench(command),
        Command::ManualPages { directory } => {
            raftsman_cli::help::write_man_pages(CommandLine::command(), &directory).map(|()| ExitCode::SUCCESS)
        }
    };
    result.unwrap_or_else(|error| report_error(&error))
}

fn report_error(error: &anyhow::Error) -> ExitCode {
    eprintln!("error: {}", raftsman_client::output::format_error(error));
    ExitCode::FAILURE
}

/// Parses the command line. Like kubectl, accepts flags before the verb and explicit booleans such as `--force=false`.
fn parse(args: Vec<String>) -> Result<CommandLine, clap::Error> {
    let args = raftsman_cli::flags::move_leading_flags(args, &command_line());
    let lenient = raftsman_cli::flags::with_boolean_values(command_line());
    let parsed = lenient.try_get_matches_from(&args).and_then(|found| CommandLine::from_arg_matches(&found));
    parsed.map_err(|error| {
        // Prefer the plain parser's help and errors, which show flags in their usual form.
        let plain = command_line().try_get_matches_from(&args).err();
        let error = plain.filter(|plain| plain.kind() == error.kind()).unwrap_or(error);
        let verb = args.get(1).map_or("", String::as_str);
        raftsman_cli::help::with_suggestion(error, verb, &command_line())
    })
}

/// Returns the path of the host configuration. With `--join`, joins the cluster first.
fn resolve_config_path(config: Option<PathBuf>, join: &raftsman_cli::join::JoinOptions) -> anyhow::Result<PathBuf> {
    match (&join.join, config) {
        (Some(server), config) => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(raftsman_cli::join::prepare(join, server, config.as_deref()))
        }
        (None, Some(config)) => Ok(config),
        (None, None) => anyhow::bail!("specify --config FILE, or --join HOST:PORT --token TOKEN to join a cluster"),
    }
}

fn init_logging() {
    let filter = tracing_subscriber::EnvFilter::try_from_env("RAFTSMAN_LOG")
        .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new("info,openraft=error,boringtun=off"));
    let logger = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(std::io::stderr);
    // By default a failed write is reported with `eprintln!`, which panics when stderr is a file on a full disk.
    logger.log_internal_errors(false).init();
}

/// Runs the node's DNS resolver: a re-exec of this binary in its own cgroup, so that it outlives the agent.
fn run_resolver(args: &[String]) -> ExitCode {
    let [group, directory] = args else { return ExitCode::FAILURE };
    let init = || {
        init_logging();
        if let Err(error) = raftsman_runtime::enter_cgroup(group) {
            tracing::warn!(%error, "failed to move the resolver out of the agent's cgroup");
        }
    };
    match raftsman_network::resolver::main(Path::new(directory), init) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Runs the host's roles until SIGTERM or SIGINT.
fn serve(config: HostConfig) -> anyhow::Result<()> {
    init_logging();
    raftsman_cli::pki::check_host(&config);
    raftsman_sys::ensure_private_dir(&config.data_dir)
        .map_err(|error| anyhow::anyhow!("dataDir {}: {error}", config.data_dir.display()))?;
    install_tls()?;
    raftsman_runtime::delay_memory_purge();
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(run_roles(config))
}

fn load_host_config(path: &Path) -> anyhow::Result<HostConfig> {
    use anyhow::Context;
    let config: HostConfig = raftsman_cli::cluster::read_config_file(path)
        .with_context(|| format!("host configuration {}", path.display()))?;
    let problems = config.validate();
    anyhow::ensure!(problems.is_empty(), "{}: {}", path.display(), problems.join("; "));
    Ok(config)
}

async fn restore(options: raftsman_cli::backup::RestoreOptions) -> anyhow::Result<ExitCode> {
    options.extract_keys()?;
    if let Some(path) = &options.config {
        let config = load_host_config(path)?;
        let restored = raftsman_master::restore(&config, &mut options.open()?).await?;
        raftsman_client::outln!(
            "{} holds {} objects and continues from revision {} in epoch {}; start it, then start the other masters with empty data directories",
            config.name,
            restored.objects,
            restored.revision,
            restored.epoch
        );
    }
    Ok(ExitCode::SUCCESS)
}

async fn recover(options: raftsman_cli::backup::RecoverOptions) -> anyhow::Result<ExitCode> {
    let recovery = raftsman_master::Recovery::plan(&load_host_config(&options.config)?).await?;
    raftsman_client::out!("{}", recovery.describe());
    if options.yes {
        let done = recovery.execute().await?;
        raftsman_client::outln!("\nDone: start {}, then the others with empty data directories.", done.name);
    } else {
        recovery.close().await?;
        raftsman_client::outln!("\nNothing was changed; rerun with --yes to proceed.");
    }
    Ok(ExitCode::SUCCESS)
}

async fn run_roles(config: HostConfig) -> anyhow::Result<()> {
    let shutdown = CancellationToken::new();
    tokio::spawn(cancel_on_signal(shutdown.clone())?);
    let master = async {
        if config.has_role(Role::Master) {
            raftsman_master::run(config.clone(), shutdown.clone()).await?;
        }
        anyhow::Ok(())
    };
    let node = async {
        if config.has_role(Role::Node) {
            raftsman_node::Agent::run(config.clone(), shutdown.clone()).await?;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(master, node).map(drop)
}

fn cancel_on_signal(shutdown: CancellationToken) -> anyhow::Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut term = signal(SignalKind::terminate())?;
    let mut int = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = term.recv() => {}
            _ = int.recv() => {}
        }
        tracing::info!("stopping");
        shutdown.cancel();
    })
}

fn block_on(work: impl Future<Output = anyhow::Result<ExitCode>>) -> anyhow::Result<ExitCode> {
    install_tls()?;
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(work)
}

/// Runs on one thread because it shares the CPUs with the system under test. A store starts its own threads.
fn bench(command: raftsman_bench::Command) -> anyhow::Result<ExitCode> {
    install_tls()?;
    raftsman_runtime::delay_memory_purge();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(raftsman_bench::run(command))
}

fn install_tls() -> anyhow::Result<()> {
    let provider = rustls::crypto::ring::default_provider();
    anyhow::ensure!(provider.install_default().is_ok(), "a TLS provider is already installed");
    Ok(())
}

#[cfg(test)]
mod manual_tests;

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
