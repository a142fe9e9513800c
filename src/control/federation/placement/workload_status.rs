//! The status of a Deployment, StatefulSet, ReplicaSet or DaemonSet on the hub, as kubectl and Helm expect it.

use super::applier::summed_counts;
use super::assign::{Condition, Share};
use super::decision::{Decision, Fleet, decide};
use super::history::revision_name;
use super::policy::Policy;
use super::readiness::DEADLINE_EXCEEDED;
use super::rollout::Turn;
use super::template_status::{Fields, changed_counts, healthy_works, is_made_from};
use super::work::{State, Work, work_name};
use crate::membership::json_of;
use raftsman_apimachinery::value::At;
use raftsman_apimachinery::{conditions, meta, time};
use raftsman_reconciler::Now;
use raftsman_reconciler::objects::{DEPLOYMENTS, REPLICA_SETS, STATEFUL_SETS};
use raftsman_state::{Object, View};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// The reason of a Deployment's condition `Progressing` once its rollout is complete.
pub(super) const ROLLED_OUT: &str = "NewReplicaSetAvailable";

/// What one healthy cluster contributes.
struct Report {
    cluster: String,
    work: Arc<Work>,
    /// The member has reported on the template's generation, or is on hold and will not get it.
    is_current: bool,
    is_waiting: bool,
    /// Other clusters have replacements for its unready replicas, so only the ready ones count.
    is_replaced: bool,
    /// The copy has failed, and the progress deadline has passed.
    is_overdue: bool,
}

impl Report {
    fn is_rejected(&self) -> bool {
        self.work.state() == Some(State::Failed) && !self.work.status.message.starts_with(DEADLINE_EXCEEDED)
    }

    /// A rejection can be temporary, so it fails a rollout only at the progress deadline.
    fn is_retrying(&self) -> bool {
        self.is_rejected() && !self.is_overdue
    }

    fn count(&self, name: &str) -> i64 {
        if name.starts_with("updated") && (!self.is_current || self.is_rejected()) {
            return 0;
        }

        self.without_replaced(self.work.count(name))
    }

    fn desired(&self) -> i64 {
        self.without_replaced(self.work.desired_replicas())
    }

    fn without_replaced(&self, count: u32) -> i64 {
        i64::from(if self.is_replaced { count.min(self.work.count("readyReplicas")) } else { count })
    }

    fn is_done(&self) -> bool {
        (self.is_current && self.work.is_ready()) || (self.is_replaced && (self.is_current || self.desired() == 0))
    }
}

/// The fields that must change.
pub(super) fn workload_status(view: &View, object: &Object, now: &Now) -> Fields {
    let template = json_of(object);
    let fleet = Fleet::read(view, now);
    let policy = Policy::of(view, object);
    let decision = policy.as_ref().map(|policy| decide(view, &fleet, policy, &object.key, &template, now));
    let reports = reports(view, &fleet, object, meta::generation(&template), decision.as_ref(), now);

    let wanted = template.int("spec.replicas").unwrap_or(0);
    let desired: i64 = reports.iter().map(Report::desired).sum();
    let is_short = desired < wanted && decision.as_ref().is_some_and(|decision| decision.has_fixed_total);

    // Helm 4 and Flux wait until the counts equal `spec.replicas`, which duplicated or autoscaled copies exceed.
    let is_proportional = policy.is_some_and(|policy| policy.spec.rollout.is_some())
        || meta::annotation(&template, "meta.helm.sh/release-name").is_some();
    let total = |name: &str| {
        let sum = reports.iter().map(|report| report.count(name)).sum::<i64>().min(i32::MAX.into());
        if !is_proportional || is_short || wanted == 0 || desired == 0 {
            return sum;
        }

        // Rounds so that one surplus or missing pod stays visible.
        let rounding = if name == "replicas" { desired - 1 } else { 0 };
        ((sum * wanted + rounding) / desired).min(i32::MAX.into())
    };

    let resource = &object.key.resource;
    let mut counts: Vec<(&str, i64)> = summed_counts(resource).iter().map(|name| (*name, total(name))).collect();
    if *resource == *STATEFUL_SETS {
        counts.push(("currentReplicas", total("updatedReplicas")));
    } else if *resource == *REPLICA_SETS {
        counts.push(("fullyLabeledReplicas", total("replicas")));
    }

    let expected = decision.iter().flat_map(|decision| decision.shares.iter().zip(&fleet.members));
    let expected = expected.filter(|(share, member)| **share != Share::Absent && member.healthy).count();
    let is_observed = reports.len() >= expected.max(1)
        && reports
            .iter()
            .all(|report| report.is_waiting || report.is_replaced || (report.is_current && !report.is_retrying()));
    if is_observed {
        counts.push(("observedGeneration", meta::generation(&template)));
    }

    let mut patch = changed_counts(&template, counts);
    let mut update = |name: &str, value: Value| {
        if *template.at("status").at(name) != value {
            patch.insert(name.to_owned(), value);
        }
    };

    let is_complete = is_observed && !is_short && reports.iter().all(Report::is_done);
    if *resource == *DEPLOYMENTS {
        let required = if is_short { wanted } else { desired };
        let new = [available(&template, &reports, required, now), progressing(&reports, is_complete, now)];
        update("conditions", conditions::with(&template, new));
    } else if *resource == *STATEFUL_SETS {
        update("updateRevision", revision_name(&template).into());
        if is_complete {
            update("currentRevision", revision_name(&template).into());
        }
    }

    patch
}

/// When a Deployment's status changes without a new report.
pub(super) fn next_deadline(view: &View, object: &Object, now: &Now) -> Option<Duration> {
    if object.key.resource != *DEPLOYMENTS {
        return None;
    }

    let works = healthy_works(view, object);
    works.iter().filter_map(|work| until_overdue(object, work, now)).filter(|delay| !delay.is_zero()).min()
}

/// The rest of the progress deadline, if the copy has failed.
fn until_overdue(template: &Object, work: &Work, now: &Now) -> Option<Duration> {
    if work.state() != Some(State::Failed) {
        return None;
    }

    let seconds = json_of(template).int("spec.progressDeadlineSeconds")?;
    Some(Duration::from_secs(seconds.unsigned_abs()).saturating_sub(now.since(work.issued_at())))
}

fn reports(
    view: &View,
    fleet: &Fleet,
    template: &Object,
    generation: i64,
    decision: Option<&Decision>,
    now: &Now,
) -> Vec<Report> {
    let name = work_name(&template.key);
    let mut reports = Vec::new();

    for (index, member) in fleet.members.iter().enumerate().filter(|(_, member)| member.healthy) {
        let Some(work) = Work::get(view, &member.name, &name).filter(|work| !work.spec.withdrawn) else { continue };
        let turn = decision.map_or(Turn::Current, |decision| decision.turns[index]);
        let has_generation = turn == Turn::Current && is_made_from(&work, template, generation);

        reports.push(Report {
            cluster: member.name.clone(),
            is_current: (has_generation || turn == Turn::OnHold) && work.state().is_some(),
            is_waiting: turn == Turn::Waiting,
            is_replaced: decision.is_some_and(|decision| decision.conditions[index] == Condition::Stalled),
            is_overdue: until_overdue(template, &work, now) == Some(Duration::ZERO),
            work,
        });
    }

    let has_replacements = reports.iter().any(|report| !report.is_replaced && report.desired() > 0);
    let has_reached_any = reports.iter().any(|report| is_made_from(&report.work, template, generation));
    for report in &mut reports {
        report.is_replaced &= has_replacements;
        report.is_current &= has_reached_any;
    }

    reports
}

fn condition(kind: &str, status: &str, reason: &str, message: &str, now: &Now) -> Value {
    let since = time::format_seconds(now.time);

    json!({ "type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": since })
}

fn available(template: &Value, reports: &[Report], required: i64, now: &Now) -> Value {
    let limit = template.at("spec.strategy.rollingUpdate.maxUnavailable");
    let percent = limit.as_str().and_then(|text| text.strip_suffix('%')?.parse::<i64>().ok());
    let tolerated = percent.map(|percent| required.saturating_mul(percent) / 100).or(limit.as_i64()).unwrap_or(0);
    let available: i64 = reports.iter().map(|report| report.count("availableReplicas")).sum();

    if !reports.is_empty() && available >= required - tolerated {
        condition("Available", "True", "MinimumReplicasAvailable", "Deployment has minimum availability.", now)
    } else {
        condition(
            "Available",
            "False",
            "MinimumReplicasUnavailable",
            "Deployment does not have minimum availability.",
            now,
        )
    }
}

fn progressing(reports: &[Report], is_complete: bool, now: &Now) -> Value {
    let unfinished = || reports.iter().filter(|report| !report.is_done());

    if let Some(failed) = unfinished().find(|report| report.is_current && report.work.state() == Some(State::Failed)) {
        let reason = if failed.is_retrying() { "CopyRejected" } else { DEADLINE_EXCEEDED };
        return condition("Progressing", "False", reason, &failed.work.describe(&failed.cluster), now);
    }
    if is_complete {
        return condition("Progressing", "True", ROLLED_OUT, "The rollout is complete.", now);
    }

    let next = unfinished().min_by_key(|report| report.is_waiting);
    let subject = next.map_or_else(|| "a healthy cluster".to_owned(), |report| report.work.describe(&report.cluster));

    condition("Progressing", "True", "ReplicaSetUpdated", &format!("Waiting for {subject}"), now)
}
