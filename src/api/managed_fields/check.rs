//! What is wrong with a configuration as it was sent, before it is joined with anything.

use super::fields::shown;
use super::place::{Expected, Items, Keys, Parts, Place};
use crate::bounds::truncated;
use crate::kind::Strategy;
use serde_json::{Map, Value};

/// Most faults that are told.
const TOLD_MOST: usize = 100;

/// Fields that the kind does not have, values of a wrong type, and items of a list that cannot be told from each other;
/// each with its path, in upstream's words.
pub fn check(kind: &dyn Strategy, config: &Value) -> Vec<String> {
    let mut faults = value(Place::root(kind), config);
    faults.truncate(TOLD_MOST);
    faults
}

fn below(step: &str, mut faults: Vec<String>) -> Vec<String> {
    faults.truncate(TOLD_MOST);
    let step = truncated(step);
    for fault in &mut faults {
        // The path ends where the words begin.
        let colon = if fault.starts_with(['.', '[']) { "" } else { ": " };
        *fault = format!("{step}{colon}{}", truncated(fault));
    }
    faults
}

fn value(place: Place<'_>, value: &Value) -> Vec<String> {
    let wrong = |expected: &str| vec![format!("expected {expected}, got {value}")];
    match (place.expected(), value) {
        (_, Value::Null) | (Expected::Anything, _) => Vec::new(),
        (Expected::Map, Value::Object(map)) => fields(place, map),
        (Expected::Map, _) => wrong("map"),
        (Expected::List, Value::Array(list)) => match place.parts(value) {
            Parts::Items(keys) => items(place.item(), keys, list),
            _ => each(list, |at, _| format!("[{at}]"), place.item()),
        },
        (Expected::List, _) => wrong("list"),
        (Expected::Text, Value::String(_))
        | (Expected::Number, Value::Number(_))
        | (Expected::Bool, Value::Bool(_))
        | (Expected::Scalar, Value::String(_) | Value::Number(_) | Value::Bool(_)) => Vec::new(),
        (Expected::Text, _) => wrong("string"),
        (Expected::Number, _) => wrong("numeric (int or float)"),
        (Expected::Bool, _) => wrong("boolean"),
        (Expected::Scalar, _) => wrong("any scalar"),
    }
}

fn fields(place: Place<'_>, map: &Map<String, Value>) -> Vec<String> {
    let mut faults = Vec::new();
    for (name, inner) in map {
        let found = match place.field(name) {
            Some(place) => value(place, inner),
            None => vec!["field not declared in schema".to_owned()],
        };
        faults.extend(below(&format!(".{name}"), found));
    }
    faults
}

fn each(list: &[Value], step: impl Fn(usize, &Value) -> String, place: Place<'_>) -> Vec<String> {
    let found = list.iter().enumerate().map(|(at, item)| (at, item, value(place, item)));
    found
        .filter(|(_, _, faults)| !faults.is_empty())
        .flat_map(|(at, item, faults)| below(&step(at, item), faults))
        .collect()
}

fn items(place: Place<'_>, keys: Keys<'_>, list: &[Value]) -> Vec<String> {
    for (at, item) in list.iter().enumerate() {
        if let Some(fault) = keys.fault(item) {
            return vec![format!("element {at}: {fault}")];
        }
    }
    let known = Items::new(keys, list);
    let again = list.iter().enumerate().filter(|(at, item)| known.find(item) != Some(*at));
    let mut faults: Vec<String> =
        again.map(|(_, item)| format!("duplicate entries for key {}", shown(&keys.step(item)))).collect();
    faults.extend(each(list, |_, item| shown(&keys.step(item)), place));
    faults
}
