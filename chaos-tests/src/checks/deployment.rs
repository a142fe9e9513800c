//! A Deployment never exceeds `maxSurge`, and a rollout never deletes ready pods beyond `maxUnavailable`.

use super::{Check, FaultWindows};
use crate::record::{DeploymentTarget, PodChange, RunRecord};
use std::collections::BTreeMap;
use std::time::Duration;

/// The rolling update parameters of the workload's Deployment.
const MAX_SURGE: u32 = 1;
const MAX_UNAVAILABLE: u32 = 1;
/// The old replica count still applies this long after a change, which propagates from Deployment to ReplicaSet to
/// pods.
const SCALE_DELAY: Duration = Duration::from_secs(15);

/// The controllers may not yet know of a pod that became unready within this time.
const READINESS_DELAY: Duration = Duration::from_secs(5);

pub(super) struct DeploymentBounds;

/// The maximum number of pods allowed at time `at`.
fn max_pods(targets: &[DeploymentTarget], at: Duration) -> Option<u32> {
    let until = |number: usize| targets.get(number + 1).map_or(Duration::MAX, |next| next.at);
    let applies = |number: usize, target: &DeploymentTarget| {
        // A target stays in effect indefinitely if the next one is never reached.
        let settled = targets.get(number + 1).and_then(|next| next.reached);
        target.at <= at && settled.map_or(Duration::MAX, |reached| reached.max(until(number) + SCALE_DELAY)) >= at
    };

    targets
        .iter()
        .enumerate()
        .filter(|(number, target)| applies(*number, target))
        .map(|(_, t)| t.replicas + MAX_SURGE)
        .max()
}

/// The rollout in progress at time `at`.
fn active_rollout(targets: &[DeploymentTarget], at: Duration) -> Option<&DeploymentTarget> {
    targets.iter().find(|target| target.rollout && target.at <= at && target.reached.is_some_and(|end| at <= end))
}

impl Check for DeploymentBounds {
    fn name(&self) -> &'static str {
        "a Deployment stays within maxSurge and maxUnavailable"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let windows = FaultWindows::new(record);
        let mut pods: BTreeMap<&str, &PodChange> = BTreeMap::new();
        let mut last_ready: BTreeMap<&str, Duration> = BTreeMap::new();
        let mut changes = 0;

        for change in record.pods.iter().filter(|pod| pod.app == "scaled") {
            let added = !pods.contains_key(change.name.as_str()) && !change.deleted;
            let before = pods.get(change.name.as_str()).copied();
            match change.deleted {
                true => {
                    pods.remove(change.name.as_str());
                }
                false => {
                    pods.insert(&change.name, change);
                }
            }
            changes += 1;

            let active = || pods.values().filter(|pod| !pod.deleting && !pod.terminated);
            let count = active().count() as u32;
            if added
                && let Some(limit) = max_pods(&record.targets, change.at)
                && count > limit
            {
                let names: Vec<&str> = active().map(|pod| pod.name.as_str()).collect();
                return Err(format!(
                    "{} was created at {:.1} s, making {count} pods with a limit of {limit}: {names:?}",
                    change.name,
                    change.at.as_secs_f64()
                ));
            }

            for pod in pods.values().filter(|pod| pod.ready) {
                last_ready.insert(&pod.name, change.at);
            }

            // A pod may fail its probe on its own. The violation is deleting a ready pod meanwhile.
            let ready_pod_deleted = change.deleting && before.is_some_and(|pod| pod.ready && !pod.deleting);
            let recent = |pod: &&&PodChange| {
                last_ready.get(pod.name.as_str()).is_some_and(|at| change.at <= *at + READINESS_DELAY)
            };
            let ready = active().filter(recent).count() as u32;
            if ready_pod_deleted
                && let Some(target) = active_rollout(&record.targets, change.at)
                && ready + MAX_UNAVAILABLE < target.replicas
                && windows.pod_disruption(change.at).is_none()
            {
                return Err(format!(
                    "{} was deleted at {:.1} s, during a rollout, which left {ready} of {} ready",
                    change.name,
                    change.at.as_secs_f64(),
                    target.replicas
                ));
            }
        }

        let reached = record.targets.iter().filter(|target| target.reached.is_some()).count();
        Ok(format!(
            "{reached} of {} scale operations and rollouts completed, {changes} pod changes",
            record.targets.len()
        ))
    }
}
