//! Runs objects through their strategy (decode, default, prepare, validate) as the API server does.

mod autoscalers;
mod batch;
mod budgets;
mod certificates;
mod cron_jobs;
mod daemons;
mod details;
mod extreme;
mod networking;
mod others;
mod pod_resize;
mod pods;
mod quotas;
mod random;
mod services;
mod workloads;

use crate::kind::{RequestTime, Strategy, Subresource};
use crate::{meta_validation, registry};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::strict::parse_yaml_documents;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub const NOW: &str = "2026-03-04T05:06:07Z";

pub fn yaml(text: &str) -> Value {
    parse_yaml_documents(text.as_bytes()).remove(0).parsed.unwrap().0
}

pub fn strategy(object: &Value) -> &'static dyn Strategy {
    let api = object.text("apiVersion");
    let (group, version) = api.split_once('/').unwrap_or(("", api));
    &**registry::by_kind(group, version, object.text("kind")).expect("a served kind")
}

pub fn create(object: &Value) -> Result<Value, Vec<Cause>> {
    let strategy = strategy(object);
    let decoded = strategy.decode(object.clone())?;
    assert!(decoded.unknown.is_empty(), "{:?}", decoded.unknown);

    let mut object = decoded.object;
    strategy.default(&mut object);
    strategy.prepare_create(&mut object, &RequestTime { now: NOW.to_owned() });

    let mut again = object.clone();
    strategy.default(&mut again);
    assert_eq!(again, object, "defaults are idempotent");

    let mut causes = meta_validation::validate(&object, strategy.info());
    causes.extend(strategy.validate(&object));
    if causes.is_empty() { Ok(object) } else { Err(causes) }
}

pub fn update(object: &Value, old: &Value, subresource: Option<Subresource>) -> Result<Value, Vec<Cause>> {
    let strategy = strategy(object);
    let mut object = strategy.decode(object.clone())?.object;
    strategy.default(&mut object);
    strategy.prepare_update(&mut object, old, subresource);
    strategy.set_update_times(&mut object, old, &RequestTime { now: NOW.to_owned() });
    let mut causes = strategy.validate(&object);
    causes.extend(strategy.validate_update(&object, old, subresource));
    if causes.is_empty() { Ok(object) } else { Err(causes) }
}

#[track_caller]
pub fn assert_rejected(object: &str, expected: &[&str]) {
    let causes = create(&yaml(object)).expect_err("the object should be rejected");
    let messages: Vec<String> = causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
    assert_eq!(messages.len(), expected.len(), "{messages:#?}");
    for (actual, expected) in messages.iter().zip(expected) {
        assert!(actual.starts_with(expected), "actual   {actual}\nexpected {expected}");
    }
}
