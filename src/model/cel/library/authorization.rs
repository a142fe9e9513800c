//! The authorizer library. A check costs so much that an expression can make at most two.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/cel/library/authz.go`.

use super::{Declaration, Opaque};
use crate::authorizer::{Check, CheckBuilder, Stage};
use crate::evaluate::{EvalResult, Evaluator, failed, no_such_overload};
use crate::value::Value;
use raftsman_apimachinery::{format, selector};
use std::sync::Arc;

const CHECK_COST: u64 = 350_000;

pub(super) const DECLARATIONS: &[Declaration] = &[
    (&["Authorizer.path(string) PathCheck"], path),
    (&["Authorizer.group(string) GroupCheck"], group),
    (&["Authorizer.serviceAccount(string, string) Authorizer"], service_account),
    (&["GroupCheck.resource(string) ResourceCheck"], resource),
    (&["ResourceCheck.subresource(string) ResourceCheck"], |_, args| {
        set_attribute(args, |check, value| check.subresource = value)
    }),
    (&["ResourceCheck.namespace(string) ResourceCheck"], |_, args| {
        set_attribute(args, |check, value| check.namespace = value)
    }),
    (&["ResourceCheck.name(string) ResourceCheck"], |_, args| set_attribute(args, |check, value| check.name = value)),
    (&["ResourceCheck.fieldSelector(string) ResourceCheck"], field_selector),
    (&["ResourceCheck.labelSelector(string) ResourceCheck"], label_selector),
    (&["PathCheck.check(string) Decision", "ResourceCheck.check(string) Decision"], check),
    (&["Decision.allowed() bool"], allowed),
    (&["Decision.reason() string"], reason),
    (&["Decision.errored() bool"], errored),
    (&["Decision.error() string"], error),
];

fn builder_value<'a>(builder: CheckBuilder<'a>) -> EvalResult<'a> {
    Ok(Value::Opaque(Opaque::Check(builder)))
}

fn path<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Check(builder)), Value::Text(path)] = arguments else { return no_such_overload() };
    if path.trim().is_empty() {
        return failed("path must not be empty");
    }
    builder_value(builder.with(Stage::Path, |check| check.path = Some(path.to_string())))
}

fn group<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Check(builder)), Value::Text(group)] = arguments else { return no_such_overload() };
    builder_value(builder.with(Stage::Group, |check| check.group = group.to_string()))
}

fn service_account<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Check(builder)), Value::Text(namespace), Value::Text(name)] = arguments else {
        return no_such_overload();
    };
    if !format::dns_subdomain(name).is_empty() {
        return failed("Invalid service account name");
    }
    if !format::dns_label(namespace).is_empty() {
        return failed("Invalid service account namespace");
    }
    let account = Some((namespace.to_string(), name.to_string()));
    builder_value(builder.with(Stage::Authorizer, |check| check.service_account = account))
}

fn resource<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Check(builder)), Value::Text(resource)] = arguments else { return no_such_overload() };
    if resource.trim().is_empty() {
        return failed("resource must not be empty");
    }
    builder_value(builder.with(Stage::Resource, |check| check.resource = resource.to_string()))
}

fn set_attribute<'a>(arguments: &[Value<'a>], set: fn(&mut Check, String)) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Check(builder)), Value::Text(value)] = arguments else { return no_such_overload() };
    builder_value(builder.with(Stage::Resource, |check| set(check, value.to_string())))
}

/// As upstream, an invalid selector is ignored.
fn set_selector<'a>(
    evaluator: &mut Evaluator<'_, 'a>,
    arguments: &[Value<'a>],
    is_valid: fn(&str) -> bool,
    set: fn(&mut Check, String),
) -> EvalResult<'a> {
    let [_, Value::Text(text)] = arguments else { return no_such_overload() };
    evaluator.budget.spend(10 + text.len() as u64 * 25)?;
    if is_valid(text) { set_attribute(arguments, set) } else { set_attribute(arguments, |_, _| {}) }
}

fn field_selector<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let is_valid = |text: &str| text.split(',').all(|term| term.is_empty() || term.contains('='));
    set_selector(evaluator, arguments, is_valid, |check, value| check.field_selector = value)
}

fn label_selector<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let is_valid = |text: &str| selector::Selector::parse(text).is_ok();
    set_selector(evaluator, arguments, is_valid, |check, value| check.label_selector = value)
}

fn check<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Check(builder)), Value::Text(verb)] = arguments else { return no_such_overload() };
    evaluator.budget.spend(CHECK_COST)?;
    let builder = builder.with(builder.stage, |check| check.verb = verb.to_string());
    Ok(Value::Opaque(Opaque::Decision(Arc::new(builder.authorizer.authorize(&builder.check)))))
}

fn allowed<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Decision(decision))] = arguments else { return no_such_overload() };
    Ok(Value::Bool(decision.allowed))
}

fn reason<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Decision(decision))] = arguments else { return no_such_overload() };
    Ok(Value::text(decision.reason.clone()))
}

fn errored<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Decision(decision))] = arguments else { return no_such_overload() };
    Ok(Value::Bool(decision.error.is_some()))
}

fn error<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Decision(decision))] = arguments else { return no_such_overload() };
    Ok(Value::text(decision.error.clone().unwrap_or_default()))
}
