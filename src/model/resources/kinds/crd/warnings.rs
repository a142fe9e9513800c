//! Warnings for a valid CRD.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/registry/customresourcedefinition/strategy.go`.

use super::subschemas::all_subschemas;
use crate::crd::{Type, is_known_format};
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::BTreeSet;

/// One warning for each `format` that has no effect.
pub(super) fn unknown_formats(crd: &Value) -> BTreeSet<String> {
    let mut warnings = BTreeSet::new();
    let mut pending: Vec<&Value> =
        crd.list("spec.versions").iter().map(|version| version.at("schema.openAPIV3Schema")).collect();

    while let Some(schema) = pending.pop() {
        let format = schema.text("format");
        if !format.is_empty() && !is_known_format(Type::parse(schema.text("type")), format) {
            warnings.insert(format!("unrecognized format {format:?}"));
        }

        pending.extend(all_subschemas(schema, "").into_iter().map(|child| child.schema));
    }
    warnings
}
