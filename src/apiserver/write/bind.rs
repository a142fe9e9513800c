//! Giving a pod its node.

use super::decode::stored;
use super::known::Known;
use super::plan::{Change, Plan};
use super::update::check;
use super::{Api, Caller, Preconditions, Target, WriteOptions, placement};
use crate::admission::{Asking, Operation};
use raftsman_api::kind::Subresource;
use raftsman_api::metadata;
use raftsman_api::status::Status;
use raftsman_api::value::At;
use raftsman_state::{Compare, Object};
use serde_json::{Value, json};
use std::sync::Arc;

/// Which node a pod gets (`v1 Binding`).
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Binding {
    /// The node's name.
    pub node: String,
    /// The pod must have this uid.
    pub uid: Option<String>,
    /// Added to the pod's annotations.
    pub annotations: serde_json::Map<String, Value>,
    /// Added to the pod's labels.
    pub labels: serde_json::Map<String, Value>,
}

impl Binding {
    /// To a node, whatever the pod's uid.
    pub fn to(node: impl Into<String>) -> Self {
        Self { node: node.into(), ..Self::default() }
    }

    /// From a client's `v1 Binding`.
    ///
    /// # Errors
    /// 400 for another kind and for labels and annotations that are no texts, 422 when the target is no node.
    pub fn from_json(json: &Value) -> Result<Self, Status> {
        if !matches!(json.text("kind"), "" | "Binding") {
            return Err(Status::bad_request(format!("the body must be a Binding, not a {}", json.text("kind"))));
        }
        // They become the pod's, which nobody could read with anything else in them.
        for path in ["metadata.annotations", "metadata.labels"] {
            if json.map(path).is_some_and(|map| !map.values().all(Value::is_string)) {
                return Err(Status::bad_request(format!("{path} of a Binding must have strings as values")));
            }
        }
        let name = json.text("metadata.name");
        let mut causes = Vec::new();
        if !matches!(json.text("target.kind"), "" | "Node") {
            causes.push(raftsman_api::status::Cause::not_supported(
                "target.kind",
                json.text("target.kind"),
                &["Node", "<empty>"],
            ));
        }
        if json.text("target.name").is_empty() {
            causes.push(raftsman_api::status::Cause::required("target.name", ""));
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

    /// The body that says this of a pod.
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

impl Api {
    /// Binds a pod to a node: sets `spec.nodeName` and the condition `PodScheduled` in one write.
    ///
    /// # Errors
    /// 404, 409 (bound already, being deleted, gated, another uid), and what the store refuses.
    pub async fn bind(
        &self,
        caller: &Caller,
        namespace: &str,
        name: &str,
        binding: &Binding,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, Status> {
        let pods =
            Target::named("", "v1", "pods", namespace, name).ok_or_else(|| Status::internal("pods are not served"))?;
        let preconditions = Preconditions { uid: binding.uid.clone(), resource_version: None };
        let part = pods.part(Subresource::Binding);
        let asking = Asking { caller, dry_run: options.dry_run, warnings: &options.warnings };
        let plan = |known: &Known<'_>| {
            let current = self.current(known.view, &pods)?;
            check(&preconditions, &current, &pods)?;
            let mut body = binding.to_json(namespace, name);
            self.mutate(known, asking, Operation::Create, &part, &mut body, None)?;
            let admitted = Binding::from_json(&body)?;
            check_metadata(&pods, &current, &admitted)?;
            let draft = placement::draft(&current, &admitted, &known.moment.now)?;
            let effects = self.validate(known, asking, Operation::Create, &part, &mut body, None)?;
            let mut compares = vec![Compare::Revision(draft.key.clone(), current.revision)];
            compares.extend(effects.compares);
            let ops = std::iter::once(draft.put()).chain(effects.ops).collect();
            Ok(Plan::Write(Box::new(Change { compares, ops, draft, removes: false, before: current.revision })))
        };
        Ok(self.carry_out(caller, options.dry_run, plan).await?.object)
    }
}

/// A binding's labels and annotations become the pod's, so they must pass what an update of the pod would.
fn check_metadata(pods: &Target, current: &Object, binding: &Binding) -> Result<(), Status> {
    let mut causes = metadata::labels(&Value::Object(binding.labels.clone()), "metadata.labels");
    if !binding.annotations.is_empty() {
        let old = stored(current)?;
        let mut new = old.clone();
        for (key, value) in &binding.annotations {
            new["metadata"]["annotations"][key.as_str()] = value.clone();
        }
        causes.extend(metadata::annotations(new.at("metadata.annotations"), "metadata.annotations"));
        causes.extend(pods.kind.validate_update(&new, &old, None));
    }
    if causes.is_empty() { Ok(()) } else { Err(Status::invalid("", "Binding", &pods.name, causes)) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::fixture::{fixture, pod, target, value};
    use super::*;
    use crate::admission::{Admission, Review};
    use crate::config::ApiConfig;
    use crate::outside::{Halt, Nobody};
    use raftsman_api::value::set;
    use raftsman_store::memory::MemoryStore;

    /// Labels bindings, as a webhook may.
    struct Labels;

    impl Admission for Labels {
        fn name(&self) -> &'static str {
            "Labels"
        }

        fn mutate(&self, review: &mut Review<'_>) -> Result<(), Halt> {
            if review.target.part == Some(Subresource::Binding) {
                set(review.object, "metadata.labels.zone", "z");
            }
            Ok(())
        }
    }

    #[tokio::test]
    async fn a_pod_is_bound_as_admission_says() {
        let admission: Vec<Box<dyn Admission>> = vec![Box::new(Labels)];
        let store = Arc::new(MemoryStore::default());
        let api = Arc::new(Api::with(store, ApiConfig::default(), Arc::new(Nobody), |_| admission));
        let (caller, options) = (Caller::system("system:test", "test"), WriteOptions::default());
        crate::bootstrap(&api, &caller).await.unwrap();
        api.create(&caller, &target("pods", ""), pod("p"), &options).await.unwrap();
        let bound = api.bind(&caller, "default", "p", &Binding::to("n1"), &options).await.unwrap();
        assert_eq!((value(&bound).text("spec.nodeName"), bound.meta.label("zone")), ("n1", Some("z")));
    }

    #[test]
    fn what_would_make_the_pod_unreadable_is_refused() {
        for (labels, right) in [(json!({ "a": "7" }), true), (json!({ "a": 7 }), false)] {
            let binding = json!({ "metadata": { "name": "p", "labels": labels }, "target": { "name": "n1" } });
            assert_eq!(Binding::from_json(&binding).is_ok(), right);
        }
    }

    #[tokio::test]
    async fn a_binding_sets_no_annotation_that_an_update_could_not() {
        let (f, options) = (fixture().await, WriteOptions::default());
        f.create("pods", pod("p")).await.unwrap();
        for (key, refusal) in [
            ("container.apparmor.security.beta.kubernetes.io/c", Some(422)),
            ("kubernetes.io/config.mirror", Some(422)),
            ("bad key", Some(422)),
            ("example.com/note", None),
        ] {
            let annotations = serde_json::Map::from_iter([(key.to_owned(), json!("unconfined"))]);
            let binding = Binding { annotations, ..Binding::to("n1") };
            let bound = f.api.bind(&f.caller, "default", "p", &binding, &options).await;
            assert_eq!(bound.err().map(|status| status.code), refusal, "{key}");
        }
    }
}
