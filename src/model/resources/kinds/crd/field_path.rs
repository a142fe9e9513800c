//! Resolves the `fieldPath` of a rule and the `jsonPath` of a selectable field (upstream's `ValidFieldPath`).
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel/validation.go`.

use crate::crd::split_field_path;
use raftsman_apimachinery::value::At;
use serde_json::Value;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Notation {
    /// `.spec.a`
    Dots,
    /// Also `.spec['a.b']`.
    DotsAndBrackets,
}

/// The schema that a path names. `None` if the path is malformed or the field is not declared.
pub(super) fn resolve<'a>(root: &'a Value, path: &str, notation: Notation) -> Option<&'a Value> {
    let mut schema = root;
    let mut rest = path;

    while !rest.is_empty() {
        if notation == Notation::Dots && !rest.starts_with('.') {
            return None;
        }

        let (name, after) = split_field_path(rest)?;
        schema = match schema.map("properties") {
            Some(fields) => fields.get(name)?,
            None => schema.get("additionalProperties")?,
        };
        rest = after;
    }

    Some(schema)
}
