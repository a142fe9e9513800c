//! What one node must know, as a pure function of the view: everything once, then what changed.

use crate::policies::{News, Told};
use bytes::Bytes;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use raftsman_api::backend::SETTINGS;
use raftsman_api::certificates::TRUST_BUNDLES;
use raftsman_api::config::DNS_CONFIG_MAP;
use raftsman_api::devices;
use raftsman_api::kind::read;
use raftsman_api::load_balancer::{RESERVATIONS, SILENT};
use raftsman_api::references;
use raftsman_api::value::{At, list_mut, set};
use raftsman_api::volumes::{TOKEN_VOLUME, VOLUME_NODE, is_bound_to};
use raftsman_proto::v1::{Delete, MasterMessage, Put, Synced, master_message::Message};
use raftsman_state::{Change, Compacted, Key, Object, Resource, View};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The index entry under which pods are found by node.
pub(crate) const POD_NODE: &str = "pod-node";
/// Resources that every node gets whole.
pub(super) const SHARED: [&str; 11] = [
    raftsman_pki::REVOCATIONS,
    raftsman_pki::MEMBER_RECORDS,
    "services",
    "discovery.k8s.io/endpointslices",
    "nodes",
    CSI_DRIVERS,
    RESERVATIONS,
    SILENT,
    SETTINGS,
    CLASSES,
    TRUST_BUNDLES,
];
const CLASSES: &str = "node.k8s.io/runtimeclasses";

/// Resources of which a node gets what its pods name.
pub(super) const NAMED: [&str; 6] =
    ["secrets", "configmaps", CLAIMS, VOLUMES, "storage.k8s.io/volumeattachments", devices::CLAIMS];
const CSI_DRIVERS: &str = "storage.k8s.io/csidrivers";
const CLAIMS: &str = "persistentvolumeclaims";
const VOLUMES: &str = "persistentvolumes";

/// Follows the view for one node.
pub struct Feed {
    node: String,
    cursor: u64,
    /// The Secrets, ConfigMaps and claims that each of the node's pods names.
    pods: BTreeMap<Key, BTreeSet<Key>>,
    /// What the node has of these, with the volumes behind the claims and those that are its own.
    sent: BTreeSet<Key>,
    /// Keys whose changes must wake this feed: `sent`, and volumes that a claim names without being bound to them.
    watched: BTreeSet<Key>,
    gained: Vec<Key>,
    lost: Vec<Key>,
    /// The node's program mounts pods' tokens.
    tokens: bool,
    /// It carries out network policies.
    policies: bool,
    /// What it is to be told of them with the next messages.
    beside: News,
}

impl Feed {
    /// A feed that has sent nothing.
    pub fn new(node: &str) -> Self {
        let (pods, sent, watched, gained, lost) = Default::default();
        let (policies, beside) = Default::default();
        Self { node: node.to_owned(), cursor: 0, pods, sent, watched, gained, lost, tokens: true, policies, beside }
    }

    /// For a program of before there were tokens in pods: it would start none that has one.
    pub fn without_tokens(self) -> Self {
        Self { tokens: false, ..self }
    }

    /// For a program that carries out network policies.
    pub fn with_policies(self) -> Self {
        Self { policies: true, ..self }
    }

    /// The node's program carries out network policies.
    pub fn has_policies(&self) -> bool {
        self.policies
    }

    /// What is to be told of network policies with the next messages.
    pub fn beside(&mut self, news: News) {
        self.beside = news;
    }

    /// Whose feed this is.
    pub fn node(&self) -> &str {
        &self.node
    }

    fn put_pod(&self, pod: &Object) -> MasterMessage {
        let mut message = put(pod);
        if let (false, Some(Message::Put(put))) = (self.tokens, &mut message.message)
            && let Some(json) = without_token(&put.json)
        {
            put.json = json;
        }
        message
    }

    /// Everything, ending with `Synced`.
    pub fn full(&mut self, view: &View) -> Vec<MasterMessage> {
        let News { puts, deletes } = std::mem::take(&mut self.beside);
        let mut out: Vec<MasterMessage> = puts.into_iter().map(|told| from_policies(told, view)).collect();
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
        // What a pod names comes before the node acts on the pod: it acts after `Synced` only.
        out.extend(self.sent.iter().filter_map(|key| view.get(key)).map(|object| put(object)));
        out.extend(deletes.into_iter().map(|told| from_policies(told, view)));
        self.cursor = view.revision();
        out.push(synced(self.cursor));
        out
    }

    /// The revision up to which the node knows everything.
    pub fn cursor(&self) -> u64 {
        self.cursor
    }

    /// Nothing up to this revision concerns the node.
    pub fn skip_to(&mut self, revision: u64) {
        self.cursor = self.cursor.max(revision);
    }

    /// The Secrets, ConfigMaps, claims and volumes that the node has got, and those that it has lost, since the last call.
    pub fn moved(&mut self) -> (Vec<Key>, Vec<Key>) {
        (std::mem::take(&mut self.gained), std::mem::take(&mut self.lost))
    }

    /// What changed since the last call, ending with `Synced`; nothing if nothing concerns this node.
    ///
    /// # Errors
    /// History no longer reaches back to the last call: the node must connect again.
    pub fn step(&mut self, view: &View) -> Result<Vec<MasterMessage>, Compacted> {
        // The pods come after what isolates them, and go before it.
        let News { puts, deletes } = std::mem::take(&mut self.beside);
        let mut out: Vec<MasterMessage> = puts.into_iter().map(|told| from_policies(told, view)).collect();
        for resource in SHARED {
            for change in view.changes_after(&Resource::from(resource), self.cursor)? {
                out.push(event(change));
            }
        }
        let mut own = view.changes_after(&Resource::from("pods"), self.cursor)?.next().is_some();
        for resource in NAMED {
            own |= view.changes_after(&Resource::from(resource), self.cursor)?.next().is_some();
        }
        if own {
            self.own(view, &mut out)?;
        }
        out.extend(deletes.into_iter().map(|told| from_policies(told, view)));
        self.cursor = view.revision();
        if !out.is_empty() {
            out.push(synced(self.cursor));
        }
        Ok(out)
    }

    /// Changes of the node's pods and of what they name: that comes before the pods and goes after them.
    fn own(&mut self, view: &View, out: &mut Vec<MasterMessage>) -> Result<(), Compacted> {
        let mut pods = Vec::new();
        for change in view.changes_after(&Resource::from("pods"), self.cursor)? {
            self.pod(change, &mut pods);
        }
        let (after, watched) = self.needed(view);
        let before = std::mem::replace(&mut self.sent, after);
        for resource in NAMED {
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

    /// What the node's pods name, the volumes behind their claims with the Secrets that these name, what else concerns the node of
    /// volumes, and what its resolver must know.
    ///
    /// Returns the keys to send and the keys to watch.
    fn needed(&self, view: &View) -> (BTreeSet<Key>, BTreeSet<Key>) {
        let mut needed: BTreeSet<Key> = self.pods.values().flatten().cloned().collect();
        let claims = needed.iter().filter(|key| key.resource.plural() == CLAIMS).filter_map(|key| view.get(key));
        let named: Vec<(Key, &Arc<Object>)> = claims.filter_map(|claim| Some((volume_of(claim)?, claim))).collect();
        for (key, claim) in &named {
            // A claim may name any volume; only the volume's claimRef entitles the node to it and to its Secrets.
            let Some(volume) = view.get(key) else { continue };
            if volume.typed(read::<PersistentVolume>).is_ok_and(|typed| is_bound_to(&typed, &claim.meta.uid)) {
                needed.extend(secrets_of(volume));
                needed.insert(key.clone());
            }
        }
        needed.extend(view.by_index(VOLUME_NODE, &self.node).map(|volume| volume.key.clone()));
        let (namespace, name) = DNS_CONFIG_MAP;
        needed.insert(Key::new(&Resource::from("configmaps"), namespace, name));
        let watched = needed.iter().cloned().chain(named.into_iter().map(|(key, _)| key)).collect();
        (needed, watched)
    }

    fn pod(&mut self, change: &Arc<Change>, out: &mut Vec<MasterMessage>) {
        let here = |object: &Object| object.meta.index.iter().any(|(i, v)| &**i == POD_NODE && **v == *self.node);
        if !change.deleted && here(&change.object) {
            self.pods.insert(change.key().clone(), references(&change.object));
            out.push(self.put_pod(&change.object));
        } else if self.pods.remove(change.key()).is_some() {
            out.push(delete(change.key(), change.revision));
        }
    }
}

fn from_policies(told: Told, view: &View) -> MasterMessage {
    let Told { resource, namespace, name, json } = told;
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
        json: object.json.clone(),
    });
    MasterMessage { message: Some(message) }
}

/// A pod as it is without the token that it was given; `None` if it has none.
fn without_token(pod: &[u8]) -> Option<Bytes> {
    let mut pod: Value = serde_json::from_slice(pod).ok()?;
    let given = list_mut(&mut pod, "spec.volumes").iter_mut().find(|one| one.text("name").starts_with(TOKEN_VOLUME))?;
    let kept = given.list("projected.sources").iter().filter(|source| !source.has("serviceAccountToken"));
    let kept: Vec<Value> = kept.cloned().collect();
    set(given, "projected.sources", kept);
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
    let claim = claim.typed(read::<PersistentVolumeClaim>).ok()?;
    let name = claim.spec.as_ref()?.volume_name.as_deref().filter(|name| !name.is_empty())?;
    Some(Key::new(&Resource::from(VOLUMES), "", name))
}

/// The Secrets that a driver gets on the volume's node.
fn secrets_of(volume: &Object) -> Vec<Key> {
    let volume = volume.typed(read::<PersistentVolume>).ok();
    let Some(csi) = volume.as_ref().and_then(|volume| volume.spec.as_ref()?.csi.as_ref()) else { return Vec::new() };
    let all = [&csi.node_stage_secret_ref, &csi.node_publish_secret_ref, &csi.node_expand_secret_ref];
    let named =
        all.into_iter().flatten().filter_map(|secret| Some((secret.namespace.as_deref()?, secret.name.as_deref()?)));
    named.map(|(namespace, name)| Key::new(&Resource::from("secrets"), namespace, name)).collect()
}

/// The Secrets, ConfigMaps and claims that a pod names.
fn references(object: &Object) -> BTreeSet<Key> {
    let pod = object.typed(read::<Pod>).ok().filter(|pod| !raftsman_apiserver::auth::is_mirror_pod(pod));
    let spec = || pod.iter().filter_map(|pod| pod.spec.as_ref());
    let volumes = spec().flat_map(|spec| spec.volumes.iter().flatten()).filter(|volume| volume.ephemeral.is_some());
    let own = volumes.map(|volume| (CLAIMS, format!("{}-{}", object.key.name(), volume.name)));
    let sources = pod.iter().flat_map(|pod| devices::of_pod(pod));
    let of_devices = sources.filter_map(|(_, source)| Some((devices::CLAIMS, source.claim()?.to_owned())));
    let named = spec().flat_map(references::of_pod).chain(own).chain(of_devices);
    named.map(|(resource, name)| Key::new(&Resource::from(resource), object.key.namespace(), &name)).collect()
}
