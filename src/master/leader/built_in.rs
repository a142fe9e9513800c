//! Creates the built-in objects and default roles that are missing. Admission or the store quota may refuse them, so nothing
//! else may depend on their success.
//!
//! Mirrors Kubernetes' `pkg/controlplane/controller/systemnamespaces/system_namespaces_controller.go` and
//! `pkg/registry/rbac/rest/storage_rbac.go`.

use raftsman_apimachinery::status::Status;
use raftsman_apiserver::write::{Api, Caller};
use raftsman_apiserver::{bootstrap, create_default_roles};
use raftsman_master_base::LeaderStatus;
use raftsman_util::task;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Controllers wait at most this long for the first attempt, which gives a new cluster its namespaces.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(200);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Returns when the controllers may start, and keeps retrying in the background until `cancel` fires.
pub async fn create(api: Arc<Api>, term: u64, status: Arc<LeaderStatus>, cancel: CancellationToken) {
    let attempted = CancellationToken::new();
    let head_start = attempted.clone();
    task::spawn(cancel.run_until_cancelled_owned(async move {
        let caller = Caller::leader(term);

        // Writes to workloads would start it too, but controllers should plan from migrated templates.
        retry("migrating the stored pod templates", &status, || api.migrate_templates()).await;

        let objects = retry("creating the built-in objects", &status, || async {
            let result = bootstrap(&api, &caller).await;
            attempted.cancel();
            result
        });

        let roles = async {
            // Some roles need the built-in namespaces.
            let _ = tokio::time::timeout(FIRST_ATTEMPT_TIMEOUT, attempted.cancelled()).await;
            retry("creating the default roles", &status, || create_default_roles(&api, &caller, |_| true)).await;
        };

        tokio::join!(objects, roles);
    }));

    let _ = tokio::time::timeout(FIRST_ATTEMPT_TIMEOUT, head_start.cancelled()).await;
}

async fn retry<F>(task: &'static str, status: &LeaderStatus, attempt: impl Fn() -> F)
where
    F: Future<Output = Result<(), Status>>,
{
    let mut delay = FIRST_RETRY_DELAY;
    while let Err(error) = attempt().await {
        tracing::warn!(%error, "{task} failed; retrying");
        status.report(task, Some(error.message));
        tokio::time::sleep(delay).await;
        delay = (delay * 2).min(MAX_RETRY_DELAY);
    }
    status.report(task, None);
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_apiserver::ApiConfig;
    use raftsman_apiserver::write::{DeleteOptions, Target, WriteOptions};
    use raftsman_state::memory::MemoryStore;
    use serde_json::json;

    #[tokio::test(start_paused = true)]
    async fn rejected_built_in_object_is_reported_and_blocks_nothing() {
        let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
        let policy = json!({
            "matchConstraints": { "resourceRules": [
                { "apiGroups": ["storage.k8s.io"], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["storageclasses"] },
            ] },
            "validations": [{ "expression": "object.reclaimPolicy == 'Retain'", "message": "our classes retain" }],
        });
        let binding = json!({ "policyName": "p", "validationActions": ["Deny"] });
        let target = |plural| Target::named("admissionregistration.k8s.io", "v1", plural, "", "").unwrap();
        let bindings = target("validatingadmissionpolicybindings");
        let caller = Caller::leader(1);
        for (target, spec) in [(&target("validatingadmissionpolicies"), policy), (&bindings, binding)] {
            let info = target.info();
            let object = json!({ "apiVersion": info.api_version(), "kind": info.kind, "metadata": { "name": "p" }, "spec": spec });
            api.create(&caller, target, object, &WriteOptions::default()).await.unwrap();
        }
        let exists = |group, plural, name| {
            api.store().view().get(&Target::named(group, "v1", plural, "", name).unwrap().key()).is_some()
        };

        let status = Arc::new(LeaderStatus::default());
        let created = create(api.clone(), 1, status.clone(), CancellationToken::new());
        tokio::time::timeout(2 * FIRST_ATTEMPT_TIMEOUT, created).await.unwrap();
        tokio::time::sleep(FIRST_ATTEMPT_TIMEOUT).await;
        let warnings = status.warnings();
        assert!(warnings.len() == 1 && warnings[0].contains("our classes retain"), "{warnings:?}");
        assert!(exists("rbac.authorization.k8s.io", "clusterroles", "cluster-admin"));

        api.delete(&caller, &bindings.with_name("p"), &DeleteOptions::default()).await.unwrap();
        tokio::time::sleep(2 * MAX_RETRY_DELAY).await;
        assert!(exists("storage.k8s.io", "storageclasses", "local-path") && status.warnings().is_empty());
    }
}
