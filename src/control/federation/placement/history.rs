//! The hub's controller that records a template's revisions, for `kubectl rollout history` and `undo`.
//!
//! As on one cluster, a Deployment's revisions are ReplicaSets, and the others' are ControllerRevisions. They run nothing.

use super::template::ROLLING_WORKLOADS;
use super::workload_status::ROLLED_OUT;
use crate::membership::json_of;
use raftsman_apimachinery::value::{At, ensure, set};
use raftsman_apimachinery::{meta, names};
use raftsman_reconciler::objects::{CONTROLLER_REVISIONS, DEPLOYMENTS, REPLICA_SETS, controller_reference, keys};
use raftsman_reconciler::ownership::{controlled, controller_of};
use raftsman_reconciler::templates::target_namespace;
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey, patch_difference};
use raftsman_state::{Change, Key, Object, Resource, View};
use serde_json::{Value, json};

const REVISION_ANNOTATION: &str = "deployment.kubernetes.io/revision";
const DEFAULT_HISTORY_LIMIT: i64 = 10;

pub(super) struct HistoryController;

impl Controller for HistoryController {
    fn name(&self) -> &'static str {
        "federation-history-controller"
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        if change.key().resource.group() != "apps" {
            return Vec::new();
        }

        let owner = controller_of(view, change.key().namespace(), &change.object.meta);
        let objects = owner.into_iter().chain([&change.object]);

        objects.map(|object| object.key.clone()).filter(|key| has_history(view, key)).collect()
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let workloads = ROLLING_WORKLOADS.into_iter().flat_map(|resource| keys(view, &Resource::from(resource)));

        workloads.filter(|key| has_history(view, key)).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, _: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some(owner) = view.get(key).filter(|owner| !owner.meta.deleting && has_history(view, key)) else {
            return plan;
        };

        let template = json_of(owner);
        let is_deployment = key.resource == *DEPLOYMENTS;
        let resource: &Resource = if is_deployment { &REPLICA_SETS } else { &CONTROLLER_REVISIONS };
        let latest_key = Key::new(resource, key.namespace(), &revision_name(&template));

        let owned = controlled(view, owner, resource);
        let mut older: Vec<_> = owned.filter(|object| object.key != latest_key).collect();
        older.sort_by_cached_key(|object| number_of(object));

        let latest = view.get(&latest_key);
        let next_number = older.last().map_or(0, |object| number_of(object)).saturating_add(1);
        let number = latest.map_or(0, |object| number_of(object)).max(next_number);
        let record =
            if is_deployment { replica_set(&template, number) } else { controller_revision(&template, number) };

        let Some(latest) = latest else {
            plan.push(Action::Create { key: latest_key, object: record });
            return plan;
        };

        if let Some(patch) = patch_difference(&mutable_fields(&json_of(latest)), &mutable_fields(&record)) {
            plan.push(Action::patch(latest, patch));
            return plan;
        }

        let limit = template.int("spec.revisionHistoryLimit").unwrap_or(DEFAULT_HISTORY_LIMIT);
        let (expired, kept) = older.split_at(older.len().saturating_sub(usize::try_from(limit).unwrap_or(0)));
        for object in expired.iter().filter(|object| !object.meta.deleting) {
            plan.push(Action::delete_if_unchanged(object));
        }

        if is_deployment {
            let retired = kept.iter().filter_map(|object| set_ready_replicas(object, 0));
            let current = set_ready_replicas(latest, rolled_out_replicas(&template));
            plan.chain(retired.chain(current).chain(set_number(owner, number)).collect());
        }

        plan
    }
}

fn has_history(view: &View, key: &Key) -> bool {
    ROLLING_WORKLOADS.contains(&key.resource.as_str()) && target_namespace(view, key.namespace()).is_some()
}

/// Includes the UID, so that a template that is created again meets none of its predecessor's records.
fn revision_hash(template: &Value) -> String {
    names::template_hash(&json!([meta::uid(template), template.at("spec.template")]), None)
}

pub(super) fn revision_name(template: &Value) -> String {
    format!("{}-{}", meta::name(template), revision_hash(template))
}

fn number_of(object: &Object) -> i64 {
    let json = json_of(object);

    json.int("revision").or_else(|| meta::annotation(&json, REVISION_ANNOTATION)?.parse().ok()).unwrap_or(0)
}

fn mutable_fields(record: &Value) -> Value {
    let annotations = record.map("metadata.annotations").cloned().unwrap_or_default();

    json!({ "revision": record.at("revision"), "metadata": { "annotations": annotations } })
}

/// `rollout undo` restores a Deployment's annotations from the record, so it has all of them.
fn new_record(template: &Value, kind: &str) -> Value {
    let mut annotations = template.map("metadata.annotations").cloned().unwrap_or_default();
    annotations.remove("kubectl.kubernetes.io/last-applied-configuration");

    let owner = controller_reference("apps/v1", template.text("kind"), meta::name(template), meta::uid(template));
    let metadata = json!({
        "namespace": meta::namespace(template),
        "name": revision_name(template),
        "labels": template.map("spec.template.metadata.labels").cloned().unwrap_or_default(),
        "annotations": annotations,
        "ownerReferences": [owner],
    });

    json!({ "apiVersion": "apps/v1", "kind": kind, "metadata": metadata })
}

fn insert(object: &mut Value, path: &str, name: &str, value: &str) {
    if let Some(map) = ensure(object, path) {
        map.insert(name.to_owned(), value.into());
    }
}

fn replica_set(template: &Value, number: i64) -> Value {
    let mut record = new_record(template, "ReplicaSet");
    let spec =
        json!({ "replicas": 0, "selector": template.at("spec.selector"), "template": template.at("spec.template") });
    set(&mut record, "spec", spec);
    insert(&mut record, "metadata.annotations", REVISION_ANNOTATION, &number.to_string());

    let hash = revision_hash(template);
    for path in ["metadata.labels", "spec.selector.matchLabels", "spec.template.metadata.labels"] {
        insert(&mut record, path, "pod-template-hash", &hash);
    }

    record
}

fn controller_revision(template: &Value, number: i64) -> Value {
    let mut record = new_record(template, "ControllerRevision");
    set(&mut record, "revision", number);
    set(&mut record, "data.spec.template", template.at("spec.template").clone());
    insert(&mut record, "data.spec.template", "$patch", "replace");

    record
}

/// Helm 3 waits for the ready replicas of the latest ReplicaSet, so they appear once every cluster has the revision.
fn rolled_out_replicas(template: &Value) -> i64 {
    let is_observed = template.int("status.observedGeneration") == Some(meta::generation(template));
    let is_complete =
        meta::condition(template, "Progressing").is_some_and(|condition| condition.text("reason") == ROLLED_OUT);

    template.int("status.readyReplicas").filter(|_| is_observed && is_complete).unwrap_or(0)
}

fn set_ready_replicas(replica_set: &Object, ready: i64) -> Option<Action> {
    let json = json_of(replica_set);
    let generation = meta::generation(&json);
    let is_current = json.int("status.readyReplicas").unwrap_or(0) == ready
        && json.int("status.observedGeneration") == Some(generation);

    let status = json!({ "replicas": ready, "readyReplicas": ready, "observedGeneration": generation });
    (!is_current).then(|| Action::merge_status(replica_set, json!({ "status": status })))
}

/// Written through the status subresource, because other annotation changes increment the generation.
fn set_number(deployment: &Object, number: i64) -> Option<Action> {
    let patch = json!({ "metadata": { "annotations": { REVISION_ANNOTATION: number.to_string() } } });

    (number_of(deployment) != number).then(|| Action::merge_status(deployment, patch))
}
