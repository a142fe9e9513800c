//! Static pods and the mirror pods that represent them in the API.

use super::Name;
use crate::pod::{MIRROR_ANNOTATION, is_terminal};
use k8s_openapi::api::core::v1::Pod;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Static pods and their mirrors, by name.
#[derive(Debug, Default)]
pub struct MirrorPods {
    declared: BTreeMap<Name, Pod>,
    mirrors: BTreeMap<Name, Arc<Pod>>,
    /// The declared pods, with the status of their mirrors.
    merged: BTreeMap<Name, Arc<Pod>>,
}

/// Returns the manifest hash of a mirror pod, or `None` for other pods.
fn manifest_hash(pod: &Pod) -> Option<&String> {
    pod.metadata.annotations.as_ref()?.get(MIRROR_ANNOTATION)
}

impl MirrorPods {
    /// Records a pod from the masters. Returns whether it is a mirror.
    pub fn put_api_pod(&mut self, name: &Name, pod: &Arc<Pod>) -> bool {
        let mirror = manifest_hash(pod).is_some();
        match mirror {
            true => self.mirrors.insert(name.clone(), Arc::clone(pod)),
            false => self.mirrors.remove(name),
        };
        self.merge(name);
        mirror
    }

    /// Handles the deletion of an API pod. Returns whether it was a mirror.
    pub fn remove_api_pod(&mut self, name: &Name) -> bool {
        let was_mirror = self.mirrors.remove(name).is_some();
        self.merge(name);
        was_mirror
    }

    /// Replaces the static pods and returns the names of those that changed.
    pub fn set(&mut self, pods: Vec<Pod>) -> Vec<Name> {
        let name = |pod: &Pod| {
            let field = |field: &Option<String>| field.clone().unwrap_or_default();
            (field(&pod.metadata.namespace), field(&pod.metadata.name))
        };
        let new: BTreeMap<Name, Pod> = pods.into_iter().map(|pod| (name(&pod), pod)).collect();
        let old = std::mem::replace(&mut self.declared, new);
        let names: BTreeSet<&Name> = old.keys().chain(self.declared.keys()).collect();
        let changed = names.into_iter().filter(|name| old.get(*name) != self.declared.get(*name));
        let changed: Vec<Name> = changed.cloned().collect();
        changed.iter().for_each(|name| self.merge(name));
        changed
    }

    /// Returns the mirror if it matches the manifest that the node currently runs.
    fn current_mirror(&self, name: &Name) -> Option<&Arc<Pod>> {
        let uid = self.declared.get(name)?.metadata.uid.as_ref();
        self.mirrors.get(name).filter(|mirror| manifest_hash(mirror) == uid)
    }

    /// A pod that always restarts ignores its mirror's terminal phase, such as the one left by the node's last
    /// shutdown.
    pub fn has_terminated_mirror(&self, name: &Name) -> bool {
        let policy = self.declared.get(name).and_then(|pod| pod.spec.as_ref()?.restart_policy.as_deref());
        let status = self.current_mirror(name).and_then(|mirror| mirror.status.as_ref());
        policy == Some("Always") && status.is_some_and(is_terminal)
    }

    fn merge(&mut self, name: &Name) {
        let Some(declared) = self.declared.get(name) else {
            self.merged.remove(name);
            return;
        };
        let mut pod = declared.clone();
        if let Some(mirror) = self.current_mirror(name).filter(|_| !self.has_terminated_mirror(name)) {
            pod.status.clone_from(&mirror.status);
            pod.metadata.resource_version.clone_from(&mirror.metadata.resource_version);
        }
        self.merged.insert(name.clone(), Arc::new(pod));
    }

    pub fn pod(&self, name: &Name) -> Option<&Arc<Pod>> {
        self.merged.get(name)
    }

    pub fn pods(&self) -> impl Iterator<Item = (&Name, &Arc<Pod>)> {
        self.merged.iter()
    }

    pub fn names(&self) -> impl Iterator<Item = &Name> {
        self.declared.keys().chain(self.mirrors.keys().filter(|name| !self.declared.contains_key(*name)))
    }

    pub fn mirror_uid(&self, name: &Name, uid: &str) -> Option<String> {
        let mirror =
            self.current_mirror(name).filter(|mirror| manifest_hash(mirror).is_some_and(|hash| hash == uid))?;
        mirror.metadata.uid.clone()
    }

    /// Returns the UID of the static pod behind the mirror with this UID.
    pub fn static_pod_uid(&self, mirror: &str) -> Option<&String> {
        let matches = |name: &&Name| {
            self.current_mirror(name).is_some_and(|current| current.metadata.uid.as_deref() == Some(mirror))
        };
        self.declared.iter().find(|(name, _)| matches(name))?.1.metadata.uid.as_ref()
    }

    pub fn pending_mirror_update(&self, name: &Name) -> Option<Option<Pod>> {
        let Some(pod) = self.declared.get(name) else {
            return self.mirrors.contains_key(name).then_some(None);
        };

        let is_up_to_date =
            self.current_mirror(name).is_some_and(|mirror| mirror.metadata.deletion_timestamp.is_none());
        if is_up_to_date {
            return None;
        }

        let mut mirror = pod.clone();
        let uid = mirror.metadata.uid.take().unwrap_or_default();
        mirror.metadata.annotations.get_or_insert_default().insert(MIRROR_ANNOTATION.to_owned(), uid);
        mirror.status = None;
        Some(Some(mirror))
    }
}
