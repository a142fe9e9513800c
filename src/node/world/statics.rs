//! The node's own pods, and the mirrors by which the API shows them.

use super::Name;
use crate::plan::is_final;
use crate::statics::MIRROR;
use k8s_openapi::api::core::v1::Pod;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Pods and mirrors by name.
#[derive(Debug, Default)]
pub struct Statics {
    declared: BTreeMap<Name, Pod>,
    mirrors: BTreeMap<Name, Arc<Pod>>,
    /// The declared ones with the status that their mirrors have.
    shown: BTreeMap<Name, Arc<Pod>>,
}

/// The manifest that a mirror is of; `None`: it is no mirror.
fn manifest(pod: &Pod) -> Option<&String> {
    pod.metadata.annotations.as_ref()?.get(MIRROR)
}

impl Statics {
    /// Takes a pod of the masters if it is a mirror.
    pub fn mirrored(&mut self, name: &Name, pod: &Arc<Pod>) -> bool {
        let mirror = manifest(pod).is_some();
        match mirror {
            true => self.mirrors.insert(name.clone(), Arc::clone(pod)),
            false => self.mirrors.remove(name),
        };
        self.show(name);
        mirror
    }

    /// The masters have no pod of this name any more. True if it was a mirror.
    pub fn unmirrored(&mut self, name: &Name) -> bool {
        let known = self.mirrors.remove(name).is_some();
        self.show(name);
        known
    }

    /// Gives the names of what changed.
    pub fn set(&mut self, pods: Vec<Pod>) -> Vec<Name> {
        let name = |pod: &Pod| {
            let part = |part: &Option<String>| part.clone().unwrap_or_default();
            (part(&pod.metadata.namespace), part(&pod.metadata.name))
        };
        let new: BTreeMap<Name, Pod> = pods.into_iter().map(|pod| (name(&pod), pod)).collect();
        let old = std::mem::replace(&mut self.declared, new);
        let names: BTreeSet<&Name> = old.keys().chain(self.declared.keys()).collect();
        let changed = names.into_iter().filter(|name| old.get(*name) != self.declared.get(*name));
        let changed: Vec<Name> = changed.cloned().collect();
        changed.iter().for_each(|name| self.show(name));
        changed
    }

    /// The mirror, if it is of the manifest that the node runs now.
    fn own_mirror(&self, name: &Name) -> Option<&Arc<Pod>> {
        let uid = self.declared.get(name)?.metadata.uid.as_ref();
        self.mirrors.get(name).filter(|mirror| manifest(mirror) == uid)
    }

    /// A pod that always restarts is not bound by its mirror's final phase, such as the one from the node's last shutdown.
    pub fn has_ended_mirror(&self, name: &Name) -> bool {
        let policy = self.declared.get(name).and_then(|pod| pod.spec.as_ref()?.restart_policy.as_deref());
        let status = self.own_mirror(name).and_then(|mirror| mirror.status.as_ref());
        policy == Some("Always") && status.is_some_and(is_final)
    }

    fn show(&mut self, name: &Name) {
        let Some(declared) = self.declared.get(name) else {
            self.shown.remove(name);
            return;
        };
        let mut pod = declared.clone();
        if let Some(mirror) = self.own_mirror(name).filter(|_| !self.has_ended_mirror(name)) {
            pod.status.clone_from(&mirror.status);
            pod.metadata.resource_version.clone_from(&mirror.metadata.resource_version);
        }
        self.shown.insert(name.clone(), Arc::new(pod));
    }

    pub fn pod(&self, name: &Name) -> Option<&Arc<Pod>> {
        self.shown.get(name)
    }

    pub fn pods(&self) -> impl Iterator<Item = (&Name, &Arc<Pod>)> {
        self.shown.iter()
    }

    pub fn names(&self) -> impl Iterator<Item = &Name> {
        self.declared.keys().chain(self.mirrors.keys().filter(|name| !self.declared.contains_key(*name)))
    }

    pub fn mirror_of(&self, name: &Name, uid: &str) -> Option<String> {
        let mirror = self.own_mirror(name).filter(|mirror| manifest(mirror).is_some_and(|own| own == uid))?;
        mirror.metadata.uid.clone()
    }

    /// The uid of the pod that the mirror with this uid shows.
    pub fn behind(&self, mirror: &str) -> Option<&String> {
        let has = |name: &&Name| self.own_mirror(name).is_some_and(|own| own.metadata.uid.as_deref() == Some(mirror));
        self.declared.iter().find(|(name, _)| has(name))?.1.metadata.uid.as_ref()
    }

    pub fn mirror_due(&self, name: &Name) -> Option<Option<Pod>> {
        let Some(pod) = self.declared.get(name) else {
            return self.mirrors.contains_key(name).then_some(None);
        };
        let right = self.own_mirror(name).is_some_and(|mirror| mirror.metadata.deletion_timestamp.is_none());
        if right {
            return None;
        }
        let mut mirror = pod.clone();
        let uid = mirror.metadata.uid.take().unwrap_or_default();
        mirror.metadata.annotations.get_or_insert_default().insert(MIRROR.to_owned(), uid);
        mirror.status = None;
        Some(Some(mirror))
    }
}
