//! `apiextensions.k8s.io/v1 CustomResourceDefinition`. [`crate::crd`] applies its schema to custom resources.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `staging/src/k8s.io/apiextensions-apiserver/pkg/registry/customresourcedefinition/strategy.go`
//! - defaults: `staging/src/k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1/defaults.go`
//! - validation: `staging/src/k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/validation/validation.go`

mod field_path;
mod junctors;
mod keywords;
mod lists;
mod schema;
mod structure;
mod subschemas;
#[cfg(test)]
mod tests;
mod validate;
mod warnings;

use crate::crd::KIND_INDEX;
use crate::kind::{Column, Kind, KindInfo, RequestTime, Subresource};
use crate::kinds::columns::{self, AGE, NAME};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1 as extensions;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, remove, set, set_default};
use serde_json::{Value, json};

/// Keeps a CRD until all of its custom resources are deleted.
const CLEANUP_FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

pub struct CustomResourceDefinition;

/// Adds the storage version to `status.storedVersions`.
fn record_storage_version(object: &mut Value) {
    let storage = object.list("spec.versions").iter().find(|version| version.flag("storage"));
    let Some(name) = storage.map(|version| Value::from(version.text("name"))) else { return };
    let mut stored = object.list("status.storedVersions").to_vec();
    if !stored.contains(&name) {
        stored.push(name);
        set(object, "status.storedVersions", stored);
    }
}

impl Kind for CustomResourceDefinition {
    type Object = extensions::CustomResourceDefinition;

    const INFO: KindInfo = KindInfo {
        group: "apiextensions.k8s.io",
        version: "v1",
        kind: "CustomResourceDefinition",
        plural: "customresourcedefinitions",
        singular: "customresourcedefinition",
        short_names: &["crd", "crds"],
        categories: &["api-extensions"],
        namespaced: false,
        subresources: &[Subresource::Status],
        counts_generations: true,
    };
    const UNCONDITIONAL_UPDATE: bool = false;

    const COLUMNS: &'static [Column] =
        &[NAME, Column { name: "Created At", kind: "date", format: "", priority: 0, description: AGE.description }];

    fn default(object: &mut Value) {
        let kind = object.text("spec.names.kind").to_owned();
        if !kind.is_empty() {
            set_default(object, "spec.names.singular", kind.to_lowercase());
            set_default(object, "spec.names.listKind", format!("{kind}List"));
        }
        set_default(object, "spec.conversion", json!({ "strategy": "None" }));
        if object.has("spec.conversion.webhook.clientConfig.service") {
            set_default(object, "spec.conversion.webhook.clientConfig.service.port", 443);
        }

        let webhook = object.at("spec.conversion.webhook");
        if !webhook.has("clientConfig") && webhook.list("conversionReviewVersions").is_empty() {
            remove(object, "spec.conversion.webhook");
        }
        if object.list("status.storedVersions").is_empty() {
            record_storage_version(object);
        }
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({}));
        record_storage_version(object);
    }

    fn prepare_update(object: &mut Value, _old: &Value, subresource: Option<Subresource>) {
        if subresource.is_none() {
            record_storage_version(object);
        }
    }

    fn prepare_delete(object: &mut Value, time: &RequestTime) {
        let mut finalizers = object.list("metadata.finalizers").to_vec();
        if !finalizers.iter().any(|name| name == CLEANUP_FINALIZER) {
            finalizers.push(CLEANUP_FINALIZER.into());
            set(object, "metadata.finalizers", finalizers);
        }
        let terminating = json!({
            "type": "Terminating", "status": "True", "lastTransitionTime": time.now, "reason": "InstanceDeletionPending",
            "message": "CustomResourceDefinition marked for deletion; CustomResource deletion will be initiated soon",
        });
        let conditions = raftsman_apimachinery::conditions::with(object, [terminating]);
        set(object, "status.conditions", conditions);
    }

    fn validate(object: &extensions::CustomResourceDefinition) -> Vec<Cause> {
        validate::validate_crd(object)
    }

    fn validate_update(
        new: &extensions::CustomResourceDefinition,
        old: &extensions::CustomResourceDefinition,
        _: Option<Subresource>,
    ) -> Vec<Cause> {
        validate::validate_update(new, old)
    }

    fn warnings(object: &Value) -> Vec<String> {
        warnings::unknown_formats(object).into_iter().collect()
    }

    fn update_warnings(object: &Value, old: &Value, _: Option<Subresource>) -> Vec<String> {
        if object.at("spec") == old.at("spec") {
            return Vec::new();
        }

        warnings::unknown_formats(object).difference(&warnings::unknown_formats(old)).cloned().collect()
    }

    fn index(object: &Value) -> Vec<(&'static str, String)> {
        let group_kind = format!("{}/{}", object.text("spec.group"), object.text("spec.names.kind"));
        vec![(KIND_INDEX, group_kind)]
    }

    fn cells(object: &Value, _: &str) -> Vec<Value> {
        vec![columns::name(object), object.text("metadata.creationTimestamp").into()]
    }
}

/// Whether the CRD is established: its names were accepted, which makes some fields immutable.
fn is_established(object: &extensions::CustomResourceDefinition) -> bool {
    let json = serde_json::to_value(object).unwrap_or_default();
    meta::condition_is_true(&json, "Established")
}
