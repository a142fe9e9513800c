//! Pruning and defaulting of custom resources by their structural schema, before validation.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/pruning/algorithm.go`
//! - `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/defaulting/algorithm.go`
//! - `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/objectmeta/algorithm.go`

use super::Structural;
use super::structural::object_meta_shape;
use raftsman_apimachinery::bounds::{MAX_OBJECT_BYTES, MAX_REPORTED, child_path};
use raftsman_apimachinery::schema::{self, Definitions, UnknownField};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::size_within;
use serde_json::{Value, json};

/// Removes fields that the schema does not declare, and reports them in `unknown`. Also removes the nulls that it does not
/// allow and has no default for. `path` is the value's location.
pub fn prune(schema: &Structural, value: &mut Value, path: &str, unknown: &mut Vec<UnknownField>) {
    match value {
        Value::Object(map) => {
            map.retain(|name, inner| {
                let path = child_path(path, name);
                if schema.embedded_field(name).is_some() {
                    return true;
                }

                match schema.fields.get(name).or(schema.entries.as_deref()) {
                    Some(schema) if inner.is_null() => return schema.nullable || schema.default.is_some(),
                    Some(schema) => prune(schema, inner, &path, unknown),
                    None if schema.preserves_unknown => {}
                    None => {
                        unknown
                            .extend((unknown.len() < MAX_REPORTED).then_some(UnknownField { path, suggestion: None }));
                        return false;
                    }
                }

                true
            });
        }
        Value::Array(items) => {
            if let Some(schema) = &schema.items {
                for (at, item) in items.iter_mut().enumerate() {
                    prune(schema, item, &format!("{path}[{at}]"), unknown);
                }
            }
        }
        _ => {}
    }
}

/// Adds to `pruned`, the pruned form of `mutated`, the null fields that `original` already had.
///
/// An applied object is validated with its nulls, whether or not admission changes another of its fields. A null that
/// admission adds stays pruned.
pub fn restore_nulls(pruned: &mut Value, original: &Value, mutated: &Value) {
    match (pruned, original, mutated) {
        (Value::Object(pruned), Value::Object(original), Value::Object(mutated)) => {
            for (name, original) in original {
                let Some(mutated) = mutated.get(name) else { continue };

                if let Some(field) = pruned.get_mut(name) {
                    restore_nulls(field, original, mutated);
                } else if original.is_null() && mutated.is_null() {
                    pruned.insert(name.clone(), Value::Null);
                }
            }
        }
        (Value::Array(pruned), Value::Array(original), Value::Array(mutated)) => {
            for ((item, original), mutated) in pruned.iter_mut().zip(original).zip(mutated) {
                restore_nulls(item, original, mutated);
            }
        }
        _ => {}
    }
}

/// Decodes the ObjectMeta of the root object and of embedded resources, as for built-in kinds. Errors carry their field
/// path.
pub fn decode_metadata(
    schema: &Structural,
    value: &mut Value,
    path: &str,
    unknown: &mut Vec<UnknownField>,
) -> Result<(), Vec<Cause>> {
    match value {
        Value::Object(map) => {
            if schema.embedded {
                let metadata_path = child_path(path, "metadata");
                if let (Some(field_value), Some(shape)) = (map.get_mut("metadata"), object_meta_shape()) {
                    let metadata = if field_value.is_null() { json!({}) } else { field_value.take() };
                    let decoded = schema::decode(Definitions::global(), shape, metadata).map_err(|causes| {
                        let prefixed =
                            |cause: Cause| Cause { field: child_path(&metadata_path, &cause.field), ..cause };
                        causes.into_iter().map(prefixed).collect::<Vec<_>>()
                    })?;
                    *field_value = decoded.object;

                    let prefixed =
                        |field: UnknownField| UnknownField { path: child_path(&metadata_path, &field.path), ..field };
                    unknown.extend(
                        decoded.unknown.into_iter().take(MAX_REPORTED.saturating_sub(unknown.len())).map(prefixed),
                    );
                }
            }

            for (name, inner) in map.iter_mut() {
                if let Some(schema) = schema.fields.get(name).or(schema.entries.as_deref()) {
                    decode_metadata(schema, inner, &child_path(path, name), unknown)?;
                }
            }

            Ok(())
        }
        Value::Array(items) => match &schema.items {
            Some(schema) => items
                .iter_mut()
                .enumerate()
                .try_for_each(|(index, item)| decode_metadata(schema, item, &format!("{path}[{index}]"), unknown)),
            None => Ok(()),
        },
        _ => Ok(()),
    }
}

/// Converts `2.0` to `2`, as Go's encoder does. A Go client cannot decode `2.0` into an integer field, and would fail to
/// list any object of the kind.
pub fn normalize_numbers(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.values_mut().for_each(normalize_numbers),
        Value::Array(items) => items.iter_mut().for_each(normalize_numbers),
        Value::Number(number) if number.is_f64() => {
            // Unlike a cast, parsing fails for a fraction and out of range.
            if let Some(integer) = number.as_f64().and_then(|float| float.to_string().parse::<i64>().ok()) {
                *number = integer.into();
            }
        }
        _ => {}
    }
}

/// Maximum bytes of defaults added to one object. Each list item gets its own copy, so a short request could otherwise
/// add any amount. An object that reaches this limit is too large to be stored.
const MAX_DEFAULT_BYTES: usize = MAX_OBJECT_BYTES;

/// Applies defaults, also in place of nulls that the schema does not allow.
pub fn apply_defaults(schema: &Structural, value: &mut Value) {
    Defaulter { added: 0 }.fill(schema, value);
}

struct Defaulter {
    added: usize,
}

impl Defaulter {
    /// A copy of the default of a field with a name of this length, if it has one and the limit is not reached.
    fn default_of(&mut self, schema: &Structural, name_bytes: usize) -> Option<Value> {
        let default = schema.default.as_ref().filter(|_| self.added <= MAX_DEFAULT_BYTES)?;
        self.added += name_bytes + size_within(default, MAX_DEFAULT_BYTES).unwrap_or(MAX_DEFAULT_BYTES);
        Some(default.clone())
    }

    fn replace_null(&mut self, schema: &Structural, value: &mut Value) {
        if value.is_null() && !schema.nullable {
            *value = self.default_of(schema, 0).unwrap_or_default();
        }
    }

    fn fill(&mut self, schema: &Structural, value: &mut Value) {
        match value {
            Value::Object(map) => {
                for (name, field) in &schema.fields {
                    if field.default.is_some() && !map.contains_key(name) {
                        map.extend(self.default_of(field, name.len()).map(|default| (name.clone(), default)));
                    }
                }

                for (name, inner) in map {
                    if let Some(field) = schema.fields.get(name).or(schema.entries.as_deref()) {
                        self.replace_null(field, inner);
                        self.fill(field, inner);
                    }
                }
            }
            Value::Array(items) => {
                if let Some(schema) = &schema.items {
                    for item in items {
                        self.replace_null(schema, item);
                        self.fill(schema, item);
                    }
                }
            }
            _ => {}
        }
    }
}
