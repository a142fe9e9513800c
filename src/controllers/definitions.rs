//! Custom kinds: whether the names of a definition are free, and the end of its objects when it is deleted.

use crate::ownership::dependents;
use crate::plan::BURST;
use crate::{Action, Controller, Key, Now, Plan, WorkKey};
use raftsman_api::custom::DEFINITIONS;
use raftsman_api::value::{At, set};
use raftsman_api::{meta, registry, time};
use raftsman_state::{Change, Object, Resource, View};
use serde_json::{Value, json};
use std::sync::LazyLock;
use std::time::Duration;

/// How long after its deletion a CRD waits at most for the garbage collector.
const COLLECTION_TIMEOUT: Duration = Duration::from_secs(300);
const COLLECTION_RECHECK: Duration = Duration::from_millis(500);

static RESOURCE: LazyLock<Resource> = LazyLock::new(|| Resource::from(DEFINITIONS));

/// Accepts the names of definitions, and cleans up after them.
pub struct Definitions;

impl Controller for Definitions {
    fn name(&self) -> &'static str {
        "customresourcedefinition-controller"
    }

    fn wants(&self, change: &Change, view: &View) -> Vec<WorkKey> {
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
        // The last object of a kind that is going.
        let definition = definition_of(&key.resource);
        view.get(&definition).filter(|object| object.meta.deleting).map(|_| definition).into_iter().collect()
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        view.list(&RESOURCE, None).map(|object| object.key.clone()).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let Some(object) = view.get(key) else { return Plan::none() };
        let definition: Value = serde_json::from_slice(&object.json).unwrap_or_default();
        if object.meta.deleting {
            clean_up(view, object, &definition, now)
        } else {
            accept(view, object, &definition, now)
        }
    }
}

/// The definition of a resource that is no built-in one.
pub(crate) fn definition_of(resource: &Resource) -> Key {
    Key::new(&RESOURCE, "", &format!("{}.{}", resource.plural(), resource.group()))
}

/// The definition's status with these conditions, if that changes it.
fn with_status(object: &Object, definition: &Value, changed: Value, conditions: &[Value], now: &Now) -> Option<Action> {
    let mut status = definition.at("status").clone();
    for (field, value) in changed.as_object().into_iter().flatten() {
        status[field] = value.clone();
    }
    let since = |condition: &Value| {
        let mut condition = condition.clone();
        set(&mut condition, "lastTransitionTime", time::seconds(now.time));
        condition
    };
    status["conditions"] = crate::conditions::with(definition, conditions.iter().map(since));
    (status != *definition.at("status")).then(|| Action::patch_status(object, json!({ "status": status })))
}

fn condition(kind: &str, holds: bool, reason: &str, message: &str) -> Value {
    json!({ "type": kind, "status": if holds { "True" } else { "False" }, "reason": reason, "message": message })
}

/// All names of one object: those of a resource, then its kinds.
fn taken(names: &Value) -> (Vec<&str>, Vec<&str>) {
    let short = names.list("shortNames").iter().filter_map(Value::as_str);
    let resources = [names.text("plural"), names.text("singular")].into_iter().chain(short);
    let kinds = [names.text("kind"), names.text("listKind")];
    (resources.filter(|name| !name.is_empty()).collect(), kinds.into_iter().filter(|name| !name.is_empty()).collect())
}

/// Takes the names that nobody of the group has.
fn accept(view: &View, object: &Object, definition: &Value, now: &Now) -> Plan {
    let group = definition.text("spec.group");
    let others: Vec<Value> = view
        .list(&RESOURCE, None)
        .filter(|other| other.key != object.key && other.key.name().ends_with(group))
        .filter_map(|other| serde_json::from_slice::<Value>(&other.json).ok())
        .filter(|other| other.text("spec.group") == group)
        .map(|other| other.at("status.acceptedNames").clone())
        .collect();
    let built_in = registry::all().iter().map(|kind| kind.info()).filter(|info| info.group == group);
    let built_in: Vec<(&str, &str)> = built_in.map(|info| (info.plural, info.kind)).collect();
    let is_resource = |name: &str| {
        others.iter().any(|names| taken(names).0.contains(&name)) || built_in.iter().any(|(plural, _)| *plural == name)
    };
    let is_kind = |name: &str| {
        others.iter().any(|names| taken(names).1.contains(&name)) || built_in.iter().any(|(_, kind)| *kind == name)
    };
    let wanted = definition.at("spec.names");
    let mut accepted = Value::Object(definition.map("status.acceptedNames").cloned().unwrap_or_default());
    let mut conflict = None;
    for (field, holds, reason) in [
        ("plural", &is_resource as &dyn Fn(&str) -> bool, "PluralConflict"),
        ("singular", &is_resource, "SingularConflict"),
        ("kind", &is_kind, "KindConflict"),
        ("listKind", &is_kind, "ListKindConflict"),
    ] {
        let name = wanted.text(field);
        if holds(name) {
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
        None => condition("NamesAccepted", true, "NoConflicts", "no conflicts found"),
        Some((reason, message)) => condition("NamesAccepted", false, reason, message),
    }];
    // Once served it stays so, under the names that it has.
    if !meta::condition_is_true(definition, "Established") {
        conditions.push(match conflict {
            None => condition("Established", true, "InitialNamesAccepted", "the initial names have been accepted"),
            Some(_) => condition("Established", false, "NotAccepted", "not all names are accepted"),
        });
    }
    let mut plan = Plan::none();
    plan.chain(
        with_status(object, definition, json!({ "acceptedNames": accepted }), &conditions, now).into_iter().collect(),
    );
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
        || view.get(&definition_of(resource)).is_some_and(|definition| {
            let definition: Value = serde_json::from_slice(&definition.json).unwrap_or_default();
            definition.list("spec.versions").iter().any(|version| version.flag("served"))
        })
}

/// Deletes the objects of a kind that is going, and lets the definition go when none is left.
fn clean_up(view: &View, object: &Object, definition: &Value, now: &Now) -> Plan {
    const CLEANUP: &str = "customresourcecleanup.apiextensions.k8s.io";
    let finalizers = meta::finalizers(definition);
    if !finalizers.contains(&CLEANUP) {
        return Plan::none();
    }
    let resource = Resource::new(definition.text("spec.group"), definition.text("spec.names.plural"));
    let mut plan = Plan::none();
    let mut left = view.list(&resource, None).peekable();
    // A definition whose names were never accepted has no objects: those of the name are another's.
    if left.peek().is_some() && meta::condition_is_true(definition, "Established") {
        for one in left.filter(|one| !one.meta.deleting).take(BURST) {
            plan.push(Action::delete(one));
        }
        let message = "CustomResource deletion is in progress";
        let going = condition("Terminating", true, "InstanceDeletionInProgress", message);
        plan.chain(with_status(object, definition, json!({}), &[going], now).into_iter().collect());
        return plan;
    }
    // Once the kind is unknown, the garbage collector can no longer tell that these owners are gone.
    let deleted_at = meta::deletion_timestamp(definition).and_then(time::parse);
    if deleted_at.is_some_and(|at| now.since(at) < COLLECTION_TIMEOUT) && has_uncollected_dependents(view, &resource) {
        plan.requeue(COLLECTION_RECHECK);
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
    use crate::testing::Cluster;

    fn definition(plural: &str, kind: &str) -> Value {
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
    fn the_first_has_its_names_and_the_second_waits_until_they_are_free() {
        let mut cluster = Cluster::default();
        let first = cluster.put(definition("slas", "Sla")).key.clone();
        cluster.settle(&[&Definitions]);
        assert!(meta::condition_is_true(&cluster.json(&first), "Established"));
        let second = cluster.put(definition("others", "Sla")).key.clone();
        cluster.settle(&[&Definitions]);
        let waiting = cluster.json(&second);
        assert!(!meta::condition_is_true(&waiting, "Established"));
        let why = meta::condition(&waiting, "NamesAccepted").map(|condition| condition.text("reason").to_owned());
        assert_eq!(why.as_deref(), Some("SingularConflict"));
        cluster.remove(&first);
        cluster.settle(&[&Definitions]);
        assert!(meta::condition_is_true(&cluster.json(&second), "Established"));
    }
}
