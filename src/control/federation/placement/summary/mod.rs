//! The hub's controller that sums the members' reports into the status of templates and policies.
//!
//! A policy's status is the sum ([`tally`]) of one [`contribution`] per template. The sums are kept between plans
//! ([`tallies`]), so that a report costs the decision for its template, however many the policy selects.

mod contribution;
mod routing;
mod tallies;
mod tally;

use super::decision::Fleet;
use super::policy::{POLICIES, Policy};
use super::template_status::template_status;
use super::workload_status::next_deadline;
use crate::membership::{CLUSTER_PROFILES, WORKS, changes_member, json_of};
use contribution::Counts;
use parking_lot::Mutex;
use raftsman_api::placement::is_placeable;
use raftsman_apimachinery::value::{At, remove};
use raftsman_apimachinery::{conditions, meta, time};
use raftsman_reconciler::objects::keys;
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey, patch_difference};
use raftsman_state::{Change, Key, Object, Resource, View};
use routing::Router;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tallies::Tallies;
use tally::Tally;

const MAX_PROBLEMS: usize = 20;

#[derive(Default)]
pub(super) struct SummaryController {
    router: Router,
    tallies: Mutex<Tallies>,
}

impl Controller for SummaryController {
    fn name(&self) -> &'static str {
        "federation-summary-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        is_placeable(resource.group(), resource.plural()) || routing::common_resources().contains(resource)
    }

    fn may_block(&self) -> bool {
        true
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *CLUSTER_PROFILES {
            return if changes_member(change) { self.all_keys(view) } else { Vec::new() };
        }

        let mut affected = routing::invalidated(change, view);
        let readers = self.router.readers(change, view);

        if key.resource == *POLICIES {
            affected.insert(key.clone());
        } else if key.resource == *WORKS {
            affected.extend(readers);
            affected.extend(routing::template_of(change));
        } else if !readers.is_empty() && !changes_only_template_status(change) {
            let is_placed =
                change.previous.iter().chain([&change.object]).any(|object| Policy::of(view, object).is_some());

            affected.extend(readers);
            affected.extend(is_placed.then(|| key.clone()));
        }

        affected.into_iter().collect()
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let mut all: BTreeSet<Key> = keys(view, &POLICIES).into_iter().collect();
        for policy in view.list(&POLICIES, None).filter_map(|object| Policy::parse(object).ok()) {
            all.extend(policy.selected(view).into_iter().map(|object| object.key.clone()));
        }
        all.into_iter().collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();

        // Every member reports every pod, so the sums are written at a limited rate.
        let delay = now.until_next_status_update();
        if !delay.is_zero() {
            plan.requeue(delay);
            return plan;
        }

        if key.resource == *POLICIES {
            // Taken out, so that a panic leaves no half-updated sum.
            let mut slot = self.tallies.lock();
            let mut tallies = std::mem::take(&mut *slot);

            tallies.catch_up(view, now);
            if let Some(object) = view.get(key) {
                plan = plan_policy(view, object, &mut tallies, now);
            }

            *slot = tallies;
        } else if let Some(object) = view.get(key) {
            plan = plan_status(object, template_status(view, object, now), next_deadline(view, object, now));
        }

        plan
    }
}

fn changes_only_template_status(change: &Change) -> bool {
    let content = |object: &Object| {
        let mut json = json_of(object);
        for path in ["status", "metadata.resourceVersion", "metadata.managedFields"] {
            remove(&mut json, path);
        }
        json
    };
    !change.deleted && change.previous.as_ref().is_some_and(|previous| content(previous) == content(&change.object))
}

fn plan_status(object: &Object, patch: Option<Value>, recheck_after: Option<Duration>) -> Plan {
    let mut plan = Plan { requeue_after: recheck_after, ..Plan::none() };
    if let Some(patch) = patch {
        plan.push(Action::merge_status(object, json!({ "status": patch })));
    }

    plan
}

fn plan_policy(view: &View, object: &Object, tallies: &mut Tallies, now: &Now) -> Plan {
    let fleet = Fleet::read(view, now);
    let summary = match Policy::parse(object) {
        Ok(policy) => Summary::new(&fleet, &policy, tallies.get(view, &fleet, &policy, now), now),
        Err(error) => Summary { problems: vec![format!("invalid policy: {error}")], ..Summary::default() },
    };

    let json = json_of(object);
    let (reason, message) = summary.readiness(&fleet);
    let ready = json!({
        "type": "Ready",
        "status": if reason == "Ready" { "True" } else { "False" },
        "reason": reason,
        "message": message,
        "observedGeneration": meta::generation(&json),
        "lastTransitionTime": time::format_seconds(now.time),
    });

    let Summary { objects, clusters, .. } = &summary;
    let problems: Vec<&String> = summary.problems.iter().chain(&summary.warnings).take(MAX_PROBLEMS).collect();
    let conditions = conditions::with(&json, [ready]);
    let status = json!({ "objects": objects, "clusters": clusters, "problems": problems, "conditions": conditions });

    plan_status(object, patch_difference(json.at("status"), &status), summary.recheck_after)
}

#[derive(Debug, Serialize)]
struct ClusterSummary {
    name: String,
    healthy: bool,
    #[serde(flatten)]
    counts: Counts,
}

/// What a policy's status shows of its tally.
#[derive(Debug, Default)]
struct Summary {
    objects: usize,
    /// The members that have an object.
    clusters: Vec<ClusterSummary>,
    problems: Vec<String>,
    /// Listed with the problems, but the policy can be ready.
    warnings: BTreeSet<String>,
    progressing: Option<String>,
    recheck_after: Option<Duration>,
}

impl Summary {
    fn new(fleet: &Fleet, policy: &Policy, tally: &Tally, now: &Now) -> Self {
        let placed = fleet.members.iter().zip(&tally.clusters).filter(|(_, counts)| counts.objects > 0);
        let clusters = placed.map(|(member, counts)| ClusterSummary {
            name: member.name.clone(),
            healthy: member.healthy,
            counts: *counts,
        });

        let unknown = policy.cluster_names().filter(|name| fleet.members.iter().all(|member| member.name != **name));
        let unknown = unknown.map(|name| format!("there is no member {name:?}; see `raftsman federation status`"));

        Self {
            objects: tally.objects,
            clusters: clusters.collect(),
            problems: tally.problems.iter().take(MAX_PROBLEMS).cloned().collect(),
            warnings: tally.warnings.iter().take(MAX_PROBLEMS).cloned().chain(unknown).collect(),
            progressing: tally.progressing().cloned(),
            recheck_after: tally.recheck_after(now),
        }
    }

    /// The reason and message of the condition `Ready`.
    fn readiness(&self, fleet: &Fleet) -> (&'static str, String) {
        let healthy = || self.clusters.iter().filter(|cluster| cluster.healthy);
        let waiting = healthy().find(|cluster| cluster.counts.ready_objects < cluster.counts.objects);

        if fleet.is_mostly_silent {
            ("MostMembersSilent", "most members are silent, so no replicas move".to_owned())
        } else if let Some(problem) = self.problems.first() {
            ("Failed", problem.clone())
        } else if self.objects == 0 {
            ("NothingSelected", "spec.resources selects no object".to_owned())
        } else if healthy().next().is_none() {
            ("NoHealthyCluster", "none of the selected clusters is healthy".to_owned())
        } else if let Some(cluster) = waiting {
            ("Progressing", format!("waiting for {}", self.progressing.as_ref().unwrap_or(&cluster.name)))
        } else {
            ("Ready", "all objects are ready in all healthy clusters".to_owned())
        }
    }
}
