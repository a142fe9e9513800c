//! Plans the migration of one workload and its history. Pure.
//!
//! Only templates change. Names, hash labels and generations stay, so every pod still belongs to its ReplicaSet or revision.

use super::{completion_key, is_complete, omitted, put_record, workload_key};
use crate::write::Target;
use crate::write::decode::stored_json;
use crate::write::encode::draft;
use crate::write::plan::Draft;
use k8s_openapi::api::core::v1::{PodTemplate, PodTemplateSpec};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::{At, copy, remove, set};
use raftsman_decode::typed;
use raftsman_resources::kinds::{pod, template};
use raftsman_resources::registry;
use raftsman_state::{Compare, Key, Object, Txn, View};
use serde_json::{Value, json};

const REPLICA_SETS: &str = "apps/replicasets";
const REVISIONS: &str = "apps/controllerrevisions";

/// The resources that hold templates. Owners precede their histories, so that an object which is released meanwhile is not missed.
pub(super) const RESOURCES: [&str; 9] = [
    "apps/deployments",
    "apps/statefulsets",
    "apps/daemonsets",
    "batch/cronjobs",
    "batch/jobs",
    "replicationcontrollers",
    "podtemplates",
    REPLICA_SETS,
    REVISIONS,
];

/// A ControllerRevision's data is a patch that replaces the template.
const REVISION_TEMPLATE: &str = "data.spec.template";
const PATCH_DIRECTIVE: &str = "$patch";

const HASH_LABEL: &str = "pod-template-hash";

/// Set in the template of a former ReplicaSet that would otherwise come to equal the current one.
const FORMER_ANNOTATION: &str = "raftsman.io/former-template";

/// A transaction takes no former ReplicaSet or revision that brings it above this size, which is half of the store's limit.
const MAX_TXN_BYTES: usize = 4 << 20;

/// The next transaction for the object at `key`. `None` if it is migrated, or is part of another object's history.
pub(super) fn workload(view: &View, key: &Key) -> Option<Txn> {
    let object = view.get(key).filter(|object| !is_complete(view) && is_independent(view, object))?;
    let owner = Stored::of(object)?;
    let history = history(view, &owner);

    // Without any one of these, the controller would find another current template, and roll out.
    let inseparable = [&owner].into_iter().chain(&history.inseparable).filter(|stored| stored.is_outdated());
    let mut rewrites: Vec<Rewrite> = inseparable.map(Stored::rewrite).collect::<Option<_>>()?;
    let mut bytes: usize = rewrites.iter().map(Rewrite::bytes).sum();

    for rewrite in history.former.iter().filter(|stored| stored.is_outdated()).filter_map(Stored::rewrite) {
        bytes += rewrite.bytes();
        if bytes > MAX_TXN_BYTES && !rewrites.is_empty() {
            break;
        }
        rewrites.push(rewrite);
    }

    let mut txn = Txn { compares: vec![Compare::Absent(completion_key())], ..Txn::default() };
    for Rewrite { draft, revision } in rewrites {
        txn.compares.push(Compare::Revision(draft.key.clone(), revision));
        txn.ops.push(draft.put());
    }

    let record = workload_key(&object.meta.uid);
    let needs_record = view.get(&record).is_none() && omitted::may_apply(&owner.json, owner.template().at("spec"));
    if txn.ops.is_empty() && !needs_record {
        return None;
    }

    txn.ops.push(put_record(record));
    Some(txn)
}

fn history_resource(owner: &Object) -> Option<&'static str> {
    match owner.key.resource.as_str() {
        "apps/deployments" => Some(REPLICA_SETS),
        "apps/statefulsets" | "apps/daemonsets" => Some(REVISIONS),
        _ => None,
    }
}

/// Whether an object is migrated on its own. Another controller's revisions never are: only it knows what their data means.
fn is_independent(view: &View, object: &Object) -> bool {
    let Some(controller) = object.meta.controller() else { return true };
    let resource = object.key.resource.as_str();

    resource != REVISIONS && view.by_uid(&controller.uid).and_then(|owner| history_resource(owner)) != Some(resource)
}

/// The ReplicaSets or revisions of a workload.
#[derive(Default)]
struct History<'a> {
    /// Those that decide which template is current. They share the owner's transaction.
    inseparable: Vec<Stored<'a>>,
    former: Vec<Stored<'a>>,
}

fn history<'a>(view: &'a View, owner: &Stored<'_>) -> History<'a> {
    let Some(resource) = history_resource(owner.object) else { return History::default() };
    let uid = &owner.object.meta.uid;

    let dependents = view.by_owner(uid).filter(|object| object.key.resource.as_str() == resource);
    let controlled =
        dependents.filter(|object| object.meta.controller().is_some_and(|controller| controller.uid == *uid));
    let all: Vec<Stored<'a>> = controlled.filter_map(|object| Stored::of(object)).collect();
    if !all.iter().any(Stored::is_outdated) {
        return History::default();
    }

    let template = compared_form(owner.template());
    let (mut inseparable, mut former): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|stored| compared_form(stored.template()) == template);

    // Of several ReplicaSets with its template, a Deployment rolls out the oldest. So none may come to equal the current one.
    if resource == REPLICA_SETS && !inseparable.is_empty() {
        let migrated = compared_form(&owner.migrated_template);
        for mut stored in former.extract_if(.., |stored| compared_form(&stored.migrated_template) == migrated) {
            stored.mark_as_former();
            inseparable.push(stored);
        }
    }

    History { inseparable, former }
}

/// A template as the controllers compare it.
fn compared_form(template: &Value) -> Option<PodTemplateSpec> {
    let mut template = typed_template(template)?;
    if let Some(labels) = template.metadata.as_mut().and_then(|metadata| metadata.labels.as_mut()) {
        labels.remove(HASH_LABEL);
    }

    Some(template)
}

fn typed_template(template: &Value) -> Option<PodTemplateSpec> {
    let mut template = template.clone();
    remove(&mut template, PATCH_DIRECTIVE);

    typed::<PodTemplate>(&json!({ "template": template })).ok()?.template
}

/// The migrated form of an object, which replaces it only at this revision.
struct Rewrite {
    draft: Draft,
    revision: u64,
}

impl Rewrite {
    fn bytes(&self) -> usize {
        self.draft.body.json.len()
    }
}

/// A stored object with a pod template.
struct Stored<'a> {
    object: &'a Object,
    target: Target,
    json: Value,
    template_path: &'static str,
    migrated_template: Value,
}

impl<'a> Stored<'a> {
    /// `None` if the object has no template that can be decoded.
    fn of(object: &'a Object) -> Option<Self> {
        let key = &object.key;
        let target = Target::named(key.resource.group(), "v1", key.resource.plural(), key.namespace(), key.name())?;
        let json = stored_json(object).ok()?;

        let (template_path, migrated_template) = match template::path(target.info()) {
            Some(path) => (path, with_current_defaults(json.at(path))?),
            None => (REVISION_TEMPLATE, migrated_revision(json.at(REVISION_TEMPLATE))?),
        };

        Some(Self { object, target, json, template_path, migrated_template })
    }

    fn template(&self) -> &Value {
        self.json.at(self.template_path)
    }

    fn is_outdated(&self) -> bool {
        *self.template() != self.migrated_template
    }

    fn mark_as_former(&mut self) {
        let mut annotations = self.migrated_template.at("metadata.annotations").clone();
        annotations[FORMER_ANNOTATION] = "true".into();

        set(&mut self.migrated_template, "metadata.annotations", annotations);
    }

    /// `None` if the object cannot be stored. No write to it can succeed either, and it must not block those to other workloads.
    fn rewrite(&self) -> Option<Rewrite> {
        match self.migrated_draft() {
            Ok(draft) => Some(Rewrite { draft, revision: self.object.revision }),
            Err(error) => {
                tracing::warn!(key = %self.object.key, %error, "cannot store a pod template with its defaults; leaving it");
                None
            }
        }
    }

    fn migrated_draft(&self) -> Result<Draft, Status> {
        let mut json = self.json.clone();
        set(&mut json, self.template_path, self.migrated_template.clone());

        let draft = draft(&self.target, json)?;

        // Encoding completes an object. If it undid the change, the object would be planned forever.
        if draft.at(self.object.revision).json() == self.object.json() {
            return Err(Status::internal("encoding restores the stored template"));
        }
        Ok(draft)
    }
}

/// The template that the write path stores for this one in a new object.
fn with_current_defaults(template: &Value) -> Option<Value> {
    if !template.has("spec") {
        return None;
    }

    let kind = registry::by_resource("", "v1", "podtemplates")?;
    let mut wrapper = kind.decode(json!({ "template": template })).ok()?.object;
    kind.default(&mut wrapper);
    pod::drop_disabled_fields(kind.info(), &mut wrapper, &Value::Null);

    remove(&mut wrapper, "template")
}

/// Controllers compare a revision's data as JSON, so it gets the form in which they serialize a template.
fn migrated_revision(template: &Value) -> Option<Value> {
    if template.text(PATCH_DIRECTIVE) != "replace" {
        return None;
    }

    let mut migrated = serde_json::to_value(typed_template(&with_current_defaults(template)?)?).ok()?;
    copy(&mut migrated, template, PATCH_DIRECTIVE);

    Some(migrated)
}
