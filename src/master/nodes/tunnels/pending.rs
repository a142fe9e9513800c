//! The tunnels that this master has requested and that no node has opened yet.

use parking_lot::Mutex;
use raftsman_apiserver::Io;
use std::collections::HashMap;
use tokio::sync::oneshot;

/// Enough for one tunnel to each node of the largest cluster.
pub(super) const MAX_PENDING: usize = 8192;

type TunnelSender = oneshot::Sender<Box<dyn Io>>;

#[derive(Default)]
pub(super) struct PendingTunnels(Mutex<Table>);

#[derive(Default)]
struct Table {
    last_id: u64,
    /// By node and ID. The ID is no secret: a node can only name itself, through its certificate.
    senders: HashMap<(String, u64), TunnelSender>,
}

/// A requested tunnel. Dropping it withdraws the request.
pub(super) struct PendingTunnel<'a> {
    table: &'a PendingTunnels,
    node: String,
    pub id: u64,
    pub arrival: oneshot::Receiver<Box<dyn Io>>,
}

impl PendingTunnels {
    /// `None` if too many are pending.
    pub fn insert(&self, node: &str) -> Option<PendingTunnel<'_>> {
        let mut table = self.0.lock();
        if table.senders.len() >= MAX_PENDING {
            return None;
        }
        table.last_id += 1;
        let id = table.last_id;
        let (sender, arrival) = oneshot::channel();
        table.senders.insert((node.to_owned(), id), sender);
        Some(PendingTunnel { table: self, node: node.to_owned(), id, arrival })
    }

    pub fn take(&self, node: &str, id: u64) -> Option<TunnelSender> {
        self.0.lock().senders.remove(&(node.to_owned(), id))
    }
}

impl Drop for PendingTunnel<'_> {
    fn drop(&mut self) {
        self.table.take(&self.node, self.id);
    }
}
