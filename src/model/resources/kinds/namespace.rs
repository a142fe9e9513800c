//! `v1 Namespace`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/core/namespace/strategy.go`
//! - defaults: `pkg/apis/core/v1/defaults.go`
//! - validation: `pkg/apis/core/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, text};
use crate::meta_validation;
use k8s_openapi::api::core::v1 as core;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, copy, ensure, set, set_default};
use serde_json::{Value, json};

const NAME_LABEL: &str = "kubernetes.io/metadata.name";
const FINALIZER: &str = "kubernetes";

pub struct Namespace;

impl Kind for Namespace {
    type Object = core::Namespace;

    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "Namespace",
        plural: "namespaces",
        singular: "namespace",
        short_names: &["ns"],
        categories: &[],
        namespaced: false,
        subresources: &[Subresource::Status, Subresource::Finalize],
        counts_generations: false,
    };

    const RETURNS_DELETED: bool = true;

    const COLUMNS: &'static [Column] = &[NAME, text("Status", "The status of the namespace"), AGE];

    const SELECTABLE: &'static [&'static str] = &["status.phase"];

    fn default(object: &mut Value) {
        set_name_label(object);
        set_default(object, "status.phase", "Active");
        set_default(object, "spec", json!({}));
    }

    fn prepare_create(object: &mut Value) {
        // A generated name is not known when the defaults are applied.
        set_name_label(object);

        set(object, "status", json!({ "phase": "Active" }));
        let mut finalizers = object.list("spec.finalizers").to_vec();
        if !finalizers.iter().any(|name| name == FINALIZER) {
            finalizers.push(FINALIZER.into());
        }
        set(object, "spec.finalizers", finalizers);
    }

    fn prepare_update(object: &mut Value, old: &Value, subresource: Option<Subresource>) {
        if subresource != Some(Subresource::Finalize) {
            copy(object, old, "spec.finalizers");
        }
    }

    fn validate(object: &core::Namespace) -> Vec<Cause> {
        let finalizers = object.spec.iter().flat_map(|spec| spec.finalizers.iter().flatten());
        finalizers.flat_map(|name| meta_validation::validate_finalizer(name, "spec.finalizers")).collect()
    }

    fn validate_update(new: &core::Namespace, old: &core::Namespace, _: Option<Subresource>) -> Vec<Cause> {
        let phase = new.status.as_ref().and_then(|status| status.phase.as_deref());
        let old_phase = old.status.as_ref().and_then(|status| status.phase.as_deref());
        let expected = if old.metadata.deletion_timestamp.is_some() { "Terminating" } else { "Active" };
        if phase == old_phase || phase == Some(expected) {
            return Vec::new();
        }

        let detail = format!("must be {expected}, to agree with metadata.deletionTimestamp");
        vec![Cause::invalid("status.Phase", phase.unwrap_or(""), detail)]
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        vec![columns::name(object), object.text("status.phase").into(), columns::age(object, now)]
    }
}

fn set_name_label(object: &mut Value) {
    let name = object.text("metadata.name").to_owned();

    if !name.is_empty()
        && let Some(labels) = ensure(object, "metadata.labels")
    {
        labels.insert(NAME_LABEL.to_owned(), name.into());
    }
}
