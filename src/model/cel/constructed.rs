//! Object literals for mutating admission policies: `Object{spec: Object.spec{replicas: 3}}`, `JSONPatch{op: "add",
//! …}`.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/apiserver/pkg/cel/mutation/dynamic/objects.go`
//! - `staging/src/k8s.io/apiserver/pkg/cel/mutation/jsonpatch.go`

use super::text::Text;
use super::value::Value;
use std::collections::BTreeMap;

/// Type name of an apply configuration, which is merged into the object.
pub(super) const OBJECT: &str = "Object";
/// Type name of a JSON patch operation.
pub(super) const JSON_PATCH: &str = "JSONPatch";

/// An object literal. Its type name is the path at which it belongs: `Object.spec.template`.
pub(super) struct Constructed<'a> {
    pub name: Text<'a>,
    pub fields: BTreeMap<Text<'a>, Value<'a>>,
}

/// Whether expressions can construct objects of this type.
pub(super) fn is_constructible(name: &str) -> bool {
    name == JSON_PATCH || name == OBJECT || name.strip_prefix(OBJECT).is_some_and(|rest| rest.starts_with('.'))
}
