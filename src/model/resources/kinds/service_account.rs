//! `v1 ServiceAccount`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/core/serviceaccount/strategy.go`
//! - validation: `pkg/apis/core/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, text};
use k8s_openapi::api::core::v1 as core;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, list_mut};
use serde_json::Value;

pub struct ServiceAccount;

impl Kind for ServiceAccount {
    type Object = core::ServiceAccount;

    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "ServiceAccount",
        plural: "serviceaccounts",
        singular: "serviceaccount",
        short_names: &["sa"],
        categories: &[],
        namespaced: true,
        subresources: &[Subresource::Token],
        counts_generations: false,
    };

    const RETURNS_DELETED: bool = true;

    const COLUMNS: &'static [Column] =
        &[NAME, text("Secrets", "Number of secrets that pods running under this account may use."), AGE];

    fn prepare_create(object: &mut Value) {
        keep_only_secret_names(object);
    }

    fn prepare_update(object: &mut Value, _: &Value, _: Option<Subresource>) {
        keep_only_secret_names(object);
    }

    fn validate(_: &core::ServiceAccount) -> Vec<Cause> {
        Vec::new()
    }

    fn warnings(object: &Value) -> Vec<String> {
        let key = "kubernetes.io/enforce-mountable-secrets";
        if meta::annotation(object, key).is_none() {
            return Vec::new();
        }

        vec![format!("metadata.annotations[{key}]: deprecated in v1.32+; isolate Secrets in separate namespaces")]
    }

    fn update_warnings(object: &Value, old: &Value, _: Option<Subresource>) -> Vec<String> {
        if Self::warnings(old).is_empty() { Self::warnings(object) } else { Vec::new() }
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        vec![columns::name(object), object.list("secrets").len().into(), columns::age(object, now)]
    }
}

/// A reference must not suggest that it can point to another namespace or kind.
fn keep_only_secret_names(object: &mut Value) {
    for reference in list_mut(object, "secrets").iter_mut().filter_map(Value::as_object_mut) {
        reference.retain(|field, _| field == "name");
    }
}
