//! Recent Warning Events. Those of pods only explain a failing pod; the others are notices.

use super::{Finding, NEWS_PERIOD, add, parse, time_at};
use jiff::Timestamp;
use raftsman_api::problems::{ObjectRef, Problem, Scope, plain};
use raftsman_apimachinery::value::At as _;
use raftsman_state::Object;
use serde_json::Value;

pub const RESOURCE: &str = "events";
pub const REASON: &str = "WarningEvent";

/// A pod's status says more than these do.
const REDUNDANT_REASONS: [&str; 2] = ["BackOff", "FailedScheduling"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodWarning {
    pub pod_uid: String,
    pub message: String,
    pub last_seen: Timestamp,
}

impl PodWarning {
    pub fn is_recent(&self, now: Timestamp) -> bool {
        now < add(self.last_seen, NEWS_PERIOD)
    }
}

/// Most Events are normal, which their metadata tells without parsing them.
fn parse_warning(object: &Object) -> Option<Value> {
    let may_be_warning = object.meta.field("type").is_none_or(|kind| kind == "Warning");

    may_be_warning.then(|| parse(object)).filter(|event| event.text("type") == "Warning")
}

fn last_seen(event: &Value) -> Option<Timestamp> {
    let paths = ["series.lastObservedTime", "lastTimestamp", "eventTime", "metadata.creationTimestamp"];

    paths.iter().find_map(|path| time_at(event, path))
}

pub fn pod_warning(object: &Object) -> Option<PodWarning> {
    let event = parse_warning(object)?;
    if event.text("involvedObject.kind") != "Pod" || REDUNDANT_REASONS.contains(&event.text("reason")) {
        return None;
    }

    Some(PodWarning {
        pod_uid: event.text("involvedObject.uid").to_owned(),
        message: plain(event.text("message")),
        last_seen: last_seen(&event)?,
    })
}

pub fn notice(object: &Object) -> Vec<Finding> {
    let Some(event) = parse_warning(object) else { return Vec::new() };
    let kind = event.text("involvedObject.kind");
    let Some(last_seen) = last_seen(&event).filter(|_| kind != "Pod") else { return Vec::new() };

    // An Event does not name its object's resource.
    let group = event.text("involvedObject.apiVersion").rsplit_once('/').map_or("", |(group, _)| group);
    let namespace = event.text("involvedObject.namespace");
    let subject = ObjectRef::api(group, "", kind, namespace, event.text("involvedObject.name"));
    let scope = if namespace.is_empty() { Scope::Cluster } else { Scope::Workload };

    let reason = event.text("reason");
    let problem = Problem::new(REASON, scope, subject, reason)
        .notice()
        .part(reason)
        .cause(event.text("message"))
        .since(time_at(&event, "firstTimestamp").unwrap_or(last_seen))
        .next(format!("raftsman get events -n {} --field-selector type=Warning", object.key.namespace()));

    vec![Finding::new(problem).until(add(last_seen, NEWS_PERIOD))]
}
