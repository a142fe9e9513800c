//! The syntax of a rule's `fieldPath`: `.spec.a` or `.spec['a.b']`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel/validation.go`.

use super::Structural;
use raftsman_apimachinery::bounds::child_path;

/// The first name of a path, and the rest. `None` if the path is empty or malformed.
pub fn split_field_path(path: &str) -> Option<(&str, &str)> {
    match path.strip_prefix('.') {
        Some("") => None,
        Some(dotted) => Some(dotted.split_at(dotted.find(['.', '[', ']']).unwrap_or(dotted.len()))),
        None => path.strip_prefix("['")?.split_once("']"),
    }
}

/// The path as errors name it: fields after dots, and the keys of maps in brackets.
pub(super) fn normalize(root: &Structural, path: &str) -> String {
    let mut normalized = String::new();
    let mut schema = Some(root);
    let mut rest = path;

    while let Some((name, after)) = split_field_path(rest) {
        let field = schema.and_then(|parent| parent.fields.get(name));
        let entry = schema.and_then(|parent| parent.entries.as_deref());
        let is_key = field.is_none() && entry.is_some();

        normalized = if is_key { format!("{normalized}[{name}]") } else { child_path(&normalized, name) };
        schema = field.or(entry);
        rest = after;
    }

    normalized
}
