//! The command line of `raftsman bench`.

use crate::member;
use crate::scenario::{
    ApiOptions, FailoverOptions, FairnessOptions, PodsOptions, PoliciesOptions, ProxyOptions, QuietOptions,
    RecoveryOptions, SchedulerOptions, StoreOptions, api, failover, fairness, pods, policies, proxy, quiet, recovery,
    scheduler, store,
};
use clap::Subcommand;
use std::path::PathBuf;
use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};

/// What is measured. Members are processes on loopback; all of them end with the command.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Writes, linearizable reads and watches under load: rates, latencies, CPU time
    Store(StoreOptions),
    /// The Kubernetes API: creates, gets, patches, lists and watches over HTTPS; the masters' CPU time and memory
    Api(ApiOptions),
    /// What a user who lists without end leaves another of the Kubernetes API
    Fairness(FairnessOptions),
    /// Pods bound to thousands of nodes: how many a second, without and with rules about other pods
    Scheduler(SchedulerOptions),
    /// Pods started and removed on a local cluster: time and processor time, beside containerd if it is named; as root
    Pods(PodsOptions),
    /// A change among thousands of network policies and pods: when it is in force on nodes, and what it costs them; as root
    Policies(PoliciesOptions),
    /// The built-in proxy for Ingresses: requests for each second of processor time, beside nginx if it is named
    Proxy(ProxyOptions),
    /// Kill the leader again and again: time to the next acknowledged write through another member
    Failover(FailoverOptions),
    /// Elections while all processors are busy: there must be none
    Quiet(QuietOptions),
    /// How long a restarted and a wiped member take to serve again
    Recovery(RecoveryOptions),
    /// One member of a cluster under measurement
    #[command(hide = true)]
    Member {
        /// Its settings
        settings: PathBuf,
    },
}

/// Runs a measurement. To be awaited on the main thread: members live as long as the thread that started them. `urgent` is
/// their stores', as a master's.
///
/// # Errors
/// What could not be started or measured, or a measurement that must not be (an election for want of processors).
pub async fn run(command: Command, urgent: fn(i32, bool)) -> anyhow::Result<ExitCode> {
    let mut term = signal(SignalKind::terminate())?;
    let mut int = signal(SignalKind::interrupt())?;
    let work = async {
        match command {
            Command::Store(options) => store(&options).await,
            Command::Api(options) => api(&options).await,
            Command::Fairness(options) => fairness(&options).await,
            Command::Scheduler(options) => scheduler(&options).await,
            Command::Pods(options) => pods(&options).await,
            Command::Policies(options) => policies(&options).await,
            Command::Proxy(options) => proxy(&options).await,
            Command::Failover(options) => failover(&options).await,
            Command::Quiet(options) => quiet(&options).await,
            Command::Recovery(options) => recovery(&options).await,
            Command::Member { settings } => return member::serve(&settings, urgent).await,
        }
    };
    // Dropping the work ends all members and removes their directories. A member itself listens to TERM.
    tokio::select! {
        biased;
        result = work => result.map(|()| ExitCode::SUCCESS),
        _ = term.recv() => Ok(ExitCode::from(143)),
        _ = int.recv() => Ok(ExitCode::from(130)),
    }
}
