//! Nodes: their conditions, their certificates, and what they report in annotations.

use super::{
    Finding, certificate_problem, condition, describe, explained_by, parse, reference, shell_word, task_notices,
    time_at,
};
use jiff::Timestamp;
use raftsman_api::orphans::{Orphans, REPORT_ANNOTATION};
use raftsman_api::problems::{EXPIRY_NOTICE_DAYS, FULL_DISK_ANNOTATION, ObjectRef, Problem, Scope};
use raftsman_api::release::{OutsideWindow, is_too_old};
use raftsman_api::replicated::{NodeStorage, STORAGE_ANNOTATION};
use raftsman_apimachinery::time;
use raftsman_apimachinery::value::At as _;
use raftsman_config::CERTIFICATE_EXPIRY_ANNOTATION;
use raftsman_logs::ship::WARNINGS_ANNOTATION;
use raftsman_state::Object;
use serde_json::Value;
use std::time::Duration;

/// Of log sinks, and of conditions. They come from the node, which is not trusted.
const MAX_REPORTS: usize = 8;
/// The conditions under which a node evicts or refuses pods.
const PRESSURES: [&str; 5] =
    ["MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable", "HugePagesUnlimited"];

pub fn judge(object: &Object) -> Vec<Finding> {
    let node = parse(object);
    let host = reference(object, "Node");

    // What else a node that is not ready has reported may be stale.
    let mut problems = match condition(&node, "Ready", "True") {
        Some(_) => [conditions(&node, &host), reports(&node, &host)].concat(),
        None => vec![not_ready(&node, &host)],
    };
    problems.extend(orphans(&node, &host));
    problems.extend(orphaned_copies(&node, &host));
    problems.extend(old_release(&node, &host));

    let expiry = time::parse(annotation(&node, CERTIFICATE_EXPIRY_ANNOTATION));
    let certificate = expiry.into_iter().flat_map(|expiry| certificate(&host, expiry));

    problems.into_iter().map(Finding::new).chain(certificate).collect()
}

fn annotation<'a>(node: &'a Value, key: &str) -> &'a str {
    node.at("metadata.annotations")[key].as_str().unwrap_or_default()
}

fn not_ready(node: &Value, host: &ObjectRef) -> Problem {
    let problem = |what: &str| Problem::new("NodeNotReady", Scope::Cluster, host.clone(), what).next(describe(host));

    match (condition(node, "Ready", "Unknown"), condition(node, "Ready", "False")) {
        (Some(unknown), _) => explained_by(problem("unreachable"), unknown),
        (None, Some(failed)) => explained_by(problem("not ready"), failed),
        (None, None) => problem("not ready")
            .cause("it has not reported its status")
            .since(time_at(node, "metadata.creationTimestamp")),
    }
}

fn conditions(node: &Value, host: &ObjectRef) -> Vec<Problem> {
    let is_raised = |one: &&Value| one.text("type") != "Ready" && one.text("status") == "True";
    let (pressures, others): (Vec<&Value>, Vec<&Value>) =
        node.list("status.conditions").iter().filter(is_raised).partition(|one| PRESSURES.contains(&one.text("type")));

    let problem = |reason: &str, condition: &Value| {
        let kind = condition.text("type");
        explained_by(Problem::new(reason, Scope::Cluster, host.clone(), kind), condition)
            .part(kind)
            .next(describe(host))
    };
    let pressures = pressures.into_iter().take(MAX_REPORTS).map(|one| problem("NodePressure", one));
    let others = others.into_iter().take(MAX_REPORTS).map(|one| problem("NodeCondition", one).notice());

    pressures.chain(others).collect()
}

fn reports(node: &Value, host: &ObjectRef) -> Vec<Problem> {
    let mut problems = task_notices(host, annotation(node, WARNINGS_ANNOTATION).lines().take(MAX_REPORTS));

    let directory = annotation(node, FULL_DISK_ANNOTATION);
    if !directory.is_empty() {
        let problem = Problem::new("DiskFull", Scope::Cluster, host.clone(), "its disk is full");
        let next = format!("raftsman get pods -A -o wide --field-selector spec.nodeName={}", shell_word(&host.name));
        problems.push(problem.cause(format!("{directory} has no space or no inodes left")).next(next));
    }

    problems
}

fn orphans(node: &Value, host: &ObjectRef) -> Option<Problem> {
    let orphans = Orphans::parse(Some(annotation(node, REPORT_ANNOTATION)));
    let what = format!("keeps {} that the API does not know", orphans.summary());

    let problem = Problem::new("NodeKeepsOrphans", Scope::Cluster, host.clone(), what);
    (!orphans.is_empty()).then(|| {
        problem
            .notice()
            .cause("they stay until `raftsman orphans` adopts or removes them")
            .next("raftsman orphans list")
    })
}

/// Names no volume: the names come from the node, in any number.
fn orphaned_copies(node: &Value, host: &ObjectRef) -> Option<Problem> {
    let storage: NodeStorage = serde_json::from_str(annotation(node, STORAGE_ANNOTATION)).ok()?;
    let what = match storage.orphans.len() {
        0 => return None,
        1 => "keeps an orphaned copy of a replicated volume".to_owned(),
        count => format!("keeps orphaned copies of {count} replicated volumes"),
    };

    let problem = Problem::new("NodeKeepsOrphanedCopies", Scope::Cluster, host.clone(), what).notice();
    Some(problem.cause("no PersistentVolume places that data on this node").next("raftsman volume list -A"))
}

/// Such a node stays ready, because masters renew its lease, but it gets no updates.
fn old_release(node: &Value, host: &ObjectRef) -> Option<Problem> {
    let version = node.text("status.nodeInfo.containerRuntimeVersion").strip_prefix("raftsman://")?;
    if !is_too_old(version) {
        return None;
    }

    let what = OutsideWindow::HostTooOld { host: "this node".to_owned() }.to_string();
    Some(Problem::new("NodeTooOld", Scope::Cluster, host.clone(), what).notice().next("raftsman check --upgrade"))
}

/// A notice for the certificate's last days, and a problem after them.
fn certificate(host: &ObjectRef, expiry: Timestamp) -> Vec<Finding> {
    let period = Duration::from_secs(EXPIRY_NOTICE_DAYS.unsigned_abs() * 86_400);
    let notice_start = expiry.checked_sub(period).unwrap_or(Timestamp::MIN);

    // A finding does not change with time, so it names the date instead of the days left.
    let expiring = certificate_problem(host.clone(), 0).map(|notice| {
        let summary = format!("{host}: certificate expires at {}", time::format_seconds(expiry));
        Finding::new(Problem { summary, ..notice }).not_before(notice_start).until(expiry)
    });
    let expired = certificate_problem(host.clone(), -1).map(|problem| Finding::new(problem).not_before(expiry));

    expiring.into_iter().chain(expired).collect()
}
