//! Computes the objects that one node needs from a view: a full snapshot first, then incremental changes. Pure.

use crate::digests::{PodDigest, digest_of};
use crate::policies::{PolicyUpdate, PolicyUpdates};
use crate::references::{CLAIMS, VOLUMES, secrets_of, volume_of};
use k8s_openapi::api::core::v1::PersistentVolume;
use raftsman_api::backend::SETTINGS_RESOURCE;
use raftsman_api::certificates::TRUST_BUNDLES;
use raftsman_api::devices;
use raftsman_api::federation::CLUSTER_NETWORKS;
use raftsman_api::load_balancer::RESERVATIONS;
use raftsman_api::volumes::{VOLUME_NODE_INDEX, is_bound_to};
use raftsman_config::DNS_CONFIG_MAP;
use raftsman_decode::decoded;
use raftsman_proto::v1::{Delete, MasterMessage, Put, Synced, UnchangedObjects, master_message::Message};
use raftsman_state::{Change, Compacted, Key, Object, Resource, View};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

/// The index of pods by node.
pub(crate) const POD_NODE: &str = "pod-node";
const NAMESPACES: &str = "namespaces";
const NODES: &str = "nodes";
const PODS: &str = "pods";

/// Small resources that are sent to every node in full and at once. The large ones are [`crate::shared::BATCHED`].
pub(crate) static BROADCAST: LazyLock<[Resource; 12]> = LazyLock::new(|| {
    [
        raftsman_pki::CA_RECORDS,
        raftsman_pki::RENEWAL_ORDERS,
        raftsman_pki::REVOCATIONS,
        raftsman_pki::MEMBER_RECORDS,
        raftsman_network::MASTER_ADDRESSES,
        "storage.k8s.io/csidrivers",
        RESERVATIONS,
        SETTINGS_RESOURCE,
        CLUSTER_NETWORKS,
        "networking.k8s.io/servicecidrs",
        "node.k8s.io/runtimeclasses",
        TRUST_BUNDLES,
    ]
    .map(Resource::from)
});

/// Resources of which a node gets only its own objects and those that its pods reference.
pub(crate) static ROUTED: LazyLock<[Resource; 9]> = LazyLock::new(|| {
    let attachments = "storage.k8s.io/volumeattachments";
    [PODS, "secrets", "configmaps", CLAIMS, VOLUMES, attachments, devices::CLAIMS, NAMESPACES, NODES]
        .map(Resource::from)
});

/// Whether a resource has, or may have had, changes after a revision.
pub(crate) fn has_changed(view: &View, resource: &Resource, revision: u64) -> bool {
    view.table(resource).map_or(view.epoch_start_revision(), |table| table.newest_revision()) > revision
}

pub(crate) fn node_key(node: &str) -> Key {
    Key::new(&Resource::from(NODES), "", node)
}

/// The version of an object that the node has.
struct Version {
    revision: u64,
    uid: Arc<str>,
}

impl Version {
    fn of(object: &Object) -> Self {
        Self { revision: object.revision, uid: object.meta.uid.clone() }
    }
}

struct SentPod {
    version: Version,
    digest: PodDigest,
}

/// The digests of the objects that a node holds from earlier streams. They only replace messages that the node would
/// get anyway, so they entitle it to nothing.
#[derive(Default)]
struct Offer {
    /// Sorted.
    held: Vec<u64>,
    unchanged: Vec<u64>,
}

impl Offer {
    /// Whether the node holds the object, which is then recorded as unchanged.
    fn accept(&mut self, digest: impl FnOnce() -> u64) -> bool {
        if self.held.is_empty() {
            return false;
        }
        let digest = digest();
        let is_held = self.held.binary_search(&digest).is_ok();
        self.unchanged.extend(is_held.then_some(digest));
        is_held
    }

    fn put_unless_held(&mut self, object: &Object) -> Option<MasterMessage> {
        (!self.accept(|| digest_of(object))).then(|| put(object))
    }
}

/// The keys that were added to and removed from those whose changes wake a feed.
pub struct WatchChanges {
    pub gained: Vec<Key>,
    pub lost: Vec<Key>,
}

/// The objects that a node's pods depend on.
struct References {
    /// The keys to send.
    needed: BTreeSet<Key>,
    /// These, and the volumes that claims name but are not bound to.
    watched: BTreeSet<Key>,
}

struct PodChanges {
    messages: Vec<MasterMessage>,
    /// False if the node has the same pods as before, with the same references, as after a status report.
    changes_references: bool,
}

/// Follows the view for one node. Its pods and their references are compared with the view, so a step costs as much as
/// the node has pods, however many others changed.
pub struct Feed {
    node: String,
    cursor: u64,
    pods: BTreeMap<Key, SentPod>,
    /// The objects that the node needs besides its pods; `None` for one that does not exist.
    sent: BTreeMap<Key, Option<Version>>,
    /// The revision at which `sent` was last compared with the view.
    pub(crate) references_revision: u64,
    /// Keys whose changes must wake this feed: `sent`, and volumes that a claim names without being bound to them.
    watched: BTreeSet<Key>,
    gained: Vec<Key>,
    lost: Vec<Key>,
    /// Network policy updates to send with the next messages.
    policy_updates: PolicyUpdates,
    /// Empty after the first sync.
    offer: Offer,
}

impl Feed {
    /// A feed that has sent nothing.
    pub fn new(node: &str) -> Self {
        let (pods, sent, watched, gained, lost) = Default::default();

        Self {
            node: node.to_owned(),
            cursor: 0,
            pods,
            sent,
            references_revision: 0,
            watched,
            gained,
            lost,
            policy_updates: PolicyUpdates::default(),
            offer: Offer::default(),
        }
    }

    /// For a node that holds the objects with these digests.
    pub fn with_held_objects(self, mut held: Vec<u64>) -> Self {
        held.sort_unstable();
        Self { offer: Offer { held, unchanged: Vec::new() }, ..self }
    }

    pub fn set_policy_updates(&mut self, updates: PolicyUpdates) {
        self.policy_updates = updates;
    }

    pub fn node(&self) -> &str {
        &self.node
    }

    /// A full snapshot, ending with `Synced`.
    pub fn full(&mut self, view: &View) -> Vec<MasterMessage> {
        let PolicyUpdates { puts, deletes } = std::mem::take(&mut self.policy_updates);
        let mut out: Vec<MasterMessage> = puts.into_iter().map(|update| from_policies(update, view)).collect();

        self.pods.clear();
        self.sent.clear();
        for resource in BROADCAST.iter() {
            out.extend(view.list(resource, None).filter_map(|object| self.offer.put_unless_held(object)));
        }

        out.extend(self.pod_changes(view).messages);
        // Referenced objects may follow the pods here, because the node acts only after `Synced`.
        self.reference_changes(view, &mut out);

        let digests = std::mem::take(&mut self.offer).unchanged;
        if !digests.is_empty() {
            out.push(MasterMessage { message: Some(Message::UnchangedObjects(UnchangedObjects { digests })) });
        }
        out.extend(deletes.into_iter().map(|update| from_policies(update, view)));

        self.cursor = view.revision();
        out.push(synced(self.cursor));
        out
    }

    /// The revision up to which the node is in sync.
    pub fn cursor(&self) -> u64 {
        self.cursor
    }

    /// Advances the cursor past revisions that do not concern the node.
    pub fn skip_to(&mut self, revision: u64) {
        self.cursor = self.cursor.max(revision);
    }

    /// The changes to the watched set since the last call.
    pub fn take_watch_changes(&mut self) -> WatchChanges {
        WatchChanges { gained: std::mem::take(&mut self.gained), lost: std::mem::take(&mut self.lost) }
    }

    /// The changes since the last call, ending with `Synced`; empty if none concerns this node.
    ///
    /// # Errors
    /// The history since the last call was compacted, so the node must reconnect.
    pub fn step(&mut self, view: &View) -> Result<Vec<MasterMessage>, Compacted> {
        // Policies are added before the pods that they isolate, and removed after them.
        let PolicyUpdates { puts, deletes } = std::mem::take(&mut self.policy_updates);
        let mut out: Vec<MasterMessage> = puts.into_iter().map(|update| from_policies(update, view)).collect();
        for resource in BROADCAST.iter().filter(|resource| has_changed(view, resource, self.cursor)) {
            out.extend(view.changes_after(resource, self.cursor)?.map(|change| event(change)));
        }

        // Referenced objects are added before their pods and removed after them.
        let pods = self.pod_changes(view);
        let mut referenced = ROUTED.iter().filter(|resource| resource.as_str() != PODS);
        let must_compare =
            pods.changes_references || referenced.any(|resource| has_changed(view, resource, self.references_revision));
        let unneeded = if must_compare { self.reference_changes(view, &mut out) } else { Vec::new() };

        out.extend(pods.messages);
        out.extend(unneeded.iter().map(|key| delete(key, view.revision())));
        out.extend(deletes.into_iter().map(|update| from_policies(update, view)));

        self.cursor = view.revision();
        if !out.is_empty() {
            out.push(synced(self.cursor));
        }
        Ok(out)
    }

    /// Changes to the node's pods, deletions first. A pod that was replaced is deleted and then put.
    fn pod_changes(&mut self, view: &View) -> PodChanges {
        let mut before = std::mem::take(&mut self.pods);
        let mut puts = Vec::new();
        let mut changes_references = false;

        for pod in view.by_index(POD_NODE, &self.node) {
            let is_same_pod = before.get(&pod.key).is_some_and(|sent| sent.version.uid == pod.meta.uid);
            let previous = if is_same_pod { before.remove(&pod.key) } else { None };
            let sent = match previous {
                Some(sent) if sent.version.revision == pod.revision => sent,
                previous => {
                    let previous = previous.map(|sent| sent.digest);
                    let digest = PodDigest::of(pod, previous.as_ref()).clone();
                    changes_references |= previous.is_none_or(|previous| previous.references != digest.references);
                    if !self.offer.accept(|| digest.digest) {
                        puts.push(put(pod));
                    }
                    SentPod { version: Version::of(pod), digest }
                }
            };
            self.pods.insert(pod.key.clone(), sent);
        }

        let messages = before.keys().map(|key| delete(key, view.revision())).chain(puts).collect();
        PodChanges { messages, changes_references: changes_references || !before.is_empty() }
    }

    /// Appends the changes to the objects that the node needs, and returns the keys that it no longer needs.
    fn reference_changes(&mut self, view: &View, out: &mut Vec<MasterMessage>) -> Vec<Key> {
        let References { needed, watched } = self.references(view);
        let mut before = std::mem::take(&mut self.sent);

        for key in needed {
            let sent = before.remove(&key).flatten();
            let object = view.get(&key);
            if sent.as_ref().is_some_and(|sent| object.is_none_or(|object| object.meta.uid != sent.uid)) {
                out.push(delete(&key, view.revision()));
            }

            let changed = object.filter(|object| sent.as_ref().is_none_or(|sent| sent.revision != object.revision));
            out.extend(changed.and_then(|object| self.offer.put_unless_held(object)));
            self.sent.insert(key, object.map(|object| Version::of(object)));
        }

        self.gained.extend(watched.difference(&self.watched).cloned());
        self.lost.extend(self.watched.difference(&watched).cloned());
        self.watched = watched;
        self.references_revision = view.revision();

        before.into_keys().collect()
    }

    /// The objects that the node's pods reference, their claims' volumes with those volumes' Secrets, the node's local
    /// volumes, the DNS ConfigMap, and the pods' namespaces, whose UIDs are stored with their logs. Also the node's own
    /// Node, of which batches carry only a part.
    fn references(&self, view: &View) -> References {
        let mut needed: BTreeSet<Key> =
            self.pods.values().flat_map(|pod| pod.digest.references.iter()).cloned().collect();

        let claims = needed.iter().filter(|key| key.resource.plural() == CLAIMS).filter_map(|key| view.get(key));
        let named: Vec<(Key, &Arc<Object>)> = claims.filter_map(|claim| Some((volume_of(claim)?, claim))).collect();
        for (key, claim) in &named {
            // A claim may name any volume; only the volume's claimRef entitles the node to it and to its Secrets.
            let Some(volume) = view.get(key) else { continue };
            if volume.typed(decoded::<PersistentVolume>).is_ok_and(|typed| is_bound_to(&typed, &claim.meta.uid)) {
                needed.extend(secrets_of(volume));
                needed.insert(key.clone());
            }
        }

        needed.extend(view.by_index(VOLUME_NODE_INDEX, &self.node).map(|volume| volume.key.clone()));
        let namespaces = Resource::from(NAMESPACES);
        needed.extend(self.pods.keys().map(|pod| Key::new(&namespaces, "", pod.namespace())));
        let (namespace, name) = DNS_CONFIG_MAP;
        needed.insert(Key::new(&Resource::from("configmaps"), namespace, name));
        needed.insert(node_key(&self.node));

        let watched = needed.iter().cloned().chain(named.into_iter().map(|(key, _)| key)).collect();
        References { needed, watched }
    }
}

fn from_policies(update: PolicyUpdate, view: &View) -> MasterMessage {
    let PolicyUpdate { resource, namespace, name, json } = update;
    let resource = resource.to_owned();
    let revision = view.revision();
    let message = match json.is_empty() {
        true => Message::Delete(Delete { resource, namespace, name, revision }),
        false => Message::Put(Put { resource, namespace, name, revision, json }),
    };
    MasterMessage { message: Some(message) }
}

fn put(object: &Object) -> MasterMessage {
    let message = Message::Put(Put {
        resource: object.key.resource.to_string(),
        namespace: object.key.namespace().to_owned(),
        name: object.key.name().to_owned(),
        revision: object.revision,
        json: object.json(),
    });
    MasterMessage { message: Some(message) }
}

fn delete(key: &Key, revision: u64) -> MasterMessage {
    let message = Message::Delete(Delete {
        resource: key.resource.to_string(),
        namespace: key.namespace().to_owned(),
        name: key.name().to_owned(),
        revision,
    });
    MasterMessage { message: Some(message) }
}

fn event(change: &Change) -> MasterMessage {
    if change.deleted { delete(change.key(), change.revision) } else { put(&change.object) }
}

pub(crate) fn synced(revision: u64) -> MasterMessage {
    MasterMessage { message: Some(Message::Synced(Synced { revision })) }
}
