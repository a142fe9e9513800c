//! The templates that an owner has had (`apps/v1 ControllerRevision`), and which of them is the newest.

use crate::objects::{self, CONTROLLER_REVISIONS};
use crate::subject::Subject;
use crate::{Action, Key, Plan, ownership, selector};
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use raftsman_api::names;
use raftsman_api::selector::Selector;
use raftsman_state::{Object, View};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A stored revision.
pub(crate) struct Revision {
    pub object: Arc<Object>,
    typed: Arc<ControllerRevision>,
}

impl Revision {
    pub fn name(&self) -> &str {
        self.object.key.name()
    }

    fn data(&self) -> Option<&Value> {
        self.typed.data.as_ref().map(|data| &data.0)
    }

    /// The pod template that it holds.
    pub fn template(&self) -> Option<PodTemplateSpec> {
        let mut template = self.data()?.get("spec")?.get("template")?.clone();
        template.as_object_mut()?.remove("$patch");
        serde_json::from_value(template).ok()
    }
}

/// What an owner's next revision is made of.
pub(crate) struct Source<'a> {
    pub subject: &'a Subject,
    pub template: &'a PodTemplateSpec,
    pub annotations: Option<&'a BTreeMap<String, String>>,
    /// `status.collisionCount`.
    pub collisions: Option<i32>,
    /// The label under which a revision carries its hash.
    pub label: &'static str,
}

impl Source<'_> {
    /// What a revision keeps of its owner: a strategic merge patch that replaces the template, which `kubectl rollout undo` sends as
    /// it is.
    fn data(&self) -> Option<Value> {
        let mut template = serde_json::to_value(self.template).ok()?;
        template.as_object_mut()?.insert("$patch".to_owned(), "replace".into());
        Some(json!({ "spec": { "template": template } }))
    }
}

/// The owner's revisions, oldest first, and the adoptions to carry out.
pub(crate) fn claim(view: &View, subject: &Subject, selector: &Selector) -> (Vec<Revision>, Vec<Action>) {
    let (mut own, mut changes) = (Vec::new(), Vec::new());
    for object in ownership::controlled(view, &subject.object, &CONTROLLER_REVISIONS) {
        own.extend(objects::decode(object).map(|typed| Revision { object: object.clone(), typed }));
    }
    own.sort_by(|a, b| (a.typed.revision, a.name()).cmp(&(b.typed.revision, b.name())));
    if !subject.is_deleting() {
        let orphans = view.list(&CONTROLLER_REVISIONS, Some(subject.namespace()));
        let orphans = orphans.filter(|object| object.meta.controller().is_none() && !object.meta.deleting);
        for object in orphans.filter(|object| selector::matches(selector, object)) {
            let typed = objects::decode::<ControllerRevision>(object);
            changes.extend(typed.and_then(|typed| ownership::adopt(object, &typed.metadata, subject.reference())));
        }
    }
    (own, changes)
}

/// Which revision holds the owner's template. `None`: one is being made or moved, and the plan that follows sees it.
pub(crate) fn newest(view: &View, source: &Source<'_>, all: &[Revision], plan: &mut Plan) -> Option<usize> {
    let data = source.data()?;
    let highest = all.last().map_or(0, |last| last.typed.revision);
    let Some(found) = all.iter().rposition(|revision| revision.data() == Some(&data)) else {
        plan.chain(make(view, source, data, highest.saturating_add(1)).into_iter().collect());
        return None;
    };
    if found + 1 < all.len() {
        // An older template is wanted again: it becomes the newest.
        let patch = json!({ "revision": highest.saturating_add(1) });
        plan.push(Action::patch(&all[found].object, patch));
        return None;
    }
    Some(found)
}

fn make(view: &View, source: &Source<'_>, data: Value, number: i64) -> Option<Action> {
    let subject = source.subject;
    if subject.is_deleting() {
        return None;
    }
    let collisions = source.collisions.filter(|count| *count > 0);
    let hash = names::template_hash(&data, collisions.map(i64::from));
    let key = Key::new(&CONTROLLER_REVISIONS, subject.namespace(), &format!("{}-{hash}", subject.name()));
    if view.get(&key).is_some() {
        // Another template has this hash, or somebody else this name.
        let patch = json!({ "status": { "collisionCount": collisions.unwrap_or(0).saturating_add(1) } });
        return Some(Action::patch_status(&subject.object, patch));
    }
    let mut made = ControllerRevision { revision: number, data: Some(RawExtension(data)), ..Default::default() };
    let metadata = source.template.metadata.as_ref();
    let mut labels = metadata.and_then(|metadata| metadata.labels.clone()).unwrap_or_default();
    labels.insert(source.label.to_owned(), hash);
    made.metadata.name = Some(key.name().to_owned());
    made.metadata.namespace = Some(key.namespace().to_owned());
    made.metadata.labels = Some(labels);
    made.metadata.annotations = source.annotations.cloned();
    made.metadata.owner_references = Some(vec![subject.reference()]);
    Some(Action::Create { key, object: serde_json::to_value(&made).ok()? })
}

/// Deletes revisions that nobody needs any more, beyond `revisionHistoryLimit`, oldest first.
pub(crate) fn truncate(all: &[Revision], limit: Option<i32>, is_needed: impl Fn(&Revision) -> bool) -> Vec<Action> {
    let dead: Vec<&Revision> = all.iter().filter(|revision| !is_needed(revision)).collect();
    let limit = usize::try_from(limit.unwrap_or(10)).unwrap_or(0);
    let excess = dead.iter().take(dead.len().saturating_sub(limit));
    excess
        .filter(|revision| !revision.object.meta.deleting)
        .map(|revision| Action::delete_seen(&revision.object))
        .collect()
}
