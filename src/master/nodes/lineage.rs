//! Rejects nodes that follow another history of this cluster, and reports them.

use parking_lot::Mutex;
use raftsman_api::lineage::history::{Conflict, Lineage, NodeEncounter, Reaction, may_follow, react_to_node};
use raftsman_master_base::{ClusterIdentity, WarningSource};
use raftsman_proto::v1::{FollowedLineage, Hello};
use raftsman_state::store::Store as _;
use raftsman_state::{Key, Resource, View};
use raftsman_store::RaftStore;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::Status;

/// For the first leader to create the system namespaces; shorter than a node's timeout for a first response.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(1);
/// A rejected node that has not called for this long was stopped.
const WARNING_EXPIRY: Duration = Duration::from_secs(60);
const MAX_WARNINGS: usize = 8;

/// See [`Lineage::origin`].
pub(crate) fn origin(view: &View) -> Option<String> {
    let namespace = view.get(&Key::new(&Resource::from("namespaces"), "", "kube-system"))?;
    Some(namespace.meta.uid.to_string())
}

pub struct LineageCheck {
    store: Arc<RaftStore>,
    rejected: Mutex<BTreeMap<String, (Conflict, Instant)>>,
    /// The last node that knew a revision which the cluster lacks.
    rollback_witness: Mutex<Option<String>>,
    /// Held while the other masters are asked for their epochs.
    epoch_check: Arc<tokio::sync::Mutex<()>>,
}

impl LineageCheck {
    pub fn new(store: Arc<RaftStore>) -> Self {
        Self { store, rejected: Mutex::default(), rollback_witness: Mutex::default(), epoch_check: Arc::default() }
    }

    /// Admits an authenticated node to a stream or a lease.
    pub(crate) async fn admit(&self, node: &str, followed: Option<FollowedLineage>) -> Result<(), Status> {
        if origin(&self.store.view()).is_none() {
            let _ = tokio::time::timeout(FOUNDING_TIMEOUT, ClusterIdentity::wait_until_known(&*self.store)).await;
        }

        let view = self.store.view();
        let origin = origin(&view).ok_or_else(|| Status::unavailable("this master has no data yet"))?;
        let followed = followed.map(|followed| Lineage { origin: followed.origin, epoch: followed.epoch });

        let Err(conflict) = may_follow(followed.as_ref(), &origin, view.epoch()) else {
            self.rejected.lock().remove(node);
            return Ok(());
        };
        self.record(node, conflict);

        // In the background, because an unreachable member outlasts the node's request.
        if followed.is_some_and(|followed| followed.epoch > view.epoch())
            && let Ok(running) = self.epoch_check.clone().try_lock_owned()
        {
            let store = self.store.clone();
            tokio::spawn(async move {
                store.yield_if_superseded().await;
                drop(running);
            });
        }

        // A stale view may lack the Nodes that confirm this cluster.
        if self.react(&view, conflict) == Reaction::StopServing
            && let Ok(current) = self.store.read().await
            && self.react(&current, conflict) == Reaction::StopServing
        {
            self.store.yield_to_older_history(node).await;
        }

        Err(Status::failed_precondition(conflict.to_string()))
    }

    /// Reports a rollback of the masters' disks until this master restarts. A node's word stops nothing.
    pub(crate) fn observe_revision(&self, hello: &Hello, current: &View) {
        let is_ahead = hello.lineage.is_some() && hello.epoch == current.epoch() && hello.revision > current.revision();

        if is_ahead && self.rollback_witness.lock().replace(hello.node.clone()).is_none() {
            tracing::warn!(node = hello.node.as_str(), "a node has seen writes that the masters have lost");
        }
    }

    fn react(&self, view: &View, conflict: Conflict) -> Reaction {
        let masters = self.store.members().borrow().clone();
        let nodes = view.table(&Resource::from("nodes"));
        let age = ClusterIdentity::of(view).map(|cluster| jiff::Timestamp::now().duration_since(cluster.created));

        react_to_node(NodeEncounter {
            conflict,
            own_epoch: view.epoch(),
            cluster_age: age.and_then(|age| Duration::try_from(age).ok()),
            is_only_master: masters.all.len() == 1,
            has_nodes: nodes.is_some_and(|nodes| nodes.list(None, None).next().is_some()),
        })
    }

    fn record(&self, node: &str, conflict: Conflict) {
        let mut rejected = self.rejected.lock();
        rejected.retain(|_, (_, at)| at.elapsed() < WARNING_EXPIRY);

        let has_room = rejected.len() < MAX_WARNINGS || rejected.contains_key(node);
        if has_room && rejected.insert(node.to_owned(), (conflict, Instant::now())).is_none() {
            tracing::error!(node, %conflict, "rejecting a node of another history");
        }
    }
}

impl WarningSource for LineageCheck {
    /// The rejected nodes and masters.
    fn warnings(&self) -> Vec<String> {
        let rejected = self.rejected.lock();
        let recent = rejected.iter().filter(|(_, (_, at))| at.elapsed() < WARNING_EXPIRY);

        let nodes = recent.map(|(node, (conflict, _))| format!("rejects node {node}: {conflict}"));
        let rollback = self.rollback_witness.lock().clone().map(|node| {
            format!(
                "node {node} has seen writes that the cluster has lost, as after a rollback of the masters' disks; stop all \
                 masters, and run `raftsman recover` on the one with the newest data"
            )
        });

        nodes.chain(rollback).chain(self.store.lineage_warnings()).collect()
    }
}
