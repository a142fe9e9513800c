//! What a schema makes of an object before anybody judges it: fields that it does not have go, defaults come.

use super::structural::metadata;
use super::{Structural, Type};
use crate::bounds::{MAX_OBJECT_BYTES, MAX_REPORTED, child_path};
use crate::schema::{self, Definitions, Unknown};
use crate::status::Cause;
use crate::value::size_within;
use serde_json::Value;

/// Removes what the schema does not name. `path` is where the value stands; what went is told in `unknown`.
pub fn prune(schema: &Structural, value: &mut Value, path: &str, unknown: &mut Vec<Unknown>) {
    match value {
        Value::Object(map) => {
            map.retain(|name, inner| {
                let path = child_path(path, name);
                if schema.embedded_field(name).is_some() {
                    return true;
                }
                match schema.fields.get(name).or(schema.entries.as_deref()) {
                    Some(schema) => prune(schema, inner, &path, unknown),
                    None if schema.preserves_unknown => {}
                    None => {
                        unknown.extend((unknown.len() < MAX_REPORTED).then_some(Unknown { path, meant: None }));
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

/// Decodes the metadata of whole objects, the one at the top and those within it, as every kind's is.
///
/// # Errors
/// What does not fit, each with its path.
pub fn decode_metadata(
    schema: &Structural,
    value: &mut Value,
    path: &str,
    unknown: &mut Vec<Unknown>,
) -> Result<(), Vec<Cause>> {
    match value {
        Value::Object(map) => {
            if schema.embedded {
                let here = child_path(path, "metadata");
                if let (Some(found), Some(shape)) = (map.get_mut("metadata"), metadata()) {
                    let decoded = schema::decode(Definitions::known(), shape, found.take()).map_err(|causes| {
                        let at = |cause: Cause| Cause { field: child_path(&here, &cause.field), ..cause };
                        causes.into_iter().map(at).collect::<Vec<_>>()
                    })?;
                    *found = decoded.object;
                    let at = |one: Unknown| Unknown { path: child_path(&here, &one.path), ..one };
                    unknown
                        .extend(decoded.unknown.into_iter().take(MAX_REPORTED.saturating_sub(unknown.len())).map(at));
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
                .try_for_each(|(at, item)| decode_metadata(schema, item, &format!("{path}[{at}]"), unknown)),
            None => Ok(()),
        },
        _ => Ok(()),
    }
}

/// Most bytes of defaults added to one object. Each item of a list gets its own copy, so a short request can ask for any amount.
/// An object that reaches this limit is too large to be stored.
const MAX_DEFAULT_BYTES: usize = MAX_OBJECT_BYTES;

/// Fills in defaults. A null where none may be is as if nothing were said.
pub fn default(schema: &Structural, value: &mut Value) {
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

    /// Replaces a null that the schema does not allow. Returns false if it has no default to replace it with.
    fn replace_null(&mut self, schema: &Structural, value: &mut Value) -> bool {
        if !value.is_null() || schema.nullable {
            return true;
        }
        *value = self.default_of(schema, 0).unwrap_or_default();
        !value.is_null()
    }

    fn fill(&mut self, schema: &Structural, value: &mut Value) {
        match value {
            Value::Object(map) => {
                for (name, field) in &schema.fields {
                    if field.default.is_some() && !map.contains_key(name) {
                        map.extend(self.default_of(field, name.len()).map(|default| (name.clone(), default)));
                    }
                }
                map.retain(|name, inner| {
                    let Some(field) = schema.fields.get(name).or(schema.entries.as_deref()) else { return true };
                    // `additionalProperties: true` allows any value, null too.
                    let is_free = field.kind == Type::Any && !schema.fields.contains_key(name);
                    let stays = self.replace_null(field, inner) || is_free;
                    self.fill(field, inner);
                    stays
                });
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
