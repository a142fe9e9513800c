//! What the server serves: the built-in kinds and those of CustomResourceDefinitions, and the documents that describe
//! them.
//!
//! A change to a CRD reads that CRD, without its schemas, and joins the entries of its group again. One that leaves
//! the names and versions alone, such as a new label, keeps every document.

mod group;
mod openapi;
mod resource;
#[cfg(test)]
mod tests;

pub(crate) use group::{Group, GroupVersion};
pub use resource::local_group_versions;
pub(crate) use resource::supports_delete_collection;

use crate::derived::{Derived, Difference, Index, PersistentMap, edit_nested};
use group::PublishedKind;
use raftsman_resources::crd::{CRDS, CrdSource, ServedCrd};
use raftsman_resources::kind::Strategy;
use raftsman_resources::registry::Kinds;
use raftsman_state::Object;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What is served as of one view.
#[derive(Clone)]
pub(crate) struct Catalog {
    pub kinds: Arc<Kinds>,
    pub documents: Arc<Documents>,
    /// The CRDs that serve anything, by name.
    crds: PersistentMap<Arc<str>, Arc<Crd>>,
    /// The same, by group and name.
    crds_by_group: PersistentMap<&'static str, PersistentMap<Arc<str>, Arc<Crd>>>,
}

/// The descriptions of all local groups. Catalogs share them for as long as they are the same.
pub(crate) struct Documents {
    /// The core group has the empty name.
    pub groups: PersistentMap<&'static str, Group>,
    openapi: openapi::Combined,
}

impl Documents {
    fn new(groups: PersistentMap<&'static str, Group>) -> Arc<Self> {
        Arc::new(Self { groups, openapi: openapi::Combined::default() })
    }

    pub(crate) fn group_version(&self, group: &str, version: &str) -> Option<&GroupVersion> {
        self.groups.get(group)?.versions.get(version)
    }
}

struct Crd {
    group: &'static str,
    served: ServedCrd,
    /// One for each served version.
    published: Vec<Arc<PublishedKind>>,
}

impl Crd {
    /// `None` if it serves nothing.
    fn read(object: &Arc<Object>, previous: Option<&Self>) -> Option<Self> {
        let stored = object.clone();
        let source: CrdSource = Arc::new(move || stored.json());
        let served = ServedCrd::read(&source, object.revision, previous.map(|previous| &previous.served))?;

        let published = match previous.filter(|previous| previous.served.digest == served.digest) {
            Some(previous) => previous.published.clone(),
            None => served.kinds.iter().map(|kind| Arc::new(PublishedKind::new(kind, served.digest))).collect(),
        };

        Some(Self { group: served.kinds.first()?.info().group, served, published })
    }
}

impl Catalog {
    /// The catalog of any view.
    pub(crate) fn derived() -> Derived<Self> {
        let built_in = resource::built_in_groups().into_iter().filter_map(|name| Some((name, Group::new(name, &[])?)));
        let without_crds = Self {
            kinds: Arc::default(),
            documents: Documents::new(built_in.collect()),
            crds: PersistentMap::default(),
            crds_by_group: PersistentMap::default(),
        };

        Derived::new(&[CRDS], without_crds)
    }

    fn replace_crd(&mut self, name: &Arc<str>, old: Option<&Arc<Crd>>, new: Option<&Arc<Crd>>) {
        if let Some(old) = old {
            self.crds.remove_mut(name);
            edit_nested(&mut self.crds_by_group, old.group, |crds| _ = crds.remove_mut(name));
        }

        if let Some(new) = new {
            self.crds.insert_mut(name.clone(), new.clone());
            edit_nested(&mut self.crds_by_group, new.group, |crds| crds.insert_mut(name.clone(), new.clone()));
        }
    }

    /// In the order of their names.
    fn crds_of(&self, group: &str) -> impl Iterator<Item = &Arc<Crd>> {
        self.crds_by_group.get(group).into_iter().flat_map(|crds| crds.values())
    }

    fn update_kinds(&mut self, group: &'static str) {
        let kinds = self.crds_of(group).flat_map(|crd| &crd.served.kinds);
        let kinds = kinds.map(|kind| kind.clone() as Arc<dyn Strategy>).collect();

        Arc::make_mut(&mut self.kinds).set_group(group, kinds);
    }

    fn update_documents(&mut self, changed_groups: BTreeSet<&'static str>) {
        let mut groups = self.documents.groups.clone();
        for name in changed_groups {
            let custom: Vec<_> = self.crds_of(name).flat_map(|crd| &crd.published).collect();
            match Group::new(name, &custom) {
                Some(group) => groups.insert_mut(name, group),
                None => {
                    groups.remove_mut(name);
                }
            }
        }

        self.documents = Documents::new(groups);
    }
}

impl Index for Catalog {
    fn apply(&mut self, differences: &[Difference<'_>]) {
        let mut with_new_kinds = BTreeSet::new();
        let mut with_new_documents = BTreeSet::new();

        for Difference { key, new, .. } in differences {
            let old = self.crds.get(key.name()).cloned();
            let new = new.and_then(|object| Crd::read(object, old.as_deref())).map(Arc::new);
            self.replace_crd(&key.object.name, old.as_ref(), new.as_ref());

            // A kind has its CRD's revision, so it changes even if the documents do not.
            let groups = old.iter().chain(&new).map(|crd| crd.group);
            with_new_kinds.extend(groups.clone());
            if old.as_ref().map(|crd| crd.served.digest) != new.as_ref().map(|crd| crd.served.digest) {
                with_new_documents.extend(groups);
            }
        }

        with_new_kinds.into_iter().for_each(|group| self.update_kinds(group));
        if !with_new_documents.is_empty() {
            self.update_documents(with_new_documents);
        }
    }
}
