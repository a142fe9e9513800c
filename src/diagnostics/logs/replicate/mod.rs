//! Copies new blocks to one master at a time, so that a dead host's last lines can be read.
//!
//! After a failover, the earlier lines stay on the earlier master. They are copied again if that master is lost.

mod backlog;
mod holders;
mod ingest;
mod sender;

pub use ingest::Ingest;
pub use sender::{ConnectError, CopyTargets, Target};

use crate::host::{HostLogs, blocking};
use backlog::Backlog;
use holders::Holders;
use sender::Sender;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::time::Instant;

/// The label of a Node that names its zone.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The most copies in a request.
const MAX_COPIES: usize = 256;
/// Lets the writes of one collector pass gather into one request.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// After a restart, what was copied during this time is sent again. A save writes an entry for every stream.
const SAVE_DELAY: Duration = Duration::from_secs(30);

/// Copies this host's streams until it is dropped. A process runs this once, whatever its roles.
pub async fn run(logs: HostLogs, targets: Arc<dyn CopyTargets>) {
    let holders = Holders::default();

    tokio::select! {
        () = copy(logs, Arc::clone(&targets), &holders) => {}
        () = holders.monitor(&*targets) => {}
    }
}

async fn copy(logs: HostLogs, targets: Arc<dyn CopyTargets>, holders: &Holders) {
    let mut changes = crate::model::LogReader::subscribe(&*logs.store);
    let mut sender = Sender::new(Arc::clone(&logs.host), targets);

    let store = Arc::clone(&logs.store);
    let mut backlog = blocking(move || Backlog::load(store)).await;
    for holder in backlog.holders() {
        holders.record_response(holder);
    }

    let mut save_at: Option<Instant> = None;
    loop {
        for lost in holders.take_lost() {
            tracing::info!(master = %lost.address, "a master with copies of this host's logs is lost; copying them again");
            backlog.copy_again(&lost);
        }

        loop {
            match changes.try_recv() {
                Ok(id) => backlog.enqueue(id),
                Err(TryRecvError::Lagged(_)) => backlog.enqueue_all(),
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }

        if save_at.take_if(|at| *at <= Instant::now()).is_some() {
            backlog = blocking(move || backlog.save()).await;
        }

        if backlog.is_empty() {
            tokio::select! {
                change = changes.recv() => match change {
                    Ok(id) => backlog.enqueue(id),
                    Err(RecvError::Lagged(_)) => backlog.enqueue_all(),
                    Err(RecvError::Closed) => return,
                },
                () = holders.on_loss.notified() => {}
                () = tokio::time::sleep_until(save_at.unwrap_or_else(Instant::now)), if save_at.is_some() => {}
            }
            tokio::time::sleep(BATCH_DELAY).await;
            continue;
        }

        let request;
        (request, backlog) = blocking(move || (backlog.next_request(), backlog)).await;
        if !request.copies.is_empty() {
            let bytes: usize = request.copies.iter().map(|copy| copy.frames.len()).sum();
            let holder = sender.deliver(request, bytes).await;
            holders.record_response(&holder);
            backlog.confirm(&holder);

            logs.store.counters.sent.inc_by(bytes as u64);
            save_at.get_or_insert_with(|| Instant::now() + SAVE_DELAY);
        }
    }
}

#[cfg(test)]
mod tests;
