//! Guards placement on a federation's hub: who may create a template namespace, and what a PlacementPolicy may select.

use super::{AdmissionContext, AdmissionPlugin, Operation};
use crate::auth::Attributes;
use crate::webhook_client::PlanError;
use crate::write::Effects;
use raftsman_api::placement::{TEMPLATE_LABEL, is_placeable};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_state::{Key, Resource};
use serde_json::Value;

const GROUP: &str = "federation.raftsman.io";
/// A policy copies, changes and deletes what it selects.
const REQUIRED_VERBS: [&str; 4] = ["get", "create", "update", "delete"];
const RBAC_GROUP: &str = "rbac.authorization.k8s.io";
const DEPENDENCIES: [&str; 3] = ["configmaps", "secrets", "serviceaccounts"];

pub(super) struct Placement;

impl AdmissionPlugin for Placement {
    fn name(&self) -> &'static str {
        "FederationPlacement"
    }

    fn validate(&self, review: &AdmissionContext<'_>, _: &mut Effects) -> Result<(), PlanError> {
        if !matches!(review.operation, Operation::Create | Operation::Update) {
            return Ok(());
        }
        match (review.target.info().group, review.target.info().plural) {
            ("", "namespaces") => Ok(check_namespace(review)?),
            ("", "pods") if review.creates("pods") && is_template_namespace(review) => {
                Err(forbidden(review, "pods cannot run in a template namespace; place a Deployment or a Job").into())
            }
            (GROUP, "placementpolicies") => Ok(check_policy(review)?),
            _ => Ok(()),
        }
    }
}

fn forbidden(review: &AdmissionContext<'_>, reason: &str) -> Status {
    let info = review.target.info();
    Status::forbidden(info.group, info.plural, meta::name(review.object), reason)
}

fn is_template_namespace(review: &AdmissionContext<'_>) -> bool {
    let namespace = review.context.view.get(&Key::new(&Resource::from("namespaces"), "", &review.target.namespace));
    namespace.is_some_and(|namespace| namespace.meta.label(TEMPLATE_LABEL).is_some())
}

fn require(review: &AdmissionContext<'_>, purpose: &str, attributes: &Attributes) -> Result<(), Status> {
    let decision = review.access.authorize(review.context.view, review.user, attributes);
    decision.map_err(|denied| forbidden(review, &format!("{purpose} needs more permissions: {}", denied.message)))
}

fn attributes(verb: &str, group: &str, resource: &str, namespace: &str, name: &str) -> Attributes {
    let [verb, group, resource, namespace, name] = [verb, group, resource, namespace, name].map(str::to_owned);
    Attributes { verb, group, resource, namespace, name, path: String::new() }
}

/// The label is immutable: removing it would start the templates here, and adding it would abandon running workloads.
fn check_namespace(review: &AdmissionContext<'_>) -> Result<(), Status> {
    let label = meta::label(review.object, TEMPLATE_LABEL);
    match review.old {
        Some(old) if meta::label(old, TEMPLATE_LABEL) != label => {
            Err(forbidden(review, &format!("the label {TEMPLATE_LABEL} can only be set when a namespace is created")))
        }
        None if label.is_some() => {
            require(review, "a template namespace", &attributes("create", GROUP, "works", "", ""))?;
            require_hub(review)
        }
        _ => Ok(()),
    }
}

/// Elsewhere, templates would be accepted and never run. Only a hub has ClusterProfiles, at least its own.
fn require_hub(review: &AdmissionContext<'_>) -> Result<(), Status> {
    let profiles = Resource::from("multicluster.x-k8s.io/clusterprofiles");
    if review.context.view.list(&profiles, Some("raftsman-federation")).next().is_some() {
        return Ok(());
    }
    let reason = format!("the label {TEMPLATE_LABEL} is only for a federation's hub; see `raftsman federation status`");
    Err(forbidden(review, &reason))
}

fn check_policy(review: &AdmissionContext<'_>) -> Result<(), Status> {
    let spec = review.object.at("spec");
    if review.old.is_some_and(|old| old.at("spec") == spec) {
        return Ok(());
    }

    if !is_template_namespace(review) {
        let reason = format!(
            "{} is not a template namespace; create one with the label {TEMPLATE_LABEL}",
            review.target.namespace
        );
        return Err(forbidden(review, &reason));
    }

    warn_of_unknown_clusters(review, spec);

    let rules = spec.list("weights").iter().chain(spec.list("overrides")).chain([spec]);
    let selectors = rules.map(|rule| rule.at("clusters.selector"));
    for selector in selectors.chain(spec.list("resources").iter().map(|selected| selected.at("selector"))) {
        Selector::from_json(selector).map_err(|error| forbidden(review, &format!("invalid selector: {error}")))?;
    }

    for selected in spec.list("resources") {
        check_selection(review, selected)?;
    }

    for rule in spec.list("overrides") {
        let is_same =
            |selected: &Value| ["group", "resource"].iter().all(|field| selected.text(field) == rule.text(field));
        if !spec.list("resources").iter().any(is_same) {
            let group = rule.text("group");
            let resource = rule.text("resource");
            let reason = format!("spec.overrides names {resource:?} in group {group:?}; add it to spec.resources");
            return Err(forbidden(review, &reason));
        }
    }

    let has_workloads = spec.list("resources").iter().any(|selected| {
        ["apps", "batch"].contains(&selected.text("group")) || selected.text("resource") == "replicationcontrollers"
    });
    if has_workloads && spec.at("dependencies").as_bool() != Some(false) {
        for resource in DEPENDENCIES {
            require(review, "spec.dependencies", &attributes("get", "", resource, &review.target.namespace, ""))?;
        }
    }

    Ok(())
}

/// Not an error, because the cluster may join later.
fn warn_of_unknown_clusters(review: &AdmissionContext<'_>, spec: &Value) {
    let profiles = Resource::from("multicluster.x-k8s.io/clusterprofiles");
    let rules = spec.list("weights").iter().chain(spec.list("overrides")).chain([spec]);
    let selected = rules.flat_map(|rule| rule.list("clusters.names"));
    let names = selected.chain(spec.list("rollout.order")).chain(spec.list("rollout.hold"));

    for name in names.filter_map(Value::as_str) {
        if review.context.view.get(&Key::new(&profiles, "raftsman-federation", name)).is_none() {
            review.warnings.add(format!("there is no member {name:?}; see `raftsman federation status`"));
        }
    }
}

fn check_selection(review: &AdmissionContext<'_>, selected: &Value) -> Result<(), Status> {
    let group = selected.text("group");
    let resource = selected.text("resource");
    if !is_placeable(group, resource) {
        return Err(forbidden(
            review,
            &format!("spec.resources: {resource} belong to one cluster and cannot be placed"),
        ));
    }

    let kind = review.context.kinds.stored(group, resource);
    if kind.is_none() {
        review.warnings.add(format!(
            "spec.resources: there is no resource {resource:?} in group {group:?}; see `kubectl api-resources`"
        ));
    }

    // A resource that does not exist yet may turn out to be cluster-scoped.
    let is_namespaced = kind.is_some_and(|kind| kind.info().namespaced);
    let namespace = if is_namespaced { review.target.namespace.as_str() } else { "" };
    for verb in REQUIRED_VERBS {
        let name = if verb == "create" { "" } else { selected.text("name") };
        require(review, "spec.resources", &attributes(verb, group, resource, namespace, name))?;
    }

    // Copies and overrides do not pass the check that their author holds the permissions that they grant.
    let (verb, roles): (&str, &[&str]) = match (group, resource) {
        (RBAC_GROUP, "roles" | "clusterroles") => ("escalate", &[resource]),
        (RBAC_GROUP, _) => ("bind", &["roles", "clusterroles"]),
        _ => return Ok(()),
    };
    roles
        .iter()
        .try_for_each(|role| require(review, "placing RBAC objects", &attributes(verb, group, role, namespace, "")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::UserInfo;
    use crate::config::ApiConfig;
    use crate::write::{Api, Caller, PatchKind, Target, WriteOptions};
    use raftsman_resources::kind::Subresource;
    use raftsman_state::memory::MemoryStore;
    use raftsman_state::store::Store as _;
    use raftsman_state::{Body, Meta, Op, Txn};
    use serde_json::json;
    use std::sync::Arc;

    /// A hub with the member `east` and the template namespace `templates`.
    struct Hub {
        api: Arc<Api>,
        admin: Caller,
    }

    impl Hub {
        async fn new() -> Self {
            let store = Arc::new(MemoryStore::default());
            let api = Api::new(store.clone(), ApiConfig::default());
            let admin = Caller { term: None, ..Caller::leader(0) };
            let options = WriteOptions::default();
            crate::bootstrap(&api, &admin).await.unwrap();

            let key = Key::new(&"multicluster.x-k8s.io/clusterprofiles".into(), "raftsman-federation", "east");
            let profile = Op::Put { key, meta: Arc::new(Meta::default()), body: Body::plain("{}") };
            store.propose(Txn { ops: vec![profile], ..Txn::default() }).await.unwrap();

            let namespaces = Target::named("", "v1", "namespaces", "", "").unwrap();
            let templates = json!({"metadata": {"name": "templates", "labels": {TEMPLATE_LABEL: "shop"}}});
            api.create(&admin, &namespaces, templates, &options).await.unwrap();

            let name = format!("placementpolicies.{GROUP}");
            let names = json!({"plural": "placementpolicies", "kind": "PlacementPolicy"});
            let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
            let version = json!({"name": "v1alpha1", "served": true, "storage": true, "schema": schema});
            let spec = json!({"group": GROUP, "scope": "Namespaced", "names": names, "versions": [version]});
            let crds = Target::named("apiextensions.k8s.io", "v1", "customresourcedefinitions", "", "").unwrap();
            api.create(&admin, &crds, json!({"metadata": {"name": name}, "spec": spec}), &options).await.unwrap();

            let status = json!({"acceptedNames": names, "conditions": [{"type": "Established", "status": "True"}]});
            let target = crds.with_name(&name).with_subresource(Subresource::Status);
            api.patch(&admin, &target, PatchKind::Merge, &json!({"status": status}), &options).await.unwrap();

            Self { api, admin }
        }

        /// Returns the warnings.
        async fn create_policy(&self, name: &str, spec: Value) -> Result<Vec<String>, Status> {
            let policies =
                self.api.stored_target(&Key::new(&Resource::new(GROUP, "placementpolicies"), "templates", ""))?;
            let options = WriteOptions::default();
            self.api
                .create(&self.admin, &policies, json!({"metadata": {"name": name}, "spec": spec}), &options)
                .await?;

            Ok(options.warnings.take())
        }
    }

    #[tokio::test]
    async fn each_unknown_cluster_is_a_warning() {
        let hub = Hub::new().await;
        let spec = json!({
            "weights": [{"clusters": {"names": ["a"]}, "weight": 2}],
            "clusters": {"names": ["east", "b"]},
            "rollout": {"order": ["c", "east"], "hold": ["d"]},
        });

        let expected =
            ["a", "b", "c", "d"].map(|name| format!("there is no member {name:?}; see `raftsman federation status`"));
        assert_eq!(hub.create_policy("web", spec).await.unwrap(), expected);
    }

    #[tokio::test]
    async fn template_namespace_needs_a_hub_and_an_administrator_is_immutable_and_runs_no_pods() {
        let store = Arc::new(MemoryStore::default());
        let api = Api::new(store.clone(), ApiConfig::default());
        let admin = Caller { term: None, ..Caller::leader(0) };
        let options = WriteOptions::default();
        crate::bootstrap(&api, &admin).await.unwrap();
        let namespaces = Target::named("", "v1", "namespaces", "", "").unwrap();
        let templates = json!({"metadata": {"name": "templates", "labels": {TEMPLATE_LABEL: "shop"}}});
        let error = api.create(&admin, &namespaces, templates.clone(), &options).await.err().unwrap();
        assert!(error.message.contains("only for a federation's hub"), "{error}");

        let key = Key::new(&"multicluster.x-k8s.io/clusterprofiles".into(), "raftsman-federation", "hub");
        let profile = Op::Put { key, meta: Arc::new(Meta::default()), body: Body::plain("{}") };
        store.propose(Txn { ops: vec![profile], ..Txn::default() }).await.unwrap();
        let jane = Caller::client(UserInfo::named("jane"), "test");
        let error = api.create(&jane, &namespaces, templates.clone(), &options).await.err().unwrap();
        assert!(error.message.contains("a template namespace needs more permissions"), "{error}");
        api.create(&admin, &namespaces, templates, &options).await.unwrap();

        for (name, value) in [("templates", Value::Null), ("templates", json!("other")), ("default", json!(""))] {
            let target = namespaces.with_name(name);
            let patch = json!({"metadata": {"labels": {TEMPLATE_LABEL: value}}});
            let error = api.patch(&admin, &target, PatchKind::Merge, &patch, &options).await.err().unwrap();
            assert!(error.message.contains("only be set when a namespace is created"), "{error}");
        }

        let accounts = Target::named("", "v1", "serviceaccounts", "templates", "").unwrap();
        api.create(&admin, &accounts, json!({"metadata": {"name": "app"}}), &options).await.unwrap();
        let spec = json!({"serviceAccountName": "app", "containers": [{"name": "c", "image": "i"}]});
        let pods = Target::named("", "v1", "pods", "templates", "").unwrap();
        let pod = json!({"metadata": {"name": "p"}, "spec": spec});
        let error = api.create(&admin, &pods, pod, &options).await.err().unwrap();
        assert!(error.message.contains("pods cannot run in a template namespace"), "{error}");
    }
}
