//! Detects the loss of a master that holds copies of this host's logs.

use super::sender::CopyTargets;
use parking_lot::Mutex;
use raftsman_proto::v1::AppendLogsRequest;
use raftsman_proto::v1::log_copies_client::LogCopiesClient;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// A holder that has taken no request for this long gets an empty one.
const PROBE_AFTER: Duration = Duration::from_secs(5 * 60);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Leaves a master time to reboot.
const LOST_AFTER: Duration = Duration::from_secs(15 * 60);

/// A master's log store. A replacement may have the same address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Holder {
    pub address: String,
    pub store_id: u64,
}

/// A holder is lost once it is removed from the cluster, responds with another store, or stays silent. A wrong verdict
/// only causes a second copy.
#[derive(Default)]
pub(super) struct Holders {
    last_response: Mutex<BTreeMap<Holder, Instant>>,
    lost: Mutex<Vec<Holder>>,
    pub on_loss: Notify,
}

impl Holders {
    pub fn record_response(&self, holder: &Holder) {
        self.mark_lost(|known, _| known.address == holder.address && known != holder);
        self.last_response.lock().insert(holder.clone(), Instant::now());
    }

    pub fn take_lost(&self) -> Vec<Holder> {
        std::mem::take(&mut *self.lost.lock())
    }

    /// `is_lost` gets each holder and the time since its last response.
    fn mark_lost(&self, is_lost: impl Fn(&Holder, Duration) -> bool) {
        self.last_response.lock().retain(|holder, responded| {
            let is_lost = is_lost(holder, responded.elapsed());
            if is_lost {
                self.lost.lock().push(holder.clone());
                self.on_loss.notify_one();
            }
            !is_lost
        });
    }

    /// Runs until it is dropped.
    pub async fn monitor(&self, targets: &dyn CopyTargets) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;

            let masters = targets.list();
            self.mark_lost(|holder, silence| {
                silence >= LOST_AFTER || masters.iter().all(|master| master.address != holder.address)
            });

            let known = self.last_response.lock().clone();
            for (holder, responded) in known {
                let may_be_removed = targets.may_be_removed(&holder.address);
                if responded.elapsed() < PROBE_AFTER && !may_be_removed {
                    continue;
                }

                match tokio::time::timeout(PROBE_TIMEOUT, probe(targets, holder.address.clone())).await {
                    Ok(Some(current)) => self.record_response(&current),
                    _ if may_be_removed => self.mark_lost(|known, _| *known == holder),
                    _ => {}
                }
            }
        }
    }
}

async fn probe(targets: &dyn CopyTargets, address: String) -> Option<Holder> {
    let channel = targets.connect(&address).await.ok()?;
    let response = LogCopiesClient::new(channel).append(AppendLogsRequest::default()).await.ok()?;

    Some(Holder { address, store_id: response.get_ref().store_id })
}
