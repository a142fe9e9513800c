//! Ownership of the replicas after an update through the `scale` subresource.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/util/managedfields/scalehandler.go`.

use super::FieldSet;
use super::compare::Change;
use super::entry::Entry;
use super::fields::leaf;
use crate::kind::Strategy;
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};

/// Upstream tracks the fields of the Scale, and then translates them. A Scale whose replicas have no manager is not tracked,
/// and one with zero replicas omits the field.
pub(super) fn recorded_change(kind: &dyn Strategy, scaled: &Value, entries: &[Entry], change: Change) -> Change {
    let path = kind.scale_paths().spec_replicas;
    let tree = path.rsplit('.').fold(leaf(), |child, name| json!({ format!("f:{name}"): child }));
    let replicas = FieldSet::parse(tree).unwrap_or_default();

    if entries.iter().all(|entry| entry.fields.intersection(&replicas).is_empty()) {
        return Change::default();
    }
    if scaled.int(path) == Some(0) {
        return Change { set: FieldSet::default(), removed: change.set };
    }

    change
}
