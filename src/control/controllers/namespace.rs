//! Namespace controller: deletes the content of a terminating namespace, then finalizes it.
//!
//! Mirrors Kubernetes' `pkg/controller/namespace/deletion/namespaced_resources_deleter.go` and
//! `status_condition_utils.go`.

use crate::{aggregation, crd, finalizers};
use k8s_openapi::api::core::v1::{Namespace, NamespaceCondition, NamespaceStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_apimachinery::conditions;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::objects::{self, NAMESPACES, PODS};
use raftsman_reconciler::plan::BURST;
use raftsman_reconciler::{Action, Controller, Failure, Now, Plan, WorkKey, patch};
use raftsman_resources::kind::Subresource;
use raftsman_state::Key;
use raftsman_state::{Change, Object, View};
use serde_json::{Value, json};
use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The finalizer in `spec.finalizers` that this controller removes.
const FINALIZER: &str = "kubernetes";
/// How often a namespace with remaining content is rechecked, in addition to changes in it.
const RECHECK_INTERVAL: Duration = Duration::from_secs(15);

pub struct NamespaceController;

impl Controller for NamespaceController {
    fn name(&self) -> &'static str {
        "namespace-controller"
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *NAMESPACES {
            // Its own status writes must not wake this controller: that would defeat the back-off after a failure.
            let spec = |object: &Object| objects::decode::<Namespace>(object).map(|namespace| namespace.spec.clone());
            let is_unchanged = |old: &Arc<Object>| old.meta.deleting && spec(old) == spec(&change.object);
            let needs_sync =
                change.object.meta.deleting && !change.deleted && !change.previous.as_ref().is_some_and(is_unchanged);
            return if needs_sync { vec![key.clone()] } else { Vec::new() };
        }

        let gone = change.deleted && !key.namespace().is_empty();
        let namespace = gone.then(|| view.get(&Key::new(&NAMESPACES, "", key.namespace()))).flatten();
        namespace
            .filter(|namespace| namespace.meta.deleting)
            .map(|namespace| namespace.key.clone())
            .into_iter()
            .collect()
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let all = view.list(&NAMESPACES, None).filter(|namespace| namespace.meta.deleting);
        all.map(|namespace| namespace.key.clone()).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let Some((object, namespace)) = objects::get::<Namespace>(view, key) else {
            return Plan::none();
        };
        if !object.meta.deleting {
            return Plan::none();
        }

        let content = Content::collect(view, key.name());
        let failure = now.failure.as_deref().filter(|failure| matches!(failure.verb, "delete" | "query"));
        let status = content.status(namespace.status.clone().unwrap_or_default(), failure, Time(now.time));
        let status_patch = patch::status(&namespace.status, &status).map(|patch| Action::merge_status(&object, patch));

        let mut plan = Plan::none();
        if content.objects.is_empty() {
            let Some(finalization) = finalize(&object) else { return plan };
            let purge = purge_aggregated(view, &object);
            match status_patch.filter(|_| failure.is_some()) {
                // The status patch changes the revision that finalization requires, so the next plan finalizes.
                Some(status_patch) => {
                    plan.chain([status_patch].into_iter().chain(purge).collect());
                    plan.requeue(Duration::ZERO);
                }
                None => plan.chain(purge.into_iter().chain([finalization]).collect()),
            }
            return plan;
        }

        // Ordered deletion (KEP-5080): pods go first, so that what they use and what protects them outlives them.
        let is_pod = |object: &&Arc<Object>| object.key.resource == *PODS;
        let has_pods = content.objects.iter().any(|object| is_pod(&object));
        let next = content.objects.iter().filter(|object| !has_pods || is_pod(object));
        for object in next.filter(|object| !object.meta.deleting).take(BURST) {
            plan.push(Action::delete(object));
        }

        if !has_pods {
            plan.chain(purge_aggregated(view, &object).into_iter().collect());
        }

        plan.chain(status_patch.into_iter().collect());
        plan.requeue(RECHECK_INTERVAL);
        plan
    }
}

/// Has the executor delete the namespace's objects on extension API servers. The action fails while any remain.
fn purge_aggregated(view: &View, namespace: &Object) -> Option<Action> {
    let request = json!({ "uid": &*namespace.meta.uid });
    aggregation::is_in_use(view).then(|| Action::Query { about: namespace.key.clone(), request })
}

/// The objects remaining in a namespace.
struct Content {
    objects: Vec<Arc<Object>>,
}

impl Content {
    /// Collects every object with a UID; internal records, which have none, are deleted with their owners. Events come
    /// last, so that those about the deletion are deleted too.
    fn collect(view: &View, namespace: &str) -> Self {
        let mut objects: Vec<Arc<Object>> = view
            .tables()
            .flat_map(|(resource, table)| {
                // No client can remove the finalizers of a kind that is not served, so those are not waited for.
                let served = LazyCell::new(move || crd::is_served(view, resource));
                table.list(Some(namespace), None).filter(move |object| !object.meta.deleting || *served)
            })
            .filter(|object| !object.meta.uid.is_empty())
            .cloned()
            .collect();

        objects.sort_by_key(|object| object.key.resource == *objects::EVENTS);
        Self { objects }
    }

    fn status(&self, old: NamespaceStatus, failure: Option<&Failure>, now: Time) -> NamespaceStatus {
        let mut resources: BTreeMap<String, usize> = BTreeMap::new();
        let mut finalizers: BTreeMap<String, usize> = BTreeMap::new();
        for object in &self.objects {
            let group = object.key.resource.group();
            let plural = object.key.resource.plural();
            let dot = if group.is_empty() { "" } else { "." };
            *resources.entry(format!("{plural}{dot}{group}")).or_default() += 1;
            if object.meta.deleting {
                for finalizer in finalizers::of(object) {
                    *finalizers.entry(finalizer.clone()).or_default() += 1;
                }
            }
        }

        let describe = |all: &BTreeMap<String, usize>, format: fn(&str, &usize) -> String| {
            all.iter().map(|(name, count)| format(name, count)).collect::<Vec<_>>().join(", ")
        };
        let remaining = describe(&resources, |name, count| format!("{name} has {count} resource instances"));
        let waiting = describe(&finalizers, |name, count| format!("{name} in {count} resource instances"));

        let failure = failure.map(|failure| Problem {
            reason: "ContentDeletionFailed",
            message: format!("Failed to delete all resource types, 1 remaining: {}", failure.message),
        });
        let remaining = (!remaining.is_empty()).then(|| Problem {
            reason: "SomeResourcesRemain",
            message: format!("Some resources are remaining: {remaining}"),
        });
        let waiting = (!waiting.is_empty()).then(|| Problem {
            reason: "SomeFinalizersRemain",
            message: format!("Some content in the namespace has finalizers remaining: {waiting}"),
        });

        let mut status = old;
        status.phase = Some("Terminating".to_owned());

        // Upstream's discovery steps cannot fail here: the View knows all resources.
        DISCOVERY_FAILURE.set(&mut status, None, &now);
        PARSING_FAILURE.set(&mut status, None, &now);
        CONTENT_FAILURE.set(&mut status, failure, &now);
        CONTENT_REMAINING.set(&mut status, remaining, &now);
        FINALIZERS_REMAINING.set(&mut status, waiting, &now);

        status
    }
}

/// A condition of a terminating namespace. It is true while a problem holds up the deletion.
struct DeletionCondition {
    kind: &'static str,
    ok_reason: &'static str,
    ok_message: &'static str,
}

struct Problem {
    reason: &'static str,
    message: String,
}

const DISCOVERY_FAILURE: DeletionCondition = DeletionCondition {
    kind: "NamespaceDeletionDiscoveryFailure",
    ok_reason: "ResourcesDiscovered",
    ok_message: "All resources successfully discovered",
};
const PARSING_FAILURE: DeletionCondition = DeletionCondition {
    kind: "NamespaceDeletionGroupVersionParsingFailure",
    ok_reason: "ParsedGroupVersions",
    ok_message: "All legacy kube types successfully parsed",
};
const CONTENT_FAILURE: DeletionCondition = DeletionCondition {
    kind: "NamespaceDeletionContentFailure",
    ok_reason: "ContentDeleted",
    ok_message: "All content successfully deleted, may be waiting on finalization",
};
const CONTENT_REMAINING: DeletionCondition = DeletionCondition {
    kind: "NamespaceContentRemaining",
    ok_reason: "ContentRemoved",
    ok_message: "All content successfully removed",
};
const FINALIZERS_REMAINING: DeletionCondition = DeletionCondition {
    kind: "NamespaceFinalizersRemaining",
    ok_reason: "ContentHasNoFinalizers",
    ok_message: "All content-preserving finalizers finished",
};

impl DeletionCondition {
    fn set(&self, status: &mut NamespaceStatus, problem: Option<Problem>, now: &Time) {
        let (value, reason, message) = match problem {
            Some(Problem { reason, message }) => ("True", reason, message),
            None => ("False", self.ok_reason, self.ok_message.to_owned()),
        };

        let condition = NamespaceCondition {
            type_: self.kind.to_owned(),
            status: value.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message),
            last_transition_time: Some(now.clone()),
        };
        conditions::set(&mut status.conditions, condition);
    }
}

/// Removes this controller's finalizer. Removing the last finalizer deletes the namespace.
fn finalize(object: &Object) -> Option<Action> {
    let mut json = serde_json::from_slice::<Value>(&object.json()).ok()?;
    let finalizers: Vec<Value> =
        json.list("spec.finalizers").iter().filter(|name| name.as_str() != Some(FINALIZER)).cloned().collect();
    if finalizers.len() == json.list("spec.finalizers").len() {
        return None;
    }
    set(&mut json, "spec.finalizers", finalizers);
    let subresource = Some(Subresource::Finalize);
    Some(Action::Update { key: object.key.clone(), revision: object.revision, object: json, subresource })
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_reconciler::testing::Cluster;

    fn cluster() -> (Cluster, Key) {
        let mut cluster = Cluster::default();
        let namespace = cluster.put(json!({
            "apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "x"}, "spec": {"finalizers": ["kubernetes"]},
        }));

        for (name, finalizers) in [("a", json!([])), ("b", json!(["example.org/held"]))] {
            cluster.put(json!({
                "apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {"name": name, "namespace": "x", "finalizers": finalizers},
            }));
        }

        cluster.put(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "other", "namespace": "y"}}));
        (cluster, namespace.key.clone())
    }

    #[test]
    fn namespace_is_deleted_only_when_empty() {
        let (mut cluster, key) = cluster();
        cluster.settle(&[&NamespaceController]);
        assert_eq!(cluster.names(&objects::CONFIG_MAPS), ["a", "b", "other"], "the namespace is not terminating");

        let namespace = cluster.json(&key);
        cluster.delete(namespace, None, None);
        cluster.settle(&[&NamespaceController]);
        assert_eq!(cluster.names(&objects::CONFIG_MAPS), ["b", "other"]);

        let namespace = cluster.json(&key);
        let message =
            |kind| raftsman_apimachinery::meta::condition(&namespace, kind).map(|condition| condition.text("message"));
        assert_eq!(
            message("NamespaceFinalizersRemaining"),
            Some("Some content in the namespace has finalizers remaining: example.org/held in 1 resource instances")
        );
        assert_eq!(
            message("NamespaceContentRemaining"),
            Some("Some resources are remaining: configmaps has 1 resource instances")
        );

        let conditions: Vec<(&str, &str)> = namespace
            .list("status.conditions")
            .iter()
            .map(|condition| (condition.text("type"), condition.text("status")))
            .collect();
        assert_eq!(
            conditions,
            [
                ("NamespaceDeletionDiscoveryFailure", "False"),
                ("NamespaceDeletionGroupVersionParsingFailure", "False"),
                ("NamespaceDeletionContentFailure", "False"),
                ("NamespaceContentRemaining", "True"),
                ("NamespaceFinalizersRemaining", "True"),
            ]
        );

        cluster.edit(&Key::new(&objects::CONFIG_MAPS, "x", "b"), |config_map| {
            set(config_map, "metadata.finalizers", json!([]))
        });
        cluster.settle(&[&NamespaceController]);
        assert!(cluster.names(&NAMESPACES).is_empty());
    }

    #[test]
    fn pods_are_deleted_first() {
        let (mut cluster, key) = cluster();
        let pod = cluster.put(json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "x"},
            "spec": {"containers": [], "nodeName": "n1"}, "status": {"phase": "Running"},
        }));

        let namespace = cluster.json(&key);
        cluster.delete(namespace, None, None);
        cluster.settle(&[&NamespaceController]);
        assert!(cluster.view().get(&pod.key).is_some_and(|pod| pod.meta.deleting));
        assert_eq!(cluster.names(&objects::CONFIG_MAPS), ["a", "b", "other"], "the pod may use them until it is gone");

        cluster.remove(&pod.key);
        cluster.settle(&[&NamespaceController]);
        assert_eq!(cluster.names(&objects::CONFIG_MAPS), ["b", "other"]);
    }

    #[test]
    fn deletion_failure_is_reported_in_a_condition() {
        let (mut cluster, key) = cluster();
        let namespace = cluster.json(&key);
        cluster.delete(namespace, None, None);
        let failure = Failure { verb: "delete", message: "denied by a webhook".to_owned() };
        let now = Now { failure: Some(Arc::new(failure)), ..cluster.now() };
        let plan = NamespaceController.plan(&cluster.view(), &key, &now).to_string();
        assert!(plan.contains("ContentDeletionFailed") && plan.contains("denied by a webhook"), "{plan}");
    }

    #[test]
    fn deletion_in_a_terminating_namespace_queues_it() {
        let (mut cluster, key) = cluster();
        let config_map = Key::new(&objects::CONFIG_MAPS, "x", "a");
        let affected = |cluster: &Cluster| {
            let view = cluster.view();
            let changes: Vec<_> = view.changes_after(&objects::CONFIG_MAPS, 0).into_iter().flatten().collect();
            changes.last().map(|change| NamespaceController.affected_keys(change, &view))
        };

        cluster.remove(&config_map);
        assert_eq!(affected(&cluster), Some(Vec::new()));

        let namespace = cluster.json(&key);
        cluster.delete(namespace, None, None);
        cluster.remove(&Key::new(&objects::CONFIG_MAPS, "x", "b"));
        assert_eq!(affected(&cluster), Some(vec![key]));
    }

    /// An empty namespace that is being deleted.
    fn terminating() -> (Cluster, Key) {
        let (mut cluster, key) = cluster();
        for name in ["a", "b"] {
            cluster.remove(&Key::new(&objects::CONFIG_MAPS, "x", name));
        }
        cluster.delete(cluster.json(&key), None, None);
        (cluster, key)
    }

    #[test]
    fn objects_on_extension_api_servers_are_deleted_before_finalization() {
        let (mut cluster, key) = terminating();
        cluster.put(json!({
            "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": "v1.example.com"},
            "spec": {"service": {"namespace": "y", "name": "api"}},
        }));
        let verbs = |plan: &Plan| -> Vec<Vec<&'static str>> {
            plan.all_chains().map(|chain| chain.iter().map(Action::verb).collect()).collect()
        };

        // The test cluster rejects every `Query`.
        assert_eq!(verbs(&cluster.step(&NamespaceController, &key)), [["query", "update"]]);

        let failure = Failure { verb: "query", message: "APIService v1.example.com is down".to_owned() };
        let now = Now { failure: Some(Arc::new(failure)), ..cluster.now() };
        let plan = NamespaceController.plan(&cluster.view(), &key, &now);
        assert_eq!(verbs(&plan), [["patch", "query"]]);
        assert!(plan.to_string().contains("v1.example.com is down"), "{plan}");

        let cursor = cluster.view().revision();
        assert_eq!(cluster.execute(&plan.chains[0][0]), Ok(()));
        let view = cluster.view();
        let changes = view.changes_after(&NAMESPACES, cursor).into_iter().flatten();
        let woken: Vec<usize> = changes.map(|change| NamespaceController.affected_keys(change, &view).len()).collect();
        assert_eq!(woken, [0], "the status patch must not cut the backoff short");
        assert_eq!(verbs(&NamespaceController.plan(&view, &key, &now)), [["query", "update"]]);
    }

    #[test]
    fn finalizers_are_waited_for_only_while_their_kind_is_served() {
        for served in [true, false] {
            let (mut cluster, key) = terminating();
            cluster.put(json!({
                "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
                "metadata": {"name": "things.example.com"}, "spec": {"versions": [{"name": "v1", "served": served}]},
            }));
            let metadata = json!({"name": "t", "namespace": "x", "finalizers": ["example.com/cleanup"]});
            cluster.put(json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": metadata}));
            cluster.settle(&[&NamespaceController]);
            assert_eq!(cluster.view().get(&key).is_some(), served);
        }
    }
}
