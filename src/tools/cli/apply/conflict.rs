//! Conflict detection for `--overwrite=false`: the manifest must not undo changes made by others since the last apply.

use crate::apply::merge::{KeyedItems, LAST_APPLIED, field_schema, list_items, merges};
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::schema::Shape;
use serde_json::{Map, Value};
use std::collections::{BTreeSet, HashSet};

/// Returns the paths of fields whose `live` value matches neither `last` nor `desired`. Fields in neither manifest,
/// such as defaults, are not conflicts.
pub(super) fn conflicts(last: &Value, live: &Value, desired: &Value, shape: Option<&Shape>) -> Vec<String> {
    let mut conflicting_paths = Vec::new();
    check_fields("", [last, live, desired], shape, &mut conflicting_paths);
    conflicting_paths
}

fn check_fields(
    path: &str,
    [last, live, desired]: [&Value; 3],
    shape: Option<&Shape>,
    conflicting_paths: &mut Vec<String>,
) {
    let specified: BTreeSet<&String> =
        [last, desired].into_iter().filter_map(Value::as_object).flat_map(Map::keys).collect();

    for name in specified.into_iter().filter(|name| *name != LAST_APPLIED) {
        let (inner, rule) = field_schema(shape, name);
        let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        let all = [&last[name], &live[name], &desired[name]];

        match rule {
            Some(rule) if merges(rule) && rule.merge_key.is_empty() => {}
            Some(rule) if merges(rule) && all.iter().any(|value| value.is_array()) => {
                let inner = if let Some(Shape::List(items)) = inner { Some(&**items) } else { None };
                check_items(&path, all, rule.merge_key, inner, conflicting_paths);
            }
            _ => check_value(&path, all, inner, conflicting_paths),
        }
    }
}

/// Checks list items that are identified by a merge key.
fn check_items(path: &str, all: [&Value; 3], key: &str, shape: Option<&Shape>, conflicting_paths: &mut Vec<String>) {
    let [last, _, desired] = all;
    let lists = all.map(|list| KeyedItems::new(list, key));

    let mut seen = HashSet::new();
    let names = list_items(last).chain(list_items(desired)).map(|item| &item[key]);
    for name in names.filter(|name| seen.insert(*name)) {
        let [last, live, desired] = lists.each_ref().map(|items| items.get(name));
        let name = name.as_str().map_or_else(|| name.to_string(), str::to_owned);
        check_value(&format!("{path}[{key}={name}]"), [last, live, desired], shape, conflicting_paths);
    }
}

fn check_value(path: &str, all: [&Value; 3], shape: Option<&Shape>, conflicting_paths: &mut Vec<String>) {
    let [last, live, desired] = all;
    if last.is_null() && desired.is_null() {
        return;
    }

    if all.iter().all(|value| value.is_object() || value.is_null()) {
        return check_fields(path, all, shape, conflicting_paths);
    }

    // The server canonicalizes quantities: 1000m becomes 1.
    let same = |specified: &Value| {
        shape == Some(&Shape::Quantity) && quantity(live).is_some() && quantity(live) == quantity(specified)
    };
    if ![last, desired].into_iter().any(|specified| contains(live, specified) || same(specified)) {
        conflicting_paths.push(path.to_owned());
    }
}

fn quantity(value: &Value) -> Option<Quantity> {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned).parse().ok()
}

/// Whether `live` contains everything in `specified`; the server may have added fields.
fn contains(live: &Value, specified: &Value) -> bool {
    match (live, specified) {
        (_, Value::Object(fields)) => fields.iter().all(|(name, value)| contains(&live[name], value)),
        (Value::Array(live), Value::Array(specified)) => {
            live.len() == specified.len()
                && live.iter().zip(specified).all(|(live, specified)| contains(live, specified))
        }
        _ => live == specified,
    }
}
