//! Applies the masters' messages: updates the object cache, persists it, and notifies the agent's main loop.

use super::announced::AnnouncedAddresses;
use super::cache::{Cache, Position};
use super::checksums::Checksums;
use super::load::{Loaded, load};
use super::restrictions;
use crate::plan::Termination;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use parking_lot::RwLock;
use raftsman_api::orphans::ordered_removals;
use raftsman_api::volumes::DeleteOrder;
use raftsman_node_objects::cache::{Change, Losses, Name, ObjectCache, UnresponsiveNodes, recycler_node};
use raftsman_proto::batch::{BucketDigests, InvalidBatch, bucket_of, decode};
use raftsman_proto::held::HeldObjects;
use raftsman_proto::v1::{Batch, Delete, MasterList, Put, Synced, UnchangedBuckets, Welcome};
use raftsman_util::panic_guard::try_catch;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// An event for the agent's main loop.
#[derive(Debug, Clone, PartialEq)]
pub enum SyncEvent {
    /// A batch of object changes.
    Changed(Vec<Change>),
    /// A full sync is complete, so absent objects no longer exist. Carries the lease epoch in which the stream started.
    Synced(u32),
    /// The leader granted a request: the pod's UID and the request text.
    Grant(String, String),
    /// The pod with this UID no longer exists on the masters.
    Gone(String),
    /// The node terminates the pod with this UID.
    Terminate(String, Termination),
    /// The current set of static pods.
    StaticPods(Vec<Pod>),
}

type Key = (String, Name);

const NODES: &str = "nodes";
const PODS: &str = "pods";
const VOLUMES: &str = "persistentvolumes";

/// Whether a node is ordered to delete or recycle the volume.
fn has_order(volume: &PersistentVolume) -> bool {
    matches!(DeleteOrder::from_volume(volume), Some(DeleteOrder::Pending(_))) || recycler_node(volume).is_some()
}

/// A stream's full sync, from `Welcome` to the first `Synced`.
struct FullSync {
    /// The masters' epoch. It is stored only when the sync completes, so an interrupted sync hides no restore.
    epoch: u64,
    /// The highest revision seen before this stream.
    previous_revision: u64,
    seen: BTreeSet<Key>,
    /// UIDs that the masters reported as gone. Whether these pods are orphans is known only once the sync is complete.
    gone: Vec<String>,
}

/// The node's desired state and its position in the stream.
pub struct DesiredState {
    /// Not persisted, because the on-disk cache may lose files.
    pub(super) bucket_digests: BucketDigests,
    /// The messages that a master may name by digest. They are applied again as if it had sent them.
    pub(super) held: HeldObjects<Put>,
    objects: Arc<RwLock<ObjectCache>>,
    pub(super) cache: Cache,
    checksums: Checksums,
    position: Position,
    saved_revision: u64,
    known: BTreeSet<Key>,
    sync: Option<FullSync>,
    /// Objects that the masters no longer send, and that orphaned pods need to restart their containers.
    retained: BTreeSet<Key>,
    /// The lease epoch in which this stream started.
    lease_epoch: u32,
    /// Changes held back until the next `Synced`, because pods may arrive before the objects that they reference.
    pending: Vec<Change>,
    events: mpsc::UnboundedSender<SyncEvent>,
    /// The number of voting masters; 0 if unknown.
    voters: watch::Sender<usize>,
    announced: AnnouncedAddresses,
    silent_nodes: watch::Sender<UnresponsiveNodes>,
}

impl DesiredState {
    /// Restores the state from the on-disk cache.
    pub fn new(
        node: &str,
        cache: Cache,
        objects: Arc<RwLock<ObjectCache>>,
        events: mpsc::UnboundedSender<SyncEvent>,
    ) -> Self {
        let Loaded { position, known, checksums } = load(&cache, &objects);

        let saved_revision = position.revision;
        let voters = watch::Sender::new(position.voters);
        let pending = Vec::new();
        let announced = AnnouncedAddresses::new(node, &objects.read());
        let silent_nodes = watch::Sender::new(objects.read().unresponsive_nodes().clone());

        Self {
            bucket_digests: BucketDigests::default(),
            held: HeldObjects::default(),
            objects,
            cache,
            checksums,
            position,
            saved_revision,
            known,
            sync: None,
            retained: BTreeSet::new(),
            lease_epoch: 0,
            pending,
            events,
            voters,
            announced,
            silent_nodes,
        }
    }

    /// Watches the number of voting masters; 0 if unknown.
    pub fn voters(&self) -> watch::Receiver<usize> {
        self.voters.subscribe()
    }

    /// Watches the load balancer addresses that this node is to announce.
    pub fn announced(&self) -> watch::Receiver<BTreeSet<IpAddr>> {
        self.announced.subscribe()
    }

    /// Watches the set of nodes whose hosts do not respond.
    pub fn silent_nodes(&self) -> watch::Receiver<UnresponsiveNodes> {
        self.silent_nodes.subscribe()
    }

    /// Whether no full sync is in progress.
    pub fn is_complete(&self) -> bool {
        self.sync.is_none()
    }

    pub fn has_node(&self, name: &str) -> bool {
        self.objects.read().node(name).is_some()
    }

    pub fn position(&self) -> &Position {
        &self.position
    }

    /// Starts the full sync of a new stream.
    pub fn connected(&mut self, welcome: &Welcome, lease_epoch: u32) {
        self.lease_epoch = lease_epoch;
        let epoch = welcome.epoch;
        let previous_revision = self.position.revision;
        self.sync = Some(FullSync { epoch, previous_revision, seen: BTreeSet::new(), gone: Vec::new() });
        self.mark_stale();
        self.objects.write().distrust_policies();
        self.objects.write().freshness.last_epoch = epoch;
        self.set_masters(&welcome.masters, welcome.voters);
        self.cache.save_position(&self.position);
    }

    /// Stores a new list of masters, which is also used after a restart.
    pub fn update_masters(&mut self, list: &MasterList) {
        self.set_masters(&list.masters, list.voters);
        self.cache.save_position(&self.position);
    }

    /// Wakes the network reconciler, whose rules must spare every known master.
    pub fn notify_masters_changed(&self) {
        let _ = self.events.send(SyncEvent::Changed(Vec::new()));
    }

    fn set_masters(&mut self, masters: &[String], voters: u32) {
        if !masters.is_empty() {
            self.position.masters = masters.to_vec();
            self.position.voters = usize::try_from(voters).unwrap_or(usize::MAX);
            let voters = self.position.voters;
            self.voters.send_if_modified(|count| std::mem::replace(count, voters) != voters);
        }
    }

    /// Handles the end of a stream, abandoning an incomplete full sync.
    pub fn disconnected(&mut self) {
        // Pods of an unfinished batch are about to start. Masters send policies before the pods that they select.
        if self.objects.read().freshness.epoch.is_some() {
            self.record_restrictions();
        }

        self.sync = None;
        self.mark_stale();
        self.notify();
        self.save_position();
    }

    /// Call it only when the cache is complete.
    fn record_restrictions(&mut self) {
        self.checksums.store(&self.cache);
        self.pending.extend(self.objects.write().set_losses(Losses::default()));

        // A record can change without an object, and the network must still be woken.
        if restrictions::record(&self.cache, &self.objects) && self.pending.is_empty() {
            self.pending.push(Change::Policies);
        }
    }

    fn mark_stale(&self) {
        let mut objects = self.objects.write();
        objects.freshness.epoch = None;
        objects.freshness.volumes.clear();
    }

    fn observe_revision(&mut self, revision: u64) {
        // Revisions of different epochs are not comparable.
        if self.sync.as_ref().is_none_or(|sync| sync.epoch == self.position.epoch) {
            self.position.revision = self.position.revision.max(revision);
        }
    }

    /// Publishes the pending batch of changes.
    fn notify(&mut self) {
        if self.pending.iter().any(|change| matches!(change, Change::Address(_))) {
            self.announced.update(&self.objects.read(), &self.pending);
        }
        if self.pending.iter().any(|change| matches!(change, Change::Responsiveness(_))) {
            self.silent_nodes.send_replace(self.objects.read().unresponsive_nodes().clone());
        }
        if !self.pending.is_empty() {
            // The receiver is gone only when the agent shuts down.
            let _ = self.events.send(SyncEvent::Changed(std::mem::take(&mut self.pending)));
        }
    }

    /// Adds or replaces an object.
    pub fn put(&mut self, put: Put) {
        self.observe_revision(put.revision);
        self.detect_volume_rollback(&put);

        let name = (put.namespace, put.name);
        let result = try_catch(|| self.objects.write().put(&put.resource, &name, &put.json));
        let changes = match result {
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(panic) => Err(panic.record("node", "decoding an object").to_string()),
        };

        let key = (put.resource, name);
        // An object that cannot be decoded still exists, and must not be treated as deleted.
        if let Some(sync) = &mut self.sync {
            sync.seen.insert(key.clone());
        }
        self.set_current(&key, changes.is_ok());

        match changes {
            Ok(changes) => {
                self.checksums.put(&key.0, &key.1, &put.json);
                self.cache.put(&key.0, &key.1, put.json);
                if key.0 == PODS {
                    self.position.kept.remove(&key.1);
                }
                self.retained.remove(&key);
                self.known.insert(key);
                self.pending.extend(changes);
            }
            Err(error) => {
                tracing::error!(resource = key.0, name = ?key.1, error, "failed to decode an object from the master");
            }
        }
    }

    /// Applies a batch of shared objects, except for this node's own Node, which arrives separately and in full.
    ///
    /// # Errors
    ///
    /// The batch cannot be decoded. The next stream then receives all buckets.
    pub fn batch(&mut self, batch: &Batch, own_node: &str) -> Result<(), InvalidBatch> {
        // The digests already include this batch, so they stay cleared unless it is applied completely.
        let digests = std::mem::take(&mut self.bucket_digests);
        let content = decode(batch)?;
        for put in content.puts.into_iter().filter(|put| put.resource != NODES || put.name != own_node) {
            self.put(put);
        }
        for delete in content.deletes.into_iter().filter(|delete| delete.resource != NODES || delete.name != own_node) {
            self.delete(delete);
        }
        self.bucket_digests = digests;
        Ok(())
    }

    /// Counts the objects held in unchanged buckets as received in the current full sync.
    pub fn unchanged_buckets(&mut self, unchanged: &UnchangedBuckets, own_node: &str) {
        let Some(sync) = &mut self.sync else { return };
        let buckets: BTreeSet<u32> = unchanged.buckets.iter().copied().collect();
        for key in &self.known {
            let (resource, (namespace, name)) = key;
            let is_batched = unchanged.resources.contains(resource) && (resource != NODES || name != own_node);
            if is_batched && buckets.contains(&bucket_of(resource, namespace, name)) {
                sync.seen.insert(key.clone());
            }
        }
    }

    /// A volume older than its cached copy reveals a rollback even after the masters' revision has caught up. This is
    /// stored before the copy is overwritten.
    fn detect_volume_rollback(&mut self, put: &Put) {
        if put.resource != VOLUMES {
            return;
        }
        let Some(cached) = self.objects.read().volume(&put.name).cloned() else { return };
        let revision = cached.metadata.resource_version.as_deref().and_then(|text| text.parse::<u64>().ok());
        if revision.is_some_and(|revision| put.revision < revision) {
            self.position.void_orders.extend(cached.metadata.uid.clone());
            self.cache.save_position(&self.position);
        }
    }

    /// At the end of a full sync: voids all pending orders after a rollback, and forgets finished ones.
    fn update_void_orders(&mut self, rolled_back: bool) {
        let mut objects = self.objects.write();
        let void: BTreeSet<String> = objects
            .current_volumes()
            .filter(|volume| has_order(volume))
            .filter_map(|volume| volume.metadata.uid.clone())
            .filter(|uid| rolled_back || self.position.void_orders.contains(uid))
            .collect();
        objects.freshness.void_orders.clone_from(&void);
        self.position.void_orders = void;
    }

    /// Between full syncs: forgets void orders that were withdrawn, so that the next order for the same volume counts.
    fn forget_withdrawn_orders(&mut self) {
        let before = self.position.void_orders.len();
        // After a disconnect no volume is current, which says nothing about its order.
        if before > 0 && self.objects.read().freshness.epoch.is_some() {
            self.update_void_orders(false);
            if self.position.void_orders.len() != before {
                self.cache.save_position(&self.position);
            }
        }
    }

    fn set_current(&self, (resource, (_, name)): &Key, current: bool) {
        if resource == VOLUMES {
            let mut objects = self.objects.write();
            if current {
                objects.freshness.volumes.insert(name.clone());
            } else {
                objects.freshness.volumes.remove(name);
            }
        }
    }

    /// Handles the deletion of an object.
    pub fn delete(&mut self, delete: Delete) {
        self.observe_revision(delete.revision);
        self.forget(&(delete.resource, (delete.namespace, delete.name)));
    }

    /// Drops an object, unless an orphaned pod needs it.
    fn forget(&mut self, key: &Key) {
        self.set_current(key, false);
        if key.0 == PODS {
            self.position.kept.remove(&key.1);
        } else if self.orphans_need(key) {
            self.retained.insert(key.clone());
            self.pending.extend((key.0 == VOLUMES).then(|| Change::Volume(key.1.1.clone())));
            return;
        }

        self.known.remove(key);
        if let Some(sync) = &mut self.sync {
            sync.seen.remove(key);
        }

        self.checksums.remove(&key.0, &key.1);
        self.cache.remove(&key.0, &key.1);
        let changes = self.objects.write().delete(&key.0, &key.1);
        self.pending.extend(changes);
    }

    fn orphans_need(&self, (resource, name): &Key) -> bool {
        let objects = self.objects.read();
        let mut orphans = self.position.kept.iter().filter_map(|orphan| objects.pod(orphan));
        orphans.any(|pod| objects.is_needed_by(pod, resource, name))
    }

    /// Terminates the orphaned pods that the Node object orders removed, and drops what only they needed.
    fn reconcile_orphans(&mut self) {
        let objects = self.objects.read();
        let is_ordered = |name: &Name| {
            let pod = objects.pod(name)?;
            let node = objects.node(pod.spec.as_ref()?.node_name.as_deref()?)?;
            Some(ordered_removals(node).contains(pod.metadata.uid.as_deref()?))
        };
        let ordered: Vec<Name> =
            self.position.kept.iter().filter(|name| is_ordered(name) == Some(true)).cloned().collect();
        drop(objects);

        for name in ordered {
            tracing::info!(namespace = name.0, name = name.1, "terminating an orphaned pod as ordered");
            self.forget(&(PODS.to_owned(), name));
        }

        if self.objects.read().freshness.orphaned_pods != self.position.kept {
            self.objects.write().freshness.orphaned_pods.clone_from(&self.position.kept);
            for key in std::mem::take(&mut self.retained) {
                self.forget(&key);
            }
            self.cache.save_position(&self.position);
        }
    }

    /// Whether a pod that restored masters lack is kept: not a static pod's mirror, nor a pod that was already deleted.
    fn may_be_orphan(&self, name: &Name) -> bool {
        let objects = self.objects.read();
        !objects.is_static(name) && objects.pod(name).is_some_and(|pod| pod.metadata.deletion_timestamp.is_none())
    }

    /// Handles `Synced`: the master has sent everything up to this revision.
    pub fn synced(&mut self, synced: &Synced) {
        let Some(sync) = self.sync.take() else {
            self.observe_revision(synced.revision);
            self.forget_withdrawn_orders();
            self.reconcile_orphans();
            self.record_restrictions();
            self.notify();
            return;
        };

        let absent: Vec<Key> = self.known.difference(&sync.seen).cloned().collect();

        // A lower revision in the same epoch means that all masters' disks were rolled back.
        let rolled_back = synced.revision < sync.previous_revision;
        self.update_void_orders(rolled_back);
        let restored = sync.epoch != self.position.epoch || rolled_back;
        let is_orphan = |name: &Name| (restored || self.position.kept.contains(name)) && self.may_be_orphan(name);
        let (orphans, gone): (Vec<Key>, Vec<Key>) =
            absent.into_iter().partition(|key| key.0 == PODS && is_orphan(&key.1));

        if restored && !orphans.is_empty() {
            let old = self.position.epoch;
            let new = sync.epoch;
            let pods = orphans.len();
            tracing::warn!(old, new, pods, "the masters were restored; keeping pods that they do not know");
        }

        self.position.kept = orphans.into_iter().map(|(_, name)| name).collect();
        self.position.epoch = sync.epoch;
        self.position.revision = synced.revision;

        gone.iter().for_each(|key| self.forget(key));
        self.reconcile_orphans();
        self.record_restrictions();
        self.objects.write().freshness.epoch = Some(sync.epoch);
        self.notify();

        self.cache.save_position(&self.position);
        self.saved_revision = self.position.revision;

        sync.gone.into_iter().for_each(|uid| self.gone(uid));
        let _ = self.events.send(SyncEvent::Synced(self.lease_epoch));
    }

    /// Handles a pod that the masters do not have. An orphaned pod stays until its removal is ordered.
    pub fn gone(&mut self, uid: String) {
        if let Some(sync) = &mut self.sync {
            return sync.gone.push(uid);
        }
        let is_orphan = |name: &Name| self.position.kept.contains(name);
        if self.objects.read().pods().any(|(name, pod)| pod.metadata.uid.as_ref() == Some(&uid) && is_orphan(name)) {
            return;
        }
        let _ = self.events.send(SyncEvent::Gone(uid));
    }

    /// Forwards the leader's grant to the main loop.
    pub fn on_grant(&self, uid: String, request: String) {
        let _ = self.events.send(SyncEvent::Grant(uid, request));
    }

    /// Persists the position if the revision has changed.
    pub fn save_position(&mut self) {
        if self.saved_revision != self.position.revision {
            self.saved_revision = self.position.revision;
            self.cache.save_position(&self.position);
        }
    }

    pub fn cipher(&self) -> Arc<crate::encryption::SecretCipher> {
        Arc::clone(self.cache.cipher())
    }

    /// Waits until all cache writes have finished.
    pub async fn flush(&self) {
        self.cache.flush().await;
    }
}
