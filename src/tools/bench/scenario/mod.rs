//! The benchmark scenarios, one per subcommand.

mod api;
mod failover;
mod fairness;
mod federation;
mod jobs;
mod logs;
mod pods;
mod policies;
mod proxy;
mod quiet;
mod recovery;
mod scale;
mod scheduler;
mod store;
mod volumes;

pub use api::ApiOptions;
pub(crate) use api::api;
pub use failover::FailoverOptions;
pub(crate) use failover::failover;
pub use fairness::FairnessOptions;
pub(crate) use fairness::fairness;
pub use federation::FederationOptions;
pub(crate) use federation::federation;
pub use jobs::JobsOptions;
pub(crate) use jobs::jobs;
pub use logs::LogsOptions;
pub(crate) use logs::logs;
pub use pods::PodsOptions;
pub(crate) use pods::pods;
pub use policies::PoliciesOptions;
pub(crate) use policies::policies;
pub use proxy::ProxyOptions;
pub(crate) use proxy::proxy;
pub use quiet::QuietOptions;
pub(crate) use quiet::quiet;
pub use recovery::RecoveryOptions;
pub(crate) use recovery::recovery;
pub use scale::ScaleOptions;
pub(crate) use scale::scale;
pub use scheduler::SchedulerOptions;
pub(crate) use scheduler::{PodProfile, scheduler};
pub use store::StoreOptions;
pub(crate) use store::store;
pub use volumes::VolumesOptions;
pub(crate) use volumes::volumes;

use crate::cluster::{Cluster, System};
use std::path::PathBuf;

/// Options shared by the store benchmarks.
#[derive(Debug, clap::Args)]
pub struct CommonOptions {
    /// Directory on the disk to measure; files created there are removed afterwards
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    pub(crate) dir: PathBuf,
    /// Write all results to this file as JSON
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Also measure this etcd binary, interleaved
    #[arg(long, value_name = "PROGRAM")]
    pub(crate) etcd: Option<PathBuf>,
}

impl CommonOptions {
    /// The systems to measure, raftsman first.
    fn systems(&self) -> Vec<System> {
        let etcd = self.etcd.iter().map(|binary| System::Etcd(binary.clone()));
        std::iter::once(System::Raftsman).chain(etcd).collect()
    }
}

fn raftsman_first<T>(mut measured: Vec<(Cluster, T)>) -> Vec<(Cluster, T)> {
    measured.sort_by_key(|(cluster, _)| cluster.system != System::Raftsman);
    measured
}

/// The results of raftsman and the other system, if both were measured.
fn pair<T>(results: &[T]) -> Option<(&T, &T)> {
    match results {
        [ours, other] => Some((ours, other)),
        _ => None,
    }
}

/// The median; the upper one for an even count.
fn median(mut seconds: Vec<f64>) -> f64 {
    seconds.sort_by(f64::total_cmp);
    seconds.get(seconds.len() / 2).copied().unwrap_or(0.0)
}
