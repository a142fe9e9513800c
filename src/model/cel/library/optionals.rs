//! The optional value library.

use super::Declaration;
use crate::evaluate::{EvalResult, Evaluator, failed, no_such_overload};
use crate::value::Value;
use std::sync::Arc;

pub(super) const DECLARATIONS: &[Declaration] = &[
    (&["optional.of(A) optional(A)"], of),
    (&["optional.ofNonZeroValue(A) optional(A)"], of_non_zero),
    (&["optional.none() optional(A)"], none),
    (&["optional(A).hasValue() bool"], has_value),
    (&["optional(A).value() A"], value),
    (&["optional(A).or(optional(A)) optional(A)"], or),
    (&["optional(A).orValue(A) A"], or_value),
    (&["list(A).first() optional(A)"], first),
    (&["list(A).last() optional(A)"], last),
    (&["optional.unwrap(list(optional(A))) list(A)", "list(optional(A)).unwrapOpt() list(A)"], unwrap),
];

fn of<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [value] = arguments else { return no_such_overload() };
    Ok(Value::some(value.clone()))
}

fn of_non_zero<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [value] = arguments else { return no_such_overload() };
    Ok(if value.is_zero() { Value::Optional(None) } else { Value::some(value.clone()) })
}

fn none<'a>(_: &mut Evaluator<'_, 'a>, _: &[Value<'a>]) -> EvalResult<'a> {
    Ok(Value::Optional(None))
}

fn has_value<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Optional(value)] = arguments else { return no_such_overload() };
    Ok(Value::Bool(value.is_some()))
}

fn value<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    match arguments {
        [Value::Optional(Some(value))] => Ok(Value::clone(value)),
        [Value::Optional(None)] => failed("optional.none() dereference"),
        _ => no_such_overload(),
    }
}

fn or<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    match arguments {
        [Value::Optional(None), other] => Ok(other.clone()),
        [value @ Value::Optional(_), _] => Ok(value.clone()),
        _ => no_such_overload(),
    }
}

fn or_value<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    match arguments {
        [Value::Optional(Some(value)), _] => Ok(Value::clone(value)),
        [Value::Optional(None), other] => Ok(other.clone()),
        _ => no_such_overload(),
    }
}

fn first<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::List(list)] = arguments else { return no_such_overload() };
    Ok(Value::Optional(list.get(0).map(Arc::new)))
}

fn last<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::List(list)] = arguments else { return no_such_overload() };
    Ok(Value::Optional(list.len().checked_sub(1).and_then(|at| list.get(at)).map(Arc::new)))
}

fn unwrap<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::List(list)] = arguments else { return no_such_overload() };
    evaluator.budget.spend(list.len() as u64)?;
    let value = |item| match item {
        Value::Optional(value) => value.map(|value| Value::clone(&value)),
        other => Some(other),
    };
    Ok(Value::list(list.iter().filter_map(value).collect()))
}
