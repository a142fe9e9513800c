//! CEL operators. Integer arithmetic fails on overflow, and numbers of different types compare by value.

use super::associative::{same_items, union};
use super::budget::{Budget, EvalError};
use super::evaluate::{EvalResult, Evaluator, failed, no_such_overload};
use super::library::Opaque;
use super::number;
use super::schema::ListType;
use super::value::{Key, List, Map, Value};
use std::cmp::Ordering;
use std::sync::Arc;

const OVERFLOW: &str = "integer overflow";
const UNSIGNED_OVERFLOW: &str = "unsigned integer overflow";
const TIMESTAMP_OVERFLOW: &str = "timestamp overflow";

fn checked<'a, T>(computed: Option<T>, value: fn(T) -> Value<'a>, error: &'static str) -> EvalResult<'a> {
    computed.map(value).ok_or(EvalError::Failed(error.into()))
}

pub(super) fn add<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [left, right] = arguments else { return no_such_overload() };

    match (left, right) {
        (Value::Int(left), Value::Int(right)) => checked(left.checked_add(*right), Value::Int, OVERFLOW),
        (Value::Uint(left), Value::Uint(right)) => checked(left.checked_add(*right), Value::Uint, UNSIGNED_OVERFLOW),
        (Value::Double(left), Value::Double(right)) => Ok(Value::Double(left + right)),
        (Value::Text(left), Value::Text(right)) => {
            evaluator.budget.spend_bytes(left.len() + right.len())?;
            Ok(Value::text([&**left, &**right].concat()))
        }
        (Value::Bytes(left), Value::Bytes(right)) => {
            evaluator.budget.spend_bytes(left.len() + right.len())?;
            Ok(Value::Bytes([&**left, &**right].concat().into()))
        }
        (Value::List(left), Value::List(right)) => concat_lists(evaluator.budget, left, right),
        (Value::Duration(left), Value::Duration(right)) => checked(left.checked_add(*right), Value::Duration, OVERFLOW),
        (Value::Timestamp(at), Value::Duration(duration)) | (Value::Duration(duration), Value::Timestamp(at)) => {
            checked(at.checked_add_nanos(*duration), Value::Timestamp, TIMESTAMP_OVERFLOW)
        }
        _ => no_such_overload(),
    }
}

fn concat_lists<'a>(budget: &mut Budget, left: &List<'a>, right: &List<'a>) -> EvalResult<'a> {
    // A list item takes several times the memory of ten bytes of text.
    budget.spend((left.len() + right.len()) as u64 / 4)?;

    Ok(match left.list_type() {
        ListType::Atomic => Value::list(left.iter().chain(right.iter()).collect()),
        kind => Value::List(List::Merged(Arc::new(union(budget, left, right, kind)?), left.schema())),
    })
}

pub(super) fn subtract<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [left, right] = arguments else { return no_such_overload() };
    match (left, right) {
        (Value::Int(left), Value::Int(right)) => checked(left.checked_sub(*right), Value::Int, OVERFLOW),
        (Value::Uint(left), Value::Uint(right)) => checked(left.checked_sub(*right), Value::Uint, UNSIGNED_OVERFLOW),
        (Value::Double(left), Value::Double(right)) => Ok(Value::Double(left - right)),
        (Value::Duration(left), Value::Duration(right)) => checked(left.checked_sub(*right), Value::Duration, OVERFLOW),
        (Value::Timestamp(at), Value::Duration(duration)) => checked(
            duration.checked_neg().and_then(|duration| at.checked_add_nanos(duration)),
            Value::Timestamp,
            TIMESTAMP_OVERFLOW,
        ),
        (Value::Timestamp(left), Value::Timestamp(right)) => {
            checked(left.nanos_since(*right), Value::Duration, OVERFLOW)
        }
        _ => no_such_overload(),
    }
}

pub(super) fn multiply<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    match arguments {
        [Value::Int(left), Value::Int(right)] => checked(left.checked_mul(*right), Value::Int, OVERFLOW),
        [Value::Uint(left), Value::Uint(right)] => checked(left.checked_mul(*right), Value::Uint, UNSIGNED_OVERFLOW),
        [Value::Double(left), Value::Double(right)] => Ok(Value::Double(left * right)),
        _ => no_such_overload(),
    }
}

pub(super) fn divide<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    match arguments {
        [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => failed("division by zero"),
        [Value::Int(left), Value::Int(right)] => checked(left.checked_div(*right), Value::Int, OVERFLOW),
        [Value::Uint(left), Value::Uint(right)] => checked(left.checked_div(*right), Value::Uint, UNSIGNED_OVERFLOW),
        [Value::Double(left), Value::Double(right)] => Ok(Value::Double(left / right)),
        _ => no_such_overload(),
    }
}

pub(super) fn modulo<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    match arguments {
        [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => failed("modulus by zero"),
        [Value::Int(left), Value::Int(right)] => checked(left.checked_rem(*right), Value::Int, OVERFLOW),
        [Value::Uint(left), Value::Uint(right)] => checked(left.checked_rem(*right), Value::Uint, UNSIGNED_OVERFLOW),
        _ => no_such_overload(),
    }
}

pub(super) fn negate<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    match arguments {
        [Value::Int(int)] => checked(int.checked_neg(), Value::Int, OVERFLOW),
        [Value::Double(double)] => Ok(Value::Double(-double)),
        _ => no_such_overload(),
    }
}

pub(super) fn equal<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [left, right] = arguments else { return no_such_overload() };
    values_equal(evaluator.budget, left, right).map(Value::Bool)
}

pub(super) fn not_equal<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [left, right] = arguments else { return no_such_overload() };
    values_equal(evaluator.budget, left, right).map(|equal| Value::Bool(!equal))
}

pub(super) fn less<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    ordered(evaluator, arguments, Ordering::is_lt)
}

pub(super) fn less_or_equal<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    ordered(evaluator, arguments, Ordering::is_le)
}

pub(super) fn greater<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    ordered(evaluator, arguments, Ordering::is_gt)
}

pub(super) fn greater_or_equal<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    ordered(evaluator, arguments, Ordering::is_ge)
}

fn ordered<'a>(
    evaluator: &mut Evaluator<'_, 'a>,
    arguments: &[Value<'a>],
    predicate: fn(Ordering) -> bool,
) -> EvalResult<'a> {
    let [left, right] = arguments else { return no_such_overload() };
    compare(evaluator.budget, left, right).map(|order| Value::Bool(predicate(order)))
}

/// `a[b]`
pub(super) fn index<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [value, key] = arguments else { return no_such_overload() };
    match value {
        Value::Optional(None) => Ok(Value::Optional(None)),
        Value::Optional(Some(value)) => Ok(Value::Optional(find(value, key)?.map(Arc::new))),
        _ => match find(value, key)? {
            Some(element) => Ok(element),
            None if matches!(value, Value::List(_)) => failed(format!("index out of bounds: {}", display_key(key))),
            None => failed(format!("no such key: {}", display_key(key))),
        },
    }
}

/// `a[?b]`
pub(super) fn index_optional<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    match arguments {
        [Value::Optional(None), _] => Ok(Value::Optional(None)),
        [Value::Optional(Some(value)), key] => Ok(Value::Optional(find(value, key)?.map(Arc::new))),
        [value, key] => Ok(Value::Optional(find(value, key)?.map(Arc::new))),
        _ => no_such_overload(),
    }
}

fn display_key(key: &Value<'_>) -> String {
    Key::from_value(key).map_or_else(|| key.type_name().to_owned(), |key| key.to_json_key())
}

/// The error for a key that cannot index a list.
pub(super) fn invalid_list_index(key: &Value<'_>) -> EvalError {
    let error = match key {
        Value::Double(double) => format!("unsupported index value {} in list", number::format_general(*double)),
        _ => format!("unsupported index type '{}' in list", key.type_name()),
    };
    EvalError::Failed(error.into())
}

fn find<'a>(value: &Value<'a>, key: &Value<'a>) -> Result<Option<Value<'a>>, EvalError> {
    match (value, Key::from_value(key)) {
        (Value::List(list), Some(Key::Int(at))) => Ok(usize::try_from(at).ok().and_then(|at| list.get(at))),
        (Value::List(list), Some(Key::Uint(at))) => Ok(usize::try_from(at).ok().and_then(|at| list.get(at))),
        (Value::List(_), _) => Err(invalid_list_index(key)),
        (Value::Map(map), Some(key)) => Ok(map.find(&key)),
        // Null and scalars have no keys, so that `oldObject[?'a']` is empty on a create, like `oldObject.?a`.
        _ => Ok(None),
    }
}

/// `a in b`
pub(super) fn is_in<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    match arguments {
        [item, Value::List(list)] => contains(evaluator.budget, list, item).map(Value::Bool),
        [key, Value::Map(map)] => Ok(Value::Bool(Key::from_value(key).is_some_and(|key| map.contains(&key)))),
        _ => no_such_overload(),
    }
}

pub(super) fn contains<'a>(budget: &mut Budget, list: &List<'a>, item: &Value<'a>) -> Result<bool, EvalError> {
    for other in list.iter() {
        if element_equals(budget, &other, item)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Like [`values_equal`], but charges one unit, for comparisons within a loop.
pub(super) fn element_equals<'a>(budget: &mut Budget, left: &Value<'a>, right: &Value<'a>) -> Result<bool, EvalError> {
    budget.spend(1)?;
    values_equal(budget, left, right)
}

/// CEL equality. Values of different types are unequal, except for numbers.
pub(super) fn values_equal<'a>(budget: &mut Budget, left: &Value<'a>, right: &Value<'a>) -> Result<bool, EvalError> {
    Ok(match (left, right) {
        (Value::Null, Value::Null) => true,
        (Value::Bool(left), Value::Bool(right)) => left == right,
        (Value::Text(left), Value::Text(right)) | (Value::Type(left), Value::Type(right)) => {
            budget.spend_bytes(left.len().min(right.len()))?;
            left == right
        }
        (Value::Bytes(left), Value::Bytes(right)) => {
            budget.spend_bytes(left.len().min(right.len()))?;
            left == right
        }
        (Value::Timestamp(left), Value::Timestamp(right)) => left == right,
        (Value::Duration(left), Value::Duration(right)) => left == right,
        (Value::List(left), Value::List(right)) => left.len() == right.len() && equal_lists(budget, left, right)?,
        (Value::Map(left), Value::Map(right)) => left.len() == right.len() && equal_maps(budget, left, right)?,
        (Value::Optional(left), Value::Optional(right)) => match (left, right) {
            (Some(left), Some(right)) => element_equals(budget, left, right)?,
            _ => left.is_none() && right.is_none(),
        },
        (Value::Opaque(left), Value::Opaque(right)) => Opaque::equals(left, right),
        (Value::Constructed(left), Value::Constructed(right)) => {
            let mut equal = left.name == right.name && left.fields.len() == right.fields.len();
            for (name, value) in &left.fields {
                equal =
                    equal && right.fields.get(name).map_or(Ok(false), |other| element_equals(budget, value, other))?;
            }
            equal
        }
        _ => compare_numbers(left, right) == Some(Ordering::Equal),
    })
}

fn equal_lists<'a>(budget: &mut Budget, left: &List<'a>, right: &List<'a>) -> Result<bool, EvalError> {
    budget.spend(1 + left.len() as u64 / 10)?;
    // The left operand's list type decides whether order matters.
    if left.list_type() != ListType::Atomic {
        return same_items(budget, left, right, left.list_type());
    }
    for (left, right) in left.iter().zip(right.iter()) {
        if !values_equal(budget, &left, &right)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn equal_maps<'a>(budget: &mut Budget, left: &Map<'a>, right: &Map<'a>) -> Result<bool, EvalError> {
    budget.spend(1 + left.len() as u64 / 10)?;
    for key in left.keys() {
        match (left.get(&key), right.get(&key)) {
            (Some(left), Some(right)) if values_equal(budget, &left, &right)? => {}
            _ => return Ok(false),
        }
    }
    Ok(true)
}

/// Compares two values of the same type, or two numbers.
pub(super) fn compare<'a>(budget: &mut Budget, left: &Value<'a>, right: &Value<'a>) -> Result<Ordering, EvalError> {
    if let Value::Text(_) | Value::Bytes(_) = left {
        budget.spend_bytes(left.size().min(right.size()))?;
    }
    order(left, right).map_err(|error| EvalError::Failed(error.into()))
}

/// Like [`compare`], without charging the budget.
pub(super) fn order(left: &Value<'_>, right: &Value<'_>) -> Result<Ordering, &'static str> {
    Ok(match (left, right) {
        (Value::Bool(left), Value::Bool(right)) => left.cmp(right),
        (Value::Text(left), Value::Text(right)) => left.cmp(right),
        (Value::Bytes(left), Value::Bytes(right)) => left.cmp(right),
        (Value::Timestamp(left), Value::Timestamp(right)) => left.cmp(right),
        (Value::Duration(left), Value::Duration(right)) => left.cmp(right),
        _ if is_nan(left) || is_nan(right) => return Err("NaN values cannot be ordered"),
        _ => return compare_numbers(left, right).ok_or("no such overload"),
    })
}

fn is_nan(value: &Value<'_>) -> bool {
    matches!(value, Value::Double(double) if double.is_nan())
}

/// Compares two numbers. An integer is converted to a double if the other operand is one.
fn compare_numbers(left: &Value<'_>, right: &Value<'_>) -> Option<Ordering> {
    match (as_integer(left), as_integer(right)) {
        (Some(left), Some(right)) => Some(left.cmp(&right)),
        _ => as_double(left)?.partial_cmp(&as_double(right)?),
    }
}

fn as_integer(value: &Value<'_>) -> Option<i128> {
    match value {
        Value::Int(int) => Some(i128::from(*int)),
        Value::Uint(uint) => Some(i128::from(*uint)),
        _ => None,
    }
}

fn as_double(value: &Value<'_>) -> Option<f64> {
    match value {
        Value::Double(double) => Some(*double),
        _ => as_integer(value).map(|int| int as f64),
    }
}
