//! ResourceQuota controller: maintains `status.hard` and `status.used`. Quota admission adds each write's usage; this
//! controller counts for a new quota, and recounts when objects are deleted or terminate.
//!
//! Mirrors Kubernetes' `pkg/controller/resourcequota/resource_quota_controller.go`.

mod cache;
#[cfg(test)]
mod tests;
mod usage;

use cache::UsageCache;
use k8s_openapi::api::core::v1::{ResourceQuota, ResourceQuotaStatus};
use parking_lot::Mutex;
use raftsman_reconciler::objects::{self, QUOTAS};
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey, patch};
use raftsman_resources::quota::{self, Evaluator, Rules};
use raftsman_state::{Change, View};
use std::time::Duration;

/// Plans depend only on the View; the cache merely avoids recounting everything.
#[derive(Default)]
pub struct ResourceQuotaController(Mutex<UsageCache>);

impl Controller for ResourceQuotaController {
    fn name(&self) -> &'static str {
        "resourcequota-controller"
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        let created_or_deleted = change.deleted || change.previous.is_none();
        let changed_quota = (key.resource == *QUOTAS).then(|| key.clone());

        let mut quotas = view.list(&QUOTAS, Some(key.namespace())).peekable();
        if key.namespace().is_empty() || quotas.peek().is_none() {
            return changed_quota.into_iter().collect();
        }

        let evaluator = Evaluator::for_resource(key.resource.group(), key.resource.plural());
        if !evaluator.is_some_and(|evaluator| evaluator.depends_on_content() || created_or_deleted) {
            return changed_quota.into_iter().collect();
        }

        quotas.map(|quota| quota.key.clone()).chain(changed_quota).collect()
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        objects::keys(view, &QUOTAS)
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some((object, typed)) = objects::get::<ResourceQuota>(view, key) else {
            self.0.lock().remove(key);
            return plan;
        };
        let Some(spec) = &typed.spec else {
            return plan;
        };

        let (used, next) = self.0.lock().count(view, key, &Rules::from_spec(spec), now.time);
        if let Some(next) = next {
            let left = Duration::try_from(next.duration_since(now.time)).unwrap_or_default();
            plan.requeue(left + Duration::from_secs(1));
        }

        let old_status = typed.status.clone().unwrap_or_default();
        if quota::parse_resources(&old_status.hard) == quota::parse_resources(&spec.hard)
            && quota::parse_resources(&old_status.used) == used
        {
            return plan;
        }

        let status = ResourceQuotaStatus { hard: spec.hard.clone(), used: Some(quota::to_resource_list(&used)) };
        if let Some(patch) = patch::status(&typed.status, &status) {
            // Require the revision, so that usage added by admission since is not lost.
            plan.push(Action::patch_status(&object, patch));
        }

        plan
    }
}
