//! Validation of a schema's defaults when the CRD is written.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/defaulting/validation.go`.

use super::rules::{self, RuleSet};
use super::validator::validate_changes;
use super::{Structural, embedded, normalize};
use raftsman_apimachinery::bounds::{MAX_REPORTED, child_path, truncated};
use raftsman_apimachinery::status::Cause;
use serde_json::Value;

/// Validates the defaults of the schema at `path` and of its descendants.
pub fn validate_defaults(schema: &Structural, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    visit(schema, path, Unknown::Forbidden, &mut causes);

    causes
}

/// Whether a default may have fields that its schema does not declare.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unknown {
    Forbidden,
    /// Inside the metadata of a resource, which is not pruned by the schema.
    Allowed,
}

/// As upstream, defaults below `additionalProperties` are not validated.
fn visit(schema: &Structural, path: &str, unknown: Unknown, causes: &mut Vec<Cause>) {
    if causes.len() >= MAX_REPORTED {
        return;
    }

    let path = truncated(path);
    if let Some(default) = &schema.default {
        let default_path = format!("{path}.default");
        causes.extend(validate_default(schema, default, unknown).into_iter().map(|cause| {
            let field =
                if cause.field.is_empty() { default_path.clone() } else { child_path(&default_path, &cause.field) };
            Cause { field, ..cause }
        }));
    }

    if let Some(items) = &schema.items {
        visit(items, &format!("{path}.items"), unknown, causes);
    }
    for (name, field) in &schema.fields {
        let unknown = if schema.embedded_field(name).is_some() { Unknown::Allowed } else { unknown };
        visit(field, &format!("{path}.properties[{}]", truncated(name)), unknown, causes);
    }
}

fn validate_default(schema: &Structural, default: &Value, unknown: Unknown) -> Vec<Cause> {
    let mut unknown_fields = Vec::new();
    normalize::prune(schema, &mut default.clone(), "", &mut unknown_fields);

    let mut causes = Vec::new();
    if unknown == Unknown::Forbidden && !unknown_fields.is_empty() {
        causes.push(Cause::invalid("", default.clone(), "must not have unknown fields"));
    }

    causes.extend(first_failed_step(schema, default));
    causes
}

fn first_failed_step(schema: &Structural, default: &Value) -> Vec<Cause> {
    if let Err(causes) = normalize::decode_metadata(schema, &mut default.clone(), "", &mut Vec::new()) {
        return causes;
    }

    let mut violations = validate_changes(schema, default, None);
    if schema.embedded && default.is_object() {
        violations.embedded.extend(embedded::validate(default, ""));
    }
    if !violations.embedded.is_empty() {
        return violations.embedded;
    }
    if !violations.values.is_empty() {
        return violations.values;
    }

    // A default must be valid both when it stays as it is and when it is new.
    let mut causes = rules::validate(schema, default, None, "", RuleSet::Plain);
    causes.extend(rules::validate(schema, default, Some(default), "", RuleSet::Transition));
    if causes.is_empty() {
        causes = rules::validate(schema, default, None, "", RuleSet::Transition);
    }
    causes
}
