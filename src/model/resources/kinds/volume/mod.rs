//! `v1 PersistentVolume`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/core/persistentvolume/strategy.go`
//! - defaults: `pkg/apis/core/v1/defaults.go`
//! - validation: `pkg/apis/core/validation/validation.go`

mod sources;
mod spec;
mod update;

pub(crate) use sources::{SourceOwner, default_source, validate_no_backsteps, validate_source};
pub(crate) use spec::validate_inline;

use crate::kind::{Column, Kind, KindInfo, RequestTime, Subresource};
use crate::kinds::columns::{self, AGE, NAME, text, wide};
use crate::kinds::labels::deprecation_warning;
use crate::kinds::resource_list;
use k8s_openapi::api::core::v1 as core;
use raftsman_api::replicated;
use raftsman_api::volumes::{BETA_CLASS_ANNOTATION, LOCAL_PATH, LOCAL_PATH_NODE, SCRUBBED_BY, VOLUME_PROTECTION};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set, set_default};
use serde_json::{Value, json};

pub struct PersistentVolume;

/// Access modes and their short forms.
const ACCESS_MODES: &[(&str, &str)] =
    &[("ReadWriteOnce", "RWO"), ("ReadOnlyMany", "ROX"), ("ReadWriteMany", "RWX"), ("ReadWriteOncePod", "RWOP")];

const MOUNT_OPTIONS_ANNOTATION: &str = "volume.beta.kubernetes.io/mount-options";

/// The sources that may have [`MOUNT_OPTIONS_ANNOTATION`], as in `pkg/volume/validation/pv_validation.go`.
const SOURCES_WITH_MOUNT_OPTIONS: &[&str] = &[
    "awsElasticBlockStore",
    "azureDisk",
    "azureFile",
    "cephfs",
    "cinder",
    "gcePersistentDisk",
    "glusterfs",
    "iscsi",
    "nfs",
    "photonPersistentDisk",
    "quobyte",
    "rbd",
    "vsphereVolume",
];

const DEPRECATED_ANNOTATIONS: &[(&str, &str)] = &[
    (BETA_CLASS_ANNOTATION, "deprecated since v1.8; use \"storageClassName\" attribute instead"),
    (MOUNT_OPTIONS_ANNOTATION, "deprecated since v1.31; use \"mountOptions\" attribute instead"),
];

/// Volume sources that remain in the API but that Kubernetes no longer implements.
const REMOVED_SOURCES: &[(&str, &str)] = &[
    ("cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    ("scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("storageos", "deprecated in v1.22, non-functional in v1.25+"),
    ("glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("rbd", "deprecated in v1.28, non-functional in v1.31+"),
];

/// Requires at least one access mode, all supported. `ReadWriteOncePod` must be the only one.
pub(crate) fn check_access_modes(modes: Option<&[String]>, path: &str) -> Vec<Cause> {
    let modes = modes.unwrap_or_default();
    if modes.is_empty() {
        return vec![Cause::required(path, "at least 1 access mode is required")];
    }
    let supported: Vec<&str> = ACCESS_MODES.iter().map(|(long, _)| *long).collect();
    let unknown = modes.iter().filter(|mode| !supported.contains(&mode.as_str()));
    let mut causes: Vec<Cause> = unknown.map(|mode| Cause::not_supported(path, mode, &supported)).collect();

    let has_other_mode = modes.iter().any(|mode| mode != "ReadWriteOncePod" && supported.contains(&mode.as_str()));
    if has_other_mode && modes.iter().any(|mode| mode == "ReadWriteOncePod") {
        causes.push(Cause::forbidden(path, "may not use ReadWriteOncePod with other access modes"));
    }
    causes
}

/// Checks that a quantity is greater than zero.
pub(crate) fn validate_positive(amount: &str, path: &str) -> Vec<Cause> {
    let is_positive = amount.parse::<Quantity>().is_ok_and(|amount| !amount.is_negative() && !amount.is_zero());
    if is_positive { Vec::new() } else { vec![Cause::invalid(path, amount, "must be greater than zero")] }
}

/// Validates an optional `volumeMode`.
pub(crate) fn validate_volume_mode(mode: &Option<String>, path: &str) -> Vec<Cause> {
    match mode.as_deref() {
        None | Some("Filesystem" | "Block") => Vec::new(),
        Some(other) => vec![Cause::not_supported(path, other, &["Block", "Filesystem"])],
    }
}

/// Formats access modes in their short form, such as `RWO,ROX`.
pub(crate) fn short_modes(modes: &[Value]) -> String {
    let has = |long: &str| modes.iter().any(|mode| mode == long);
    let short: Vec<&str> = ACCESS_MODES.iter().filter(|(long, _)| has(long)).map(|(_, short)| *short).collect();
    short.join(",")
}

/// Returns `text`, or `<unset>` if it is empty.
pub(crate) fn or_unset(text: &str) -> Value {
    if text.is_empty() { "<unset>".into() } else { text.into() }
}

fn validate_mount_options(volume: &core::PersistentVolume) -> Option<Cause> {
    volume.metadata.annotations.as_ref()?.get(MOUNT_OPTIONS_ANNOTATION)?;

    let spec = json!(volume.spec);
    if SOURCES_WITH_MOUNT_OPTIONS.iter().any(|source| spec.has(source)) {
        return None;
    }

    let path = format!("metadata.annotations.{MOUNT_OPTIONS_ANNOTATION}");
    Some(Cause::forbidden(path, "may not specify mount options for this volume type"))
}

impl Kind for PersistentVolume {
    type Object = core::PersistentVolume;

    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "PersistentVolume",
        plural: "persistentvolumes",
        singular: "persistentvolume",
        short_names: &["pv"],
        categories: &[],
        namespaced: false,
        subresources: &[Subresource::Status],
        counts_generations: false,
    };

    const RETURNS_DELETED: bool = true;

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Capacity", "capacity is the description of the persistent volume's resources and capacity."),
        text("Access Modes", "accessModes contains all ways the volume can be mounted."),
        text(
            "Reclaim Policy",
            "persistentVolumeReclaimPolicy defines what happens to a persistent volume when released from its claim.",
        ),
        text("Status", "phase indicates if a volume is available, bound to a claim, or released by a claim."),
        text(
            "Claim",
            "claimRef is part of a bi-directional binding between PersistentVolume and PersistentVolumeClaim.",
        ),
        text("StorageClass", "storageClassName is the name of StorageClass to which this persistent volume belongs."),
        text("VolumeAttributesClass", "Name of VolumeAttributesClass to which this persistent volume belongs."),
        text(
            "Reason",
            "reason is a brief CamelCase string that describes any failure and is meant for machine parsing and tidy display in the CLI.",
        ),
        AGE,
        wide(
            "VolumeMode",
            "volumeMode defines if a volume is intended to be used with a formatted filesystem or to remain in raw block state.",
        ),
    ];

    fn default(object: &mut Value) {
        set_default(object, "spec.persistentVolumeReclaimPolicy", "Retain");
        set_default(object, "spec.volumeMode", "Filesystem");
        resource_list::round_up_to_millis(object, "spec.capacity");
        if let Some(spec) = object.get_mut("spec") {
            default_source(spec);
        }
        set_default(object, "status.phase", "Pending");
    }

    fn prepare_create(object: &mut Value) {
        let status = json!({ "phase": "Pending", "lastPhaseTransitionTime": object.at("metadata.creationTimestamp") });
        set(object, "status", status);

        let mut finalizers = object.list("metadata.finalizers").to_vec();
        if !finalizers.iter().any(|name| name == VOLUME_PROTECTION) {
            finalizers.push(VOLUME_PROTECTION.into());
            set(object, "metadata.finalizers", finalizers);
        }
    }

    fn set_update_times(object: &mut Value, old: &Value, time: &RequestTime) {
        let path = "status.lastPhaseTransitionTime";
        set_default(object, path, old.at(path).clone());

        if object.at("status.phase") != old.at("status.phase") && object.at(path) == old.at(path) {
            set(object, path, time.now.as_str());
        }
    }

    fn validate(object: &core::PersistentVolume) -> Vec<Cause> {
        let name = object.metadata.name.as_deref().unwrap_or("");

        let mut causes = spec::validate(&object.spec.clone().unwrap_or_default(), "spec", name);
        causes.extend(validate_mount_options(object));
        causes
    }

    fn validate_update(
        new: &core::PersistentVolume,
        old: &core::PersistentVolume,
        subresource: Option<Subresource>,
    ) -> Vec<Cause> {
        if subresource.is_some() {
            return Vec::new();
        }
        update::validate(&new.spec.clone().unwrap_or_default(), &old.spec.clone().unwrap_or_default())
    }

    fn warnings(object: &Value) -> Vec<String> {
        let mut warnings = Vec::new();
        for (key, warning) in DEPRECATED_ANNOTATIONS {
            if meta::annotation(object, key).is_some() {
                warnings.push(format!("metadata.annotations[{key}]: {warning}"));
            }
        }

        if object.text("spec.persistentVolumeReclaimPolicy") == "Recycle" {
            warnings.push("spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic provisioning.".to_owned());
        }

        for (index, term) in object.list("spec.nodeAffinity.required.nodeSelectorTerms").iter().enumerate() {
            for (at, expression) in term.list("matchExpressions").iter().enumerate() {
                let key = expression.text("key");
                if let Some(warning) = deprecation_warning(key) {
                    let path =
                        format!("spec.nodeAffinity.required.nodeSelectorTerms[{index}].matchExpressions[{at}].key");
                    warnings.push(format!("{path}: {key} is {warning}"));
                }
            }
        }

        let removed = REMOVED_SOURCES.iter().filter(|(source, _)| object.has(&format!("spec.{source}")));
        warnings.extend(removed.map(|(source, warning)| format!("spec.{source}: {warning}")));

        warnings
    }

    fn index(object: &Value) -> Vec<(&'static str, String)> {
        let mut index = vec![("volume-class", object.text("spec.storageClassName").to_owned())];

        if object.has("spec.claimRef.name") {
            let namespace = object.text("spec.claimRef.namespace");
            let name = object.text("spec.claimRef.name");
            index.push(("volume-claim", format!("{namespace}/{name}")));
        }

        if object.text("spec.csi.driver") == LOCAL_PATH {
            index.push((
                "volume-node",
                object.at("spec.csi.volumeAttributes")[LOCAL_PATH_NODE].as_str().unwrap_or("").to_owned(),
            ));
        }
        if object.text("spec.csi.driver") == replicated::DRIVER {
            let record = meta::annotation(object, replicated::RECORD_ANNOTATION);
            let record = record.and_then(|text| serde_json::from_str::<replicated::Record>(text).ok());
            index.extend(
                record.into_iter().flat_map(|record| record.nodes.into_keys()).map(|node| ("volume-node", node)),
            );
        }
        if let Some(node) = meta::annotation(object, SCRUBBED_BY) {
            index.push(("volume-node", node.to_owned()));
        }

        index
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let claim = match object.text("spec.claimRef.name") {
            "" => String::new(),
            name => format!("{}/{name}", object.text("spec.claimRef.namespace")),
        };
        let phase = if object.has("metadata.deletionTimestamp") { "Terminating" } else { object.text("status.phase") };

        vec![
            columns::name(object),
            object.text("spec.capacity.storage").into(),
            short_modes(object.list("spec.accessModes")).into(),
            object.text("spec.persistentVolumeReclaimPolicy").into(),
            phase.into(),
            claim.into(),
            object.text("spec.storageClassName").into(),
            or_unset(object.text("spec.volumeAttributesClassName")),
            object.text("status.reason").into(),
            columns::age(object, now),
            object.text("spec.volumeMode").into(),
        ]
    }
}
