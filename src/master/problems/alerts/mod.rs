//! Tells the configured receivers about problems.
//!
//! Every master decides which problems are open (`situation`), so a new leader knows them at once. The leader sends
//! them, and records in the store what each receiver was told (`record`), so the next leader repeats nothing. A master
//! without a quorum can neither lead nor write; it reports that alone, from memory.
//!
//! `plan` decides what is due, `message` words it, and `sender` carries that out with an `endpoint`.

mod endpoint;
mod message;
mod plan;
mod record;
mod sender;
mod situation;
#[cfg(test)]
mod tests;

pub use situation::{Alerting, Situation};

use raftsman_config::HostConfig;
use raftsman_master_base::LeaderStatus;
use raftsman_state::store::Store;
use raftsman_util::panic_guard::restart_on_panic;
use raftsman_util::task::SpawnBoxed as _;
use sender::{Failures, Sender};
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Starts a task for each receiver, so that a slow one delays no other. Each acts whenever a situation is sent.
pub fn spawn_senders(
    tasks: &mut JoinSet<()>,
    config: &HostConfig,
    store: &Arc<dyn Store>,
    status: Arc<LeaderStatus>,
) -> watch::Sender<Arc<Situation>> {
    let situation = watch::Sender::new(Arc::<Situation>::default());
    let failures = Arc::new(Failures::new(status));

    for receiver in &config.alerts {
        let receiver = receiver.clone();
        let cluster = config.cluster.clone();
        let store = store.clone();
        let failures = failures.clone();
        let situation = situation.subscribe();

        let run =
            move || Sender::new(&cluster, receiver.clone(), store.clone(), failures.clone()).run(situation.clone());
        tasks.spawn_boxed(async { restart_on_panic("alerts", run).await });
    }

    situation
}
