//! The regex library.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/cel/library/regex.go`.

use super::Declaration;
use crate::evaluate::{EvalResult, Evaluator, no_such_overload};
use crate::value::Value;

pub(super) const DECLARATIONS: &[Declaration] = &[
    (&["string.matches(string) bool", "matches(string, string) bool"], matches),
    (&["string.find(string) string"], find),
    (&["string.findAll(string) list(string)", "string.findAll(string, int) list(string)"], find_all),
];

fn matches<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(text), Value::Text(pattern)] = arguments else { return no_such_overload() };
    let pattern = evaluator.pattern(pattern)?;
    evaluator.budget.spend(pattern.cost(text.len()))?;
    Ok(Value::Bool(pattern.is_match(text)))
}

fn find<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(text), Value::Text(pattern)] = arguments else { return no_such_overload() };
    let pattern = evaluator.pattern(pattern)?;
    evaluator.budget.spend(pattern.cost(text.len()))?;
    Ok(Value::text(pattern.find_all(text).next().unwrap_or("")))
}

fn find_all<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(text), Value::Text(pattern), rest @ ..] = arguments else { return no_such_overload() };
    // A negative limit means no limit.
    let limit = if let [Value::Int(limit)] = rest { usize::try_from(*limit).unwrap_or(usize::MAX) } else { usize::MAX };

    let pattern = evaluator.pattern(pattern)?;
    evaluator.budget.spend(pattern.cost(text.len()))?;

    let mut matches = Vec::new();
    for part in pattern.find_all(text).take(limit) {
        // Finding the end of a match may rescan the whole text.
        evaluator.budget.spend(1 + text.len() as u64 / 1000)?;
        matches.push(Value::text(part));
    }

    Ok(Value::list(matches))
}
