//! Status updates, which are planned on an abridged object and validated without the spec.

use super::seeds;
use super::server::{NAMESPACE, Server};
use crate::auth::UserInfo;
use crate::webhook_client::PlanError;
use crate::write::convert::to_request_version;
use crate::write::decode::{decode, decode_patched};
use crate::write::fixture::{pick, random_pod, random_text, target};
use crate::write::managers::Ownership;
use crate::write::plan::Plan;
use crate::write::request::WriteRequest;
use crate::write::status::plan_status;
use crate::write::update::plan_update;
use crate::write::{Api, Caller, DeleteOptions, PatchKind, Target, WriteContext, WriteOptions};
use raftsman_apimachinery::patch;
use raftsman_apimachinery::value::set;
use raftsman_resources::kind::Subresource;
use raftsman_resources::managed_fields::MAX_UPDATE_MANAGERS;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};
use serde_json::{Value, json};
use std::cell::Cell;

pub(super) const PLURALS: [&str; 3] = ["pods", "replicasets", "deployments"];

fn main_target(plural: &str) -> Target {
    Target { namespace: NAMESPACE.to_owned(), ..target(plural, "a") }
}

pub(super) async fn create(server: &Server, plural: &str, random: &mut StdRng) {
    let mut object = random_pod(random);
    if plural == "pods" {
        object["spec"]["initContainers"] = json!([{ "name": "init", "image": "i:1" }]);
    } else {
        object["spec"]["restartPolicy"] = json!("Always");
        object = json!({ "spec": { "selector": { "matchLabels": { "app": "web" } }, "template": object } });
    }
    object["metadata"]["finalizers"] = json!(["example.com/keep"]);

    server.api.create(&server.admin, &main_target(plural), object, &WriteOptions::default()).await.unwrap();
}

/// Compares a random status patch by a controller or a node, and then applies it.
pub(super) async fn compare_and_apply(server: &mut Server, plural: &str, manager: &str, random: &mut StdRng) {
    let target = main_target(plural).with_subresource(Subresource::Status);
    let caller = Caller { user: random_user(random), ..Caller::system("", manager) };
    let body = random_patch(random, plural);

    let full = |_: &Api, ctx: &WriteContext<'_>, options: &WriteOptions| -> Result<Plan, PlanError> {
        let current = target.find_in(ctx.view)?;
        let old = to_request_version(ctx, &target, &current)?;
        let new = decode_patched(&target, patch::merge(&old, &body).unwrap(), &body, options)?;

        compare_validation(&target, &old, &body);
        let request = WriteRequest { caller: &caller, target: &target, options };
        plan_update(ctx, request, &current, &old, new, Ownership::Changes)
    };

    let is_abridged = Cell::new(false);
    let shortcut = |api: &Api, ctx: &WriteContext<'_>, options: &WriteOptions| -> Result<Plan, PlanError> {
        let request = WriteRequest { caller: &caller, target: &target, options };
        let plan = plan_status(ctx, request, &mut |old| patch::merge(old, &body).ok());
        is_abridged.set(plan.is_some());
        plan.map_or_else(|| full(api, ctx, options), Ok)
    };

    if server.compare(&body, &shortcut, &full) {
        server.api.patch(&caller, &target, PatchKind::Merge, &body, &WriteOptions::default()).await.unwrap();
    }
    server.shortcuts += usize::from(is_abridged.get());
}

/// Validation skips an unchanged spec. It must find what it finds if the spec differs in a field that does not matter.
fn compare_validation(target: &Target, old: &Value, body: &Value) {
    let patched = patch::merge(old, &json!({ "status": body["status"] })).unwrap();
    let mut new = decode(target, patched, &WriteOptions::default()).unwrap();
    target.kind.default(&mut new);
    target.kind.prepare_update(&mut new, old, target.subresource);

    let mut other_old = old.clone();
    if target.is_core("pods") {
        set(&mut other_old, "spec.hostname", "other");
    } else {
        set(&mut other_old, "spec.minReadySeconds", 7);
    }

    let validate = |old: &Value| target.kind.validate_change(&new, old, target.subresource);
    assert_eq!(validate(old), validate(&other_old), "{body} on {old}");
}

fn random_user(random: &mut StdRng) -> UserInfo {
    match pick(random, &["", "", "", "n", "other"]) {
        "" => UserInfo::named("system:test"),
        node => UserInfo::new(format!("system:node:{node}"), ["system:nodes".to_owned()]),
    }
}

/// Sets some fields of the status and removes others. Some values are invalid, and some only after certain others.
fn random_patch(random: &mut StdRng, plural: &str) -> Value {
    let condition =
        json!({ "type": pick(random, &["Ready", "Other"]), "status": "True", "message": random_text(random) });
    let mut fields = vec![("conditions", json!([condition])), ("observedGeneration", json!(pick(random, &[1, 1, 2])))];

    if plural == "pods" {
        fields.extend([
            ("phase", json!(pick(random, &["Pending", "Running", "Failed"]))),
            ("podIP", json!(pick(random, &["10.0.0.1", "10.0.0.2", "invalid"]))),
            ("message", json!(random_text(random))),
            ("nominatedNodeName", json!("n")),
            ("containerStatuses", random_container_statuses(random, "c")),
            ("initContainerStatuses", random_container_statuses(random, "init")),
            ("resourceClaimStatuses", json!([{ "name": "gpu", "resourceClaimName": "generated" }])),
        ]);
    } else {
        let counts = ["replicas", "readyReplicas", "availableReplicas"];
        fields.extend(counts.map(|field| (field, json!(pick(random, &[0, 1, 2, 3, -1])))));
    }

    let mut patch = json!({ "status": {} });
    for (field, content) in fields {
        if random.random_bool(0.3) {
            patch["status"][field] = if random.random_bool(0.2) { Value::Null } else { content };
        }
    }
    patch
}

fn random_container_statuses(random: &mut StdRng, name: &str) -> Value {
    let states = [
        json!({ "waiting": {} }),
        json!({ "running": {} }),
        json!({ "terminated": { "exitCode": 0 } }),
        json!({ "terminated": { "exitCode": 1 } }),
    ];
    let state = pick(random, &states);

    json!([{ "name": name, "image": "i:1", "imageID": "", "ready": false, "restartCount": 0, "state": state }])
}

/// A patch of the main resource. Its managed fields may look like the placeholders of an abridged object.
fn random_metadata(random: &mut StdRng, target: &Target) -> Value {
    if random.random_bool(0.7) {
        return json!({ "metadata": { "annotations": { "text": random_text(random) } } });
    }

    let sets = [json!({ "i:0": {} }), json!({ "i:1": {} }), json!({ "i:0": {}, "f:status": { "f:conditions": {} } })];
    let entries = ["first", "second"].map(|manager| {
        json!({
            "manager": manager, "operation": "Update", "apiVersion": target.info().api_version(),
            "time": "2020-01-01T00:00:00Z", "subresource": pick(random, &["", "status"]),
            "fieldsType": "FieldsV1", "fieldsV1": pick(random, &sets),
        })
    });
    json!({ "metadata": { "managedFields": entries } })
}

#[tokio::test]
async fn status_is_planned_as_on_the_whole_object_for_many_managers() {
    for plural in PLURALS {
        let target = main_target(plural);
        let mut shortcuts = 0;

        for seed in seeds(4) {
            let mut random = StdRng::seed_from_u64(seed);
            let mut server = Server::new(seed, plural).await;
            create(&server, plural, &mut random).await;

            // With many managers, the oldest entries are merged.
            let managers = if seed % 4 == 0 { 3 * MAX_UPDATE_MANAGERS } else { 2 };
            for step in 0..50 {
                if random.random_bool(0.1) {
                    let patch = random_metadata(&mut random, &target);
                    let options = WriteOptions::default();
                    server.api.patch(&server.admin, &target, PatchKind::Merge, &patch, &options).await.unwrap();
                }
                if step == 40 {
                    server.api.delete(&server.admin, &target, &DeleteOptions::default()).await.unwrap();
                }

                let manager = format!("manager-{}", random.random_range(0..managers));
                compare_and_apply(&mut server, plural, &manager, &mut random).await;
            }
            shortcuts += server.shortcuts;
        }

        assert!(shortcuts > 25, "only {shortcuts} updates of {plural} were abridged");
    }
}
