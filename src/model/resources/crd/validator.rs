//! Validates a custom resource against its schema: values, embedded resources and the uniqueness of list items.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/validation/validation.go`
//! - `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/validation/ratcheting.go`
//! - `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/listtype/validation.go`

use super::old_items::{OldItems, is_unchanged};
use super::validation::{ValueValidation, validate_keywords};
use super::{Structural, embedded};
use raftsman_apimachinery::bounds::{MAX_REPORTED, child_path, truncated};
use raftsman_apimachinery::schema::ListKind;
use raftsman_apimachinery::status::Cause;
use serde_json::{Map, Value};
use std::collections::HashMap;

/// The errors of a value, by the step of upstream's validation that finds them. Not every write runs every step.
///
/// An empty field stands for the validated value as a whole. Upstream reports the errors of junctors there too.
#[derive(Default)]
pub(super) struct Violations {
    pub values: Vec<Cause>,
    pub embedded: Vec<Cause>,
    pub duplicates: Vec<Cause>,
}

impl Violations {
    fn count(&self) -> usize {
        self.values.len() + self.embedded.len() + self.duplicates.len()
    }
}

/// Validates a value recursively against the schema's value validations.
pub fn validate_value(schema: &Structural, value: &Value, path: &str) -> Vec<Cause> {
    let mut validator = Validator::default();
    validator.visit(schema, value, None, path);

    validator.violations.values
}

/// Validates only the changed parts of a value, because the schema may have become stricter (validation ratcheting). The value
/// is not taken for an embedded resource itself.
pub(super) fn validate_changes(schema: &Structural, value: &Value, old: Option<&Value>) -> Violations {
    let mut validator = Validator::default();
    validator.visit(schema, value, old, "");

    validator.violations
}

#[derive(Default)]
struct Validator {
    violations: Violations,
    /// A cause that is due to a pattern that does not compile.
    invalid_pattern: Option<Cause>,
    visited_count: usize,
}

impl Validator {
    fn visit(&mut self, schema: &Structural, value: &Value, old: Option<&Value>, path: &str) {
        if self.violations.count() >= MAX_REPORTED || is_unchanged(schema, value, old) {
            return;
        }

        self.visited_count += 1;
        self.violations.values.extend(validate_keywords(schema, value, path, &mut self.invalid_pattern));

        match value {
            Value::Null => return,
            Value::Array(items) => self.visit_items(schema, items, old, path),
            Value::Object(fields) => {
                // The root object's metadata is validated like that of any kind.
                if schema.embedded && !path.is_empty() {
                    self.violations.embedded.extend(embedded::validate(value, path));
                }
                self.visit_fields(schema, fields, old, path);
            }
            Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }

        self.visit_junctors(&schema.validation, value, path);
    }

    fn visit_items(&mut self, schema: &Structural, items: &[Value], old: Option<&Value>, path: &str) {
        self.violations.duplicates.extend(duplicates(schema, items, path));

        let Some(item_schema) = &schema.items else { return };
        let old_items = OldItems::new(schema, old);
        for (index, item) in items.iter().enumerate() {
            self.visit(item_schema, item, old_items.find(item), &format!("{path}[{index}]"));
        }
    }

    fn visit_fields(&mut self, schema: &Structural, fields: &Map<String, Value>, old: Option<&Value>, path: &str) {
        let missing = schema.validation.required.iter().filter(|name| !fields.contains_key(*name));
        self.violations.values.extend(missing.map(|name| Cause::required(child_path(path, name), "")));

        if schema.allows_entries == Some(false) {
            let forbidden = fields.keys().filter(|name| !schema.fields.contains_key(*name)).take(MAX_REPORTED);
            self.violations.values.extend(forbidden.map(|name| {
                Cause::invalid(
                    path,
                    name.as_str(),
                    format!("{} in body is a forbidden property", child_path(path, name)),
                )
            }));
        }

        for (name, field) in fields {
            let old_field = old.and_then(|old| old.get(name));

            if let Some(field_schema) = schema.fields.get(name) {
                self.visit(field_schema, field, old_field, &child_path(path, name));
            } else if let Some(entry_schema) = &schema.entries {
                self.visit_entry(entry_schema, field, old_field, path, name);
            }
        }
    }

    /// Upstream names an entry `map.key` in the errors of values, and `map[key]` in the others.
    fn visit_entry(&mut self, schema: &Structural, value: &Value, old: Option<&Value>, map_path: &str, key: &str) {
        let embedded_count = self.violations.embedded.len();
        let duplicate_count = self.violations.duplicates.len();

        let path = child_path(map_path, key);
        self.visit(schema, value, old, &path);

        let Violations { embedded, duplicates, .. } = &mut self.violations;
        for cause in embedded.iter_mut().skip(embedded_count).chain(duplicates.iter_mut().skip(duplicate_count)) {
            if let Some(rest) = cause.field.strip_prefix(&path) {
                cause.field = format!("{map_path}[{}]{rest}", truncated(key));
            }
        }
    }

    /// `allOf`, `anyOf`, `oneOf` and `not`.
    fn visit_junctors(&mut self, validation: &ValueValidation, value: &Value, path: &str) {
        if !validation.any_of.is_empty() {
            let outcomes = self.try_branches(&validation.any_of, value, path);
            if !outcomes.iter().any(Self::is_valid) {
                self.report_junctor(path, "validate at least one schema (anyOf)");
                self.report_closest(outcomes);
            }
        }

        if !validation.one_of.is_empty() {
            let outcomes = self.try_branches(&validation.one_of, value, path);
            match outcomes.iter().filter(|outcome| outcome.is_valid()).count() {
                1 => {}
                0 => {
                    self.report_junctor(path, "validate one and only one schema (oneOf). Found none valid");
                    self.report_closest(outcomes);
                }
                count => {
                    let detail = format!("validate one and only one schema (oneOf). Found {count} valid alternatives");
                    self.report_junctor(path, &detail);
                }
            }
        }

        let outcomes = self.try_branches(&validation.all_of, value, path);
        if !outcomes.iter().all(Self::is_valid) {
            self.violations.values.extend(outcomes.into_iter().flat_map(|outcome| outcome.violations.values));
            self.report_junctor(path, "validate all the schemas (allOf)");
        }

        if self.try_branches(validation.not.as_deref(), value, path).iter().any(Self::is_valid) {
            self.report_junctor(path, "not validate the schema (not)");
        }
    }

    /// An invalid pattern is an error in any branch: it must not satisfy `not` or `oneOf` as a mismatch would.
    fn try_branches<'s>(
        &mut self,
        branches: impl IntoIterator<Item = &'s Structural>,
        value: &Value,
        path: &str,
    ) -> Vec<Self> {
        let try_branch = |branch: &Structural| {
            let mut outcome = Self::default();
            outcome.visit(branch, value, None, path);
            outcome
        };
        let outcomes: Vec<Self> = branches.into_iter().map(try_branch).collect();

        if let Some(cause) = outcomes.iter().find_map(|outcome| outcome.invalid_pattern.clone()) {
            self.violations.values.push(cause.clone());
            self.invalid_pattern = Some(cause);
        }
        outcomes
    }

    fn is_valid(&self) -> bool {
        self.violations.values.is_empty()
    }

    fn report_junctor(&mut self, path: &str, detail: &str) {
        self.violations.values.push(Cause::invalid("", "", format!("{path:?} must {detail}")));
    }

    /// Reports the errors of the first branch that describes the most of the value.
    fn report_closest(&mut self, outcomes: Vec<Self>) {
        let closest = outcomes.into_iter().rev().max_by_key(|outcome| outcome.visited_count);
        self.violations.values.extend(closest.into_iter().flat_map(|outcome| outcome.violations.values));
    }
}

/// Reports the second occurrence of each item of a `set`, or of each key of a `map` list.
fn duplicates(schema: &Structural, items: &[Value], path: &str) -> Vec<Cause> {
    if items.len() < 2 || !matches!(schema.list, ListKind::Set | ListKind::Map(_)) {
        return Vec::new();
    }

    let identity = |item: &Value| match schema.list {
        ListKind::Set => item.clone(),
        _ => Value::Object(schema.keys.iter().filter_map(|key| Some((key.clone(), item.get(key)?.clone()))).collect()),
    };

    let mut counts: HashMap<String, usize> = HashMap::new();
    let mut causes = Vec::new();
    for (index, key) in items.iter().map(identity).enumerate() {
        let count = counts.entry(key.to_string()).or_default();
        *count += 1;

        if *count == 2 && causes.len() < MAX_REPORTED {
            causes.push(Cause::duplicate(format!("{path}[{index}]"), key));
        }
    }
    causes
}
