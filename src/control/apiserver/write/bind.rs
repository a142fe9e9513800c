//! `pods/binding`: assigns a pod to a node.
//!
//! Mirrors Kubernetes' `pkg/registry/core/pod/storage/storage.go`.

use super::context::WriteContext;
use super::decode::stored_json;
use super::plan::{Change, Plan};
use super::update::check_preconditions;
use super::{Caller, Preconditions, Target, WriteOptions, placement};
use crate::admission::{Operation, Requester};
use crate::webhook_client::PlanError;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::Subresource;
use raftsman_resources::meta_validation;
use raftsman_state::{Compare, Object};
use serde_json::{Value, json};

/// The assignment of a pod to a node (`v1 Binding`).
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Binding {
    pub node: String,
    /// If set, the pod must have this UID.
    pub uid: Option<String>,
    /// Added to the pod's annotations.
    pub annotations: serde_json::Map<String, Value>,
    /// Added to the pod's labels.
    pub labels: serde_json::Map<String, Value>,
}

impl Binding {
    /// A binding to `node`, without a UID precondition.
    pub fn to(node: impl Into<String>) -> Self {
        Self { node: node.into(), ..Self::default() }
    }

    /// Parses a client's `v1 Binding`.
    ///
    /// # Errors
    ///
    /// 400 for another kind or for non-string labels or annotations, 422 if the target is not a node.
    pub fn from_json(json: &Value) -> Result<Self, Status> {
        if !matches!(json.text("kind"), "" | "Binding") {
            return Err(Status::bad_request(format!("the body must be a Binding, not a {}", json.text("kind"))));
        }
        // They are copied to the pod, which non-string values would make undecodable.
        for path in ["metadata.annotations", "metadata.labels"] {
            if json.map(path).is_some_and(|map| !map.values().all(Value::is_string)) {
                return Err(Status::bad_request(format!("{path} of a Binding must have strings as values")));
            }
        }

        let name = json.text("metadata.name");
        let mut causes = Vec::new();
        if !matches!(json.text("target.kind"), "" | "Node") {
            causes.push(raftsman_apimachinery::status::Cause::not_supported(
                "target.kind",
                json.text("target.kind"),
                &["Node", "<empty>"],
            ));
        }
        if json.text("target.name").is_empty() {
            causes.push(raftsman_apimachinery::status::Cause::required("target.name", ""));
        }
        if !causes.is_empty() {
            return Err(Status::invalid("", "Binding", name, causes));
        }

        let map = |path: &str| json.map(path).cloned().unwrap_or_default();
        Ok(Self {
            node: json.text("target.name").to_owned(),
            uid: Some(json.text("metadata.uid")).filter(|uid| !uid.is_empty()).map(str::to_owned),
            annotations: map("metadata.annotations"),
            labels: map("metadata.labels"),
        })
    }

    /// Builds the `v1 Binding` object for a pod.
    fn to_json(&self, namespace: &str, name: &str) -> Value {
        let mut binding = json!({
            "apiVersion": "v1", "kind": "Binding", "metadata": { "namespace": namespace, "name": name },
            "target": { "kind": "Node", "name": self.node },
        });
        for (field, map) in [("annotations", &self.annotations), ("labels", &self.labels)] {
            if !map.is_empty() {
                binding["metadata"][field] = map.clone().into();
            }
        }
        binding
    }
}

pub(super) struct Bind<'a> {
    requester: Requester<'a>,
    binding: &'a Binding,
    pod: Target,
    /// The pod's `binding` subresource, which is what admission sees.
    subresource: Target,
    preconditions: Preconditions,
}

impl<'a> Bind<'a> {
    pub(super) fn new(
        caller: &'a Caller,
        namespace: &str,
        name: &str,
        binding: &'a Binding,
        options: &'a WriteOptions,
    ) -> Result<Self, Status> {
        let pod =
            Target::named("", "v1", "pods", namespace, name).ok_or_else(|| Status::internal("pods are not served"))?;

        Ok(Self {
            requester: Requester { caller, dry_run: options.dry_run, warnings: &options.warnings },
            binding,
            subresource: pod.with_subresource(Subresource::Binding),
            pod,
            preconditions: Preconditions { uid: binding.uid.clone(), resource_version: None },
        })
    }

    pub(super) fn plan(&self, ctx: &WriteContext<'_>) -> Result<Plan, PlanError> {
        let current = self.pod.find_in(ctx.view)?;
        check_preconditions(&self.preconditions, &current, &self.pod)?;

        let mut body = self.binding.to_json(&self.pod.namespace, &self.pod.name);
        ctx.admission.mutate(ctx, self.requester, Operation::Create, &self.subresource, &mut body, None)?;
        let admitted = Binding::from_json(&body)?;
        check_metadata(&self.pod, &current, &admitted)?;

        let draft = placement::draft(&current, &admitted, &ctx.request_time.now)?;
        let effects =
            ctx.admission.validate(ctx, self.requester, Operation::Create, &self.subresource, &mut body, None)?;

        let mut compares = vec![Compare::Revision(draft.key.clone(), current.revision)];
        compares.extend(effects.compares);
        let ops = std::iter::once(draft.put()).chain(effects.ops).collect();

        Ok(Plan::Write(Box::new(Change { compares, ops, draft, removes: false, previous_revision: current.revision })))
    }
}

/// A binding's labels and annotations become the pod's, so they must pass what an update of the pod would.
fn check_metadata(pods: &Target, current: &Object, binding: &Binding) -> Result<(), Status> {
    let mut causes = meta_validation::validate_labels(&Value::Object(binding.labels.clone()), "metadata.labels");
    if !binding.annotations.is_empty() {
        let old = stored_json(current)?;
        let mut new = old.clone();
        for (key, value) in &binding.annotations {
            new["metadata"]["annotations"][key.as_str()] = value.clone();
        }
        causes.extend(meta_validation::validate_annotations(new.at("metadata.annotations"), "metadata.annotations"));
        causes.extend(pods.kind.validate_update(&new, &old, None));
    }
    if causes.is_empty() { Ok(()) } else { Err(Status::invalid("", "Binding", &pods.name, causes)) }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{fixture, pod, target, value};
    use super::*;
    use crate::admission::{AdmissionContext, AdmissionPlugin};
    use crate::config::ApiConfig;
    use crate::webhook_client::NoopWebhookClient;
    use crate::write::Api;
    use raftsman_apimachinery::value::set;
    use raftsman_state::memory::MemoryStore;
    use std::sync::Arc;

    /// Adds a label to bindings, as a webhook might.
    struct Labels;

    impl AdmissionPlugin for Labels {
        fn name(&self) -> &'static str {
            "Labels"
        }

        fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
            if review.target.subresource == Some(Subresource::Binding) {
                set(review.object, "metadata.labels.zone", "z");
            }
            Ok(())
        }
    }

    #[tokio::test]
    async fn admission_can_mutate_a_binding() {
        let admission: Vec<Box<dyn AdmissionPlugin>> = vec![Box::new(Labels)];
        let store = Arc::new(MemoryStore::default());
        let api =
            Arc::new(Api::with_admission(store, ApiConfig::default(), Arc::new(NoopWebhookClient), |_| admission));
        let caller = Caller::system("system:test", "test");
        let options = WriteOptions::default();
        crate::bootstrap(&api, &caller).await.unwrap();
        api.create(&caller, &target("pods", ""), pod("p"), &options).await.unwrap();
        let bound = api.bind(&caller, "default", "p", &Binding::to("n1"), &options).await.unwrap();
        assert_eq!((value(&bound).text("spec.nodeName"), bound.meta.label("zone")), ("n1", Some("z")));
    }

    #[test]
    fn rejects_non_string_labels() {
        for (labels, is_valid) in [(json!({ "a": "7" }), true), (json!({ "a": 7 }), false)] {
            let binding = json!({ "metadata": { "name": "p", "labels": labels }, "target": { "name": "n1" } });
            assert_eq!(Binding::from_json(&binding).is_ok(), is_valid);
        }
    }

    #[tokio::test]
    async fn a_binding_sets_no_annotation_that_an_update_could_not() {
        let f = fixture().await;
        let options = WriteOptions::default();
        f.create("pods", pod("p")).await.unwrap();

        for (key, expected) in [
            ("container.apparmor.security.beta.kubernetes.io/c", Some(422)),
            ("kubernetes.io/config.mirror", Some(422)),
            ("bad key", Some(422)),
            ("example.com/note", None),
        ] {
            let annotations = serde_json::Map::from_iter([(key.to_owned(), json!("unconfined"))]);
            let binding = Binding { annotations, ..Binding::to("n1") };
            let bound = f.api.bind(&f.caller, "default", "p", &binding, &options).await;
            assert_eq!(bound.err().map(|status| status.code), expected, "{key}");
        }
    }
}
