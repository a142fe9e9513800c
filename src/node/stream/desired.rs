//! What masters say, taken in: into the world, onto the disk, and on to the agent's loop.

use super::cache::{Cache, Position};
use crate::contain::caught_now;
use crate::plan::Ending;
use crate::world::{Carriers, Change, Name, Silent, World, scrubber};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use parking_lot::RwLock;
use raftsman_api::isolation::{ADDRESSES, POLICIES};
use raftsman_api::orphans::ordered_removals;
use raftsman_api::volumes::DeleteOrder;
use raftsman_proto::v1::{Delete, MasterList, Put, Synced, Welcome};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// News for the agent's loop.
#[derive(Debug, Clone, PartialEq)]
pub enum Told {
    /// These changed.
    Changed(Vec<Change>),
    /// The picture is complete: what is absent is gone. The stream began in this row of renewals.
    Synced(u32),
    /// A leader's word was given for the pod with this uid, in answer to these words.
    Word(String, String),
    /// The masters no longer have the pod with this uid.
    Gone(String),
    /// The node ends the pod with this uid.
    End(String, Ending),
    /// These are the node's own pods now.
    Statics(Vec<Pod>),
}

type Key = (String, Name);

const PODS: &str = "pods";
const VOLUMES: &str = "persistentvolumes";

/// Whether a node is ordered to delete or recycle the volume.
fn has_order(volume: &PersistentVolume) -> bool {
    matches!(DeleteOrder::of(volume), Some(DeleteOrder::Pending(_))) || scrubber(volume).is_some()
}

/// A stream's full sync, from `Welcome` to the first `Synced`.
struct FullSync {
    /// The masters' epoch. It is stored only when the sync completes, so an interrupted sync hides no restore.
    epoch: u64,
    /// The highest revision seen before this stream.
    earlier_revision: u64,
    seen: BTreeSet<Key>,
    /// UIDs that the masters answered as gone. Only the complete sync tells whether these pods are orphans.
    gone: Vec<String>,
}

/// The desired state and where it stands.
pub struct Desired {
    world: Arc<RwLock<World>>,
    cache: Cache,
    position: Position,
    kept_at: u64,
    known: BTreeSet<Key>,
    sync: Option<FullSync>,
    /// Objects that the masters no longer send, and that orphaned pods need to restart their containers.
    retained: BTreeSet<Key>,
    /// This stream's master knows network policies.
    policies: bool,
    /// The row of renewals in which this stream began.
    row: u32,
    /// Changes since the last `Synced`: pods come before what they name.
    pending: Vec<Change>,
    told: mpsc::UnboundedSender<Told>,
    /// How many masters vote; 0: none has said so yet.
    voters: watch::Sender<usize>,
    /// Who carries the addresses of load balancers.
    carriers: watch::Sender<Carriers>,
    silent: watch::Sender<Silent>,
}

impl Desired {
    /// From what an earlier agent kept.
    pub fn new(cache: Cache, world: Arc<RwLock<World>>, told: mpsc::UnboundedSender<Told>) -> Self {
        let (position, kept) = cache.load();
        let mut known = BTreeSet::new();
        for object in kept {
            match world.write().put(&object.resource, &object.name, &object.json) {
                Ok(_) => {
                    known.insert((object.resource, object.name));
                }
                Err(error) => {
                    tracing::warn!(resource = object.resource, name = ?object.name, %error, "kept object is unreadable");
                }
            }
        }
        let (kept_at, voters) = (position.revision, watch::Sender::new(position.voters));
        let (pending, carriers) = (Vec::new(), watch::Sender::new(world.read().carriers().clone()));
        let silent = watch::Sender::new(world.read().silent().clone());
        Self {
            world,
            cache,
            position,
            kept_at,
            known,
            sync: None,
            retained: BTreeSet::new(),
            policies: false,
            row: 0,
            pending,
            told,
            voters,
            carriers,
            silent,
        }
    }

    /// How many masters vote; 0: none has said so yet.
    pub fn voters(&self) -> watch::Receiver<usize> {
        self.voters.subscribe()
    }

    /// Who carries the addresses of load balancers.
    pub fn carriers(&self) -> watch::Receiver<Carriers> {
        self.carriers.subscribe()
    }

    /// Nodes whose machines do not answer.
    pub fn silent(&self) -> watch::Receiver<Silent> {
        self.silent.subscribe()
    }

    /// The masters have told everything on this stream.
    pub fn is_complete(&self) -> bool {
        self.sync.is_none()
    }

    /// Revision, epoch and masters.
    pub fn position(&self) -> &Position {
        &self.position
    }

    /// A new stream begins.
    pub fn connected(&mut self, welcome: &Welcome, row: u32) {
        self.row = row;
        let (epoch, earlier_revision) = (welcome.epoch, self.position.revision);
        self.sync = Some(FullSync { epoch, earlier_revision, seen: BTreeSet::new(), gone: Vec::new() });
        self.mark_stale();
        self.policies = false;
        self.know(&welcome.masters, welcome.voters);
        self.cache.position(&self.position);
    }

    /// Network policies are among what this stream's master tells.
    pub fn policies_follow(&mut self) {
        self.policies = true;
    }

    /// The masters are others now: these are asked from here on, also after a restart.
    pub fn masters(&mut self, list: &MasterList) {
        self.know(&list.masters, list.voters);
        self.cache.position(&self.position);
    }

    fn know(&mut self, masters: &[String], voters: u32) {
        if !masters.is_empty() {
            self.position.masters = masters.to_vec();
            self.position.voters = usize::try_from(voters).unwrap_or(usize::MAX);
            let voters = self.position.voters;
            self.voters.send_if_modified(|count| std::mem::replace(count, voters) != voters);
        }
    }

    /// The stream has ended: what was not synced yet counts for nothing.
    pub fn disconnected(&mut self) {
        self.sync = None;
        self.mark_stale();
        self.tell();
        self.keep_position();
    }

    fn mark_stale(&self) {
        let mut world = self.world.write();
        world.freshness.epoch = None;
        world.freshness.volumes.clear();
    }

    fn saw(&mut self, revision: u64) {
        // Revisions of different epochs do not compare.
        if self.sync.as_ref().is_none_or(|sync| sync.epoch == self.position.epoch) {
            self.position.revision = self.position.revision.max(revision);
        }
    }

    /// A batch is complete.
    fn tell(&mut self) {
        if self.pending.iter().any(|change| matches!(change, Change::Address(_))) {
            self.carriers.send_replace(self.world.read().carriers().clone());
        }
        if self.pending.contains(&Change::Silence) {
            self.silent.send_replace(self.world.read().silent().clone());
        }
        if !self.pending.is_empty() {
            // The loop ends before the stream only when the agent does.
            let _ = self.told.send(Told::Changed(std::mem::take(&mut self.pending)));
        }
    }

    /// An object as it now is.
    pub fn put(&mut self, put: Put) {
        self.saw(put.revision);
        self.note_regression(&put);
        let name = (put.namespace, put.name);
        let taken = caught_now(|| self.world.write().put(&put.resource, &name, &put.json));
        let changes = match taken {
            Ok(taken) => taken.map_err(|error| error.to_string()),
            Err(panic) => Err(panic.log("", "reading an object").to_string()),
        };
        let key = (put.resource, name);
        // Even an unreadable object exists, so its absence from the world means nothing.
        if let Some(sync) = &mut self.sync {
            sync.seen.insert(key.clone());
        }
        self.set_current(&key, changes.is_ok());
        match changes {
            Ok(changes) => {
                self.cache.put(&key.0, &key.1, put.json);
                if key.0 == PODS {
                    self.position.kept.remove(&key.1);
                }
                self.retained.remove(&key);
                self.known.insert(key);
                self.pending.extend(changes);
            }
            Err(error) => {
                tracing::error!(resource = key.0, name = ?key.1, error, "a master sent an object that cannot be read");
            }
        }
    }

    /// A volume older than its cached copy reveals a rollback even after the masters' revision has caught up. This is
    /// stored before the copy is overwritten.
    fn note_regression(&mut self, put: &Put) {
        if put.resource != VOLUMES {
            return;
        }
        let Some(cached) = self.world.read().volume(&put.name).cloned() else { return };
        let revision = cached.metadata.resource_version.as_deref().and_then(|text| text.parse::<u64>().ok());
        if revision.is_some_and(|revision| put.revision < revision) {
            self.position.void_orders.extend(cached.metadata.uid.clone());
            self.cache.position(&self.position);
        }
    }

    /// At the end of a full sync: voids all pending orders after a rollback, and forgets those that are over.
    fn void_orders(&mut self, rolled_back: bool) {
        let mut world = self.world.write();
        let void: BTreeSet<String> = world
            .current_volumes()
            .filter(|volume| has_order(volume))
            .filter_map(|volume| volume.metadata.uid.clone())
            .filter(|uid| rolled_back || self.position.void_orders.contains(uid))
            .collect();
        world.freshness.void_orders.clone_from(&void);
        self.position.void_orders = void;
    }

    /// Between full syncs: forgets void orders that were withdrawn, so that the next order for the same volume counts.
    fn forget_withdrawn_orders(&mut self) {
        let before = self.position.void_orders.len();
        // After a disconnect no volume is current, which says nothing about its order.
        if before > 0 && self.world.read().freshness.epoch.is_some() {
            self.void_orders(false);
            if self.position.void_orders.len() != before {
                self.cache.position(&self.position);
            }
        }
    }

    fn set_current(&self, (resource, (_, name)): &Key, current: bool) {
        if resource == VOLUMES {
            let mut world = self.world.write();
            if current {
                world.freshness.volumes.insert(name.clone());
            } else {
                world.freshness.volumes.remove(name);
            }
        }
    }

    /// An object that is gone.
    pub fn delete(&mut self, delete: Delete) {
        self.saw(delete.revision);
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
        self.cache.remove(&key.0, &key.1);
        let changes = self.world.write().delete(&key.0, &key.1);
        self.pending.extend(changes);
    }

    fn orphans_need(&self, (resource, name): &Key) -> bool {
        let world = self.world.read();
        let mut orphans = self.position.kept.iter().filter_map(|orphan| world.pod(orphan));
        orphans.any(|pod| world.is_needed_by(pod, resource, name))
    }

    /// Terminates the orphaned pods that the Node object orders removed, and drops what only they needed.
    fn tend_orphans(&mut self) {
        let world = self.world.read();
        let is_ordered = |name: &Name| {
            let pod = world.pod(name)?;
            let node = world.node(pod.spec.as_ref()?.node_name.as_deref()?)?;
            Some(ordered_removals(node).contains(pod.metadata.uid.as_deref()?))
        };
        let ordered: Vec<Name> =
            self.position.kept.iter().filter(|name| is_ordered(name) == Some(true)).cloned().collect();
        drop(world);
        for name in ordered {
            tracing::info!(namespace = name.0, name = name.1, "terminating an orphaned pod as ordered");
            self.forget(&(PODS.to_owned(), name));
        }
        if self.world.read().freshness.orphaned_pods != self.position.kept {
            self.world.write().freshness.orphaned_pods.clone_from(&self.position.kept);
            for key in std::mem::take(&mut self.retained) {
                self.forget(&key);
            }
            self.cache.position(&self.position);
        }
    }

    /// Whether a pod that restored masters lack is kept: not a static pod's mirror, nor a pod that was already deleted.
    fn may_be_orphan(&self, name: &Name) -> bool {
        let world = self.world.read();
        !world.is_static(name) && world.pod(name).is_some_and(|pod| pod.metadata.deletion_timestamp.is_none())
    }

    /// Everything up to this revision was sent.
    pub fn synced(&mut self, synced: &Synced) {
        let Some(sync) = self.sync.take() else {
            self.saw(synced.revision);
            self.forget_withdrawn_orders();
            self.tend_orphans();
            self.tell();
            return;
        };
        let mut absent: Vec<Key> = self.known.difference(&sync.seen).cloned().collect();
        if !self.policies {
            tracing::warn!(
                "this master's program knows nothing of network policies: those that were told before stay in force, \
                 later ones are not carried out until the masters are upgraded"
            );
            absent.retain(|(resource, _)| resource != POLICIES && resource != ADDRESSES);
        }
        // A lower revision in the same epoch means that all masters' disks were rolled back.
        let rolled_back = synced.revision < sync.earlier_revision;
        self.void_orders(rolled_back);
        let restored = sync.epoch != self.position.epoch || rolled_back;
        let is_orphan = |name: &Name| (restored || self.position.kept.contains(name)) && self.may_be_orphan(name);
        let (orphans, gone): (Vec<Key>, Vec<Key>) =
            absent.into_iter().partition(|key| key.0 == PODS && is_orphan(&key.1));
        if restored && !orphans.is_empty() {
            let (old, new, pods) = (self.position.epoch, sync.epoch, orphans.len());
            tracing::warn!(old, new, pods, "the masters were restored; keeping pods that they do not know");
        }
        self.position.kept = orphans.into_iter().map(|(_, name)| name).collect();
        (self.position.epoch, self.position.revision) = (sync.epoch, synced.revision);
        gone.iter().for_each(|key| self.forget(key));
        self.tend_orphans();
        self.world.write().freshness.epoch = Some(sync.epoch);
        self.tell();
        self.cache.position(&self.position);
        self.kept_at = self.position.revision;
        sync.gone.into_iter().for_each(|uid| self.gone(uid));
        let _ = self.told.send(Told::Synced(self.row));
    }

    /// The masters do not have this pod. An orphaned pod stays until its removal is ordered.
    pub fn gone(&mut self, uid: String) {
        if let Some(sync) = &mut self.sync {
            return sync.gone.push(uid);
        }
        let kept = |name: &Name| self.position.kept.contains(name);
        if self.world.read().pods().any(|(name, pod)| pod.metadata.uid.as_ref() == Some(&uid) && kept(name)) {
            return;
        }
        let _ = self.told.send(Told::Gone(uid));
    }

    /// A leader's word was given.
    pub fn word(&self, uid: String, promise: String) {
        let _ = self.told.send(Told::Word(uid, promise));
    }

    /// Writes the position down, if it has moved.
    pub fn keep_position(&mut self) {
        if self.kept_at != self.position.revision {
            self.kept_at = self.position.revision;
            self.cache.position(&self.position);
        }
    }

    /// Waits until the disk has everything.
    pub async fn flush(&self) {
        self.cache.flush().await;
    }
}
