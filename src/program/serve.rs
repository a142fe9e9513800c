//! `raftsman serve`: runs a host's roles. With both roles, the master is a [child process](super::master_process).

use super::failure::{EXIT_INVALID_CONFIG, Failure};
use super::logging;
use super::master_process::{self, AgentLink, MasterEvent};
use super::process::{install_tls, print_error, warn_if_heap_is_not_purged};
use super::systemd::{Notifier, RoleStatus};
use anyhow::Context;
use nix::sys::stat::{Mode, umask};
use raftsman_cli::data_dir::DataDir;
use raftsman_cli::join::JoinOptions;
use raftsman_config::{HostConfig, Role};
use raftsman_logs::host::HostLogs;
use raftsman_node::{Agent, AgentEvent};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The unit's `TimeoutStopSec`, which the master still needs after the pods have stopped.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an idle thread of a master's blocking pool lives. Tokio uses idle threads in turn, so with its default of 10 s,
/// a few jobs per second keep the threads of the largest burst alive, each with its stack and allocator cache.
///
/// The quota monitor's poll is more frequent, so one thread remains: with an empty pool, `spawn_blocking` panics if the
/// machine has run out of PIDs.
const BLOCKING_THREAD_KEEP_ALIVE: Duration = Duration::from_millis(1500);

/// Runs the host's roles until SIGTERM or SIGINT.
pub fn run(config: Option<PathBuf>, level_at_most: Option<u32>, join: &JoinOptions) -> anyhow::Result<ExitCode> {
    // As under systemd. A stricter umask would close a container's root directory to all users but root.
    umask(Mode::S_IWGRP | Mode::S_IWOTH);

    let systemd = Notifier::from_environment().context("NOTIFY_SOCKET")?;
    let (error, code) = match run_host(config, level_at_most, join, &systemd) {
        Ok(()) => return Ok(ExitCode::SUCCESS),
        Err(Failure::InvalidConfig(error)) => (error, ExitCode::from(EXIT_INVALID_CONFIG)),
        Err(Failure::Other(error)) => (error, ExitCode::FAILURE),
    };
    systemd.failed(&error);
    print_error(&error);
    Ok(code)
}

fn run_host(
    config: Option<PathBuf>,
    level_at_most: Option<u32>,
    join: &JoinOptions,
    systemd: &Notifier,
) -> Result<(), Failure> {
    let path = resolve_config_path(config, join)?;
    let config = load_host_config(&path).map_err(Failure::of_config)?;
    let config = HostConfig { level_at_most: level_at_most.or(config.level_at_most), ..config };
    let role = if config.has_role(Role::Node) { Role::Node } else { Role::Master };

    // First, so that a refusal leaves the whole host as the previous binary needs it.
    if config.has_role(Role::Master) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("start threads")?;
        runtime.block_on(raftsman_master::check_window(&config)).map_err(Failure::of_master)?;
    }

    if config.network.path_mtu().is_some()
        && let Err(error) = raftsman_network::survey::enable_tcp_mtu_probing()
    {
        eprintln!("Warning: failed to set net.ipv4.tcp_mtu_probing to 2; connections between hosts may stall: {error}");
    }

    let master_command = || master_process::command(&path, level_at_most);
    run_process(&config, role, |logs| run_roles(&config, logs, systemd, master_command))
}

/// Runs the master of a host with both roles, until the agent that started this process stops it.
pub fn run_master(config: &Path, level_at_most: Option<u32>) -> anyhow::Result<ExitCode> {
    let agent = Arc::new(AgentLink::attach().context("attach to the node agent")?);

    match run_child_master(config, level_at_most, Arc::clone(&agent)) {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(Failure::InvalidConfig(error)) => {
            agent.report_failed(&error);
            print_error(&error);
            Ok(ExitCode::from(EXIT_INVALID_CONFIG))
        }
        Err(Failure::Other(error)) => {
            agent.report_failed(&error);
            Err(error)
        }
    }
}

fn run_child_master(path: &Path, level_at_most: Option<u32>, agent: Arc<AgentLink>) -> Result<(), Failure> {
    let config = load_host_config(path)?;
    let config = &HostConfig { level_at_most: level_at_most.or(config.level_at_most), ..config };
    if !config.has_role(Role::Master) || !config.has_role(Role::Node) {
        return Err(anyhow::anyhow!("{}: the roles have changed; restart raftsman", path.display()).into());
    }

    run_process(config, Role::Master, |logs| async move {
        if let Err(error) = master_process::raise_oom_score() {
            tracing::warn!(%error, "failed to raise the master's OOM score");
        }

        let stop = agent.stop_token().context("watch the node agent")?;
        let on_started = Box::new(move || agent.report_started());

        raftsman_master::run(config.clone(), logs, stop, on_started).await.map_err(Failure::of_master)
    })
}

/// Sets up the allocator, threads and logs of the process that runs `role`, and runs `work` on the main thread.
fn run_process<F: Future<Output = Result<(), Failure>>>(
    config: &HostConfig,
    role: Role,
    work: impl FnOnce(HostLogs) -> F,
) -> Result<(), Failure> {
    raftsman_sys::pin_malloc_thresholds();
    let process_log = logging::init_for_host();
    raftsman_cli::pki::check_host(config);

    let data_dir = DataDir::of(config, role);
    data_dir.claim()?;
    data_dir.exit_on_change()?;
    install_tls()?;

    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    if role == Role::Master {
        runtime.thread_keep_alive(BLOCKING_THREAD_KEEP_ALIVE);
    }
    if config.tiebreaker && role == Role::Master {
        // Memory matters more than throughput, and every thread has its own allocator cache.
        runtime.worker_threads(2);
        warn_if_heap_is_not_purged(raftsman_sys::purge_heap_on_free());
    } else {
        warn_if_heap_is_not_purged(raftsman_sys::purge_heap_in_background());
    }
    let runtime = runtime.enable_all().build().context("start threads")?;

    let logs = HostLogs::open_for_role(config, role)
        .with_context(|| format!("open the log store in {}", config.data_dir.display()))?;
    runtime.block_on(async {
        let log_tasks = logs.spawn(process_log);
        let result = work(logs).await;
        log_tasks.stop().await;
        result
    })
}

/// Runs before the network is up, and so reads nothing but the configuration.
pub async fn add_boot_routes(path: &Path) -> anyhow::Result<ExitCode> {
    let config = load_host_config(path)?;
    raftsman_network::boot::add_blackholes(&config, None).await?;

    Ok(ExitCode::SUCCESS)
}

pub fn load_host_config(path: &Path) -> anyhow::Result<HostConfig> {
    let config = HostConfig::read(path).with_context(|| format!("host configuration {}", path.display()))?;
    let problems = config.validate();
    anyhow::ensure!(problems.is_empty(), "{}: {}", path.display(), problems.join("; "));
    Ok(config)
}

/// Returns the path of the host configuration. With `--join`, joins the cluster first.
fn resolve_config_path(config: Option<PathBuf>, join: &JoinOptions) -> anyhow::Result<PathBuf> {
    match (&join.join, config) {
        (Some(server), config) => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(raftsman_cli::join::prepare(join, server, config.as_deref()))
        }
        (None, Some(config)) => Ok(config),
        (None, None) => anyhow::bail!("specify --config FILE, or --join HOST:PORT --token TOKEN to join a cluster"),
    }
}

/// A signal stops the node first, so that it can still report its pods to the master of this host.
async fn run_roles(
    config: &HostConfig,
    logs: HostLogs,
    systemd: &Notifier,
    master_command: impl Fn() -> tokio::process::Command,
) -> Result<(), Failure> {
    let stop = CancellationToken::new();
    tokio::spawn(cancel_on_signal(stop.clone(), systemd.clone())?);

    let status = Arc::new(RoleStatus::new(&config.roles, systemd.clone()));
    if !config.has_role(Role::Node) {
        let on_started = Box::new(move || status.started(Role::Master));
        return raftsman_master::run(config.clone(), logs, stop, on_started).await.map_err(Failure::of_master);
    }

    let stop_master = CancellationToken::new();
    let master = async {
        if !config.has_role(Role::Master) {
            return Ok(());
        }

        let on_event = |event| match event {
            MasterEvent::Started => status.started(Role::Master),
            MasterEvent::Failed(error) => status.master_failed(&error),
        };

        let result = master_process::supervise(master_command, &stop_master, on_event).await;
        stop.cancel();

        result
    };

    let node = async {
        let status = Arc::clone(&status);
        let systemd = systemd.clone();
        let on_event = Arc::new(move |event: AgentEvent| match event {
            AgentEvent::Started => status.started(Role::Node),
            AgentEvent::StoppingPods { timeout } => systemd.stopping_pods(timeout.saturating_add(STOP_TIMEOUT)),
        });

        let result = Agent::run(config.clone(), logs, stop.clone(), on_event).await;
        stop_master.cancel();

        result.map_err(Failure::of_agent)
    };

    let (master_result, node_result) = tokio::join!(master, node);
    master_result.and(node_result)
}

fn cancel_on_signal(shutdown: CancellationToken, systemd: Notifier) -> anyhow::Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};

    let mut term = signal(SignalKind::terminate())?;
    let mut int = signal(SignalKind::interrupt())?;

    Ok(async move {
        tokio::select! {
            _ = term.recv() => {}
            _ = int.recv() => {}
        }

        tracing::info!("stopping");
        systemd.stopping();
        shutdown.cancel();
    })
}

/// Runs the node's DNS resolver: a re-exec of this binary in its own cgroup, so that it outlives the agent.
pub fn run_resolver(args: &[String]) -> ExitCode {
    let [group, directory] = args else { return ExitCode::FAILURE };
    let init = || {
        logging::init_for_file(Path::new(directory).join(raftsman_network::resolver::LOG));
        if let Err(error) = raftsman_runtime::enter_cgroup(group) {
            tracing::warn!(%error, "failed to move the resolver out of the agent's cgroup");
        }
    };
    match raftsman_network::resolver::main(Path::new(directory), init) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Runs the volume process or one of its helpers, if the arguments name one. All must begin with a single thread.
pub fn run_if_volume_process(args: &[String]) -> Option<std::io::Result<()>> {
    use raftsman_node_replicated::process;

    match args.get(1)?.as_str() {
        process::KEEPER_COMMAND => Some(process::keeper_main(&args[2..])),
        process::ACTION_COMMAND => Some(process::action_main(&args[2..])),
        process::COMMAND => {
            logging::init();
            Some(process::main(&args[2..]))
        }
        _ => None,
    }
}
