//! Validation binds every writer, but a stored object that breaks a rule stays usable.

use crate::write::encode::draft;
use crate::write::fixture::{Fixture, fixture, pod, target, value};
use crate::write::{Caller, DeleteOptions, PatchKind, Target, WriteOptions};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::{At, at_mut, set};
use raftsman_resources::kind::Subresource;
use raftsman_state::Txn;
use raftsman_state::store::Store as _;
use serde_json::{Value, json};

const TEMPLATE_SPEC: &str = "spec.template.spec";

fn client() -> Caller {
    Caller::client(crate::auth::UserInfo::named("jane"), "test")
}

fn workload(name: &str) -> Value {
    let labels = json!({ "app": "a" });
    let template = json!({ "metadata": { "labels": labels }, "spec": pod("")["spec"] });
    json!({ "metadata": { "name": name }, "spec": { "selector": { "matchLabels": labels }, "template": template } })
}

/// Adds an error to a pod spec, and a quantity that defaulting would round.
fn invalidate(object: &mut Value, spec_path: &str) {
    let container = &mut at_mut(object, spec_path).unwrap()["containers"][0];
    set(container, "securityContext.procMount", "");
    set(container, "resources.requests.cpu", "100u");
}

async fn store_invalid(f: &Fixture, target: &Target, mut object: Value, spec_path: &str) {
    set(&mut object, "metadata.finalizers", json!(["example.com/held"]));
    let created = f.api.create(&f.caller, &target.with_name(""), object, &WriteOptions::default()).await.unwrap();

    let mut stored = value(&created);
    invalidate(&mut stored, spec_path);
    f.store.propose(Txn { ops: vec![draft(target, stored).unwrap().put()], ..Txn::default() }).await.unwrap();
}

/// Returns the warnings.
async fn patch(f: &Fixture, caller: &Caller, target: &Target, patch: Value) -> Result<Vec<String>, Status> {
    let options = WriteOptions::default();
    f.api.patch(caller, target, PatchKind::Strategic, &patch, &options).await?;

    Ok(options.warnings.take())
}

async fn assert_finalizer_completes_deletion(f: &Fixture, target: &Target) {
    assert!(f.store.view().get(&target.key()).unwrap().meta.deleting);

    patch(f, &client(), target, json!({ "metadata": { "finalizers": null } })).await.unwrap();
    assert!(f.store.view().get(&target.key()).is_none());
}

#[tokio::test]
async fn a_controller_cannot_create_an_invalid_object() {
    let f = fixture().await;
    let owner = f.create("deployments", workload("d")).await.unwrap();
    let uid: &str = &owner.meta.uid;
    let reference =
        json!({ "apiVersion": "apps/v1", "kind": "Deployment", "name": "d", "uid": uid, "controller": true });

    let mut invalid_pod = pod("p");
    invalidate(&mut invalid_pod, "spec");

    let mut without_skew = workload("r");
    let constraint = json!({ "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule" });
    set(&mut without_skew, "spec.template.spec.topologySpreadConstraints", vec![constraint]);

    let mut other_policy = pod("p");
    set(&mut other_policy, "spec.preemptionPolicy", "Never");

    for (plural, mut object, code) in
        [("pods", invalid_pod, 422), ("replicasets", without_skew, 422), ("pods", other_policy, 403)]
    {
        set(&mut object, "metadata.ownerReferences", vec![reference.clone()]);

        for caller in [&f.caller, &client()] {
            let created = f.api.create(caller, &target(plural, ""), object.clone(), &WriteOptions::default()).await;
            assert_eq!(created.unwrap_err().code, code, "{object}");
        }
    }
}

#[tokio::test]
async fn an_invalid_deployment_can_be_changed_scaled_and_deleted() {
    let f = fixture().await;
    let deployment = target("deployments", "d");
    store_invalid(&f, &deployment, workload("d"), TEMPLATE_SPEC).await;

    let status = deployment.with_subresource(Subresource::Status);
    patch(&f, &f.caller, &status, json!({ "status": { "replicas": 1 } })).await.unwrap();
    patch(&f, &client(), &deployment, json!({ "metadata": { "labels": { "a": "b" } } })).await.unwrap();

    let scale = deployment.with_subresource(Subresource::Scale);
    let warnings = patch(&f, &client(), &scale, json!({ "spec": { "replicas": 3 } })).await.unwrap();
    assert!(warnings.iter().any(|warning| warning.contains("procMount")), "{warnings:?}");

    let with_container =
        |container: Value| json!({ "spec": { "template": { "spec": { "containers": [container] } } } });
    patch(&f, &client(), &deployment, with_container(json!({ "name": "c", "image": "i:2" }))).await.unwrap();

    let another_error = with_container(json!({ "name": "c", "imagePullPolicy": "Sometimes" }));
    assert_eq!(patch(&f, &client(), &deployment, another_error).await.unwrap_err().code, 422);

    f.api.delete(&client(), &deployment, &DeleteOptions::default()).await.unwrap();
    assert_finalizer_completes_deletion(&f, &deployment).await;
}

#[tokio::test]
async fn an_invalid_job_can_be_suspended_and_deleted() {
    let f = fixture().await;
    let job = Target::named("batch", "v1", "jobs", "default", "j").unwrap();

    let mut object = json!({ "metadata": { "name": "j" }, "spec": { "template": { "spec": pod("")["spec"] } } });
    set(&mut object, "spec.template.spec.restartPolicy", "Never");
    store_invalid(&f, &job, object, TEMPLATE_SPEC).await;

    patch(&f, &client(), &job, json!({ "spec": { "suspend": true } })).await.unwrap();

    f.api.delete(&client(), &job, &DeleteOptions::default()).await.unwrap();
    assert_finalizer_completes_deletion(&f, &job).await;
}

#[tokio::test]
async fn an_invalid_pod_can_be_changed_reported_on_and_evicted() {
    let f = fixture().await;
    let p = target("pods", "p");
    store_invalid(&f, &p, pod("p"), "spec").await;

    let status = p.with_subresource(Subresource::Status);
    patch(&f, &f.caller, &status, json!({ "status": { "phase": "Running" } })).await.unwrap();
    patch(&f, &client(), &p, json!({ "metadata": { "labels": { "a": "b" } } })).await.unwrap();
    patch(&f, &client(), &p, json!({ "spec": { "containers": [{ "name": "c", "image": "i:2" }] } })).await.unwrap();

    let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": "p" } });
    let evicted = p.with_subresource(Subresource::Eviction);
    f.api.evict(&client(), &evicted, &eviction, &DeleteOptions::default()).await.unwrap();
    assert_finalizer_completes_deletion(&f, &p).await;
}

#[tokio::test]
async fn only_a_node_may_report_that_a_completed_container_runs_again() {
    let f = fixture().await;
    let mut object = pod("p");
    set(&mut object, "spec.restartPolicy", "OnFailure");
    f.create("pods", object).await.unwrap();

    let status = target("pods", "p").with_subresource(Subresource::Status);
    let report = |state: Value| json!({ "status": { "containerStatuses": [{ "name": "c", "state": state }] } });
    patch(&f, &client(), &status, report(json!({ "terminated": { "exitCode": 0 } }))).await.unwrap();

    let waiting = report(json!({ "waiting": { "reason": "ContainerCreating" } }));
    assert_eq!(patch(&f, &client(), &status, waiting.clone()).await.unwrap_err().code, 422);
    patch(&f, &f.caller, &status, waiting).await.unwrap();

    assert!(value(f.store.view().get(&status.key()).unwrap()).list("status.containerStatuses")[0].has("state.waiting"));
}
