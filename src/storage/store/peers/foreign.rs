//! Masters that address this member although it does not hold their data.

use crate::rt::Instant;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::watch;

/// A master that has not called for this long was stopped or repaired.
const EXPIRY: Duration = Duration::from_secs(10);

#[derive(Debug, Clone)]
pub(crate) struct ForeignCaller {
    pub(crate) member: u64,
    pub(crate) name: String,
    pub(crate) source: Option<IpAddr>,
    pub(crate) lineage: u64,
    /// It joined this member's own lineage at a time that this member has forgotten.
    pub(crate) proves_rollback: bool,
}

/// The latest call of each such master.
#[derive(Default)]
pub(crate) struct ForeignCallers(watch::Sender<BTreeMap<String, (ForeignCaller, Instant)>>);

impl ForeignCallers {
    pub(crate) fn record(&self, caller: ForeignCaller) {
        self.0.send_modify(|callers| {
            callers.insert(caller.name.clone(), (caller, Instant::now()));
        });
    }

    pub(crate) fn recent(&self) -> Vec<ForeignCaller> {
        let callers = self.0.borrow();
        callers.values().filter(|(_, at)| at.elapsed() < EXPIRY).map(|(caller, _)| caller.clone()).collect()
    }

    /// Waits for the next call.
    pub(crate) async fn called(&self) {
        // `self` holds the sender, so the channel cannot close.
        let _ = self.0.subscribe().changed().await;
    }
}
