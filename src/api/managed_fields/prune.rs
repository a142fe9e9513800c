//! What a manager applied before and applies no more leaves the object, unless somebody else owns it.

use super::fields::Below;
use super::place::{Keys, Parts, Place};
use serde_json::Value;

/// What happens to a map or list in which no manager owns anything any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unowned {
    /// It is removed with all its content.
    Remove,
    /// Only the applier's own fields are removed from it: the rest may be owned under the paths of another API version.
    KeepContent,
}

/// Removes from `value` what is in `last`, its manager's fields so far, and not in `owned`, those of all managers from now
/// on. A list or map that becomes empty is null.
///
/// An item goes as a whole, also when others own fields of it: the item itself is only its own manager's.
pub(super) fn prune(place: Place<'_>, value: &mut Value, last: Below<'_>, owned: Option<Below<'_>>, unowned: Unowned) {
    let emptied = match (place.parts(value), &mut *value) {
        (Parts::Fields, Value::Object(map)) => {
            // A field that the type names is there for whoever owns something below it.
            let named = place.is_struct();
            for (step, last) in last.steps() {
                let owned = owned.and_then(|owned| owned.below(step));
                let Some(name) = step.strip_prefix("f:").filter(|name| map.contains_key(*name)) else {
                    continue;
                };
                let mut remove = (named || last.itself()) && !owned.is_some_and(|owned| named || owned.itself());
                if let (Some(value), Some(place)) = (map.get_mut(name), place.field(name))
                    && (!remove || unowned == Unowned::KeepContent && !matches!(place.parts(value), Parts::Whole))
                {
                    prune(place, value, last, owned, unowned);
                    remove &= value.is_null();
                }
                if remove {
                    map.remove(name);
                }
            }
            map.is_empty()
        }
        (Parts::Items(keys), Value::Array(items)) => {
            items.retain_mut(|item| stays(place.item(), keys, item, last, owned, unowned));
            items.is_empty()
        }
        _ => false,
    };
    if emptied {
        *value = Value::Null;
    }
}

fn stays(
    place: Place<'_>,
    keys: Keys<'_>,
    item: &mut Value,
    last: Below<'_>,
    owned: Option<Below<'_>>,
    unowned: Unowned,
) -> bool {
    let step = keys.step(item);
    let Some(last) = last.below(&step) else {
        return true;
    };
    let owned = owned.and_then(|owned| owned.below(&step));
    if last.itself() && !owned.is_some_and(Below::itself) {
        return false;
    }
    prune(place, item, last, owned, unowned);
    true
}
