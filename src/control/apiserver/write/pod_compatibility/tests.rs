use crate::write::WriteOptions;
use crate::write::encode::draft;
use crate::write::fixture::{Fixture, fixture, pod, target, value};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::{At, set};
use raftsman_resources::kind::Subresource;
use raftsman_state::Txn;
use raftsman_state::level::{self, RELEASE_0_2};
use raftsman_state::store::Store as _;
use serde_json::{Value, json};

const SPEC: &str = "spec.template.spec";

/// A spec that release 0.1 accepted, and gave other defaults than Kubernetes does.
fn earlier_manifest() -> Value {
    let claim = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    let file = json!({ "volumeName": "files", "path": "a", "key": "A" });

    json!({
        "hostNetwork": true,
        "containers": [{
            "name": "c", "image": format!("i:latest@sha256:{}", "0".repeat(64)),
            "ports": [{ "containerPort": 80 }],
            "env": [{ "name": "A", "valueFrom": { "fileKeyRef": file } }],
            "lifecycle": { "stopSignal": "SIGINT" },
            "resources": { "requests": { "cpu": "100u" } },
            "securityContext": { "procMount": "" },
        }],
        "volumes": [
            { "name": "files" },
            { "name": "image", "image": { "reference": "i:1" } },
            { "name": "claim", "ephemeral": { "volumeClaimTemplate": { "spec": claim } } },
        ],
        "topologySpreadConstraints": [{ "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule" }],
    })
}

/// [`earlier_manifest`] as release 0.1 stored it.
fn earlier_spec() -> Value {
    let mut spec = earlier_manifest();
    raftsman_resources::kinds::pod::add_earlier_defaults(&mut spec);
    raftsman_resources::kinds::pod::default_spec(&mut spec);

    let container = &mut spec["containers"][0];
    set(container, "resources.requests.cpu", "100u");
    set(&mut container["env"][0], "valueFrom.fileKeyRef.optional", Value::Null);
    set(&mut spec["volumes"][1], "image.pullPolicy", Value::Null);
    set(&mut spec["volumes"][2], "ephemeral.volumeClaimTemplate.metadata", Value::Null);
    spec
}

fn workload(name: &str, spec: Value) -> Value {
    let labels = json!({ "app": "a" });
    let template = json!({ "metadata": { "labels": labels }, "spec": spec });
    json!({ "metadata": { "name": name }, "spec": { "selector": { "matchLabels": labels }, "template": template } })
}

fn controlled_by(mut object: Value, owner: &Value) -> Value {
    let reference = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "name": "old", "uid": owner.at("metadata.uid"), "controller": true,
    });
    set(&mut object, "metadata.ownerReferences", vec![reference]);
    object
}

fn error_fields(status: &Status) -> Vec<&str> {
    status.details.iter().flat_map(|details| details.list("causes")).map(|cause| cause.text("field")).collect()
}

async fn raise_level(cluster: &Fixture) {
    let store = &cluster.store;
    store.propose(level::report(&store.view(), 1, RELEASE_0_2, "").unwrap()).await.unwrap();
    store.propose(level::raise(&store.view(), &[1], 1).unwrap()).await.unwrap();
}

/// Returns an upgraded cluster, and the Deployment `old` that it has with [`earlier_spec`].
async fn upgraded() -> (Fixture, Value) {
    let cluster = fixture().await;
    let created = cluster.create("deployments", workload("old", pod("p")["spec"].take())).await.unwrap();

    let mut deployment = value(&created);
    set(&mut deployment, SPEC, earlier_spec());
    let put = draft(&target("deployments", "old"), deployment.clone()).unwrap().put();
    cluster.store.propose(Txn { ops: vec![put], ..Txn::default() }).await.unwrap();

    raise_level(&cluster).await;
    (cluster, deployment)
}

async fn replace(cluster: &Fixture, deployment: Value) -> Value {
    let target = target("deployments", "old");
    value(&cluster.api.update(&cluster.caller, &target, deployment, &WriteOptions::default()).await.unwrap())
}

#[tokio::test]
async fn a_stored_template_is_not_rolled_out() {
    let (mut cluster, stored) = upgraded().await;
    cluster.caller.is_client = true;

    for spec in [earlier_manifest(), earlier_spec()] {
        let replaced = replace(&cluster, workload("old", spec)).await;
        assert_eq!(replaced.at(SPEC), stored.at(SPEC));
        assert_eq!(replaced.int("metadata.generation"), Some(1));
    }

    let scale = target("deployments", "old").with_subresource(Subresource::Scale);
    let body = json!({ "metadata": { "name": "old" }, "spec": { "replicas": 3 } });
    let scaled = cluster.api.update(&cluster.caller, &scale, body, &WriteOptions::default()).await.unwrap();
    assert_eq!(value(&scaled).at(SPEC), stored.at(SPEC));
}

#[tokio::test]
async fn only_the_changed_parts_of_a_stored_template_get_new_defaults() {
    let (mut cluster, stored) = upgraded().await;
    cluster.caller.is_client = true;

    let mut manifest = earlier_manifest();
    manifest["volumes"][1]["image"]["reference"] = "i:2".into();
    let replaced = replace(&cluster, workload("old", manifest)).await;

    let mut expected = stored.at(SPEC).clone();
    expected["volumes"][1]["image"] = json!({ "reference": "i:2", "pullPolicy": "IfNotPresent" });
    assert_eq!(*replaced.at(SPEC), expected);
}

#[tokio::test]
async fn a_stored_deployment_gets_a_matching_replica_set_and_pods() {
    let (cluster, stored) = upgraded().await;

    let replica_set = controlled_by(workload("old-1", earlier_spec()), &stored);
    let replica_set = value(&cluster.create("replicasets", replica_set).await.unwrap());
    assert_eq!(replica_set.at(SPEC), stored.at(SPEC));

    let pod = json!({ "metadata": { "name": "p" }, "spec": replica_set.at(SPEC) });
    cluster.create("pods", controlled_by(pod, &replica_set)).await.unwrap();
}

#[tokio::test]
async fn new_rules_bind_a_client_unless_it_acts_for_a_stored_controller() {
    let (mut cluster, stored) = upgraded().await;
    cluster.caller.is_client = true;
    let new = workload("new", earlier_manifest());

    let unknown_owner = json!({ "metadata": { "uid": "unknown" } });
    for object in [new.clone(), controlled_by(new.clone(), &unknown_owner)] {
        let rejected = cluster.create("replicasets", object).await.unwrap_err();
        let fields = ["containers[0].securityContext.procMount", "topologySpreadConstraints[0].maxSkew"];
        assert_eq!(error_fields(&rejected), fields.map(|field| format!("{SPEC}.{field}")));
        assert_eq!(rejected.details.unwrap()["causes"][0]["reason"], "FieldValueNotSupported");
    }

    let options = WriteOptions::default();
    let replica_sets = target("replicasets", "");
    cluster.api.create(&cluster.caller, &replica_sets, controlled_by(new, &stored), &options).await.unwrap();
    assert!(options.warnings.take().iter().any(|warning| warning.ends_with("Kubernetes rejects this")));
}

#[tokio::test]
async fn a_waiver_admits_nothing_that_release_0_1_rejected() {
    let cluster = fixture().await;
    let token = json!({ "serviceAccountToken": { "path": "t", "expirationSeconds": 1_u64 << 40 } });
    let mount = json!({ "name": "v", "mountPath": "/v", "subPath": "../etc" });

    for fields in [
        json!({ "volumes": [{ "name": "v" }], "containers": [{ "name": "c", "image": "i", "volumeMounts": [mount] }] }),
        // In the following, upstream reports only the error of a new rule.
        json!({ "volumes": [{ "name": "v", "projected": { "sources": [token] } }, { "name": "v" }] }),
        json!({ "os": { "name": "windows" }, "resources": { "requests": { "cpu": "-1" } } }),
    ] {
        let pod = raftsman_apimachinery::patch::merge(&pod("p"), &json!({ "spec": fields })).unwrap();
        assert_eq!(cluster.create("pods", pod).await.unwrap_err().code, 422, "{fields}");
    }
}

#[tokio::test]
async fn new_templates_get_host_ports_until_all_masters_are_upgraded() {
    let cluster = fixture().await;
    let host_port = async |name: &str| {
        let created = cluster.create("deployments", workload(name, earlier_manifest())).await.unwrap();
        value(&created).at(SPEC)["containers"][0]["ports"][0].int("hostPort")
    };

    assert_eq!(host_port("before").await, Some(80));
    raise_level(&cluster).await;
    assert_eq!(host_port("after").await, None);
}

#[tokio::test]
async fn a_controller_creates_claims_with_a_selector_that_was_not_type_checked() {
    let cluster = fixture().await;
    let client = crate::write::Caller::client(crate::auth::UserInfo::named("jane"), "test");
    let claims = crate::write::Target::named("resource.k8s.io", "v1", "resourceclaims", "default", "gpu").unwrap();
    let options = WriteOptions::default();

    let selector = json!({ "cel": { "expression": "device.driver == 'a' || device.vendor == 'a'" } });
    let request = json!({ "name": "a", "exactly": { "deviceClassName": "a", "selectors": [selector] } });
    let claim = json!({ "spec": { "devices": { "requests": [request] } } });

    let rejected = cluster.api.create(&client, &claims, claim.clone(), &options).await.unwrap_err();
    assert_eq!(rejected.code, 422);

    cluster.api.create(&cluster.caller, &claims, claim, &options).await.unwrap();
}

#[tokio::test]
async fn a_template_that_admission_moves_to_the_host_network_gets_host_ports() {
    let cluster = fixture().await;
    let target = target("deployments", "new");
    let spec = json!({ "containers": [{ "name": "c", "image": "i", "ports": [{ "containerPort": 80 }] }] });
    let mut deployment = workload("new", spec);

    let defaults = super::SpecDefaults::new(&cluster.store.view(), &cluster.caller, &target, &deployment, None);
    defaults.apply(&mut deployment);
    set(&mut deployment, "spec.template.spec.hostNetwork", true);
    defaults.apply_after_admission(&mut deployment);

    assert_eq!(deployment.at(SPEC)["containers"][0]["ports"][0].int("hostPort"), Some(80));
}
