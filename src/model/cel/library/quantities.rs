//! The quantity library: `quantity('1.5Gi')`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/cel/library/quantity.go`.

use super::{Declaration, Opaque};
use crate::evaluate::{EvalResult, Evaluator, failed, no_such_overload};
use crate::value::Value;
use raftsman_apimachinery::quantity::Quantity;
use std::sync::Arc;

pub(super) const DECLARATIONS: &[Declaration] = &[
    (&["quantity(string) Quantity"], quantity),
    (&["isQuantity(string) bool"], is_quantity),
    (&["Quantity.isInteger() bool"], is_integer),
    (&["Quantity.asInteger() int"], as_integer),
    (&["Quantity.asApproximateFloat() double"], as_approximate_float),
    (&["sign(Quantity) int", "Quantity.sign() int"], sign),
    (&["Quantity.add(Quantity) Quantity", "Quantity.add(int) Quantity"], add),
    (&["Quantity.sub(Quantity) Quantity", "Quantity.sub(int) Quantity"], sub),
    (&["Quantity.isLessThan(Quantity) bool"], is_less_than),
    (&["Quantity.isGreaterThan(Quantity) bool"], is_greater_than),
    (&["Quantity.compareTo(Quantity) int"], compare_to),
];

fn quantity_value<'a>(quantity: Quantity) -> EvalResult<'a> {
    Ok(Value::Opaque(Opaque::Quantity(Arc::new(quantity))))
}

fn quantity<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(text)] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(text.len())?;
    let starts_with_number =
        text.trim_start_matches(['+', '-']).starts_with(|first: char| first.is_ascii_digit() || first == '.');
    match text.parse::<Quantity>() {
        Ok(quantity) => quantity_value(quantity),
        Err(_) if starts_with_number => failed("unable to parse quantity's suffix"),
        Err(error) => failed(error.to_string()),
    }
}

fn is_quantity<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(text)] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(text.len())?;
    Ok(Value::Bool(text.parse::<Quantity>().is_ok()))
}

/// A quantity at the cap may have been clamped, so it does not count as an integer.
fn exact_integer(quantity: Quantity) -> Option<i64> {
    let units = quantity.value();
    (Quantity::from_units(units) == quantity && units.unsigned_abs() < i64::MAX as u64).then_some(units)
}

fn is_integer<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Quantity(quantity))] = arguments else { return no_such_overload() };
    Ok(Value::Bool(exact_integer(**quantity).is_some()))
}

fn as_integer<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Quantity(quantity))] = arguments else { return no_such_overload() };
    exact_integer(**quantity).map_or_else(|| failed("cannot convert value to integer"), |units| Ok(Value::Int(units)))
}

fn as_approximate_float<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Quantity(quantity))] = arguments else { return no_such_overload() };
    Ok(Value::Double(quantity.as_approximate_f64()))
}

fn sign<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Quantity(quantity))] = arguments else { return no_such_overload() };
    Ok(Value::Int((**quantity).cmp(&Quantity::default()) as i64))
}

/// Two quantities. The second may be given as an integer.
fn operands(arguments: &[Value<'_>]) -> Option<(Quantity, Quantity)> {
    match arguments {
        [Value::Opaque(Opaque::Quantity(left)), Value::Opaque(Opaque::Quantity(right))] => Some((**left, **right)),
        [Value::Opaque(Opaque::Quantity(left)), Value::Int(units)] => Some((**left, Quantity::from_units(*units))),
        _ => None,
    }
}

fn add<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    operands(arguments).map_or_else(no_such_overload, |(left, right)| quantity_value(left + right))
}

fn sub<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    operands(arguments).map_or_else(no_such_overload, |(left, right)| quantity_value(left - right))
}

fn is_less_than<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    operands(arguments).map_or_else(no_such_overload, |(left, right)| Ok(Value::Bool(left < right)))
}

fn is_greater_than<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    operands(arguments).map_or_else(no_such_overload, |(left, right)| Ok(Value::Bool(left > right)))
}

fn compare_to<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    operands(arguments).map_or_else(no_such_overload, |(left, right)| Ok(Value::Int(left.cmp(&right) as i64)))
}
