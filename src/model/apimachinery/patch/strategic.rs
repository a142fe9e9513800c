//! Strategic merge patch: lists are merged by their merge keys, as modified by `$` directives.
//!
//! See <https://kubernetes.io/docs/tasks/manage-kubernetes-objects/update-api-object-kubectl-patch/>.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/util/strategicpatch/patch.go`.

use super::order::{interleave, is_subsequence, positions};
use super::{PatchError, as_patch_object, check_depth, without_null_fields};
use crate::schema::{Definitions, Field, PatchStrategy, Shape};
use crate::value::size_within;
use serde_json::{Map, Value, json};
use std::cell::Cell;
use std::collections::{HashMap, HashSet};

const DIRECTIVE: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const DELETE_FROM: &str = "$deleteFromPrimitiveList/";
const ORDER: &str = "$setElementOrder/";
/// The maximum bytes of list items that are merged again because the patch repeats their merge key.
const MAX_REPEATED_BYTES: usize = 256 * 1024;

/// Applies `patch` to `object`, whose type is `shape`.
///
/// # Errors
///
/// 400 for a malformed directive or an item without its merge key; 422 if the patch nests too deeply.
pub fn strategic(definitions: &Definitions, shape: &Shape, object: &Value, patch: &Value) -> Result<Value, PatchError> {
    check_depth(patch)?;
    let patch = as_patch_object(patch)?;
    let merger = Merger { definitions, repeat_budget: Cell::new(MAX_REPEATED_BYTES) };
    let original = object.as_object().cloned().unwrap_or_default();
    Ok(Value::Object(merger.merge_map(shape, original, patch)?))
}

struct Merger<'a> {
    definitions: &'a Definitions,
    repeat_budget: Cell<usize>,
}

/// The patch strategy of a list field.
struct ListRule {
    merges: bool,
    key: &'static str,
}

impl<'a> Merger<'a> {
    fn field(&self, shape: &Shape, name: &str) -> Option<&'a Field> {
        match shape {
            Shape::Struct(index) => self.definitions.get(*index)?.fields.get(name),
            _ => None,
        }
    }

    fn child<'s>(&self, shape: &'s Shape, name: &str) -> &'s Shape
    where
        'a: 's,
    {
        match shape {
            Shape::Map(values) => values,
            _ => self.field(shape, name).map_or(&Shape::Any, |field| &field.shape),
        }
    }

    fn list_rule(&self, shape: &Shape, name: &str) -> ListRule {
        let rule = self.field(shape, name).and_then(|field| field.rule);
        ListRule {
            merges: rule
                .is_some_and(|rule| matches!(rule.strategy, PatchStrategy::Merge | PatchStrategy::MergeRetainKeys)),
            key: rule.map_or("", |rule| rule.merge_key),
        }
    }

    /// Merges `patch` into `original`.
    fn merge_map(
        &self,
        shape: &Shape,
        mut original: Map<String, Value>,
        patch: &Map<String, Value>,
    ) -> Result<Map<String, Value>, PatchError> {
        match patch.get(DIRECTIVE).map(Value::as_str) {
            None | Some(Some("merge")) => {}
            Some(Some("replace")) => return Ok(without_directives(patch)),
            Some(Some("delete")) => return Ok(Map::new()),
            Some(other) => return Err(unknown_directive(other, patch.get(DIRECTIVE))),
        }

        if let Some(kept) = patch.get(RETAIN_KEYS) {
            let kept = kept.as_array().ok_or_else(|| PatchError::malformed("$retainKeys must be a list"))?;
            let kept: HashSet<&str> = kept.iter().filter_map(Value::as_str).collect();
            let keeps = |name: &str| kept.contains(name);
            if let Some(name) = patch.iter().find_map(|(name, value)| {
                // A field that is set to null is removed and need not be listed.
                (!value.is_null() && !is_directive(name) && !keeps(name)).then_some(name)
            }) {
                let message = format!("$retainKeys must list every field of its patch, but {name} is missing");
                return Err(PatchError::malformed(message));
            }
            original.retain(|name, _| keeps(name));
        }

        for (name, value) in patch {
            if let Some(field) = name.strip_prefix(DELETE_FROM) {
                delete_scalars(&mut original, field, value)?;
            } else if let Some(field) = name.strip_prefix(ORDER) {
                if let (None, Some(Value::Array(current))) = (patch.get(field), original.get(field)) {
                    let sorted = self.apply_element_order(shape, field, current.clone(), (&[], value), current)?;
                    original.insert(field.to_owned(), Value::Array(sorted));
                }
            } else if !matches!(name.as_str(), DIRECTIVE | RETAIN_KEYS) {
                self.merge_field(shape, &mut original, patch, name, value)?;
            }
        }

        Ok(original)
    }

    fn merge_field(
        &self,
        shape: &Shape,
        original: &mut Map<String, Value>,
        patch: &Map<String, Value>,
        name: &str,
        value: &Value,
    ) -> Result<(), PatchError> {
        match value {
            Value::Null => {
                original.remove(name);
            }
            Value::Object(patch) => {
                let strategy = self.field(shape, name).and_then(|field| field.facts.attribute("patch-strategy"));
                let child_shape = self.child(shape, name);

                let merged = match original.remove(name) {
                    Some(Value::Object(_)) if strategy == Some("replace") => without_directives(patch),
                    Some(Value::Object(current)) => self.merge_map(child_shape, current, patch)?,
                    _ if patch.get(DIRECTIVE).and_then(Value::as_str) == Some("delete") => return Ok(()),
                    _ => self.merge_map(child_shape, Map::new(), patch)?,
                };
                original.insert(name.to_owned(), Value::Object(merged));
            }
            Value::Array(items) => {
                let current = match original.remove(name) {
                    Some(Value::Array(list)) => list,
                    _ => Vec::new(),
                };
                let mut merged = self.merge_list(shape, name, current.clone(), items)?;
                if let Some(order) = patch.get(&format!("{ORDER}{name}")) {
                    merged = self.apply_element_order(shape, name, merged, (items, order), &current)?;
                }
                original.insert(name.to_owned(), Value::Array(merged));
            }
            scalar => {
                original.insert(name.to_owned(), scalar.clone());
            }
        }
        Ok(())
    }

    fn merge_list(
        &self,
        shape: &Shape,
        name: &str,
        original: Vec<Value>,
        patch: &[Value],
    ) -> Result<Vec<Value>, PatchError> {
        let rule = self.list_rule(shape, name);
        if !rule.merges {
            let items = patch.iter().filter(|item| item.get(DIRECTIVE).is_none()).map(strip_directives);
            if original.is_empty() {
                return Ok(items.map(|item| without_null_fields(&item)).collect());
            }

            return Ok(items.collect());
        }
        if rule.key.is_empty() && !original.is_empty() {
            return Ok(interleave(union(&original, patch), patch, &original, ""));
        }
        let item_shape = match self.child(shape, name) {
            Shape::List(items) => items,
            _ => &Shape::Any,
        };
        if original.is_empty() && patch.iter().all(|item| item.get(DIRECTIVE).is_none()) {
            return self.new_list(item_shape, patch);
        }

        self.merge_keyed_list(item_shape, rule.key, original, patch)
    }

    /// The items of a new list are not merged with each other. They may share a key, as one port for TCP and UDP does.
    fn new_list(&self, item_shape: &Shape, patch: &[Value]) -> Result<Vec<Value>, PatchError> {
        let new_item = |item: &Value| match item {
            Value::Object(fields) => self.merge_map(item_shape, Map::new(), fields).map(Value::Object),
            other => Ok(other.clone()),
        };

        patch.iter().map(new_item).collect()
    }

    fn merge_keyed_list(
        &self,
        shape: &Shape,
        key: &str,
        mut original: Vec<Value>,
        patch: &[Value],
    ) -> Result<Vec<Value>, PatchError> {
        let is_replace = |item: &&Value| item.get(DIRECTIVE).and_then(Value::as_str) == Some("replace");
        if patch.iter().any(|item| is_replace(&item)) {
            // The remaining patch items replace the list.
            return Ok(patch.iter().filter(|item| !is_replace(item)).map(strip_directives).collect());
        }

        // Deletions are applied before merges.
        let mut merges = Vec::new();
        let mut deleted = HashSet::new();
        for item in patch {
            let Some(map) = item.as_object() else {
                return Err(PatchError::malformed(format!("a list merged by {key} must hold objects only")));
            };
            let Some(id) = map.get(key) else {
                let text = Value::Object(map.clone());
                return Err(PatchError::malformed(format!("map: {text} does not contain declared merge key: {key}")));
            };
            match map.get(DIRECTIVE).map(Value::as_str) {
                None | Some(Some("merge")) => merges.push((id, map)),
                Some(Some("delete")) => {
                    deleted.insert(id);
                }
                Some(other) => return Err(unknown_directive(other, map.get(DIRECTIVE))),
            }
        }
        original.retain(|existing| existing.get(key).is_none_or(|id| !deleted.contains(id)));

        let mut merged = original.clone();
        let mut index: HashMap<&Value, usize> = positions(&original, key);
        let mut merged_before = HashSet::new();
        for (id, map) in &merges {
            let at = *index.entry(*id).or_insert(merged.len());
            if at == merged.len() {
                merged.push(Value::Object(without_directives(map)));
                merged_before.insert(at);
                continue;
            }

            let Some(existing) = merged.get_mut(at) else { continue };
            if !merged_before.insert(at) {
                self.charge_repeat(existing)?;
            }
            let current = if let Value::Object(current) = existing.take() { current } else { Map::new() };
            *existing = Value::Object(self.merge_map(shape, current, map)?);
        }

        let order: Vec<Value> = merges.iter().map(|(id, _)| json!({ key: id })).collect();
        Ok(interleave(merged, &order, &original, key))
    }

    /// A patch may name one item many times, and each merge costs up to the size of that item.
    fn charge_repeat(&self, item: &Value) -> Result<(), PatchError> {
        let left = self.repeat_budget.get();
        let size = size_within(item, left);
        let size = size
            .ok_or_else(|| PatchError::unprocessable("the patch repeats merge keys too often: list each item once"))?;
        self.repeat_budget.set(left - size);
        Ok(())
    }

    /// Applies `$setElementOrder`. Unlisted items keep their relative order and, where possible, their positions.
    fn apply_element_order(
        &self,
        shape: &Shape,
        name: &str,
        merged: Vec<Value>,
        (patch, order): (&[Value], &Value),
        original: &[Value],
    ) -> Result<Vec<Value>, PatchError> {
        let order = order.as_array().ok_or_else(|| PatchError::malformed(format!("{ORDER}{name} must be a list")))?;
        let rule = self.list_rule(shape, name);
        if !rule.merges {
            return Ok(merged);
        }

        let kept: Vec<Value> = patch.iter().filter(|item| item.get(DIRECTIVE).is_none()).cloned().collect();
        if !order.is_empty() && !is_subsequence(&kept, order, rule.key) {
            let patch = Value::from(kept);
            let order = Value::from(order.clone());
            let message =
                format!("the order in the patch's list {name}, {patch}, does not match {ORDER}{name}, {order}");
            return Err(PatchError::malformed(message));
        }

        Ok(interleave(merged, order, original, rule.key))
    }
}

/// Other keys that begin with `$` are data, such as `$schema` in opaque parameters.
fn is_directive(name: &str) -> bool {
    matches!(name, DIRECTIVE | RETAIN_KEYS) || name.starts_with(DELETE_FROM) || name.starts_with(ORDER)
}

fn unknown_directive(directive: Option<&str>, value: Option<&Value>) -> PatchError {
    let text = directive.map_or_else(|| value.unwrap_or(&Value::Null).to_string(), str::to_owned);
    PatchError::malformed(format!("unknown patch type found: {text}"))
}

fn delete_scalars(original: &mut Map<String, Value>, field: &str, values: &Value) -> Result<(), PatchError> {
    let values =
        values.as_array().ok_or_else(|| PatchError::malformed(format!("{DELETE_FROM}{field} must be a list")))?;
    if let Some(Value::Array(list)) = original.get_mut(field) {
        let values: HashSet<&Value> = values.iter().collect();
        list.retain(|existing| !values.contains(existing));
        if list.is_empty() {
            original.remove(field);
        }
    }
    Ok(())
}

fn union(original: &[Value], patch: &[Value]) -> Vec<Value> {
    let mut seen = HashSet::new();
    original.iter().chain(patch).filter(|item| seen.insert(*item)).cloned().collect()
}

/// A value that replaces another, or is a new item of an existing list, keeps its nulls. In a map they decode to zero values.
fn without_directives(map: &Map<String, Value>) -> Map<String, Value> {
    let fields = map.iter().filter(|(name, _)| !is_directive(name));
    fields.map(|(name, value)| (name.clone(), strip_directives(value))).collect()
}

fn strip_directives(value: &Value) -> Value {
    let is_directive_item = |item: &&Value| item.get(DIRECTIVE).is_some();

    match value {
        Value::Object(map) => Value::Object(without_directives(map)),
        Value::Array(items) => items.iter().filter(|item| !is_directive_item(item)).map(strip_directives).collect(),
        other => other.clone(),
    }
}
