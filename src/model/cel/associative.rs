//! Order-independent lists (`x-kubernetes-list-type` `set` and `map`): equality and concatenation.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/apiserver/pkg/cel/common/valuesunstructured.go`
//! - `staging/src/k8s.io/apiserver/pkg/cel/common/maplist.go`

use super::budget::{Budget, EvalError};
use super::operators::{contains, element_equals, values_equal};
use super::schema::ListType;
use super::value::{Key, List, Value};
use std::collections::BTreeMap;

/// A list item's identity: the item itself if it is a scalar, or its key fields.
fn identity<'a>(item: &Value<'a>, kind: ListType<'a>) -> Option<Vec<Option<Key<'a>>>> {
    match (kind, item) {
        (ListType::Map(keys), Value::Map(map)) => {
            let part = |key: &'a String| Key::from_value(&map.get(&Key::Text(key.as_str().into()))?);
            Some(keys.iter().map(part).collect())
        }
        _ => Some(vec![Some(Key::from_value(item)?)]),
    }
}

/// Whether two lists of equal length have the same items, in any order.
pub(super) fn same_items<'a>(
    budget: &mut Budget,
    left: &List<'a>,
    right: &List<'a>,
    kind: ListType<'a>,
) -> Result<bool, EvalError> {
    let by_identity: BTreeMap<_, _> = right.iter().filter_map(|item| Some((identity(&item, kind)?, item))).collect();

    for item in left.iter() {
        let is_present = match identity(&item, kind).and_then(|identity| by_identity.get(&identity)) {
            Some(other) => values_equal(budget, &item, other)?,
            None => contains(budget, right, &item)?,
        };
        if !is_present {
            return Ok(false);
        }
    }

    Ok(true)
}

/// Merges two lists. An item in both keeps its position from the left and takes its value from the right.
pub(super) fn union<'a>(
    budget: &mut Budget,
    left: &List<'a>,
    right: &List<'a>,
    kind: ListType<'a>,
) -> Result<Vec<Value<'a>>, EvalError> {
    let mut items: Vec<Value<'a>> = left.iter().collect();
    let positions = items.iter().enumerate().filter_map(|(at, item)| Some((identity(item, kind)?, at)));
    let mut positions: BTreeMap<_, _> = positions.collect();

    for item in right.iter() {
        let identity = identity(&item, kind);
        let position = identity.as_ref().and_then(|identity| positions.get(identity)).copied();
        if let Some(existing) = position.and_then(|at| items.get_mut(at)) {
            *existing = item;
            continue;
        }

        match identity {
            Some(identity) => {
                positions.insert(identity, items.len());
            }
            // Whole objects can be items of a set, too.
            None if contains_item(budget, &items, &item)? => continue,
            None => {}
        }
        items.push(item);
    }

    Ok(items)
}

fn contains_item<'a>(budget: &mut Budget, items: &[Value<'a>], item: &Value<'a>) -> Result<bool, EvalError> {
    for other in items {
        if element_equals(budget, other, item)? {
            return Ok(true);
        }
    }
    Ok(false)
}
