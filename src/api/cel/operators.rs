//! What the operators do. Whole numbers never wrap, and numbers of different types compare by what they amount to.

use super::associative::{same_items, union};
use super::budget::{Budget, Fault};
use super::evaluate::{Outcome, Work, failed, overload};
use super::library::Foreign;
use super::number;
use super::schema::Items;
use super::value::{Key, List, Map, Value};
use std::cmp::Ordering;
use std::sync::Arc;

const OVERFLOW: &str = "integer overflow";
const UNSIGNED: &str = "unsigned integer overflow";
const TIMESTAMP: &str = "timestamp overflow";

fn checked<'a, T>(found: Option<T>, value: fn(T) -> Value<'a>, wrong: &'static str) -> Outcome<'a> {
    found.map(value).ok_or(Fault::Failed(wrong.into()))
}

pub(super) fn add<'a>(work: &mut Work<'_, 'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let [left, right] = arguments else { return overload() };
    match (left, right) {
        (Value::Int(left), Value::Int(right)) => checked(left.checked_add(*right), Value::Int, OVERFLOW),
        (Value::Uint(left), Value::Uint(right)) => checked(left.checked_add(*right), Value::Uint, UNSIGNED),
        (Value::Double(left), Value::Double(right)) => Ok(Value::Double(left + right)),
        (Value::Text(left), Value::Text(right)) => {
            work.budget.traverse(left.len() + right.len())?;
            Ok(Value::text([&**left, &**right].concat()))
        }
        (Value::Bytes(left), Value::Bytes(right)) => {
            work.budget.traverse(left.len() + right.len())?;
            Ok(Value::Bytes([&**left, &**right].concat().into()))
        }
        (Value::List(left), Value::List(right)) => join(work.budget, left, right),
        (Value::Duration(left), Value::Duration(right)) => checked(left.checked_add(*right), Value::Duration, OVERFLOW),
        (Value::Timestamp(at), Value::Duration(by)) | (Value::Duration(by), Value::Timestamp(at)) => {
            checked(at.after(*by), Value::Timestamp, TIMESTAMP)
        }
        _ => overload(),
    }
}

fn join<'a>(budget: &mut Budget, left: &List<'a>, right: &List<'a>) -> Outcome<'a> {
    // An item takes several times the memory of ten bytes of text.
    budget.spend((left.len() + right.len()) as u64 / 4)?;
    let items = match left.items() {
        Items::Atomic => left.iter().chain(right.iter()).collect(),
        kind => union(budget, left, right, kind)?,
    };
    Ok(Value::list(items))
}

pub(super) fn subtract<'a>(_: &mut Work<'_, 'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let [left, right] = arguments else { return overload() };
    match (left, right) {
        (Value::Int(left), Value::Int(right)) => checked(left.checked_sub(*right), Value::Int, OVERFLOW),
        (Value::Uint(left), Value::Uint(right)) => checked(left.checked_sub(*right), Value::Uint, UNSIGNED),
        (Value::Double(left), Value::Double(right)) => Ok(Value::Double(left - right)),
        (Value::Duration(left), Value::Duration(right)) => checked(left.checked_sub(*right), Value::Duration, OVERFLOW),
        (Value::Timestamp(at), Value::Duration(by)) => {
            checked(by.checked_neg().and_then(|by| at.after(by)), Value::Timestamp, TIMESTAMP)
        }
        (Value::Timestamp(left), Value::Timestamp(right)) => checked(left.since(*right), Value::Duration, OVERFLOW),
        _ => overload(),
    }
}

pub(super) fn multiply<'a>(_: &mut Work<'_, 'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    match arguments {
        [Value::Int(left), Value::Int(right)] => checked(left.checked_mul(*right), Value::Int, OVERFLOW),
        [Value::Uint(left), Value::Uint(right)] => checked(left.checked_mul(*right), Value::Uint, UNSIGNED),
        [Value::Double(left), Value::Double(right)] => Ok(Value::Double(left * right)),
        _ => overload(),
    }
}

pub(super) fn divide<'a>(_: &mut Work<'_, 'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    match arguments {
        [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => failed("division by zero"),
        [Value::Int(left), Value::Int(right)] => checked(left.checked_div(*right), Value::Int, OVERFLOW),
        [Value::Uint(left), Value::Uint(right)] => checked(left.checked_div(*right), Value::Uint, UNSIGNED),
        [Value::Double(left), Value::Double(right)] => Ok(Value::Double(left / right)),
        _ => overload(),
    }
}

pub(super) fn modulo<'a>(_: &mut Work<'_, 'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    match arguments {
        [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => failed("modulus by zero"),
        [Value::Int(left), Value::Int(right)] => checked(left.checked_rem(*right), Value::Int, OVERFLOW),
        [Value::Uint(left), Value::Uint(right)] => checked(left.checked_rem(*right), Value::Uint, UNSIGNED),
        _ => overload(),
    }
}

pub(super) fn negate<'a>(_: &mut Work<'_, 'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    match arguments {
        [Value::Int(int)] => checked(int.checked_neg(), Value::Int, OVERFLOW),
        [Value::Double(double)] => Ok(Value::Double(-double)),
        _ => overload(),
    }
}

pub(super) fn equal<'a>(work: &mut Work<'_, 'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let [left, right] = arguments else { return overload() };
    same(work.budget, left, right).map(Value::Bool)
}

pub(super) fn unequal<'a>(work: &mut Work<'_, 'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let [left, right] = arguments else { return overload() };
    same(work.budget, left, right).map(|same| Value::Bool(!same))
}

pub(super) fn less<'a>(work: &mut Work<'_, 'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    ordered(work, arguments, Ordering::is_lt)
}

pub(super) fn less_or_equal<'a>(work: &mut Work<'_, 'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    ordered(work, arguments, Ordering::is_le)
}

pub(super) fn greater<'a>(work: &mut Work<'_, 'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    ordered(work, arguments, Ordering::is_gt)
}

pub(super) fn greater_or_equal<'a>(work: &mut Work<'_, 'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    ordered(work, arguments, Ordering::is_ge)
}

fn ordered<'a>(work: &mut Work<'_, 'a>, arguments: &[Value<'a>], holds: fn(Ordering) -> bool) -> Outcome<'a> {
    let [left, right] = arguments else { return overload() };
    compare(work.budget, left, right).map(|order| Value::Bool(holds(order)))
}

/// `a[b]`
pub(super) fn index<'a>(_: &mut Work<'_, 'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let [value, key] = arguments else { return overload() };
    match value {
        Value::Optional(None) => Ok(Value::Optional(None)),
        Value::Optional(Some(value)) => Ok(Value::Optional(find(value, key)?.map(Arc::new))),
        _ => match find(value, key)? {
            Some(found) => Ok(found),
            None if matches!(value, Value::List(_)) => failed(format!("index out of bounds: {}", shown(key))),
            None => failed(format!("no such key: {}", shown(key))),
        },
    }
}

/// `a[?b]`
pub(super) fn index_optional<'a>(_: &mut Work<'_, 'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    match arguments {
        [Value::Optional(None), _] => Ok(Value::Optional(None)),
        [Value::Optional(Some(value)), key] => Ok(Value::Optional(find(value, key)?.map(Arc::new))),
        [value, key] => Ok(Value::Optional(find(value, key)?.map(Arc::new))),
        _ => overload(),
    }
}

fn shown(key: &Value<'_>) -> String {
    Key::of(key).map_or_else(|| key.type_name().to_owned(), |key| key.show())
}

/// The complaint about a key that is no place in a list.
pub(super) fn no_index(key: &Value<'_>) -> Fault {
    let wrong = match key {
        Value::Double(double) => format!("unsupported index value {} in list", number::general(*double)),
        _ => format!("unsupported index type '{}' in list", key.type_name()),
    };
    Fault::Failed(wrong.into())
}

fn find<'a>(value: &Value<'a>, key: &Value<'a>) -> Result<Option<Value<'a>>, Fault> {
    match (value, Key::of(key)) {
        (Value::List(list), Some(Key::Int(at))) => Ok(usize::try_from(at).ok().and_then(|at| list.get(at))),
        (Value::List(list), Some(Key::Uint(at))) => Ok(usize::try_from(at).ok().and_then(|at| list.get(at))),
        (Value::List(_), _) => Err(no_index(key)),
        (Value::Map(map), Some(key)) => Ok(map.get(&key)),
        (Value::Map(_), None) => Ok(None),
        _ => Err(Fault::Failed("no such overload".into())),
    }
}

/// `a in b`
pub(super) fn is_in<'a>(work: &mut Work<'_, 'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    match arguments {
        [item, Value::List(list)] => contains(work.budget, list, item).map(Value::Bool),
        [key, Value::Map(map)] => Ok(Value::Bool(Key::of(key).is_some_and(|key| map.contains(&key)))),
        _ => overload(),
    }
}

pub(super) fn contains<'a>(budget: &mut Budget, list: &List<'a>, item: &Value<'a>) -> Result<bool, Fault> {
    for other in list.iter() {
        if equals(budget, &other, item)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether two values are the same, as one of many that are compared.
pub(super) fn equals<'a>(budget: &mut Budget, left: &Value<'a>, right: &Value<'a>) -> Result<bool, Fault> {
    budget.spend(1)?;
    same(budget, left, right)
}

/// Whether two values are the same. Values of different types are not, except for numbers.
pub(super) fn same<'a>(budget: &mut Budget, left: &Value<'a>, right: &Value<'a>) -> Result<bool, Fault> {
    Ok(match (left, right) {
        (Value::Null, Value::Null) => true,
        (Value::Bool(left), Value::Bool(right)) => left == right,
        (Value::Text(left), Value::Text(right)) | (Value::Type(left), Value::Type(right)) => {
            budget.traverse(left.len().min(right.len()))?;
            left == right
        }
        (Value::Bytes(left), Value::Bytes(right)) => {
            budget.traverse(left.len().min(right.len()))?;
            left == right
        }
        (Value::Timestamp(left), Value::Timestamp(right)) => left == right,
        (Value::Duration(left), Value::Duration(right)) => left == right,
        (Value::List(left), Value::List(right)) => left.len() == right.len() && equal_lists(budget, left, right)?,
        (Value::Map(left), Value::Map(right)) => left.len() == right.len() && equal_maps(budget, left, right)?,
        (Value::Optional(left), Value::Optional(right)) => match (left, right) {
            (Some(left), Some(right)) => equals(budget, left, right)?,
            _ => left.is_none() && right.is_none(),
        },
        (Value::Foreign(left), Value::Foreign(right)) => Foreign::same(left, right),
        (Value::Constructed(left), Value::Constructed(right)) => {
            let mut same = left.name == right.name && left.fields.len() == right.fields.len();
            for (name, value) in &left.fields {
                same = same && right.fields.get(name).map_or(Ok(false), |other| equals(budget, value, other))?;
            }
            same
        }
        _ => numbers(left, right) == Some(Ordering::Equal),
    })
}

fn equal_lists<'a>(budget: &mut Budget, left: &List<'a>, right: &List<'a>) -> Result<bool, Fault> {
    budget.spend(1 + left.len() as u64 / 10)?;
    // What the order says is for the left one to tell.
    if left.items() != Items::Atomic {
        return same_items(budget, left, right, left.items());
    }
    for (left, right) in left.iter().zip(right.iter()) {
        if !same(budget, &left, &right)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn equal_maps<'a>(budget: &mut Budget, left: &Map<'a>, right: &Map<'a>) -> Result<bool, Fault> {
    budget.spend(1 + left.len() as u64 / 10)?;
    for key in left.keys() {
        match (left.get(&key), right.get(&key)) {
            (Some(left), Some(right)) if same(budget, &left, &right)? => {}
            _ => return Ok(false),
        }
    }
    Ok(true)
}

/// The order of two values of one type, or of two numbers.
pub(super) fn compare<'a>(budget: &mut Budget, left: &Value<'a>, right: &Value<'a>) -> Result<Ordering, Fault> {
    if let Value::Text(_) | Value::Bytes(_) = left {
        budget.traverse(left.size().min(right.size()))?;
    }
    order(left, right).map_err(|wrong| Fault::Failed(wrong.into()))
}

/// The order, whatever it costs.
pub(super) fn order(left: &Value<'_>, right: &Value<'_>) -> Result<Ordering, &'static str> {
    Ok(match (left, right) {
        (Value::Bool(left), Value::Bool(right)) => left.cmp(right),
        (Value::Text(left), Value::Text(right)) => left.cmp(right),
        (Value::Bytes(left), Value::Bytes(right)) => left.cmp(right),
        (Value::Timestamp(left), Value::Timestamp(right)) => left.cmp(right),
        (Value::Duration(left), Value::Duration(right)) => left.cmp(right),
        _ if is_nan(left) || is_nan(right) => return Err("NaN values cannot be ordered"),
        _ => return numbers(left, right).ok_or("no such overload"),
    })
}

fn is_nan(value: &Value<'_>) -> bool {
    matches!(value, Value::Double(double) if double.is_nan())
}

/// The order of two numbers. Beside a fraction, a whole number is one, too.
fn numbers(left: &Value<'_>, right: &Value<'_>) -> Option<Ordering> {
    match (whole(left), whole(right)) {
        (Some(left), Some(right)) => Some(left.cmp(&right)),
        _ => fraction(left)?.partial_cmp(&fraction(right)?),
    }
}

fn whole(value: &Value<'_>) -> Option<i128> {
    match value {
        Value::Int(int) => Some(i128::from(*int)),
        Value::Uint(uint) => Some(i128::from(*uint)),
        _ => None,
    }
}

fn fraction(value: &Value<'_>) -> Option<f64> {
    match value {
        Value::Double(double) => Some(*double),
        _ => whole(value).map(|whole| whole as f64),
    }
}
