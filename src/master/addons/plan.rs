//! Plans which add-on objects to apply and which to prune. Pure.

use crate::inventory::{Applied, Inventory};
use crate::records::hash;
use raftsman_apimachinery::manifest::{self, Document, DocumentError};
use raftsman_apiserver::write::Target;
use raftsman_master_base::encrypted::ADDONS;
use raftsman_resources::crd::CRDS;
use raftsman_resources::registry::Kinds;
use raftsman_state::{Change, Key, Object, View};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// With the value `false`, keeps an object when its manifest is gone.
const PRUNE_ANNOTATION: &str = "raftsman.io/prune";
/// Deleting one of these destroys data or objects that no manifest describes.
const NEVER_PRUNED: [&str; 5] = ["namespaces", CRDS, "persistentvolumeclaims", "persistentvolumes", "nodes"];
/// These are deleted after they finish, and creating them again would repeat their work.
const RUN_ONCE: [&str; 2] = ["pods", "batch/jobs"];
/// Other objects depend on these.
const APPLIED_FIRST: [&str; 2] = ["namespaces", CRDS];

/// One object of an accepted file.
#[derive(Debug)]
pub(crate) struct Manifest {
    pub file: String,
    pub document: Document,
    pub hash: String,
}

impl Manifest {
    pub fn parse_file(file: &str, text: &str) -> Result<Vec<Self>, DocumentError> {
        let from_document =
            |document: Document| Self { file: file.to_owned(), hash: hash(&document.value.to_string()), document };
        manifest::parse(file, text).into_iter().map(|document| document.map(from_document)).collect()
    }

    /// `web.yaml, document 2 (line 14): Service web`.
    pub fn describe(&self) -> String {
        format!("{}: {} {}", self.document.location, self.document.kind, self.document.name)
    }

    fn target(&self, kinds: &Kinds) -> Option<Target> {
        let Document { api_version, kind, namespace, name, .. } = &self.document;
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let kind = kinds.by_kind(group, version, kind)?;
        let namespace = if kind.info().namespaced { namespace.as_deref().unwrap_or("default") } else { "" };
        Some(Target::new(kind.clone(), namespace, name))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Plan<'a> {
    pub apply: Vec<(Target, &'a Manifest)>,
    /// New inventory records of objects whose unchanged manifest is now in another file.
    pub moved: Vec<Applied>,
    /// Objects without a manifest, to delete.
    pub prune: Vec<(Target, &'a Applied)>,
    /// Objects without a manifest, to remove from the inventory only.
    pub release: Vec<&'a Applied>,
    /// Manifests of kinds that are not served. Each may be a misspelling of an applied object, so they suspend pruning.
    pub unresolved: Vec<String>,
    pub duplicates: Vec<String>,
    pub inputs: Inputs,
}

/// The objects that a plan has read, besides the add-ons' own records and the CRDs.
#[derive(Debug, Default)]
pub(crate) struct Inputs {
    /// Objects with a manifest. Only their existence and UID are read.
    desired: BTreeSet<Key>,
    /// Objects of the inventory without a manifest.
    leftover: BTreeSet<Key>,
}

impl Inputs {
    /// The resources whose changes can affect the plan.
    pub fn resources(&self) -> BTreeSet<String> {
        let resources = self.desired.iter().chain(&self.leftover).map(|key| key.resource.as_str());
        resources.chain([ADDONS, CRDS]).map(str::to_owned).collect()
    }

    pub fn is_altered_by(&self, change: &Change) -> bool {
        let key = change.key();
        let is_same_object =
            !change.deleted && change.previous.as_ref().is_some_and(|old| old.meta.uid == change.object.meta.uid);

        [ADDONS, CRDS].contains(&key.resource.as_str())
            || self.leftover.contains(key)
            || (!is_same_object && self.desired.contains(key))
    }
}

pub(crate) fn plan<'a>(view: &View, kinds: &Kinds, manifests: &'a [Manifest], inventory: &'a Inventory) -> Plan<'a> {
    let mut plan = Plan::default();
    let mut desired: BTreeMap<Key, Vec<(Target, &Manifest)>> = BTreeMap::new();
    for manifest in manifests {
        match manifest.target(kinds) {
            Some(target) => desired.entry(target.key()).or_default().push((target, manifest)),
            None => plan.unresolved.push(format!(
                "{}: {} has no such kind; correct apiVersion and kind, or add the CRD",
                manifest.describe(),
                manifest.document.api_version
            )),
        }
    }

    for (key, applied) in inventory.iter().filter(|(key, _)| !desired.contains_key(*key)) {
        let is_prunable = view.get(key).is_some_and(|object| is_prunable(object, applied));
        match Target::from_key(kinds, key).filter(|_| is_prunable) {
            Some(target) => plan.prune.push((target, applied)),
            None => plan.release.push(applied),
        }
        plan.inputs.leftover.insert(key.clone());
    }

    for (key, mut definitions) in desired {
        let applied = inventory.get(&key);

        // The file that an object came from keeps it, so that a stray copy of an old file rolls nothing back.
        let is_owner = |manifest: &Manifest| applied.is_some_and(|applied| applied.file == manifest.file);
        let owner = definitions.iter().position(|(_, manifest)| is_owner(manifest)).unwrap_or(0);
        let (target, manifest) = definitions.remove(owner);
        plan.duplicates.extend(definitions.iter().map(|(_, other)| {
            format!("{} is not applied: {} defines it too; remove one", other.describe(), manifest.document.location)
        }));

        match applied.filter(|applied| is_current(view, &key, applied, manifest)) {
            Some(applied) if applied.file == manifest.file => {}
            Some(applied) => plan.moved.push(Applied { file: manifest.file.clone(), ..applied.clone() }),
            None => plan.apply.push((target, manifest)),
        }
        plan.inputs.desired.insert(key);
    }

    plan.apply.sort_by_key(|(target, _)| !APPLIED_FIRST.contains(&target.resource().as_str()));
    plan
}

fn is_current(view: &View, key: &Key, applied: &Applied, manifest: &Manifest) -> bool {
    let exists = match view.get(key) {
        Some(object) => *object.meta.uid == *applied.uid,
        None => RUN_ONCE.contains(&key.resource.as_str()),
    };
    exists && applied.hash == manifest.hash
}

fn is_prunable(object: &Object, applied: &Applied) -> bool {
    let allows_pruning = |object: Value| object["metadata"]["annotations"][PRUNE_ANNOTATION] != "false";
    applied.created
        && *object.meta.uid == *applied.uid
        && !NEVER_PRUNED.contains(&applied.resource.as_str())
        && serde_json::from_slice(&object.json()).is_ok_and(allows_pruning)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::{Body, Resource};
    use std::sync::Arc;

    #[test]
    fn only_changes_that_a_plan_reads_alter_its_inputs() {
        let text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: desired}\n";
        let manifests = Manifest::parse_file("a.yaml", text).unwrap();
        let leftover = Applied {
            resource: "secrets".to_owned(),
            namespace: "default".to_owned(),
            name: "leftover".to_owned(),
            uid: String::new(),
            created: true,
            file: "a.yaml".to_owned(),
            hash: String::new(),
        };
        let inventory = Inventory::from([(leftover.object_key(), leftover)]);

        let inputs = plan(&View::default(), Kinds::built_in(), &manifests, &inventory).inputs;
        assert_eq!(inputs.resources(), BTreeSet::from([ADDONS, CRDS, "configmaps", "secrets"].map(str::to_owned)));

        for (resource, name, expected) in [
            ("configmaps", "desired", [true, false, true]),
            ("configmaps", "other", [false; 3]),
            ("secrets", "leftover", [true; 3]),
            (ADDONS, "any", [true; 3]),
            (CRDS, "any", [true; 3]),
        ] {
            let key = Key::new(&Resource::from(resource), "default", name);
            let object = Arc::new(Object::new(key, Arc::default(), &Body::plain("{}"), 1));
            let creation = Change { revision: 1, object: object.clone(), previous: None, deleted: false };
            let update = Change { previous: Some(object), ..creation.clone() };
            let deletion = Change { deleted: true, ..update.clone() };

            let altered = [creation, update, deletion].map(|change| inputs.is_altered_by(&change));
            assert_eq!(altered, expected, "{resource} {name}");
        }
    }
}
