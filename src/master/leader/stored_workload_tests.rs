//! Tests the migration of stored pod templates with the write path and the workload controllers together.

use crate::ApiExecutor;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::{At, at_mut, remove, set};
use raftsman_apiserver::write::{Api, Caller, PatchKind, Target, WriteOptions};
use raftsman_apiserver::{ApiConfig, bootstrap};
use raftsman_controllers::{HeartbeatTable, Settings, UsageTable};
use raftsman_reconciler::{Action, Controller, Executor as _, Now};
use raftsman_resources::kind::Subresource;
use raftsman_scheduler::SchedulerDriver;
use raftsman_state::memory::MemoryStore;
use raftsman_state::{Body, Object, Op, Resource, Txn};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const WORKLOADS: [&str; 3] = ["deployments", "statefulsets", "daemonsets"];
const REPLICA_SETS: &str = "apps/replicasets";
const REVISIONS: &str = "apps/controllerrevisions";
const SPEC: &str = "spec.template.spec";

/// The ways in which what release 0.1 stored differs from what Kubernetes stores, as bits of a set.
const HOST_PORT: u32 = 1;
const PULL_POLICY: u32 = 2;
const MAX_SKEW: u32 = 4;
const ROUNDING: u32 = 8;
const VOLUMES: u32 = 16;
const STOP_SIGNAL: u32 = 32;
const ALL: u32 = 63;

/// A pod spec as its author wrote it.
fn written_spec(differences: u32, version: &str) -> Value {
    let has = |difference: u32| differences & difference != 0;
    let mut container = json!({ "name": "c", "image": "i:1", "args": [version], "ports": [{ "containerPort": 80 }] });
    let mut spec = json!({ "hostNetwork": has(HOST_PORT) });

    if has(PULL_POLICY) {
        container["image"] = format!("i:latest@sha256:{}", "0".repeat(64)).into();
    }
    if has(ROUNDING) {
        set(&mut container, "resources.requests.cpu", "100u");
    }
    if has(STOP_SIGNAL) {
        set(&mut container, "lifecycle.stopSignal", "SIGINT");
    }
    if has(MAX_SKEW) {
        spec["topologySpreadConstraints"] = json!([{ "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway" }]);
    }
    if has(VOLUMES) {
        let claim = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
        spec["volumes"] = json!([
            { "name": "image", "image": { "reference": "i:1" } },
            { "name": "claim", "ephemeral": { "volumeClaimTemplate": { "spec": claim } } },
        ]);
    }

    spec["containers"] = json!([container]);
    spec
}

/// [`written_spec`] with the values that only release 0.1 defaulted.
fn explicit_spec(differences: u32, version: &str) -> Value {
    let mut spec = written_spec(differences, version);

    spec["containers"][0]["imagePullPolicy"] = "IfNotPresent".into();
    if differences & HOST_PORT != 0 {
        spec["containers"][0]["ports"][0]["hostPort"] = 80.into();
    }
    if differences & MAX_SKEW != 0 {
        spec["topologySpreadConstraints"][0]["maxSkew"] = 1.into();
    }

    spec
}

/// Undoes the defaults that release 0.1 lacked.
fn remove_later_defaults(spec: &mut Value, differences: u32) {
    if differences & ROUNDING != 0 {
        set(&mut spec["containers"][0], "resources.requests.cpu", "100u");
    }
    if differences & STOP_SIGNAL != 0 {
        set(&mut spec["containers"][0], "lifecycle.stopSignal", "SIGINT");
    }
    if differences & VOLUMES != 0 {
        remove(&mut spec["volumes"][0], "image.pullPolicy");
        remove(&mut spec["volumes"][1], "ephemeral.volumeClaimTemplate.metadata");
    }
}

fn target(plural: &str) -> Target {
    Target::named("apps", "v1", plural, "default", plural).unwrap()
}

fn manifest(plural: &str, spec: Value) -> Value {
    let labels = json!({ "app": plural });
    let template = json!({ "metadata": { "labels": labels }, "spec": spec });

    json!({
        "apiVersion": "apps/v1", "kind": target(plural).info().kind, "metadata": { "name": plural },
        "spec": { "selector": { "matchLabels": labels }, "template": template },
    })
}

fn json_of(object: &Object) -> Value {
    serde_json::from_slice(&object.json()).unwrap()
}

fn workload_controllers() -> Vec<Arc<dyn Controller>> {
    let timing = raftsman_config::Timing::default();
    let mut controllers = raftsman_controllers::all(Settings {
        bootstrap_objects: Vec::new(),
        heartbeats: Arc::new(HeartbeatTable::default()),
        usage: Arc::new(UsageTable::default()),
        adapter_metrics: Arc::default(),
        node_grace_period: None,
        default_toleration_seconds: 300,
        cluster_cidrs: Vec::new(),
        fencing_deadline: Duration::ZERO,
        load_balancer: Default::default(),
        node_ports: (30_000, 32_767),
        placement: Arc::new(SchedulerDriver::new(&Default::default(), Arc::default())),
        fencing_mode: timing.fencing,
        rebalance_after_failover: false,
        event_ttl: Duration::MAX,
        terminated_pod_threshold: usize::MAX,
    });

    let names = ["deployment-controller", "replicaset-controller", "statefulset-controller", "daemonset-controller"];
    controllers.retain(|controller| names.contains(&controller.name()));
    assert_eq!(controllers.len(), names.len());

    controllers
}

struct Cluster {
    api: Arc<Api>,
    client: Caller,
    options: WriteOptions,
}

impl Cluster {
    /// A cluster in which each of [`WORKLOADS`] is in a rollout from version `1` to `2`, and which has no unmigrated data.
    async fn new(differences: u32) -> Self {
        let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
        bootstrap(&api, &Caller::system("system:test", "test")).await.unwrap();

        let client = Caller { is_client: true, ..Caller::system("jane", "kubectl") };
        let options = WriteOptions { manager: Some("kubectl".to_owned()), force: true, ..WriteOptions::default() };
        let cluster = Self { api, client, options };

        for (plural, namespace, name) in [("nodes", "", "n1"), ("serviceaccounts", "default", "default")] {
            let target = Target::named("", "v1", plural, namespace, "").unwrap();
            let object = json!({ "metadata": { "name": name } });
            cluster.api.create(&cluster.client, &target, object, &cluster.options).await.unwrap();
        }

        for plural in WORKLOADS {
            let first = manifest(plural, explicit_spec(differences, "1"));
            cluster.api.create(&cluster.client, &target(plural).with_name(""), first, &cluster.options).await.unwrap();
            cluster.settle().await;

            cluster.replace(plural, explicit_spec(differences, "2")).await.unwrap();
            cluster.settle().await;
        }

        cluster
    }

    /// Like [`Self::new`], with the data as release 0.1 left it.
    async fn upgraded(differences: u32) -> Self {
        let cluster = Self::new(differences).await;

        let owners = ["apps/deployments", "apps/statefulsets", "apps/daemonsets", REPLICA_SETS].map(|all| (all, SPEC));
        for (resource, path) in owners.into_iter().chain([(REVISIONS, "data.spec.template.spec")]) {
            for object in cluster.list(resource) {
                cluster
                    .overwrite(&object, |json| remove_later_defaults(at_mut(json, path).unwrap(), differences))
                    .await;
            }
        }

        let records = cluster.list("raftsman/migrations");
        let ops = records.iter().map(|record| Op::Delete { key: record.key.clone() }).collect();
        cluster.api.store().propose(Txn { ops, ..Txn::default() }).await.unwrap();

        cluster
    }

    async fn overwrite(&self, object: &Object, change: impl FnOnce(&mut Value)) {
        let mut json = json_of(object);
        change(&mut json);
        set(&mut json, "metadata.resourceVersion", "");

        let text = json.to_string();
        let placeholder = "\"resourceVersion\":\"";
        let at = text.find(placeholder).unwrap() + placeholder.len();

        let put =
            Op::Put { key: object.key.clone(), meta: object.meta.clone(), body: Body::spliced(text, at).unwrap() };
        self.api.store().propose(Txn { ops: vec![put], ..Txn::default() }).await.unwrap();
    }

    fn list(&self, resource: &str) -> Vec<Arc<Object>> {
        self.api.store().view().list(&Resource::from(resource), None).cloned().collect()
    }

    fn get(&self, plural: &str) -> Value {
        json_of(self.api.store().view().get(&target(plural).key()).unwrap())
    }

    /// The names and UIDs of the objects that are not being deleted.
    fn identities(&self, resources: &[&str]) -> BTreeSet<String> {
        let objects = resources.iter().flat_map(|resource| self.list(resource));
        objects
            .filter(|object| !object.meta.deleting)
            .map(|object| format!("{} {}", object.key, object.meta.uid))
            .collect()
    }

    async fn replace(&self, plural: &str, spec: Value) -> Result<Arc<Object>, Status> {
        self.api.update(&self.client, &target(plural), manifest(plural, spec), &self.options).await
    }

    async fn patch(&self, target: &Target, kind: PatchKind, patch: &Value) {
        self.api.patch(&self.client, target, kind, patch, &self.options).await.unwrap();
    }

    /// Runs the controllers until they change nothing.
    async fn settle(&self) {
        let store = self.api.store();
        let executor = ApiExecutor::new(self.api.clone(), None);
        let time = "2030-01-01T00:00:00Z".parse().unwrap();

        for _ in 0..30 {
            let start = store.view().revision();

            for controller in workload_controllers() {
                for key in controller.all_keys(&store.view()) {
                    let view = store.view();
                    let now = Now {
                        time,
                        mono: Duration::ZERO,
                        seed: view.revision(),
                        failure: None,
                        since_last_write: None,
                    };

                    for chain in controller.plan(&view, &key, &now).all_chains() {
                        for action in chain.iter().filter(|action| !matches!(action, Action::Event(_))) {
                            if executor.execute(controller.name(), action).await.is_err() {
                                break;
                            }
                        }
                    }
                }
            }

            if store.view().revision() == start {
                return;
            }
        }

        panic!("the controllers did not converge");
    }
}

#[derive(Debug, Clone, Copy)]
enum Write {
    /// What a new leader does.
    Migrate,
    Scale,
    /// Client-side apply and Helm.
    Patch,
    Apply,
    Replace,
    /// The manifest had set what looks like a default.
    ReplaceExplicit,
}

const WRITES: [Write; 6] =
    [Write::Migrate, Write::Scale, Write::Patch, Write::Apply, Write::Replace, Write::ReplaceExplicit];

async fn write(cluster: &Cluster, plural: &str, write: Write, differences: u32) {
    let written = manifest(plural, written_spec(differences, "2"));

    match write {
        Write::Migrate => cluster.api.migrate_templates().await.unwrap(),
        Write::Scale if plural == "daemonsets" => {}
        Write::Scale => {
            let scale = target(plural).with_subresource(Subresource::Scale);
            cluster.patch(&scale, PatchKind::Merge, &json!({ "spec": { "replicas": 2 } })).await;
            cluster.patch(&scale, PatchKind::Merge, &json!({ "spec": { "replicas": 1 } })).await;
        }
        Write::Patch => cluster.patch(&target(plural), PatchKind::Strategic, &written).await,
        Write::Apply => {
            cluster.api.apply(&cluster.client, &target(plural), &written, &cluster.options).await.unwrap();
        }
        Write::Replace => {
            cluster.replace(plural, written_spec(differences, "2")).await.unwrap();
        }
        Write::ReplaceExplicit => {
            cluster.replace(plural, explicit_spec(differences, "2")).await.unwrap();
        }
    }
}

#[tokio::test]
async fn no_write_rolls_a_stored_template_out() {
    let each_first = (0..WRITES.len()).map(|first| (ALL, first));
    let each_difference = [HOST_PORT, PULL_POLICY, MAX_SKEW, ROUNDING, VOLUMES, STOP_SIGNAL].map(|only| (only, 1));

    for (differences, first) in each_first.chain(each_difference) {
        let cluster = Cluster::upgraded(differences).await;
        let before = cluster.identities(&[REPLICA_SETS, REVISIONS, "pods"]);
        assert_eq!(cluster.identities(&[REPLICA_SETS, REVISIONS]).len(), 2 * WORKLOADS.len());
        assert!(cluster.list("pods").len() >= WORKLOADS.len());

        for step in WRITES.into_iter().cycle().skip(first).take(WRITES.len()) {
            for plural in WORKLOADS {
                let generation = cluster.get(plural).int("metadata.generation");
                write(&cluster, plural, step, differences).await;

                // A replace drops a Deployment's revision annotation, which counts as a change.
                if matches!(step, Write::Migrate | Write::Patch | Write::Apply) {
                    assert_eq!(cluster.get(plural).int("metadata.generation"), generation, "{plural} {step:?}");
                }
            }

            cluster.settle().await;
            assert_eq!(
                cluster.identities(&[REPLICA_SETS, REVISIONS, "pods"]),
                before,
                "{differences} {first} {step:?}"
            );
        }
    }
}

#[tokio::test]
async fn an_undo_returns_to_the_stored_history() {
    let cluster = Cluster::upgraded(ALL).await;
    let before = cluster.identities(&[REPLICA_SETS, REVISIONS]);
    let is_first = |spec: &Value| spec["containers"][0]["args"] == json!(["1"]);

    // As kubectl does, with what it read before the migration.
    let revisions = cluster.list(REVISIONS);
    let mut replica_sets = cluster.list(REPLICA_SETS).into_iter().map(|object| json_of(&object));

    let mut template = replica_sets.find(|all| is_first(all.at(SPEC))).unwrap()["spec"]["template"].take();
    remove(&mut template, "metadata.labels.pod-template-hash");
    let patch = json!([{ "op": "replace", "path": "/spec/template", "value": template }]);
    cluster.patch(&target("deployments"), PatchKind::Json, &patch).await;

    for revision in revisions.iter().map(|object| json_of(object)).filter(|all| is_first(all["data"].at(SPEC))) {
        cluster.patch(&target(revision.text("metadata.labels.app")), PatchKind::Strategic, &revision["data"]).await;
    }

    cluster.settle().await;
    assert!(WORKLOADS.iter().all(|plural| is_first(cluster.get(plural).at(SPEC))));
    assert_eq!(cluster.identities(&[REPLICA_SETS, REVISIONS]), before);
}

#[tokio::test]
async fn a_former_replica_set_does_not_become_the_current_one() {
    // The two versions differ only in the rounding. With `1m`, the former one needs no migration of its own.
    for former_cpu in ["200u", "1m"] {
        let cluster = Cluster::upgraded(ROUNDING).await;
        for object in cluster.list(REPLICA_SETS) {
            let spec = |json: &mut Value| {
                let container = &mut at_mut(json, SPEC).unwrap()["containers"][0];
                if container["args"] == json!(["1"]) {
                    container["args"] = json!(["2"]);
                    set(container, "resources.requests.cpu", former_cpu);
                }
            };
            cluster.overwrite(&object, spec).await;
        }
        let before = cluster.identities(&[REPLICA_SETS, "pods"]);

        cluster.api.migrate_templates().await.unwrap();
        for object in cluster.list(REPLICA_SETS) {
            let replica_set = target("replicasets").with_name(object.key.name());
            cluster.patch(&replica_set, PatchKind::Merge, &json!({ "metadata": { "labels": { "a": "b" } } })).await;
        }
        cluster.settle().await;

        let templates: Vec<Value> = cluster.list(REPLICA_SETS).iter().map(|object| json_of(object)).collect();
        let marked = templates.iter().filter(|all| all.has("spec.template.metadata.annotations")).count();
        assert_eq!((marked, cluster.identities(&[REPLICA_SETS, "pods"])), (1, before), "{former_cpu}");
    }
}

#[tokio::test]
async fn a_replace_keeps_the_stored_pull_policy_if_admission_completes_the_spec() {
    let cluster = Cluster::upgraded(PULL_POLICY).await;
    let stored = cluster.list("apps/deployments").remove(0);
    cluster.overwrite(&stored, |json| set(json, "spec.template.spec.hostname", "injected")).await;

    let rule =
        json!({ "apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["deployments"] });
    let expression = "[JSONPatch{op: 'add', path: '/spec/template/spec/hostname', value: 'injected'}]";
    let policy = json!({
        "matchConstraints": { "resourceRules": [rule] },
        "reinvocationPolicy": "Never",
        "mutations": [{ "patchType": "JSONPatch", "jsonPatch": { "expression": expression } }],
    });
    let binding = json!({ "policyName": "inject" });
    for (plural, spec) in [("mutatingadmissionpolicies", policy), ("mutatingadmissionpolicybindings", binding)] {
        let target = Target::named("admissionregistration.k8s.io", "v1", plural, "", "").unwrap();
        let object = json!({ "metadata": { "name": "inject" }, "spec": spec });
        cluster.api.create(&cluster.client, &target, object, &cluster.options).await.unwrap();
    }

    let before = cluster.get("deployments").at(SPEC).clone();
    cluster.replace("deployments", written_spec(PULL_POLICY, "2")).await.unwrap();

    assert_eq!(*cluster.get("deployments").at(SPEC), before);
}

#[tokio::test]
async fn a_changed_or_new_template_has_only_the_defaults_of_kubernetes() {
    let differences = HOST_PORT | PULL_POLICY;

    for (cluster, version) in [(Cluster::upgraded(differences).await, "3"), (Cluster::new(differences).await, "2")] {
        cluster.replace("deployments", written_spec(differences, version)).await.unwrap();

        let container = cluster.get("deployments").at(SPEC)["containers"][0].clone();
        assert_eq!((container.text("imagePullPolicy"), container["ports"][0].int("hostPort")), ("Always", None));
        assert_eq!(cluster.replace("deployments", written_spec(MAX_SKEW, version)).await.unwrap_err().code, 422);
    }
}

#[tokio::test]
async fn concurrent_masters_migrate_once() {
    let cluster = Cluster::upgraded(ALL).await;
    let store = cluster.api.store();
    let other = Api::new(store.clone(), ApiConfig::default());

    let (first, second) = tokio::join!(cluster.api.migrate_templates(), other.migrate_templates());
    assert_eq!((first, second), (Ok(()), Ok(())));

    let revision = store.view().revision();
    Api::new(store.clone(), ApiConfig::default()).migrate_templates().await.unwrap();
    cluster.settle().await;

    assert_eq!(store.view().revision(), revision);
}
