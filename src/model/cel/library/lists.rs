//! The list and set libraries.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/cel/library/lists.go`.

use super::Declaration;
use crate::budget::EvalError;
use crate::evaluate::{EvalResult, Evaluator, failed, no_such_overload, sort};
use crate::operators::{self, compare, element_equals, values_equal};
use crate::value::{List, Value};
use std::cmp::Ordering;

/// One signature per orderable element type, whose result is built from that type.
macro_rules! for_orderable_types {
    ($call:literal, $before:literal, $behind:literal) => {
        &[
            concat!("list(int).", $call, $before, "int", $behind),
            concat!("list(uint).", $call, $before, "uint", $behind),
            concat!("list(double).", $call, $before, "double", $behind),
            concat!("list(bool).", $call, $before, "bool", $behind),
            concat!("list(duration).", $call, $before, "duration", $behind),
            concat!("list(timestamp).", $call, $before, "timestamp", $behind),
            concat!("list(string).", $call, $before, "string", $behind),
            concat!("list(bytes).", $call, $before, "bytes", $behind),
        ]
    };
}

pub(super) const DECLARATIONS: &[Declaration] = &[
    (
        &[
            "list(int).isSorted() bool",
            "list(uint).isSorted() bool",
            "list(double).isSorted() bool",
            "list(bool).isSorted() bool",
            "list(duration).isSorted() bool",
            "list(timestamp).isSorted() bool",
            "list(string).isSorted() bool",
            "list(bytes).isSorted() bool",
        ],
        is_sorted,
    ),
    (
        &["list(int).sum() int", "list(uint).sum() uint", "list(double).sum() double", "list(duration).sum() duration"],
        sum,
    ),
    (for_orderable_types!("min", "() ", ""), min),
    (for_orderable_types!("max", "() ", ""), max),
    (&["list(A).indexOf(A) int"], index_of),
    (&["list(A).lastIndexOf(A) int"], last_index_of),
    (&["list(A).slice(int, int) list(A)"], slice),
    (&["list(list(A)).flatten() list(A)", "list(dyn).flatten(int) list(dyn)"], flatten),
    (for_orderable_types!("sort", "() list(", ")"), sorted),
    (&["list(A).distinct() list(A)"], distinct),
    (&["list(A).reverse() list(A)"], reverse),
    (&["lists.range(int) list(int)"], range),
    (&["sets.contains(list(A), list(A)) bool"], contains),
    (&["sets.equivalent(list(A), list(A)) bool"], equivalent),
    (&["sets.intersects(list(A), list(A)) bool"], intersects),
];

fn is_sorted<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::List(list)] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(list.len())?;

    let mut last: Option<Value<'a>> = None;
    for item in list.iter() {
        if let Some(last) = &last
            && compare(evaluator.budget, last, &item)?.is_gt()
        {
            return Ok(Value::Bool(false));
        }
        last = Some(item);
    }

    Ok(Value::Bool(true))
}

fn sum<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::List(list)] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(list.len())?;
    let mut items = list.iter();
    let Some(mut total) = items.next() else { return Ok(Value::Int(0)) };
    if !matches!(total, Value::Int(_) | Value::Uint(_) | Value::Double(_) | Value::Duration(_)) {
        return no_such_overload();
    }
    for item in items {
        total = operators::add(evaluator, &[total, item])?;
    }
    Ok(total)
}

/// The minimum or maximum item.
fn extreme<'a>(
    evaluator: &mut Evaluator<'_, 'a>,
    arguments: &[Value<'a>],
    direction: Ordering,
    name: &str,
) -> EvalResult<'a> {
    let [Value::List(list)] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(list.len())?;

    let mut best_so_far: Option<Value<'a>> = None;
    for item in list.iter() {
        match &best_so_far {
            Some(best) if compare(evaluator.budget, &item, best)? != direction => {}
            _ => best_so_far = Some(item),
        }
    }

    best_so_far.map_or_else(|| failed(format!("{name} called on empty list")), Ok)
}

fn min<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    extreme(evaluator, arguments, Ordering::Less, "min")
}

fn max<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    extreme(evaluator, arguments, Ordering::Greater, "max")
}

fn index_of<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::List(list), item] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(list.len())?;
    first_position(evaluator, item, list.iter().enumerate())
}

fn last_index_of<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::List(list), item] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(list.len())?;
    first_position(evaluator, item, (0..list.len()).rev().filter_map(|at| Some((at, list.get(at)?))))
}

fn first_position<'a>(
    evaluator: &mut Evaluator<'_, 'a>,
    item: &Value<'a>,
    items: impl Iterator<Item = (usize, Value<'a>)>,
) -> EvalResult<'a> {
    for (at, other) in items {
        if values_equal(evaluator.budget, &other, item)? {
            return Ok(Value::Int(at as i64));
        }
    }
    Ok(Value::Int(-1))
}

fn slice<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::List(list), Value::Int(from), Value::Int(to)] = arguments else { return no_such_overload() };

    let fail = |reason: String| failed(format!("cannot slice({from}, {to}), {reason}"));
    let (Ok(start), Ok(end)) = (usize::try_from(*from), usize::try_from(*to)) else {
        return fail("negative indexes not supported".to_owned());
    };
    if start > end {
        return fail("start index must be less than or equal to end index".to_owned());
    }
    if end > list.len() {
        return fail(format!("list is length {}", list.len()));
    }

    evaluator.budget.spend((end - start) as u64)?;
    Ok(Value::list((start..end).filter_map(|at| list.get(at)).collect()))
}

fn flatten<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::List(list), rest @ ..] = arguments else { return no_such_overload() };
    let levels = if let [Value::Int(levels)] = rest { *levels } else { 1 };
    if levels < 0 {
        return failed("level must be non-negative");
    }
    let mut out = Vec::new();
    flatten_into(evaluator, list, levels, &mut out)?;
    Ok(Value::list(out))
}

fn flatten_into<'a>(
    evaluator: &mut Evaluator<'_, 'a>,
    list: &List<'a>,
    levels: i64,
    out: &mut Vec<Value<'a>>,
) -> Result<(), EvalError> {
    for item in list.iter() {
        evaluator.budget.spend(1)?;
        match &item {
            Value::List(inner) if levels > 0 => flatten_into(evaluator, inner, levels - 1, out)?,
            _ => out.push(item),
        }
    }
    Ok(())
}

fn sorted<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::List(list)] = arguments else { return no_such_overload() };
    evaluator.budget.spend(list.len() as u64)?;
    sort(evaluator.budget, list.iter().map(|item| (item.clone(), item)).collect())
}

fn distinct<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::List(list)] = arguments else { return no_such_overload() };
    let mut out: Vec<Value<'a>> = Vec::new();
    'items: for item in list.iter() {
        for other in &out {
            if element_equals(evaluator.budget, other, &item)? {
                continue 'items;
            }
        }
        out.push(item);
    }
    Ok(Value::list(out))
}

fn reverse<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::List(list)] = arguments else { return no_such_overload() };
    evaluator.budget.spend(list.len() as u64)?;
    Ok(Value::list(list.iter().rev().collect()))
}

fn range<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Int(end)] = arguments else { return no_such_overload() };
    evaluator.budget.spend(u64::try_from(*end).unwrap_or(0))?;
    Ok(Value::list((0..*end).map(Value::Int).collect()))
}

/// Whether every one of `items` is in `list`.
fn contains_all<'a>(evaluator: &mut Evaluator<'_, 'a>, list: &List<'a>, items: &List<'a>) -> Result<bool, EvalError> {
    for item in items.iter() {
        if !operators::contains(evaluator.budget, list, &item)? {
            return Ok(false);
        }
    }

    Ok(true)
}

/// Whether at least one of `items` is in `list`.
fn contains_any<'a>(evaluator: &mut Evaluator<'_, 'a>, list: &List<'a>, items: &List<'a>) -> Result<bool, EvalError> {
    for item in items.iter() {
        if operators::contains(evaluator.budget, list, &item)? {
            return Ok(true);
        }
    }

    Ok(false)
}

fn contains<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::List(list), Value::List(items)] = arguments else { return no_such_overload() };
    Ok(Value::Bool(contains_all(evaluator, list, items)?))
}

fn equivalent<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::List(list), Value::List(items)] = arguments else { return no_such_overload() };
    Ok(Value::Bool(contains_all(evaluator, list, items)? && contains_all(evaluator, items, list)?))
}

fn intersects<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::List(list), Value::List(items)] = arguments else { return no_such_overload() };
    Ok(Value::Bool(contains_any(evaluator, list, items)?))
}
