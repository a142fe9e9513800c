//! Distributes the large resources that all nodes share. Each change is projected, encoded and compressed once, and
//! streams are woken at a bounded rate, so that in a large cluster each wake-up carries many changes.
//!
//! To *project* an object is to keep only the fields that agents use. The *log* is the catalog's list of encoded changes.

mod catalog;
mod projection;

pub use catalog::Lagged;
pub use projection::project;

use catalog::Catalog;
use parking_lot::Mutex;
use raftsman_api::load_balancer::UNRESPONSIVE_NODES;
use raftsman_proto::v1::MasterMessage;
use raftsman_state::store::Store;
use raftsman_state::{Resource, View};
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::Notify;

/// The resources that are sent in batches.
pub static BATCHED: LazyLock<[Resource; 4]> =
    LazyLock::new(|| ["services", "discovery.k8s.io/endpointslices", "nodes", UNRESPONSIVE_NODES].map(Resource::from));
static SERVICES: LazyLock<Resource> = LazyLock::new(|| Resource::from("services"));

/// Streams that are woken together. A master with no more than this many sends every change at once.
const WAKE_GROUP_SIZE: usize = 32;
/// The pause after each group.
const WAKE_GROUP_INTERVAL: Duration = Duration::from_millis(32);

/// One master's catalog of shared objects, and the streams that follow it.
#[derive(Default)]
pub struct SharedObjects {
    catalog: Mutex<Catalog>,
    subscribers: Mutex<Subscribers>,
    store_changed: Notify,
}

#[derive(Default)]
struct Subscribers {
    last_id: u64,
    wakeups: BTreeMap<u64, Arc<Notify>>,
}

/// Wakes each stream once, in groups. A pass of several groups is followed by a pause of the same length: each wake-up
/// costs a write to a socket, and under constant change the passes would otherwise never stop.
async fn wake(wakeups: &[Arc<Notify>]) {
    if wakeups.len() <= WAKE_GROUP_SIZE {
        wakeups.iter().for_each(|wakeup| wakeup.notify_one());
        return;
    }

    let mut pause = Duration::ZERO;
    for group in wakeups.chunks(WAKE_GROUP_SIZE) {
        group.iter().for_each(|wakeup| wakeup.notify_one());
        tokio::time::sleep(WAKE_GROUP_INTERVAL).await;
        pause += WAKE_GROUP_INTERVAL;
    }
    tokio::time::sleep(pause).await;
}

impl SharedObjects {
    /// Reports that one of [`BATCHED`] has changed in the store.
    pub fn notify(&self) {
        self.store_changed.notify_one();
    }

    /// Appends the store's changes to the catalog's log and wakes the streams. Never returns.
    pub async fn publish(&self, store: &dyn Store) {
        let mut published = 0;
        loop {
            // The view is taken first: a stream that subscribes later starts from one that is at least as new.
            let view = store.view();
            let is_idle = self.subscribers.lock().wakeups.is_empty();
            let log_end = if is_idle { published } else { self.advance(&view) };
            drop(view);

            if std::mem::replace(&mut published, log_end) != log_end {
                let wakeups: Vec<Arc<Notify>> = self.subscribers.lock().wakeups.values().cloned().collect();
                wake(&wakeups).await;
            }

            self.store_changed.notified().await;
        }
    }

    fn advance(&self, view: &View) -> u64 {
        let mut catalog = self.catalog.lock();
        catalog.advance(view);
        catalog.log_end()
    }

    /// Registers a stream. The view for [`Subscription::snapshot`] must be taken afterwards.
    pub fn subscribe(&self) -> Subscription<'_> {
        let mut subscribers = self.subscribers.lock();
        subscribers.last_id += 1;
        let id = subscribers.last_id;
        let wakeup = Arc::new(Notify::new());
        subscribers.wakeups.insert(id, wakeup.clone());
        Subscription { shared: self, id, wakeup, position: None }
    }
}

/// A stream's position in the log; unregistered on drop.
pub struct Subscription<'a> {
    shared: &'a SharedObjects,
    id: u64,
    wakeup: Arc<Notify>,
    /// `None` before the snapshot. The log keeps batches only for streams that have a position.
    position: Option<u64>,
}

impl Subscription<'_> {
    /// The messages of the first sync, for a node that offered these bucket digests.
    pub fn snapshot(&mut self, view: &View, digests: &[u64]) -> Vec<MasterMessage> {
        let mut catalog = self.shared.catalog.lock();
        let messages = catalog.snapshot(view, digests);
        self.position = Some(catalog.move_reader_to_end(self.position));
        messages
    }

    /// Waits for this stream's turn to [`Self::read`].
    pub async fn changed(&self) {
        self.wakeup.notified().await;
    }

    /// The batches that the stream has not sent yet. Requires a [`Self::snapshot`].
    pub fn read(&mut self) -> Result<Vec<MasterMessage>, Lagged> {
        let mut catalog = self.shared.catalog.lock();
        let messages = catalog.read(self.position.ok_or(Lagged)?)?;
        self.position = Some(catalog.move_reader_to_end(self.position));
        Ok(messages)
    }

    /// Like [`Self::read`], but includes all Services of `view`. They must precede its pods, whose containers get
    /// environment variables for them.
    pub fn read_with_services(&mut self, view: &View) -> Result<Vec<MasterMessage>, Lagged> {
        let lacks_services = self.shared.catalog.lock().lacks_services(view);
        if lacks_services {
            self.shared.advance(view);
        }
        self.read()
    }
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        self.shared.subscribers.lock().wakeups.remove(&self.id);
        if let Some(position) = self.position {
            self.shared.catalog.lock().remove_reader(position);
        }
    }
}

#[cfg(test)]
mod tests;
