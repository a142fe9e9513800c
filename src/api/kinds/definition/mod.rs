//! `apiextensions.k8s.io/v1 CustomResourceDefinition`. What its schema does is in [`crate::custom`].

mod junctors;
mod lists;
mod schema;
#[cfg(test)]
mod schema_tests;
#[cfg(test)]
mod tests;
mod validate;

use crate::custom::DEFINES;
use crate::kind::{Column, Kind, KindInfo, Moment, Subresource};
use crate::kinds::columns::{self, NAME};
use crate::meta;
use crate::status::Cause;
use crate::value::{At, set, set_default};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1 as extensions;
use serde_json::{Value, json};

/// Holds a definition until its objects are gone.
const CLEANUP: &str = "customresourcecleanup.apiextensions.k8s.io";

/// Definitions of custom kinds.
pub struct CustomResourceDefinition;

/// The version that is stored has been stored in.
fn remember_storage(object: &mut Value) {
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

    const COLUMNS: &'static [Column] = &[
        NAME,
        Column {
            name: "Created At",
            kind: "date",
            format: "",
            priority: 0,
            description: "CreationTimestamp is a timestamp representing the server time when this object was created. It is not guaranteed to be set in happens-before order across separate operations. Clients may not set this value. It is represented in RFC3339 form and is in UTC.",
        },
    ];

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
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({}));
        remember_storage(object);
    }

    fn prepare_update(object: &mut Value, _old: &Value, part: Option<Subresource>) {
        if part.is_none() {
            remember_storage(object);
        }
    }

    fn prepare_delete(object: &mut Value, moment: &Moment) {
        let mut finalizers = object.list("metadata.finalizers").to_vec();
        if !finalizers.iter().any(|name| name == CLEANUP) {
            finalizers.push(CLEANUP.into());
            set(object, "metadata.finalizers", finalizers);
        }
        let going = json!({
            "type": "Terminating", "status": "True", "lastTransitionTime": moment.now, "reason": "InstanceDeletionPending",
            "message": "CustomResourceDefinition marked for deletion; CustomResource deletion will be initiated soon",
        });
        let conditions = crate::conditions::with(object, [going]);
        set(object, "status.conditions", conditions);
    }

    fn validate(object: &extensions::CustomResourceDefinition) -> Vec<Cause> {
        validate::definition(object)
    }

    fn validate_update(
        new: &extensions::CustomResourceDefinition,
        old: &extensions::CustomResourceDefinition,
        _: Option<Subresource>,
    ) -> Vec<Cause> {
        validate::update(new, old)
    }

    fn index(object: &Value) -> Vec<(&'static str, String)> {
        let defines = format!("{}/{}", object.text("spec.group"), object.text("spec.names.kind"));
        vec![(DEFINES, defines)]
    }

    fn cells(object: &Value, _: &str) -> Vec<Value> {
        vec![columns::name(object), object.text("metadata.creationTimestamp").into()]
    }
}

/// Its names were accepted: some of it may no longer change.
fn is_established(object: &extensions::CustomResourceDefinition) -> bool {
    let json = serde_json::to_value(object).unwrap_or_default();
    meta::condition_is_true(&json, "Established")
}
