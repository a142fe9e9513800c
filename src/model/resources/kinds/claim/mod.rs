//! `v1 PersistentVolumeClaim`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/core/persistentvolumeclaim/strategy.go`
//! - defaults: `pkg/apis/core/v1/defaults.go`
//! - validation: `pkg/apis/core/validation/validation.go`

mod data_source;
mod update;

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, text, wide};
use crate::kinds::resource_list;
use crate::kinds::template::label_selector;
use crate::kinds::volume;
use crate::meta_validation::{validate_annotations, validate_labels};
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use raftsman_api::volumes::{BETA_CLASS_ANNOTATION, CLAIM_PROTECTION};
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set, set_default};
use serde_json::{Value, json};

pub struct PersistentVolumeClaim;

const RESIZE_STATES: &[&str] = &[
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizePending",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
];

/// Applies defaults to a claim or a claim template.
pub fn default_claim(claim: &mut Value) {
    set_default(claim, "spec.volumeMode", "Filesystem");
    for path in ["spec.resources.requests", "spec.resources.limits", "status.capacity", "status.allocatedResources"] {
        resource_list::round_up_to_millis(claim, path);
    }
}

/// Validates the claim spec at `path`.
pub fn validate_spec(spec: Option<&core::PersistentVolumeClaimSpec>, path: &str) -> Vec<Cause> {
    let Some(spec) = spec else {
        return vec![
            Cause::required(format!("{path}.accessModes"), "at least 1 access mode is required"),
            Cause::required(format!("{path}.resources[storage]"), ""),
        ];
    };

    let mut causes = volume::check_access_modes(spec.access_modes.as_deref(), &format!("{path}.accessModes"));
    if let Some(selector) = &spec.selector {
        causes.extend(label_selector(selector, &format!("{path}.selector")));
    }

    let at = format!("{path}.resources");
    match spec.resources.as_ref().and_then(|resources| resources.requests.as_ref()?.get("storage")) {
        None => causes.push(Cause::required(format!("{at}[storage]"), "")),
        Some(amount) => causes.extend(volume::validate_positive(&amount.0, &format!("{at}[storage]"))),
    }

    if let Some(class) = spec.storage_class_name.as_deref().filter(|class| !class.is_empty()) {
        causes.extend(invalid_each(&format!("{path}.storageClassName"), class, format::dns_subdomain(class)));
    }

    causes.extend(volume::validate_volume_mode(&spec.volume_mode, &format!("{path}.volumeMode")));
    causes.extend(data_source::validate(spec, path));
    if let Some(class) = spec.volume_attributes_class_name.as_deref().filter(|class| !class.is_empty()) {
        let at = format!("{path}.volumeAttributesClassName");
        causes.extend(invalid_each(&at, class, format::dns_subdomain(class)));
    }

    causes
}

/// Validates the metadata of a claim template, which may have only labels and annotations.
pub fn validate_template_metadata(metadata: &ObjectMeta, path: &str) -> Vec<Cause> {
    let mut causes = validate_annotations(&json!(metadata.annotations), &format!("{path}.annotations"));
    causes.extend(validate_labels(&json!(metadata.labels), &format!("{path}.labels")));

    let serialized = json!(metadata);
    for field in serialized.as_object().into_iter().flat_map(serde_json::Map::keys) {
        let upstream_spelling = match field.as_str() {
            "annotations" | "labels" => continue,
            "uid" => "uID",
            other => other,
        };
        causes.push(Cause::forbidden(format!("{path}.{upstream_spelling}"), "cannot be set"));
    }
    causes
}

impl Kind for PersistentVolumeClaim {
    type Object = core::PersistentVolumeClaim;

    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "PersistentVolumeClaim",
        plural: "persistentvolumeclaims",
        singular: "persistentvolumeclaim",
        short_names: &["pvc"],
        categories: &[],
        namespaced: true,
        subresources: &[Subresource::Status],
        counts_generations: false,
    };

    const RETURNS_DELETED: bool = true;

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Status", "phase represents the current phase of PersistentVolumeClaim."),
        text("Volume", "volumeName is the binding reference to the PersistentVolume backing this claim."),
        text("Capacity", "capacity represents the actual resources of the underlying volume."),
        text("Access Modes", "accessModes contains the actual access modes the volume backing the PVC has."),
        text("StorageClass", "storageClassName is the name of the StorageClass required by the claim."),
        text(
            "VolumeAttributesClass",
            "volumeAttributesClassName may be used to set the VolumeAttributesClass used by this claim.",
        ),
        AGE,
        wide("VolumeMode", "volumeMode defines what type of volume is required by the claim."),
    ];

    fn default(object: &mut Value) {
        default_claim(object);
        set_default(object, "status.phase", "Pending");
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({ "phase": "Pending" }));
        data_source::normalize(object, &Value::Null);

        let mut finalizers = object.list("metadata.finalizers").to_vec();
        if !finalizers.iter().any(|name| name == CLAIM_PROTECTION) {
            finalizers.push(CLAIM_PROTECTION.into());
            set(object, "metadata.finalizers", finalizers);
        }
    }

    fn prepare_update(object: &mut Value, old: &Value, _: Option<Subresource>) {
        data_source::normalize(object, old);
    }

    fn validate(object: &core::PersistentVolumeClaim) -> Vec<Cause> {
        validate_spec(object.spec.as_ref(), "spec")
    }

    fn validate_updated(new: &Self::Object, old: &Self::Object, _: Option<Subresource>) -> Vec<Cause> {
        let mut causes = Self::validate(new);
        if old.spec.as_ref().is_some_and(data_source::has_api_group) {
            causes.retain(|cause| {
                !matches!(cause.field.as_str(), "spec.dataSource.apiGroup" | "spec.dataSourceRef.apiGroup")
            });
        }
        causes
    }

    fn validate_update(
        new: &core::PersistentVolumeClaim,
        old: &core::PersistentVolumeClaim,
        subresource: Option<Subresource>,
    ) -> Vec<Cause> {
        if subresource == Some(Subresource::Status) {
            let stored_causes = validate_status(old);
            let mut causes = validate_status(new);
            causes.retain(|cause| !stored_causes.contains(cause));
            return causes;
        }

        update::validate(new, old)
    }

    fn warnings(object: &Value) -> Vec<String> {
        let mut warnings = Vec::new();
        if meta::annotation(object, BETA_CLASS_ANNOTATION).is_some() {
            let warning = "deprecated since v1.8; use \"storageClassName\" attribute instead";
            warnings.push(format!("metadata.annotations[{BETA_CLASS_ANNOTATION}]: {warning}"));
        }
        warnings.extend(spec_warnings(object.at("spec"), "spec"));
        warnings
    }

    fn index(object: &Value) -> Vec<(&'static str, String)> {
        // Finds the claims that a class, or a volume of that class, can serve.
        vec![("claim-class", object.text("spec.storageClassName").to_owned())]
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let bound = !object.text("spec.volumeName").is_empty();
        let phase = if object.has("metadata.deletionTimestamp") { "Terminating" } else { object.text("status.phase") };
        let modes = if bound { volume::short_modes(object.list("status.accessModes")) } else { String::new() };
        let capacity = if bound { object.text("status.capacity.storage") } else { "" };

        vec![
            columns::name(object),
            phase.into(),
            object.text("spec.volumeName").into(),
            capacity.into(),
            modes.into(),
            object.text("spec.storageClassName").into(),
            volume::or_unset(object.text("spec.volumeAttributesClassName")),
            columns::age(object, now),
            object.text("spec.volumeMode").into(),
        ]
    }
}

fn validate_status(claim: &core::PersistentVolumeClaim) -> Vec<Cause> {
    let Some(status) = &claim.status else { return Vec::new() };

    let mut causes = Vec::new();
    for (name, amount) in status.capacity.iter().flatten() {
        causes.extend(resource_list::validate_nonnegative(name, amount, "status.capacity"));
    }

    for (name, amount) in status.allocated_resources.iter().flatten() {
        let path = "status.allocatedResources";
        let key_causes = validate_resource_key(name, path);
        if key_causes.is_empty() {
            causes.extend(resource_list::validate_nonnegative(name, amount, path));
        }
        causes.extend(key_causes);
    }

    for (name, state) in status.allocated_resource_statuses.iter().flatten() {
        let path = "status.allocatedResourceStatuses";
        causes.extend(validate_resource_key(name, path));
        if !RESIZE_STATES.contains(&state.as_str()) {
            causes.push(Cause::not_supported(path, state, RESIZE_STATES));
        }
    }
    causes
}

fn validate_resource_key(name: &str, path: &str) -> Vec<Cause> {
    let mut causes = invalid_each(path, name, format::qualified_name(name));
    if resource_list::is_native(name) && name != "storage" {
        causes.push(Cause::not_supported(path, name, &["storage"]));
    }
    causes
}

/// Returns the warnings for the claim spec at `path`.
pub fn spec_warnings(spec: &Value, path: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for field in ["requests", "limits"] {
        let size = spec.text(&format!("resources.{field}.storage"));
        if size.parse::<Quantity>().is_ok_and(|amount| amount.milli_value() % 1000 != 0) {
            let warning = format!("fractional byte value {size:?} is invalid, must be an integer");
            warnings.push(format!("{path}.resources.{field}[storage]: {warning}"));
        }
    }
    warnings
}
