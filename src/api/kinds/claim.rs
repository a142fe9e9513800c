//! `v1 PersistentVolumeClaim`.

use crate::cause::{immutable, invalid_each};
use crate::format;
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::amounts::{self, amount};
use crate::kinds::columns::{self, AGE, NAME, text, wide};
use crate::kinds::template::label_selector;
use crate::kinds::volume;
use crate::meta;
use crate::quantity::Quantity;
use crate::status::Cause;
use crate::value::{At, remove, set, set_default};
use k8s_openapi::api::core::v1 as core;
use serde_json::{Value, json};

/// Persistent volume claims.
pub struct PersistentVolumeClaim;

/// The only finalizer that the server itself sets on claims: one in use is not removed under its pods.
pub const PROTECTION: &str = "kubernetes.io/pvc-protection";

/// Annotation: the class, before the field for it was there.
const OLD_CLASS: &str = "volume.beta.kubernetes.io/storage-class";

/// Defaults of a claim and of a claim template.
pub fn default_claim(claim: &mut Value) {
    set_default(claim, "spec.volumeMode", "Filesystem");
    for path in ["spec.resources.requests", "spec.resources.limits"] {
        amounts::round(claim, path);
    }
}

/// The older and the newer name of what a claim's volume begins with.
const SOURCES: [&str; 2] = ["spec.dataSource", "spec.dataSourceRef"];

/// Says a source by both its names. The older knows only claims and snapshots: anything else in it alone is dropped, as upstream does.
fn complete_source(claim: &mut Value) {
    let [older, newer] = SOURCES;
    match (claim.at(older).clone(), claim.at(newer).clone()) {
        (source @ Value::Object(_), Value::Null) => match (source.text("apiGroup"), source.text("kind")) {
            ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot") => set(claim, newer, source),
            _ => drop(remove(claim, older)),
        },
        (Value::Null, source @ Value::Object(_)) if source.text("namespace").is_empty() => {
            set(claim, older, source);
            remove(claim, "spec.dataSource.namespace");
        }
        _ => {}
    }
}

/// What is wrong with a claim's spec that stands at `path`.
pub fn validate_spec(spec: Option<&core::PersistentVolumeClaimSpec>, path: &str) -> Vec<Cause> {
    let Some(spec) = spec else {
        return vec![Cause::required(format!("{path}.accessModes"), "at least 1 access mode is required")];
    };
    let mut causes = volume::access_modes(spec.access_modes.as_deref(), &format!("{path}.accessModes"));
    if let Some(selector) = &spec.selector {
        causes.extend(label_selector(selector, &format!("{path}.selector")));
    }
    let at = format!("{path}.resources");
    match spec.resources.as_ref().and_then(|resources| resources.requests.as_ref()?.get("storage")) {
        None => causes.push(Cause::required(format!("{at}[storage]"), "")),
        Some(amount) => causes.extend(volume::positive(&amount.0, &format!("{at}[storage]"))),
    }
    if let Some(class) = spec.storage_class_name.as_deref().filter(|class| !class.is_empty()) {
        causes.extend(invalid_each(&format!("{path}.storageClassName"), class, format::dns_subdomain(class)));
    }
    causes.extend(volume::mode(&spec.volume_mode, &format!("{path}.volumeMode")));
    causes.extend(sources(spec, path));
    if let Some(class) = spec.volume_attributes_class_name.as_deref().filter(|class| !class.is_empty()) {
        let at = format!("{path}.volumeAttributesClassName");
        causes.extend(invalid_each(&at, class, format::dns_subdomain(class)));
    }
    causes
}

/// What the volume is to begin with, said in the old way, in the new one, or in both alike.
fn sources(spec: &core::PersistentVolumeClaimSpec, path: &str) -> Vec<Cause> {
    let (old, new) = (format!("{path}.dataSource"), format!("{path}.dataSourceRef"));
    let mut causes = Vec::new();
    if let Some(source) = &spec.data_source {
        causes.extend(source_of(&source.api_group, &source.kind, &source.name, &old));
    }
    let Some(source) = &spec.data_source_ref else {
        return causes;
    };
    causes.extend(source_of(&source.api_group, &source.kind, &source.name, &new));
    let elsewhere = source.namespace.as_deref().filter(|namespace| !namespace.is_empty());
    if let Some(namespace) = elsewhere {
        causes.extend(invalid_each(&format!("{new}.namespace"), namespace, format::dns_label(namespace)));
    }
    match &spec.data_source {
        Some(_) if elsewhere.is_some() => {
            let detail = "may not be specified when dataSourceRef.namespace is specified";
            causes.push(Cause::invalid(path, old, detail));
        }
        Some(other)
            if (&other.api_group, &other.kind, &other.name) != (&source.api_group, &source.kind, &source.name) =>
        {
            causes.push(Cause::invalid(path, old, "must match dataSourceRef"));
        }
        _ => {}
    }
    causes
}

fn source_of(group: &Option<String>, kind: &str, name: &str, path: &str) -> Vec<Cause> {
    let group = group.as_deref().unwrap_or("");
    let missing = [("name", name), ("kind", kind)].into_iter().filter(|(_, value)| value.is_empty());
    let mut causes: Vec<Cause> = missing.map(|(field, _)| Cause::required(format!("{path}.{field}"), "")).collect();
    if !group.is_empty() {
        causes.extend(invalid_each(&format!("{path}.apiGroup"), group, format::dns_subdomain(group)));
    } else if kind != "PersistentVolumeClaim" {
        let detail = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
        causes.push(Cause::invalid(path, kind, detail));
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
        complete_source(object);
        let mut finalizers = object.list("metadata.finalizers").to_vec();
        if !finalizers.iter().any(|name| name == PROTECTION) {
            finalizers.push(PROTECTION.into());
            set(object, "metadata.finalizers", finalizers);
        }
    }

    fn prepare_update(object: &mut Value, old: &Value, _: Option<Subresource>) {
        // A claim that is written again as it was made has changed nothing.
        let mut completed = object.clone();
        complete_source(&mut completed);
        if SOURCES.iter().all(|field| completed.at(field) == old.at(field)) {
            *object = completed;
        }
    }

    fn validate(object: &core::PersistentVolumeClaim) -> Vec<Cause> {
        validate_spec(object.spec.as_ref(), "spec")
    }

    fn validate_update(
        new: &core::PersistentVolumeClaim,
        old: &core::PersistentVolumeClaim,
        part: Option<Subresource>,
    ) -> Vec<Cause> {
        let (Some(spec), Some(was), None) = (&new.spec, &old.spec, part) else {
            return Vec::new();
        };
        let mut allowed = spec.clone();
        // Binding, and a default class given later, fill in what was empty.
        if was.volume_name.as_deref().unwrap_or("").is_empty() {
            allowed.volume_name.clone_from(&was.volume_name);
        }
        if was.storage_class_name.is_none() {
            allowed.storage_class_name = None;
        }
        let phase = new.status.as_ref().and_then(|status| status.phase.as_deref());
        if phase == Some("Bound") {
            allowed.volume_attributes_class_name.clone_from(&was.volume_attributes_class_name);
            allowed.resources = resized(&allowed, was);
        }
        let mut causes = Vec::new();
        if allowed != *was {
            let detail = "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims";
            causes.push(Cause::forbidden("spec", detail));
        }
        let has = old.status.as_ref().and_then(|status| status.capacity.as_ref()?.get("storage")).map(amount);
        if storage(spec) < storage(was) && storage(spec) <= has.unwrap_or_default() {
            // An expansion that failed may be asked for less, a volume never becomes smaller.
            let detail = "field can not be less than status.capacity";
            causes.push(Cause::forbidden("spec.resources.requests.storage", detail));
        }
        causes.extend(immutable("volumeMode", &spec.volume_mode, &was.volume_mode));
        let applied = old.status.as_ref().and_then(|status| status.current_volume_attributes_class_name.as_ref());
        if applied.is_some() && spec.volume_attributes_class_name != was.volume_attributes_class_name {
            let to = match spec.volume_attributes_class_name.as_deref() {
                None => "nil",
                Some("") => "empty string",
                Some(_) => return causes,
            };
            let detail = format!("update to {to} is forbidden when status.currentVolumeAttributesClassName is not nil");
            causes.push(Cause::forbidden("spec.volumeAttributesClassName", detail));
        }
        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        let mut out = Vec::new();
        if meta::annotation(object, OLD_CLASS).is_some() {
            let told = "deprecated since v1.8; use \"storageClassName\" attribute instead";
            out.push(format!("metadata.annotations[{OLD_CLASS}]: {told}"));
        }
        for field in ["requests", "limits"] {
            let text = object.text(&format!("spec.resources.{field}.storage"));
            if text.parse::<Quantity>().is_ok_and(|amount| amount.milli_value() % 1000 != 0) {
                let told = format!("fractional byte value {text:?} is invalid, must be an integer");
                out.push(format!("spec.resources.{field}[storage]: {told}"));
            }
        }
        out
    }

    fn index(object: &Value) -> Vec<(&'static str, String)> {
        // Which claims a class or a volume of it may serve.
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

/// What a claim asks for.
fn storage(spec: &core::PersistentVolumeClaimSpec) -> Quantity {
    let requests = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    requests.and_then(|requests| requests.get("storage")).map(amount).unwrap_or_default()
}

/// The resources, with the storage that was asked for before.
fn resized(
    spec: &core::PersistentVolumeClaimSpec,
    was: &core::PersistentVolumeClaimSpec,
) -> Option<core::VolumeResourceRequirements> {
    let mut resources = spec.resources.clone()?;
    let before = was.resources.as_ref().and_then(|resources| resources.requests.as_ref()?.get("storage").cloned());
    if let (Some(requests), Some(before)) = (&mut resources.requests, before) {
        requests.insert("storage".to_owned(), before);
    }
    Some(resources)
}
