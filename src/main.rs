//! The one binary: parses the command line and dispatches. Nothing else may live here: what a command does belongs to its room.

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use raftsman_api::config::{HostConfig, Role};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use tokio_util::sync::CancellationToken;

/// Objects of a few kilobytes come and go by the thousand, made on one thread and dropped on another: with the C library's own
/// allocator that is a sixth of a busy master's time.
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
    /// Be a host of a cluster: master, node or both, as its configuration says.
    Serve {
        /// The host's configuration; with --join: where it is written [default: DATA_DIR/config.yaml]
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// As a master, keep the cluster's level at N or below, so that programs of that level may come back; as
        /// `levelAtMost` in the configuration
        #[arg(long, value_name = "N", env = "RAFTSMAN_LEVEL_AT_MOST")]
        level_at_most: Option<u32>,
        #[command(flatten)]
        join: raftsman_cli::join::JoinOptions,
    },
    /// Make the first master of a new cluster out of a backup
    Restore(raftsman_cli::backup::RestoreOptions),
    /// Make a cluster out of one surviving master, when a quorum is lost for good
    Recover(raftsman_cli::backup::RecoverOptions),
    /// Let this host's frozen pods run again while no master can be reached
    Thaw(raftsman_cli::frozen::ThawOptions),
    #[command(flatten)]
    Local(raftsman_local::Command),
    #[command(flatten)]
    Client(Box<raftsman_cli::Command>),
    /// Serve Ingresses and HTTPRoutes, as a pod of the cluster
    Gateway(raftsman_proxy::Options),
    /// Measure the API and the replicated store on this machine
    #[command(subcommand)]
    Bench(raftsman_bench::Command),
    /// Write the manual pages into a directory (used by packages)
    #[command(hide = true)]
    ManualPages {
        /// The directory
        directory: PathBuf,
    },
}

/// Everything that can be typed.
fn command_line() -> clap::Command {
    raftsman_cli::help::grouped(CommandLine::command())
}

fn main() -> ExitCode {
    // A pod's supervisor is this binary again: single-threaded, so before anything starts a thread.
    let args: Vec<String> = std::env::args_os().map(|arg| arg.to_string_lossy().into_owned()).collect();
    if args.get(1).is_some_and(|arg| arg == raftsman_runtime::supervisor::COMMAND) {
        return ExitCode::from(u8::try_from(raftsman_runtime::supervisor::main(&args[2..])).unwrap_or(1));
    }
    raftsman_runtime::resolve_without_modules();
    if args.get(1).is_some_and(|arg| arg == raftsman_network::resolver::COMMAND) {
        return resolve_names(&args[2..]);
    }
    raftsman_cli::completion::answer(command_line, raftsman_local::candidates);
    if let Some(handover) = raftsman_cli::kubectl::Handover::of(&args) {
        return match handover.run() {
            Ok(never) => match never {},
            Err(error) => failed(&error),
        };
    }
    let command = match parse(args) {
        Ok(line) => line.command,
        Err(error) => error.exit(),
    };
    let result = match command {
        Command::Serve { config, level_at_most, join } => configuration(config, &join)
            .and_then(|path| host_config(&path))
            .and_then(|config| serve(HostConfig { level_at_most: level_at_most.or(config.level_at_most), ..config }))
            .map(|()| ExitCode::SUCCESS),
        Command::Restore(options) => block_on(restore(options)),
        Command::Recover(options) => block_on(recover(options)),
        Command::Thaw(options) => block_on(raftsman_cli::frozen::thaw(options)),
        Command::Local(command) => block_on(raftsman_local::run(command)),
        Command::Client(command) => block_on(raftsman_cli::run(*command)),
        Command::Gateway(options) => {
            log();
            raftsman_runtime::keep_freed_memory();
            block_on(async { raftsman_proxy::run(options).await.map(|()| ExitCode::SUCCESS) })
        }
        Command::Bench(command) => bench(command),
        Command::ManualPages { directory } => {
            raftsman_cli::help::write_pages(CommandLine::command(), &directory).map(|()| ExitCode::SUCCESS)
        }
    };
    result.unwrap_or_else(|error| failed(&error))
}

fn failed(error: &anyhow::Error) -> ExitCode {
    eprintln!("error: {}", raftsman_cli::output::whole(error));
    ExitCode::FAILURE
}

/// Reads the command line, with flags before the verb and with booleans, `--force=false`, as kubectl takes them.
fn parse(args: Vec<String>) -> Result<CommandLine, clap::Error> {
    let words = raftsman_cli::flags::verb_first(args, &command_line());
    let lenient = raftsman_cli::flags::with_booleans(command_line());
    let read = lenient.try_get_matches_from(&words).and_then(|found| CommandLine::from_arg_matches(&found));
    read.map_err(|error| {
        // Help and errors show the flags as they are written most of the time.
        let plain = command_line().try_get_matches_from(&words).err();
        let error = plain.filter(|plain| plain.kind() == error.kind()).unwrap_or(error);
        let verb = words.get(1).map_or("", String::as_str);
        raftsman_cli::help::suggesting(error, verb, &command_line())
    })
}

/// The file that a host is to serve by; a host that is to join does so first.
fn configuration(config: Option<PathBuf>, join: &raftsman_cli::join::JoinOptions) -> anyhow::Result<PathBuf> {
    match (&join.join, config) {
        (Some(server), config) => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(raftsman_cli::join::prepare(join, server, config.as_deref()))
        }
        (None, Some(config)) => Ok(config),
        (None, None) => anyhow::bail!("say --config FILE; or --join HOST:PORT --token TOKEN, to join a cluster"),
    }
}

fn log() {
    let filter = tracing_subscriber::EnvFilter::try_from_env("RAFTSMAN_LOG")
        .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new("info,openraft=error,boringtun=off"));
    tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(std::io::stderr).init();
}

/// The node's resolver: this binary again, in its own control group, so that it outlives the agent.
fn resolve_names(args: &[String]) -> ExitCode {
    let [group, directory] = args else { return ExitCode::FAILURE };
    let begin = || {
        log();
        if let Err(error) = raftsman_runtime::enter_group(group) {
            tracing::warn!(%error, "the resolver stays in the agent's control group");
        }
    };
    match raftsman_network::resolver::main(Path::new(directory), begin) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Runs the host's roles until TERM or INT.
fn serve(config: HostConfig) -> anyhow::Result<()> {
    log();
    raftsman_cli::pki::check_host(&config);
    raftsman_runtime::private_directory(&config.data_dir)
        .map_err(|error| anyhow::anyhow!("dataDir {}: {error}", config.data_dir.display()))?;
    install_tls()?;
    raftsman_runtime::keep_freed_memory();
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(roles(config))
}

fn host_config(path: &Path) -> anyhow::Result<HostConfig> {
    use anyhow::Context;
    let config: HostConfig =
        raftsman_cli::cluster::configuration(path).with_context(|| format!("host configuration {}", path.display()))?;
    let problems = config.problems();
    anyhow::ensure!(problems.is_empty(), "{}: {}", path.display(), problems.join("; "));
    Ok(config)
}

async fn restore(options: raftsman_cli::backup::RestoreOptions) -> anyhow::Result<ExitCode> {
    options.extract_keys()?;
    if let Some(path) = &options.config {
        let config = host_config(path)?;
        let restored = raftsman_master::restore(&config, &mut options.open()?).await?;
        raftsman_cli::outln!(
            "{} holds {} objects and goes on from revision {} in epoch {}; start it, and the other masters with empty data \
             directories",
            config.name,
            restored.objects,
            restored.revision,
            restored.epoch
        );
    }
    Ok(ExitCode::SUCCESS)
}

async fn recover(options: raftsman_cli::backup::RecoverOptions) -> anyhow::Result<ExitCode> {
    let recovery = raftsman_master::Recovery::plan(&host_config(&options.config)?).await?;
    raftsman_cli::out!("{}", recovery.describe());
    if options.yes {
        let done = recovery.carry_out().await?;
        raftsman_cli::outln!("\nDone: start {}, then the others with empty data directories.", done.name);
    } else {
        recovery.close().await?;
        raftsman_cli::outln!("\nNothing was changed; --yes does it.");
    }
    Ok(ExitCode::SUCCESS)
}

async fn roles(config: HostConfig) -> anyhow::Result<()> {
    let shutdown = CancellationToken::new();
    tokio::spawn(on_signal(shutdown.clone())?);
    let master = async {
        if config.is(Role::Master) {
            let (send, urgent) = (raftsman_runtime::send_frame, raftsman_runtime::urge_thread);
            raftsman_master::run(config.clone(), shutdown.clone(), send, urgent, raftsman_runtime::resend_soon).await?;
        }
        anyhow::Ok(())
    };
    let node = async {
        if config.is(Role::Node) {
            raftsman_node::Agent::run(config.clone(), shutdown.clone()).await?;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(master, node).map(drop)
}

fn on_signal(shutdown: CancellationToken) -> anyhow::Result<impl Future<Output = ()>> {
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

/// On one thread, as it shares the processors with what it measures; a store brings its own.
fn bench(command: raftsman_bench::Command) -> anyhow::Result<ExitCode> {
    install_tls()?;
    raftsman_runtime::keep_freed_memory();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(raftsman_bench::run(command, raftsman_runtime::urge_thread))
}

fn install_tls() -> anyhow::Result<()> {
    let provider = rustls::crypto::ring::default_provider();
    anyhow::ensure!(provider.install_default().is_ok(), "a TLS provider is installed already");
    Ok(())
}

#[cfg(test)]
mod manual_tests;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn help_shows_each_command_once() {
        let help = command_line().render_help().to_string();
        for command in CommandLine::command().get_subcommands().filter(|command| !command.is_hide_set()) {
            let begin = format!("  {} ", command.get_name());
            let lines = help.lines().filter(|line| line.starts_with(&begin)).count();
            assert_eq!(lines, 1, "{}: {help}", command.get_name());
        }
        assert!(help.contains("--version") && help.contains("kubectl"), "{help}");
    }

    #[test]
    fn the_line_is_sound_and_takes_kubectls_booleans() {
        raftsman_cli::flags::with_booleans(CommandLine::command()).debug_assert();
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
            let taken = parse(line.split_whitespace().map(str::to_owned).collect());
            assert!(taken.is_ok(), "{line}: {:?}", taken.err().map(|error| error.to_string()));
        }
    }
}
