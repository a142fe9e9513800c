//! CRD controller: accepts names that do not conflict, and deletes the custom resources of a deleted CRD.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/controller/status/naming_controller.go`,
//! `staging/src/k8s.io/apiextensions-apiserver/pkg/controller/establish/establishing_controller.go` and
//! `staging/src/k8s.io/apiextensions-apiserver/pkg/controller/finalizer/crd_finalizer.go`.

use raftsman_apimachinery::value::{At, set};
use raftsman_apimachinery::{meta, time};
use raftsman_reconciler::ownership::dependents;
use raftsman_reconciler::plan::BURST;
use raftsman_reconciler::{Action, ConditionStatus, Controller, Now, Plan, WorkKey};
use raftsman_resources::crd::{CRDS, is_reserved};
use raftsman_resources::registry;
use raftsman_state::Key;
use raftsman_state::{Change, Object, Resource, View};
use serde_json::{Value, json};
use std::sync::LazyLock;
use std::time::Duration;

/// How long after its deletion a CRD waits at most for the garbage collector.
const COLLECTION_TIMEOUT: Duration = Duration::from_secs(300);
const COLLECTION_RECHECK_INTERVAL: Duration = Duration::from_millis(500);

static RESOURCE: LazyLock<Resource> = LazyLock::new(|| Resource::from(CRDS));

pub struct CrdController;

impl Controller for CrdController {
    fn name(&self) -> &'static str {
        "customresourcedefinition-controller"
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *RESOURCE {
            let mut keys = vec![key.clone()];
            if change.deleted {
                // Names may have become free.
                keys.extend(view.list(&RESOURCE, None).map(|object| object.key.clone()));
            }
            return keys;
        }

        if !change.deleted || !key.resource.group().contains('.') {
            return Vec::new();
        }

        // This may have been the last object of a terminating CRD.
        let crd = crd_key(&key.resource);
        view.get(&crd).filter(|object| object.meta.deleting).map(|_| crd).into_iter().collect()
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        view.list(&RESOURCE, None).map(|object| object.key.clone()).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let Some(object) = view.get(key) else { return Plan::none() };
        let crd: Value = serde_json::from_slice(&object.json()).unwrap_or_default();
        if object.meta.deleting { clean_up(view, object, &crd, now) } else { accept_names(view, object, &crd, now) }
    }
}

/// The key of the CRD that defines a custom resource.
pub(crate) fn crd_key(resource: &Resource) -> Key {
    Key::new(&RESOURCE, "", &format!("{}.{}", resource.plural(), resource.group()))
}

/// A status patch with the `changed` fields and `conditions`; `None` if it would change nothing.
fn with_status(object: &Object, crd: &Value, changed: Value, conditions: &[Value], now: &Now) -> Option<Action> {
    let mut status = crd.at("status").clone();
    for (field, value) in changed.as_object().into_iter().flatten() {
        status[field] = value.clone();
    }
    let with_time = |condition: &Value| {
        let mut condition = condition.clone();
        set(&mut condition, "lastTransitionTime", time::format_seconds(now.time));
        condition
    };
    status["conditions"] = raftsman_apimachinery::conditions::with(crd, conditions.iter().map(with_time));
    (status != *crd.at("status")).then(|| Action::patch_status(object, json!({ "status": status })))
}

fn condition(kind: &str, status: ConditionStatus, reason: &str, message: &str) -> Value {
    json!({ "type": kind, "status": status.as_str(), "reason": reason, "message": message })
}

/// Whether a CRD's `names` include this name of a resource.
fn claims_resource_name(names: &Value, name: &str) -> bool {
    let short = names.list("shortNames").iter().filter_map(Value::as_str);
    let mut claimed = [names.text("plural"), names.text("singular")].into_iter().chain(short);

    !name.is_empty() && claimed.any(|claimed| claimed == name)
}

/// Whether a CRD's `names` include this name of a kind.
fn claims_kind_name(names: &Value, name: &str) -> bool {
    !name.is_empty() && [names.text("kind"), names.text("listKind")].contains(&name)
}

/// Accepts the names that no other resource of the group uses.
fn accept_names(view: &View, object: &Object, crd: &Value, now: &Now) -> Plan {
    let group = crd.text("spec.group");
    let others: Vec<Value> = view
        .list(&RESOURCE, None)
        .filter(|other| other.key != object.key && other.key.name().ends_with(group))
        .filter_map(|other| serde_json::from_slice::<Value>(&other.json()).ok())
        .filter(|other| other.text("spec.group") == group)
        .map(|other| other.at("status.acceptedNames").clone())
        .collect();

    let built_in = registry::all().iter().map(|kind| kind.info()).filter(|info| info.group == group);
    let built_in: Vec<(&str, &str)> = built_in.map(|info| (info.plural, info.kind)).collect();

    let is_resource = |name: &str| {
        others.iter().any(|names| claims_resource_name(names, name))
            || built_in.iter().any(|(plural, _)| *plural == name)
            || is_reserved(group, name)
    };
    let is_kind = |name: &str| {
        others.iter().any(|names| claims_kind_name(names, name)) || built_in.iter().any(|(_, kind)| *kind == name)
    };

    let wanted = crd.at("spec.names");
    let mut accepted = Value::Object(crd.map("status.acceptedNames").cloned().unwrap_or_default());
    let mut conflict = None;
    for (field, is_taken, reason) in [
        ("plural", &is_resource as &dyn Fn(&str) -> bool, "PluralConflict"),
        ("singular", &is_resource, "SingularConflict"),
        ("kind", &is_kind, "KindConflict"),
        ("listKind", &is_kind, "ListKindConflict"),
    ] {
        let name = wanted.text(field);
        if is_taken(name) {
            conflict.get_or_insert((reason, format!("{name:?} is already in use")));
        } else {
            set(&mut accepted, field, name);
        }
    }

    let short: Vec<&str> = wanted.list("shortNames").iter().filter_map(Value::as_str).collect();
    match short.iter().find(|name| is_resource(name)) {
        Some(name) => drop(conflict.get_or_insert(("ShortNamesConflict", format!("{name:?} is already in use")))),
        None => set(&mut accepted, "shortNames", if short.is_empty() { Value::Null } else { short.into() }),
    }
    set(&mut accepted, "categories", wanted.at("categories").clone());

    let mut conditions = vec![match &conflict {
        None => condition("NamesAccepted", ConditionStatus::True, "NoConflicts", "no conflicts found"),
        Some((reason, message)) => condition("NamesAccepted", ConditionStatus::False, reason, message),
    }];
    // An established CRD stays established under its accepted names.
    if !meta::condition_is_true(crd, "Established") {
        conditions.push(match conflict {
            None => condition(
                "Established",
                ConditionStatus::True,
                "InitialNamesAccepted",
                "the initial names have been accepted",
            ),
            Some(_) => condition("Established", ConditionStatus::False, "NotAccepted", "not all names are accepted"),
        });
    }

    let mut plan = Plan::none();
    plan.chain(with_status(object, crd, json!({ "acceptedNames": accepted }), &conditions, now).into_iter().collect());
    plan
}

/// Whether a deleted object of `resource`, as far as history reaches, has a dependent that is neither released nor deleted.
fn has_uncollected_dependents(view: &View, resource: &Resource) -> bool {
    let floor = view.table(resource).map_or(0, |table| table.floor());
    let mut deletions = view.changes_after(resource, floor).into_iter().flatten().filter(|change| change.deleted);
    deletions.any(|change| dependents(view, &change.object).any(|dependent| !dependent.meta.deleting))
}

/// Whether clients can reach objects of `resource`: it is built in, or its CRD serves a version.
pub(crate) fn is_served(view: &View, resource: &Resource) -> bool {
    registry::Kinds::built_in().stored(resource.group(), resource.plural()).is_some()
        || view.get(&crd_key(resource)).is_some_and(|crd| {
            let crd: Value = serde_json::from_slice(&crd.json()).unwrap_or_default();
            crd.list("spec.versions").iter().any(|version| version.flag("served"))
        })
}

/// Deletes the objects of a terminating CRD, and removes its finalizer when none is left.
fn clean_up(view: &View, object: &Object, crd: &Value, now: &Now) -> Plan {
    const CLEANUP: &str = "customresourcecleanup.apiextensions.k8s.io";
    let finalizers = meta::finalizers(crd);
    if !finalizers.contains(&CLEANUP) {
        return Plan::none();
    }

    let resource = Resource::new(crd.text("spec.group"), crd.text("spec.names.plural"));
    let mut plan = Plan::none();
    let mut remaining = view.list(&resource, None).peekable();
    // A CRD whose names were never accepted has no objects: any under that name belong to another resource.
    let has_table = meta::condition_is_true(crd, "Established") && !is_reserved(resource.group(), resource.plural());
    if remaining.peek().is_some() && has_table {
        for instance in remaining.filter(|instance| !instance.meta.deleting).take(BURST) {
            plan.push(Action::delete(instance));
        }
        let message = "CustomResource deletion is in progress";
        let terminating = condition("Terminating", ConditionStatus::True, "InstanceDeletionInProgress", message);
        plan.chain(with_status(object, crd, json!({}), &[terminating], now).into_iter().collect());
        return plan;
    }

    // Once the kind is unknown, the garbage collector can no longer tell that these owners are gone.
    let deleted_at = meta::deletion_timestamp(crd).and_then(time::parse);
    if deleted_at.is_some_and(|at| now.since(at) < COLLECTION_TIMEOUT) && has_uncollected_dependents(view, &resource) {
        plan.requeue(COLLECTION_RECHECK_INTERVAL);
        return plan;
    }

    let rest: Vec<&str> = finalizers.into_iter().filter(|name| *name != CLEANUP).collect();
    let rest = if rest.is_empty() { Value::Null } else { json!(rest) };
    plan.push(Action::patch(object, json!({ "metadata": { "finalizers": rest } })));
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_reconciler::testing::Cluster;

    fn crd(plural: &str, kind: &str) -> Value {
        json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": { "name": format!("{plural}.example.com") },
            "spec": {
                "group": "example.com", "scope": "Namespaced",
                "names": { "plural": plural, "singular": kind.to_lowercase(), "kind": kind, "listKind": format!("{kind}List") },
                "versions": [{ "name": "v1", "served": true, "storage": true }],
            },
        })
    }

    #[test]
    fn crd_neither_gets_nor_empties_an_internal_table() {
        let mut cluster = Cluster::default();
        let mut reserved = crd("revocations", "Revocation");
        reserved["metadata"]["name"] = "revocations.raftsman.io".into();
        reserved["spec"]["group"] = "raftsman.io".into();
        let key = cluster.put(reserved).key.clone();
        cluster.settle(&[&CrdController]);
        assert!(!meta::condition_is_true(&cluster.json(&key), "Established"));

        // An earlier release has established it.
        let record = json!({ "apiVersion": "raftsman.io/v1", "kind": "Revocation", "metadata": { "name": "node.n1" } });
        let record = cluster.put(record).key.clone();
        assert_eq!(record.resource.as_str(), "raftsman.io/revocations");
        cluster.edit(&key, |crd| {
            crd["status"]["conditions"] = json!([{ "type": "Established", "status": "True" }]);
            crd["metadata"]["finalizers"] = json!(["customresourcecleanup.apiextensions.k8s.io"]);
            crd["metadata"]["deletionTimestamp"] = "2020-01-01T00:00:00Z".into();
        });
        cluster.settle(&[&CrdController]);
        assert!(cluster.view().get(&key).is_none() && cluster.view().get(&record).is_some());
    }

    #[test]
    fn conflicting_crd_waits_until_names_are_free() {
        let mut cluster = Cluster::default();
        let first = cluster.put(crd("slas", "Sla")).key.clone();
        cluster.settle(&[&CrdController]);
        assert!(meta::condition_is_true(&cluster.json(&first), "Established"));

        let second = cluster.put(crd("others", "Sla")).key.clone();
        cluster.settle(&[&CrdController]);
        let waiting = cluster.json(&second);
        assert!(!meta::condition_is_true(&waiting, "Established"));
        let reason = meta::condition(&waiting, "NamesAccepted").map(|condition| condition.text("reason").to_owned());
        assert_eq!(reason.as_deref(), Some("SingularConflict"));

        cluster.remove(&first);
        cluster.settle(&[&CrdController]);
        assert!(meta::condition_is_true(&cluster.json(&second), "Established"));
    }
}
