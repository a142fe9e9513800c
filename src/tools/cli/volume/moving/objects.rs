//! The claims and the admission policy that a move creates.

use super::journal::{Journal, MOVE_LABEL};
use raftsman_api::volumes::SELECTED_NODE;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::{At, copy, set};
use raftsman_backup::volumes::BACKUP_ANNOTATION;
use serde_json::{Value, json};

/// Annotations with these prefixes describe a claim's binding to its old volume.
const BINDING_PREFIXES: [&str; 3] = ["pv.kubernetes.io/", "volume.kubernetes.io/", "volume.beta.kubernetes.io/"];

fn temporary_metadata(journal: &Journal, name: &str) -> Value {
    json!({ "name": name, "labels": { MOVE_LABEL: journal.id } })
}

/// The claim that holds the source while the last pass reads it.
pub(super) fn source_claim(journal: &Journal, original: &Value) -> Value {
    let mut claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": temporary_metadata(journal, &journal.source_claim()),
        "spec": { "volumeName": journal.source.name, "storageClassName": original.text("spec.storageClassName") },
    });
    for field in ["spec.accessModes", "spec.resources", "spec.volumeAttributesClassName"] {
        copy(&mut claim, original, field);
    }
    if let Some(choice) = meta::annotation(original, BACKUP_ANNOTATION) {
        claim["metadata"]["annotations"] = json!({ BACKUP_ANNOTATION: choice });
    }
    claim
}

/// The claim for which the class creates the new volume.
pub(super) fn target_claim(journal: &Journal, original: &Value) -> Value {
    let destination = &journal.destination;
    let mut claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": temporary_metadata(journal, &journal.target_claim()),
        "spec": {
            "storageClassName": destination.class,
            "accessModes": destination.access_modes,
            "resources": { "requests": { "storage": destination.size } },
        },
    });
    // A backup would call a half-filled volume consistent, and a restore might later choose that copy.
    claim["metadata"]["annotations"] = json!({ BACKUP_ANNOTATION: "false" });

    if destination.class == original.text("spec.storageClassName") {
        copy(&mut claim, original, "spec.volumeAttributesClassName");
    }
    claim
}

/// The claim that replaces the original one, whose volume and class are immutable.
pub(super) fn final_claim(journal: &Journal, original: &Value, volume: &str) -> Value {
    let mut annotations = original.map("metadata.annotations").cloned().unwrap_or_default();
    annotations.retain(|key, _| !BINDING_PREFIXES.iter().any(|prefix| key.starts_with(prefix)));
    if let Some(node) = &journal.destination.node {
        annotations.insert(SELECTED_NODE.to_owned(), node.as_str().into());
    }

    let mut claim = target_claim(journal, original);
    set(&mut claim, "metadata", json!({ "name": meta::name(original), "annotations": annotations }));
    set(&mut claim, "spec.volumeName", volume);
    copy(&mut claim, original, "metadata.labels");
    copy(&mut claim, original, "metadata.ownerReferences");
    claim
}

/// A patch of a volume's `spec.claimRef`. Without a UID, it reserves the volume for the next claim of that name.
pub(super) fn claim_reference(journal: &Journal, name: &str, uid: Option<&str>) -> Value {
    json!({ "namespace": journal.namespace, "name": name, "uid": uid, "resourceVersion": null })
}

/// Keeps others from creating the claim while it is being replaced. A StatefulSet's controller would do so at once, with the
/// class of its template.
pub(super) fn policy(journal: &Journal, volume: &str) -> Value {
    let rule = json!({
        "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"],
        "resources": ["persistentvolumeclaims"], "resourceNames": [journal.claim],
    });
    let validation = json!({
        "expression": format!("has(object.spec.volumeName) && object.spec.volumeName == {}", json!(volume)),
        "message": "`raftsman volume move` is replacing this claim; run that command again if it was interrupted",
    });

    json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicy",
        "metadata": temporary_metadata(journal, &journal.name()),
        "spec": {
            "matchConstraints": {
                "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": journal.namespace } },
                "resourceRules": [rule],
            },
            "validations": [validation],
        },
    })
}

pub(super) fn policy_binding(journal: &Journal) -> Value {
    json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicyBinding",
        "metadata": temporary_metadata(journal, &journal.name()),
        "spec": { "policyName": journal.name(), "validationActions": ["Deny"] },
    })
}
