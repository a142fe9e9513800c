//! Computes the objects that one node needs from a view: a full snapshot first, then incremental changes. Pure.

use crate::policies::{PolicyUpdate, PolicyUpdates};
use bytes::Bytes;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use raftsman_api::backend::SETTINGS_RESOURCE;
use raftsman_api::certificates::TRUST_BUNDLES;
use raftsman_api::devices;
use raftsman_api::federation::CLUSTER_NETWORKS;
use raftsman_api::load_balancer::{RESERVATIONS, UNRESPONSIVE_NODES};
use raftsman_api::references;
use raftsman_api::volumes::{TOKEN_VOLUME_PREFIX, VOLUME_NODE_INDEX, is_bound_to};
use raftsman_apimachinery::value::{At, list_mut, set};
use raftsman_config::DNS_CONFIG_MAP;
use raftsman_decode::decoded;
use raftsman_proto::v1::{Delete, MasterMessage, Put, Synced, master_message::Message};
use raftsman_state::{Change, Compacted, Key, Object, Resource, View};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The index of pods by node.
pub(crate) const POD_NODE: &str = "pod-node";
/// Resources that are sent in full to every node.
pub(super) const SHARED: [&str; 14] = [
    raftsman_pki::CA_RECORDS,
    raftsman_pki::RENEWAL_ORDERS,
    raftsman_pki::REVOCATIONS,
    raftsman_pki::MEMBER_RECORDS,
    "services",
    "discovery.k8s.io/endpointslices",
    "nodes",
    CSI_DRIVERS,
    RESERVATIONS,
    UNRESPONSIVE_NODES,
    SETTINGS_RESOURCE,
    CLUSTER_NETWORKS,
    RUNTIME_CLASSES,
    TRUST_BUNDLES,
];
const RUNTIME_CLASSES: &str = "node.k8s.io/runtimeclasses";

/// Resources of which a node gets only the objects that its pods reference.
pub(super) const REFERENCED: [&str; 7] =
    ["secrets", "configmaps", CLAIMS, VOLUMES, "storage.k8s.io/volumeattachments", devices::CLAIMS, NAMESPACES];
const NAMESPACES: &str = "namespaces";
const CSI_DRIVERS: &str = "storage.k8s.io/csidrivers";
const CLAIMS: &str = "persistentvolumeclaims";
const VOLUMES: &str = "persistentvolumes";

/// Follows the view for one node.
pub struct Feed {
    node: String,
    cursor: u64,
    /// The Secrets, ConfigMaps and claims that each of the node's pods references.
    pods: BTreeMap<Key, BTreeSet<Key>>,
    /// The referenced objects sent to the node, with the claims' volumes and the node's local volumes.
    sent: BTreeSet<Key>,
    /// Keys whose changes must wake this feed: `sent`, and volumes that a claim names without being bound to them.
    watched: BTreeSet<Key>,
    gained: Vec<Key>,
    lost: Vec<Key>,
    /// The agent mounts service account tokens.
    supports_tokens: bool,
    /// The agent enforces network policies.
    supports_policies: bool,
    /// Network policy updates to send with the next messages.
    policy_updates: PolicyUpdates,
}

impl Feed {
    /// A feed that has sent nothing.
    pub fn new(node: &str) -> Self {
        let (pods, sent, watched, gained, lost) = Default::default();
        let (supports_policies, policy_updates) = Default::default();
        Self {
            node: node.to_owned(),
            cursor: 0,
            pods,
            sent,
            watched,
            gained,
            lost,
            supports_tokens: true,
            supports_policies,
            policy_updates,
        }
    }

    /// For an older agent, which would not start a pod that has a service account token.
    pub fn without_tokens(self) -> Self {
        Self { supports_tokens: false, ..self }
    }

    /// For an agent that enforces network policies.
    pub fn with_policies(self) -> Self {
        Self { supports_policies: true, ..self }
    }

    pub fn has_policies(&self) -> bool {
        self.supports_policies
    }

    pub fn set_policy_updates(&mut self, updates: PolicyUpdates) {
        self.policy_updates = updates;
    }

    pub fn node(&self) -> &str {
        &self.node
    }

    fn put_pod(&self, pod: &Object) -> MasterMessage {
        let mut message = put(pod);
        if let (false, Some(Message::Put(put))) = (self.supports_tokens, &mut message.message)
            && let Some(json) = without_token(&put.json)
        {
            put.json = json;
        }
        message
    }

    /// A full snapshot, ending with `Synced`.
    pub fn full(&mut self, view: &View) -> Vec<MasterMessage> {
        let PolicyUpdates { puts, deletes } = std::mem::take(&mut self.policy_updates);
        let mut out: Vec<MasterMessage> = puts.into_iter().map(|update| from_policies(update, view)).collect();
        self.pods.clear();
        for resource in SHARED {
            out.extend(view.list(&Resource::from(resource), None).map(|object| put(object)));
        }
        for pod in view.by_index(POD_NODE, &self.node) {
            self.pods.insert(pod.key.clone(), references(pod));
            out.push(self.put_pod(pod));
        }
        (self.sent, self.watched) = self.needed(view);
        self.gained = self.watched.iter().cloned().collect();
        // Referenced objects may follow the pods here, because the node acts only after `Synced`.
        out.extend(self.sent.iter().filter_map(|key| view.get(key)).map(|object| put(object)));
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

    /// The keys added to and removed from the watched set since the last call.
    pub fn take_watch_changes(&mut self) -> (Vec<Key>, Vec<Key>) {
        (std::mem::take(&mut self.gained), std::mem::take(&mut self.lost))
    }

    /// The changes since the last call, ending with `Synced`; empty if none concerns this node.
    ///
    /// # Errors
    /// The history since the last call was compacted, so the node must reconnect.
    pub fn step(&mut self, view: &View) -> Result<Vec<MasterMessage>, Compacted> {
        // Policies are added before the pods that they isolate, and removed after them.
        let PolicyUpdates { puts, deletes } = std::mem::take(&mut self.policy_updates);
        let mut out: Vec<MasterMessage> = puts.into_iter().map(|update| from_policies(update, view)).collect();
        for resource in SHARED {
            for change in view.changes_after(&Resource::from(resource), self.cursor)? {
                out.push(event(change));
            }
        }
        let mut has_relevant_change = view.changes_after(&Resource::from("pods"), self.cursor)?.next().is_some();
        for resource in REFERENCED {
            has_relevant_change |= view.changes_after(&Resource::from(resource), self.cursor)?.next().is_some();
        }
        if has_relevant_change {
            self.pod_and_reference_changes(view, &mut out)?;
        }
        out.extend(deletes.into_iter().map(|update| from_policies(update, view)));
        self.cursor = view.revision();
        if !out.is_empty() {
            out.push(synced(self.cursor));
        }
        Ok(out)
    }

    /// Changes to the node's pods and their referenced objects, which are added before the pods and removed after them.
    fn pod_and_reference_changes(&mut self, view: &View, out: &mut Vec<MasterMessage>) -> Result<(), Compacted> {
        let mut pods = Vec::new();
        for change in view.changes_after(&Resource::from("pods"), self.cursor)? {
            self.pod_change(change, &mut pods);
        }
        let (after, watched) = self.needed(view);
        let before = std::mem::replace(&mut self.sent, after);
        for resource in REFERENCED {
            for change in view.changes_after(&Resource::from(resource), self.cursor)? {
                if before.contains(change.key()) && self.sent.contains(change.key()) {
                    out.push(event(change));
                }
            }
        }
        self.gained.extend(watched.difference(&self.watched).cloned());
        self.lost.extend(self.watched.difference(&watched).cloned());
        self.watched = watched;
        out.extend(self.sent.difference(&before).filter_map(|key| view.get(key)).map(|object| put(object)));
        out.extend(pods);
        out.extend(before.difference(&self.sent).map(|key| delete(key, view.revision())));
        Ok(())
    }

    /// The objects that the node's pods reference, their claims' volumes with those volumes' Secrets, the node's local
    /// volumes, the DNS ConfigMap, and the pods' namespaces, whose UIDs are stored with their logs.
    ///
    /// Returns the keys to send and the keys to watch.
    fn needed(&self, view: &View) -> (BTreeSet<Key>, BTreeSet<Key>) {
        let mut needed: BTreeSet<Key> = self.pods.values().flatten().cloned().collect();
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
        let watched = needed.iter().cloned().chain(named.into_iter().map(|(key, _)| key)).collect();
        (needed, watched)
    }

    fn pod_change(&mut self, change: &Arc<Change>, out: &mut Vec<MasterMessage>) {
        let is_on_node = |object: &Object| object.meta.index.iter().any(|(i, v)| &**i == POD_NODE && **v == *self.node);
        if !change.deleted && is_on_node(&change.object) {
            self.pods.insert(change.key().clone(), references(&change.object));
            out.push(self.put_pod(&change.object));
        } else if self.pods.remove(change.key()).is_some() {
            out.push(delete(change.key(), change.revision));
        }
    }
}

fn from_policies(update: PolicyUpdate, view: &View) -> MasterMessage {
    let PolicyUpdate { resource, namespace, name, json } = update;
    let (resource, revision) = (resource.to_owned(), view.revision());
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

/// The pod without its injected service account token; `None` if it has none.
fn without_token(pod: &[u8]) -> Option<Bytes> {
    let mut pod: Value = serde_json::from_slice(pod).ok()?;
    let token_volume = list_mut(&mut pod, "spec.volumes")
        .iter_mut()
        .find(|item| item.text("name").starts_with(TOKEN_VOLUME_PREFIX))?;
    let kept = token_volume.list("projected.sources").iter().filter(|source| !source.has("serviceAccountToken"));
    let kept: Vec<Value> = kept.cloned().collect();
    set(token_volume, "projected.sources", kept);
    Some(pod.to_string().into())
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

fn synced(revision: u64) -> MasterMessage {
    MasterMessage { message: Some(Message::Synced(Synced { revision })) }
}

/// The volume that a claim is bound to.
fn volume_of(claim: &Object) -> Option<Key> {
    let claim = claim.typed(decoded::<PersistentVolumeClaim>).ok()?;
    let name = claim.spec.as_ref()?.volume_name.as_deref().filter(|name| !name.is_empty())?;
    Some(Key::new(&Resource::from(VOLUMES), "", name))
}

/// The Secrets that a CSI driver needs on the volume's node.
fn secrets_of(volume: &Object) -> Vec<Key> {
    let volume = volume.typed(decoded::<PersistentVolume>).ok();
    let Some(csi) = volume.as_ref().and_then(|volume| volume.spec.as_ref()?.csi.as_ref()) else { return Vec::new() };
    let all = [&csi.node_stage_secret_ref, &csi.node_publish_secret_ref, &csi.node_expand_secret_ref];
    let named =
        all.into_iter().flatten().filter_map(|secret| Some((secret.namespace.as_deref()?, secret.name.as_deref()?)));
    named.map(|(namespace, name)| Key::new(&Resource::from("secrets"), namespace, name)).collect()
}

/// The Secrets, ConfigMaps and claims that a pod references.
fn references(object: &Object) -> BTreeSet<Key> {
    let pod = object.typed(decoded::<Pod>).ok().filter(|pod| !raftsman_apiserver::auth::is_mirror_pod(pod));
    let spec = || pod.iter().filter_map(|pod| pod.spec.as_ref());
    let volumes = spec().flat_map(|spec| spec.volumes.iter().flatten()).filter(|volume| volume.ephemeral.is_some());
    let ephemeral = volumes.map(|volume| (CLAIMS, format!("{}-{}", object.key.name(), volume.name)));
    let sources = pod.iter().flat_map(|pod| devices::pod_claims(pod));
    let of_devices = sources.filter_map(|(_, source)| Some((devices::CLAIMS, source.claim()?.to_owned())));
    let named = spec().flat_map(references::of_pod).chain(ephemeral).chain(of_devices);
    named.map(|(resource, name)| Key::new(&Resource::from(resource), object.key.namespace(), &name)).collect()
}
