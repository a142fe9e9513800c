//! The command line of `raftsman bench`.

use crate::scenario::{
    ApiOptions, FailoverOptions, FairnessOptions, FederationOptions, JobsOptions, LogsOptions, PodsOptions,
    PoliciesOptions, ProxyOptions, QuietOptions, RecoveryOptions, ScaleOptions, SchedulerOptions, StoreOptions,
    VolumesOptions, api, failover, fairness, federation, jobs, logs, pods, policies, proxy, quiet, recovery, scale,
    scheduler, store, volumes,
};
use crate::{member, nodes};
use clap::Subcommand;
use futures::future::LocalBoxFuture;
use std::path::PathBuf;
use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};

/// Run a benchmark. Members run as processes on loopback and exit with the command.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Writes, linearizable reads and watches under load: throughput, latency and CPU time
    Store(StoreOptions),
    /// The Kubernetes API: creates, gets, patches, lists and watches over HTTPS; the masters' CPU time and memory
    Api(ApiOptions),
    /// CPU time of everyday jobs at two sizes, and memory of the largest requests, optionally compared with Kubernetes
    Jobs(JobsOptions),
    /// API latency of one user while another floods the server with list requests
    Fairness(FairnessOptions),
    /// Scheduling throughput on thousands of nodes, with and without inter-pod constraints
    Scheduler(SchedulerOptions),
    /// Deployments on thousands of simulated nodes: CPU time and memory per pod, failover, restart and fairness
    Scale(ScaleOptions),
    /// Time and CPU time to start and remove pods on a local cluster, optionally compared with containerd; requires
    /// root
    Pods(PodsOptions),
    /// Latency and node cost of one change among thousands of network policies and pods; requires root
    Policies(PoliciesOptions),
    /// Requests per CPU second of the built-in Ingress proxy, optionally compared with nginx
    Proxy(ProxyOptions),
    /// Lines per second of log collection, shipping and search, optionally compared with rsyslog
    Logs(LogsOptions),
    /// Time until a change at a federation's hub is applied in its members, and the hub's memory with many members
    Federation(FederationOptions),
    /// Speed of a replicated volume beside local-path and optionally GlusterFS, its attach time and idle cost; requires
    /// root and fio
    Volumes(VolumesOptions),
    /// Kill the leader repeatedly and measure the time to the next acknowledged write through another member
    Failover(FailoverOptions),
    /// Check that no elections occur while all CPUs are busy
    Quiet(QuietOptions),
    /// Time until a restarted member and a wiped member serve again
    Recovery(RecoveryOptions),
    /// Run one member of a benchmark cluster
    #[command(hide = true)]
    Member {
        /// The member's settings file
        settings: PathBuf,
    },
    /// Run the simulated nodes of a benchmark cluster
    #[command(hide = true)]
    Nodes {
        /// The nodes' settings file
        settings: PathBuf,
    },
}

/// Runs a benchmark. Must be awaited on the main thread, because members live only as long as the thread that started
/// them.
///
/// # Errors
/// Startup or measurement failed, or the result is unacceptable (an election caused by CPU starvation).
pub fn run(command: Command) -> LocalBoxFuture<'static, anyhow::Result<ExitCode>> {
    Box::pin(run_until_signal(command))
}

async fn run_until_signal(command: Command) -> anyhow::Result<ExitCode> {
    let mut term = signal(SignalKind::terminate())?;
    let mut int = signal(SignalKind::interrupt())?;

    let work = async {
        match command {
            Command::Store(options) => store(&options).await,
            Command::Api(options) => api(&options).await,
            Command::Jobs(options) => Box::pin(jobs(&options)).await,
            Command::Fairness(options) => fairness(&options).await,
            Command::Scheduler(options) => scheduler(&options).await,
            Command::Scale(options) => Box::pin(scale(&options)).await,
            Command::Nodes { settings } => nodes::serve(&settings).await,
            Command::Pods(options) => pods(&options).await,
            Command::Policies(options) => policies(&options).await,
            Command::Proxy(options) => proxy(&options).await,
            Command::Logs(options) => logs(&options).await,
            Command::Federation(options) => federation(&options).await,
            Command::Volumes(options) => Box::pin(volumes(&options)).await,
            Command::Failover(options) => failover(&options).await,
            Command::Quiet(options) => quiet(&options).await,
            Command::Recovery(options) => recovery(&options).await,
            Command::Member { settings } => return member::serve(&settings).await,
        }
    };

    // Dropping the future kills all members and removes their directories. A member handles SIGTERM itself.
    tokio::select! {
        biased;
        result = work => result.map(|()| ExitCode::SUCCESS),
        _ = term.recv() => Ok(ExitCode::from(143)),
        _ = int.recv() => Ok(ExitCode::from(130)),
    }
}
