//! Tells a template's deletion, which deletes its copies, from every other way in which a template can disappear.

use super::template;
use super::work::Work;
use crate::membership::json_of;
use raftsman_apimachinery::meta;
use raftsman_state::{Key, Object, View};
use std::cell::OnceCell;

/// The state of the template from which a Work was made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Present,
    Deleted,
    /// Deleted with `--cascade=orphan`, which the Work does not record yet.
    Orphaned,
    /// Gone in a way that leaves the copies.
    Detached,
}

/// Judges the Works of one template.
pub(super) struct Origins<'a> {
    view: &'a View,
    key: &'a Key,
    orphaned_uids: OnceCell<Vec<&'a str>>,
}

impl<'a> Origins<'a> {
    pub fn new(view: &'a View, key: &'a Key) -> Self {
        Self { view, key, orphaned_uids: OnceCell::new() }
    }

    pub fn of(&self, stored: &Object, work: &Work) -> Origin {
        let view = self.view;
        let spec = &work.spec;

        if view.get(self.key).is_some_and(|object| !object.meta.deleting && *object.meta.uid == *spec.template_uid) {
            Origin::Present
        } else if spec.withdrawn {
            // A member may ignore a withdrawal from a backup, so nothing waits for it.
            if stored.revision < view.epoch_start_revision() { Origin::Detached } else { Origin::Deleted }
        } else if template::scope(view, &spec.policy_namespace, &self.key.resource).as_ref() != Some(&spec.scope) {
            Origin::Detached
        } else if self.orphaned_uids.get_or_init(|| self.find_orphaned()).contains(&spec.template_uid.as_str()) {
            Origin::Orphaned
        } else {
            Origin::Deleted
        }
    }

    /// The garbage collector removes the finalizer at once, so only the history shows it reliably.
    fn find_orphaned(&self) -> Vec<&'a str> {
        let view = self.view;
        let key = self.key;
        let floor = view.table(&key.resource).map_or(0, |table| table.floor());
        let changes = view.changes_after(&key.resource, floor).into_iter().flatten();
        let versions = changes.map(|change| &change.object).filter(|object| object.meta.deleting && object.key == *key);
        let orphaned = versions.filter(|object| meta::finalizers(&json_of(object)).contains(&"orphan"));
        orphaned.map(|object| &*object.meta.uid).collect()
    }
}
