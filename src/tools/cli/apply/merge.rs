//! The three-way patch of client-side apply: sets the desired fields, and removes those that were dropped since the
//! last apply.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/apply/patcher.go`.

use raftsman_apimachinery::schema::{FieldRule, PatchStrategy, Shape};
use raftsman_resources::registry;
use serde_json::{Map, Value, json};
use std::collections::{HashMap, HashSet};

/// The same annotation as kubectl's, so that both tools can manage one object.
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The schema of a built-in kind, which defines how its lists merge. `None` for other kinds.
pub fn shape(group: &str, version: &str, kind: &str) -> Option<&'static Shape> {
    registry::by_kind(group, version, kind).map(|strategy| registry::shape(strategy.info()))
}

/// Computes the patch from `last` to `desired`, given the `live` object. With a shape this is a strategic merge patch;
/// without one it is a JSON merge patch, which replaces lists.
pub fn three_way(last: &Value, live: &Value, desired: &Value, shape: Option<&Shape>) -> Value {
    Value::Object(diff_objects(last, live, desired, shape))
}

fn diff_objects(last: &Value, live: &Value, desired: &Value, shape: Option<&Shape>) -> Map<String, Value> {
    let mut patch = Map::new();
    for (name, value) in desired.as_object().into_iter().flatten() {
        let (inner, rule) = field_schema(shape, name);
        let last = &last[name];
        let live = &live[name];

        let patched = match value {
            Value::Object(_) if rule.is_some_and(|rule| rule.strategy == PatchStrategy::RetainKeys) => {
                Value::Object(diff_retain_keys(last, live, value, inner))
            }
            Value::Object(_) => Value::Object(diff_objects(last, live, value, inner)),
            Value::Array(items) => match rule {
                Some(rule) if merges(rule) && rule.merge_key.is_empty() => {
                    let kept: HashSet<&Value> = items.iter().collect();
                    let removed: Vec<&Value> = list_items(last).filter(|item| !kept.contains(item)).collect();
                    if !removed.is_empty() {
                        patch.insert(format!("$deleteFromPrimitiveList/{name}"), json!(removed));
                    }
                    value.clone()
                }
                Some(rule) if merges(rule) => diff_list(last, live, items, rule, inner),
                _ => value.clone(),
            },
            other => other.clone(),
        };

        patch.insert(name.clone(), patched);
    }

    let removed = last.as_object().into_iter().flat_map(Map::keys).filter(|name| desired.get(name).is_none());
    patch.extend(removed.map(|name| (name.clone(), Value::Null)));

    patch
}

/// The `retainKeys` strategy, for unions such as a volume's source or a Deployment's strategy: if anything changes,
/// fields that the manifest does not set are cleared, whoever set them.
fn diff_retain_keys(last: &Value, live: &Value, desired: &Value, shape: Option<&Shape>) -> Map<String, Value> {
    let mut patch = diff_objects(last, live, desired, shape);
    if patch.values().any(Value::is_null) || !contains(live, desired) {
        // `$retainKeys` clears them anyway, and the patch may only contain retained fields.
        patch.retain(|_, value| !value.is_null());
        let kept: Vec<String> = patch.keys().filter(|name| !name.starts_with('$')).cloned().collect();
        patch.insert("$retainKeys".to_owned(), json!(kept));
    }
    patch
}

fn diff_list(last: &Value, live: &Value, desired: &[Value], rule: &FieldRule, shape: Option<&Shape>) -> Value {
    let key = rule.merge_key;
    if list_items(last).chain(desired).any(|item| item[key].is_null()) {
        // Let the server report the missing merge key.
        return json!(desired);
    }
    if repeats_key(desired.iter(), key) || repeats_key(list_items(last), key) {
        return replace_list(last, live, desired, key);
    }

    let shape = match shape {
        Some(Shape::List(items)) => Some(&**items),
        _ => None,
    };
    let last_items = KeyedItems::new(last, key);
    let live_items = KeyedItems::new(live, key);

    let mut patch: Vec<Value> = Vec::new();
    for item in desired {
        let last = last_items.get(&item[key]);
        let live = live_items.get(&item[key]);
        let retains = rule.strategy == PatchStrategy::MergeRetainKeys;
        let merged =
            if retains { diff_retain_keys(last, live, item, shape) } else { diff_objects(last, live, item, shape) };
        patch.push(Value::Object(merged));
    }

    let desired_keys: HashSet<&Value> = desired.iter().map(|item| &item[key]).collect();
    let removed = list_items(last).filter(|item| !desired_keys.contains(&item[key]));
    patch.extend(removed.map(|item| json!({"$patch": "delete", key: item[key]})));
    Value::Array(patch)
}

/// The items of a list by their merge key.
pub(super) struct KeyedItems<'a>(HashMap<&'a Value, &'a Value>);

impl<'a> KeyedItems<'a> {
    pub fn new(list: &'a Value, key: &str) -> Self {
        let mut items = HashMap::new();
        for item in list_items(list) {
            items.entry(&item[key]).or_insert(item);
        }

        Self(items)
    }

    /// The first item with this value of the merge key, or null.
    pub fn get(&self, name: &Value) -> &'a Value {
        self.0.get(name).copied().unwrap_or(&Value::Null)
    }
}

fn repeats_key<'a>(mut items: impl Iterator<Item = &'a Value>, key: &str) -> bool {
    let mut seen = HashSet::new();
    items.any(|item| !seen.insert(&item[key]))
}

/// A patch cannot address items that share a merge key, such as one port for TCP and UDP, so their list is replaced.
/// Items that others have added stay.
fn replace_list(last: &Value, live: &Value, desired: &[Value], key: &str) -> Value {
    let applied_keys: HashSet<&Value> = list_items(last).chain(desired).map(|item| &item[key]).collect();
    let added_by_others = list_items(live).filter(|item| !applied_keys.contains(&item[key]));

    desired.iter().chain(added_by_others).cloned().chain([json!({"$patch": "replace"})]).collect()
}

pub(super) fn list_items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn merges(rule: &FieldRule) -> bool {
    matches!(rule.strategy, PatchStrategy::Merge | PatchStrategy::MergeRetainKeys)
}

/// Whether `live` already has every value in `desired`.
fn contains(live: &Value, desired: &Value) -> bool {
    match desired {
        Value::Object(desired) => desired.iter().all(|(name, value)| contains(&live[name], value)),
        desired => live == desired,
    }
}

/// A field's shape and merge rule.
pub(super) fn field_schema<'a>(
    shape: Option<&'a Shape>,
    name: &str,
) -> (Option<&'a Shape>, Option<&'static FieldRule>) {
    match shape {
        Some(Shape::Map(values)) => (Some(values), None),
        Some(Shape::Struct(index)) => {
            let field = registry::definitions().get(*index).and_then(|all| all.fields.get(name));
            (field.map(|field| &field.shape), field.and_then(|field| field.rule))
        }
        _ => (None, None),
    }
}
