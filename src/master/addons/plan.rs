//! Plans which add-on objects to apply and which to prune. Pure.

use crate::inventory::{Applied, Inventory};
use crate::records::hash;
use raftsman_apimachinery::manifest::{self, Document, DocumentError};
use raftsman_apiserver::write::Target;
use raftsman_resources::crd::CRDS;
use raftsman_resources::registry::Kinds;
use raftsman_state::{Key, Object, View};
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
    /// The resources whose changes affect this plan.
    pub resources: BTreeSet<String>,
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
        plan.resources.insert(key.resource.to_string());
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
