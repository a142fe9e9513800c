//! Quota usage of a PersistentVolumeClaim, in total and per storage class.
//!
//! Mirrors Kubernetes' `pkg/quota/v1/evaluator/core/persistent_volume_claims.go`.

use super::parse_quantity;
use super::rules::selects;
use k8s_openapi::api::core::v1::ScopedResourceSelectorRequirement as Scope;
use raftsman_api::pod::Resources;
use raftsman_api::volumes::BETA_CLASS_ANNOTATION;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::value::At;
use serde_json::Value;

const CLAIMS: &str = "persistentvolumeclaims";
const STORAGE: &str = "requests.storage";
/// Separates a storage class from the resource name: `gold.storageclass.storage.k8s.io/requests.storage`.
const STORAGE_CLASS_INFIX: &str = ".storageclass.storage.k8s.io/";

/// The name under which a quota limits the number of a storage class's claims.
pub fn claims_of_class(class: &str) -> String {
    format!("{class}{STORAGE_CLASS_INFIX}{CLAIMS}")
}

pub(super) fn covers(name: &str) -> bool {
    let counted = name.split_once(STORAGE_CLASS_INFIX).map_or(name, |(_, counted)| counted);
    matches!(counted, CLAIMS | STORAGE)
}

pub(super) fn usage(claim: &Value) -> Resources {
    // The volume controller reads the field, and external provisioners prefer the annotation.
    let classes =
        [claim.text("spec.storageClassName"), meta::annotation(claim, BETA_CLASS_ANNOTATION).unwrap_or_default()];

    let mut used = Resources::new();
    let mut count = |name: &str, amount: Quantity| {
        used.insert(name.to_owned(), amount);
        for class in classes.iter().filter(|class| !class.is_empty()) {
            used.insert(format!("{class}{STORAGE_CLASS_INFIX}{name}"), amount);
        }
    };
    count(CLAIMS, Quantity::from_units(1));
    let requested = claim["spec"]["resources"]["requests"].get("storage");
    if requested.is_some() {
        let allocated = parse_quantity(claim["status"]["allocatedResources"].get("storage"));
        count(STORAGE, round_up(parse_quantity(requested).max(allocated)));
    }
    used
}

/// Rounds up to whole bytes.
fn round_up(amount: Quantity) -> Quantity {
    let bytes = Quantity::from_units(amount.value());
    if bytes > amount { bytes } else { amount }
}

pub(super) fn matches_scope(scope: &Scope, claim: &Value) -> bool {
    let classes = [
        "spec.volumeAttributesClassName",
        "status.currentVolumeAttributesClassName",
        "status.modifyVolumeStatus.targetVolumeAttributesClassName",
    ];
    let classes: Vec<&str> = classes.iter().map(|path| claim.text(path)).filter(|class| !class.is_empty()).collect();
    scope.scope_name == "VolumeAttributesClass" && selects(scope, &classes)
}
