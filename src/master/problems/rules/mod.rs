//! What counts as a problem.
//!
//! A rule reads no clock. It says from when and until when its finding counts, so an object is judged once per change,
//! and not again as time passes.

pub mod events;
mod federation;
mod gateway;
pub mod masters;
mod nodes;
pub mod pods;
mod volumes;
pub mod workloads;

use jiff::Timestamp;
use raftsman_api::problems::{EXPIRY_NOTICE_DAYS, ObjectRef, Problem, Scope, describe_expiry};
use raftsman_apimachinery::time;
use raftsman_apimachinery::value::At as _;
use raftsman_state::Object;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// For a state that is normal for a moment. Nothing may be down for 15 s without a problem.
pub const SHORT_GRACE: Duration = Duration::from_secs(10);
/// For a state that is normal while something starts or stops.
const LONG_GRACE: Duration = Duration::from_secs(60);
/// How long something that has happened, and does not last, is worth a notice.
const NEWS_PERIOD: Duration = Duration::from_secs(600);

pub type Rule = fn(&Object) -> Vec<Finding>;

/// The rule of each resource. Pods have [`pods::judge`], because they are grouped by workload.
pub const RULES: [(&str, Rule); 13] = [
    ("nodes", nodes::judge),
    ("apps/deployments", workloads::deployment),
    ("apps/statefulsets", workloads::stateful_set),
    ("apps/daemonsets", workloads::daemon_set),
    ("apps/replicasets", workloads::replica_set),
    ("replicationcontrollers", workloads::replication_controller),
    ("batch/jobs", workloads::job),
    ("persistentvolumeclaims", volumes::claim),
    ("persistentvolumes", volumes::volume),
    ("storage.k8s.io/volumeattachments", volumes::attachment),
    ("multicluster.x-k8s.io/clusterprofiles", federation::member),
    ("configmaps", gateway::host_conflicts),
    (events::RESOURCE, events::notice),
];

/// When a finding counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Timing {
    /// When the state began. `None` if the object does not say.
    pub since: Option<Timestamp>,
    /// The state is a problem once it has lasted this long.
    pub grace: Duration,
    /// For a state that the object announces, such as an expiry.
    pub not_before: Option<Timestamp>,
    pub until: Option<Timestamp>,
}

impl Timing {
    /// When the problem began.
    pub fn start(&self) -> Option<Timestamp> {
        self.not_before.or(self.since)
    }

    pub fn has_ended(&self, now: Timestamp) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    pub fn is_active(&self, now: Timestamp) -> bool {
        // A start far in the future means that the clock was set back, which must hide nothing.
        let is_due = self.grace.is_zero()
            || self.since.is_none_or(|since| now >= add(since, self.grace) || since > add(now, SHORT_GRACE));

        is_due && self.not_before.is_none_or(|start| start <= now) && !self.has_ended(now)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub problem: Problem,
    pub timing: Timing,
}

impl Finding {
    fn new(problem: Problem) -> Self {
        Self { timing: Timing { since: problem.start(), ..Timing::default() }, problem }
    }

    fn after(grace: Duration, problem: Problem) -> Self {
        Self { timing: Timing { since: problem.start(), grace, ..Timing::default() }, problem }
    }

    fn not_before(mut self, start: Timestamp) -> Self {
        self.timing.not_before = Some(start);
        self
    }

    fn until(mut self, end: Timestamp) -> Self {
        self.timing.until = Some(end);
        self
    }
}

fn add(time: Timestamp, duration: Duration) -> Timestamp {
    time.checked_add(duration).unwrap_or(Timestamp::MAX)
}

/// An object that cannot be parsed reads as empty.
fn parse(object: &Object) -> Value {
    serde_json::from_slice(&object.json()).unwrap_or_default()
}

fn reference(object: &Object, kind: &str) -> ObjectRef {
    let key = &object.key;

    ObjectRef::api(key.resource.group(), key.resource.plural(), kind, key.namespace(), key.name())
}

/// The command that describes an object whose name the API has validated.
fn describe(object: &ObjectRef) -> String {
    let ObjectRef { kind, namespace, name, .. } = object;
    let kind = kind.to_lowercase();

    match namespace.as_str() {
        "" => format!("raftsman describe {kind} {}", shell_word(name)),
        _ => format!("raftsman describe -n {namespace} {kind} {}", shell_word(name)),
    }
}

/// Quotes a name for a command that a person pastes into a shell.
fn shell_word(name: &str) -> String {
    let is_safe = name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));

    if is_safe { name.to_owned() } else { format!("'{}'", name.replace('\'', r"'\''")) }
}

fn time_at(value: &Value, path: &str) -> Option<Timestamp> {
    time::parse(value.text(path))
}

/// The condition of this type, if it has this status.
fn condition<'a>(object: &'a Value, kind: &str, status: &str) -> Option<&'a Value> {
    object.list("status.conditions").iter().find(|one| one.text("type") == kind && one.text("status") == status)
}

/// Takes the cause and the start from a condition.
fn explained_by(problem: Problem, condition: &Value) -> Problem {
    problem.cause(condition.text("message")).since(time_at(condition, "lastTransitionTime"))
}

/// Of a master's or a node's certificate.
fn certificate_problem(host: ObjectRef, days_left: i64) -> Option<Problem> {
    let what = format!("certificate {}", describe_expiry(days_left));
    let next = format!("raftsman pki renew {}", shell_word(&host.name));

    let problem = match days_left {
        ..0 => Problem::new("CertificateExpired", Scope::Cluster, host, what),
        0..EXPIRY_NOTICE_DAYS => Problem::new("CertificateExpiring", Scope::Cluster, host, what).notice(),
        _ => return None,
    };
    Some(problem.next(next))
}

/// A notice for each failure that a host reports as `SUBJECT: CAUSE`. The cause may change while the notice lasts.
fn task_notices<'a>(host: &ObjectRef, warnings: impl Iterator<Item = &'a str>) -> Vec<Problem> {
    let mut counts = BTreeMap::<&str, usize>::new();

    let mut notices = Vec::new();
    for warning in warnings.filter(|warning| !warning.is_empty()) {
        let (subject, cause) = warning.split_once(": ").unwrap_or((warning, ""));
        let count = counts.entry(subject).or_default();
        *count += 1;

        let problem = Problem::new("TaskFailing", Scope::Cluster, host.clone(), subject).notice();
        notices.push(problem.part(format!("{subject}/{count}")).cause(cause).next(host_log(&host.name)));
    }

    notices
}

fn host_log(host: &str) -> String {
    format!("raftsman logs --hosts --node {} --tail 50", shell_word(host))
}
