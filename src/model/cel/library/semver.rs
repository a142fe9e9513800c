//! Semantic versions: `semver('1.2.3').isLessThan(semver('2.0.0'))`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/cel/library/semverlib.go`.

use super::{Declaration, Opaque};
use crate::budget::EvalError;
use crate::evaluate::{EvalResult, Evaluator, no_such_overload};
use crate::value::Value;
use std::sync::Arc;

pub(crate) type Version = ::semver::Version;

pub(super) const DECLARATIONS: &[Declaration] = &[
    (&["semver(string) Semver", "semver(string, bool) Semver"], semver),
    (&["isSemver(string) bool", "isSemver(string, bool) bool"], is_semver),
    (&["Semver.major() int"], major),
    (&["Semver.minor() int"], minor),
    (&["Semver.patch() int"], patch),
    (&["Semver.isLessThan(Semver) bool"], is_less_than),
    (&["Semver.isGreaterThan(Semver) bool"], is_greater_than),
    (&["Semver.compareTo(Semver) int"], compare_to),
];

/// Normalizes `v1.02` to `1.2.0`.
fn normalized(text: &str) -> String {
    let text = text.strip_prefix('v').unwrap_or(text);

    let mut parts: Vec<String> = Vec::new();
    for part in text.splitn(3, '.') {
        let rest = part.trim_start_matches('0');
        let zero = rest.len() < part.len() && !rest.starts_with(|first: char| first.is_ascii_digit());
        parts.push(if zero { format!("0{rest}") } else { rest.to_owned() });
    }

    // A version with pre-release or build metadata must already have three components.
    if !parts.last().is_some_and(|last| last.contains(['+', '-'])) {
        parts.resize_with(3, || "0".to_owned());
    }

    parts.join(".")
}

fn parse_arguments(
    evaluator: &mut Evaluator<'_, '_>,
    arguments: &[Value<'_>],
) -> Result<Result<Version, String>, EvalError> {
    let (text, normalize) = match arguments {
        [Value::Text(text)] => (text, false),
        [Value::Text(text), Value::Bool(normalize)] => (text, *normalize),
        _ => return Err(EvalError::Failed("no such overload".into())),
    };
    evaluator.budget.spend_bytes(text.len())?;

    let parsed = if normalize { Version::parse(&normalized(text)) } else { Version::parse(text) };
    Ok(parsed.map_err(|error| error.to_string()))
}

fn semver<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let version = parse_arguments(evaluator, arguments)?.map_err(|message| EvalError::Failed(message.into()))?;
    Ok(Value::Opaque(Opaque::Semver(Arc::new(version))))
}

fn is_semver<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    Ok(Value::Bool(parse_arguments(evaluator, arguments)?.is_ok()))
}

fn component<'a>(arguments: &[Value<'a>], pick: fn(&Version) -> u64) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Semver(version))] = arguments else { return no_such_overload() };
    Ok(Value::Int(i64::try_from(pick(version)).unwrap_or(i64::MAX)))
}

fn major<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    component(arguments, |version| version.major)
}

fn minor<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    component(arguments, |version| version.minor)
}

fn patch<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    component(arguments, |version| version.patch)
}

fn order(arguments: &[Value<'_>]) -> Option<i64> {
    match arguments {
        [Value::Opaque(Opaque::Semver(left)), Value::Opaque(Opaque::Semver(right))] => {
            Some(left.cmp_precedence(right) as i64)
        }
        _ => None,
    }
}

fn is_less_than<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    order(arguments).map_or_else(no_such_overload, |order| Ok(Value::Bool(order < 0)))
}

fn is_greater_than<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    order(arguments).map_or_else(no_such_overload, |order| Ok(Value::Bool(order > 0)))
}

fn compare_to<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    order(arguments).map_or_else(no_such_overload, |order| Ok(Value::Int(order)))
}
