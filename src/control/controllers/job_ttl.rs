//! TTL-after-finished controller (KEP-592): deletes Jobs `ttlSecondsAfterFinished` after they finish.
//!
//! Mirrors Kubernetes' `pkg/controller/ttlafterfinished/ttlafterfinished_controller.go`.

use crate::cron_job;
use crate::job::{finished_at, finished_condition};
use k8s_openapi::api::batch::v1::Job;
use raftsman_reconciler::objects::{self, JOBS};
use raftsman_reconciler::{Action, Controller, Now, Plan, Propagation, WorkKey};
use raftsman_state::{Change, Resource, View};
use std::time::Duration;

/// How often to recheck an expired Job that its CronJob has not recorded yet.
const CRON_JOB_RECHECK_INTERVAL: Duration = Duration::from_secs(1);

pub struct JobTtl;

impl Controller for JobTtl {
    fn name(&self) -> &'static str {
        "ttl-after-finished-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        *resource == *JOBS
    }

    fn affected_keys(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        let job = change.key().resource == *JOBS && !change.deleted && !change.object.meta.deleting;
        if job { vec![change.key().clone()] } else { Vec::new() }
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        objects::keys(view, &JOBS)
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some((object, job)) = objects::get::<Job>(view, key).filter(|(object, _)| !object.meta.deleting) else {
            return plan;
        };
        let ttl = job.spec.as_ref().and_then(|spec| spec.ttl_seconds_after_finished);
        let (Some(ttl), Some(finished)) = (ttl, finished_condition(&job).and_then(finished_at)) else {
            return plan;
        };

        let left = Duration::from_secs(u64::try_from(ttl).unwrap_or(0)).saturating_sub(now.since(finished));
        if left.is_zero() && cron_job::is_unrecorded(view, &object, &job) {
            plan.requeue(CRON_JOB_RECHECK_INTERVAL);
        } else if left.is_zero() {
            plan.push(Action::Delete {
                key: key.clone(),
                uid: object.meta.uid.clone(),
                // Require the observed revision: the TTL may have changed since.
                revision: Some(object.revision),
                grace: None,
                propagation: Some(Propagation::Foreground),
            });
        } else {
            plan.requeue(left);
        }

        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_apimachinery::value::set;
    use raftsman_reconciler::testing::Cluster;
    use serde_json::json;

    #[test]
    fn job_is_deleted_when_its_ttl_expires() {
        let mut cluster = Cluster::default();
        let key = cluster
            .put(json!({
                "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j", "namespace": "x"},
                "spec": {"ttlSecondsAfterFinished": 30, "template": {"spec": {"containers": []}}},
            }))
            .key
            .clone();
        assert_eq!(cluster.step(&JobTtl, &key), Plan::none(), "the Job is still running");

        cluster.edit(&key, |job| {
            let finished =
                json!([{"type": "Complete", "status": "True", "lastTransitionTime": "2026-01-02T03:04:05Z"}]);
            set(job, "status.conditions", finished);
        });
        cluster.advance(29);
        assert_eq!(cluster.step(&JobTtl, &key).requeue_after, Some(Duration::from_secs(1)));

        cluster.advance(1);
        let plan = cluster.step(&JobTtl, &key);
        assert_eq!(plan.to_string(), "delete batch/jobs x/j Foreground\n");
    }
}
