use super::{BINDING, DRIVER, GROUP, NODE_NAME_EXTRA};
use crate::auth::UserInfo;
use crate::config::ApiConfig;
use crate::write::{Api, Caller, PatchKind, Target, WriteOptions};
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::Subresource;
use raftsman_state::memory::MemoryStore;
use raftsman_state::{Body, Op, Txn};
use serde_json::{Value, json};
use std::sync::Arc;

const GPU: &str = "gpu.example.com";
const NIC: &str = "nic.example.com";
const ACCOUNT: &str = "system:serviceaccount:default:driver";

const ACCEPTED: [&str; 0] = [];

/// A server with one unallocated claim, whose status all users may patch.
struct Fixture {
    api: Arc<Api>,
    admin: Caller,
}

impl Fixture {
    async fn new() -> Self {
        let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
        let admin = Caller { term: None, ..Caller::leader(0) };
        crate::bootstrap(&api, &admin).await.unwrap();

        let request = json!({ "name": "r", "exactly": { "deviceClassName": "c" } });
        let object = json!({ "spec": { "devices": { "requests": [request] } } });
        api.create(&admin, &claim(), object, &WriteOptions::default()).await.unwrap();

        let fixture = Self { api, admin };
        fixture.grant("default", "status", rule("resourceclaims/status", "patch")).await;
        fixture
    }

    /// Both devices are allocated on `n1`, and the NIC has a status.
    async fn allocated() -> Self {
        let fixture = Self::new().await;
        let status = json!({ "allocation": allocation(), "devices": [device(NIC, "eth0")] });
        assert_eq!(fixture.patch(&fixture.admin, status).await, ACCEPTED);

        fixture
    }

    /// Grants a rule to all users, cluster-wide if the namespace is empty.
    async fn grant(&self, namespace: &str, name: &str, rule: Value) {
        let role = json!({ "rules": [rule] });
        let subjects = json!([{ "kind": "Group", "name": "system:authenticated" }]);
        let binding = json!({ "roleRef": { "kind": "ClusterRole", "name": name }, "subjects": subjects });
        let bindings = if namespace.is_empty() { "clusterrolebindings" } else { "rolebindings" };

        for (plural, namespace, object) in [("clusterroles", "", role), (bindings, namespace, binding)] {
            let target = Target::named("rbac.authorization.k8s.io", "v1", plural, namespace, name).unwrap();
            self.api.create(&self.admin, &target, object, &WriteOptions::default()).await.unwrap();
        }
    }

    /// Returns the forbidden fields.
    async fn patch(&self, caller: &Caller, status: Value) -> Vec<String> {
        let target = claim().with_subresource(Subresource::Status);
        let patch = json!({ "status": status });
        let options = WriteOptions::default();

        let Err(error) = self.api.patch(caller, &target, PatchKind::Merge, &patch, &options).await else {
            return Vec::new();
        };
        assert_eq!(error.code, 422, "{error}");

        let details = error.details.clone().unwrap();
        let causes = details.list("causes");
        assert!(causes.iter().all(|cause| cause.text("reason") == "FieldValueForbidden"), "{error}");

        causes.iter().map(|cause| cause.text("field").to_owned()).collect()
    }
}

fn claim() -> Target {
    Target::named(GROUP, "v1", "resourceclaims", "default", "claim").unwrap()
}

fn rule(resource: &str, verb: &str) -> Value {
    json!({ "apiGroups": [GROUP], "resources": [resource], "verbs": [verb] })
}

fn allocation() -> Value {
    let results = [GPU, NIC].map(|driver| json!({ "request": "r", "driver": driver, "pool": "p", "device": "d" }));
    let term = json!({ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": ["n1"] }] });

    json!({ "devices": { "results": results }, "nodeSelector": { "nodeSelectorTerms": [term] } })
}

fn device(driver: &str, interface: &str) -> Value {
    json!({ "driver": driver, "pool": "p", "device": "d", "networkData": { "interfaceName": interface } })
}

fn client(name: &str, nodes: &[&str]) -> Caller {
    let mut user = UserInfo::named(name);
    user.extra.insert(NODE_NAME_EXTRA.to_owned(), nodes.iter().copied().map(str::to_owned).collect());

    Caller::client(user, "test")
}

#[tokio::test]
async fn allocating_needs_a_cluster_wide_binding_permission() {
    let fixture = Fixture::new().await;
    let jane = client("jane", &[]);
    let status = json!({ "allocation": allocation() });

    // Jane may not update the status, so that verb does not count.
    fixture.grant("", "other-verb", rule(BINDING, "update")).await;
    fixture.grant("default", "namespaced", rule(BINDING, "patch")).await;
    assert_eq!(fixture.patch(&jane, status.clone()).await, ["status.allocation"]);

    fixture.grant("", "binding", rule(BINDING, "patch")).await;
    assert_eq!(fixture.patch(&jane, status).await, ACCEPTED);
}

#[tokio::test]
async fn reserving_and_deallocating_need_only_the_binding_permission() {
    let fixture = Fixture::allocated().await;
    let jane = client("jane", &[]);
    let reserve = json!({ "reservedFor": [{ "resource": "pods", "name": "p", "uid": "u" }] });
    let deallocate = json!({ "allocation": null, "reservedFor": null });

    assert_eq!(fixture.patch(&jane, json!({ "allocation": allocation(), "reservedFor": [] })).await, ACCEPTED);
    for status in [&reserve, &deallocate] {
        assert_eq!(fixture.patch(&jane, status.clone()).await, ["status.allocation"], "{status}");
    }

    fixture.grant("", "binding", rule(BINDING, "patch")).await;
    assert_eq!(fixture.patch(&jane, json!({ "devices": null })).await, ["status.devices"]);
    for status in [&reserve, &deallocate] {
        assert_eq!(fixture.patch(&jane, status.clone()).await, ACCEPTED, "{status}");
    }
}

#[tokio::test]
async fn a_driver_may_change_only_its_own_devices() {
    let fixture = Fixture::allocated().await;
    let jane = client("jane", &[]);
    let added = json!({ "devices": [device(GPU, "a"), device(NIC, "eth0")] });
    assert_eq!(fixture.patch(&jane, added.clone()).await, ["status.devices"]);

    let mut own_devices = rule(DRIVER, "arbitrary-node:patch");
    own_devices["resourceNames"] = json!([GPU]);
    fixture.grant("default", "driver", own_devices).await;
    assert_eq!(fixture.patch(&jane, added).await, ACCEPTED);

    for devices in [json!([device(GPU, "a"), device(NIC, "eth1")]), json!([device(GPU, "a")])] {
        assert_eq!(fixture.patch(&jane, json!({ "devices": devices })).await, ["status.devices"], "{devices}");
    }
}

#[tokio::test]
async fn a_default_that_the_stored_allocation_lacks_needs_no_binding_permission() {
    let fixture = Fixture::allocated().await;
    fixture.grant("default", "driver", rule(DRIVER, "arbitrary-node:patch")).await;

    let store = fixture.api.store();
    let stored = store.view().get(&claim().key()).unwrap().clone();
    let mut object: Value = serde_json::from_slice(&stored.json()).unwrap();
    object["metadata"].as_object_mut().unwrap().remove("resourceVersion");
    object["status"]["allocation"]["devices"]["results"][0]["tolerations"] = json!([{ "key": "k" }]);

    let put = Op::Put { key: claim().key(), meta: stored.meta.clone(), body: Body::plain(object.to_string()) };
    store.propose(Txn { ops: vec![put], ..Txn::default() }).await.unwrap();

    let status = json!({ "devices": [device(NIC, "eth1")] });
    assert_eq!(fixture.patch(&client("jane", &[]), status).await, ACCEPTED);
}

#[tokio::test]
async fn associated_node_covers_only_service_accounts_on_the_claims_node() {
    let fixture = Fixture::allocated().await;
    fixture.grant("", "driver", rule(DRIVER, "associated-node:patch")).await;
    let status = json!({ "devices": [device(NIC, "eth1")] });

    let others =
        [client(ACCOUNT, &["n2"]), client(ACCOUNT, &[]), client(ACCOUNT, &["n1", "n2"]), client("jane", &["n1"])];
    for caller in others {
        assert_eq!(fixture.patch(&caller, status.clone()).await, ["status.devices"], "{caller:?}");
    }

    assert_eq!(fixture.patch(&client(ACCOUNT, &["n1"]), status).await, ACCEPTED);
}

#[tokio::test]
async fn the_built_in_scheduler_needs_no_role() {
    let fixture = Fixture::new().await;
    let scheduler = Caller::system("system:kube-scheduler", "test");

    assert_eq!(fixture.patch(&scheduler, json!({ "allocation": allocation() })).await, ACCEPTED);
}

#[tokio::test]
async fn the_default_roles_let_the_scheduler_and_the_claim_controller_bind() {
    let fixture = Fixture::new().await;
    let is_wanted =
        |name: &str| matches!(name, "system:kube-scheduler" | "system:controller:resource-claim-controller");
    crate::create_default_roles(&fixture.api, &fixture.admin, is_wanted).await.unwrap();

    let scheduler = client("system:kube-scheduler", &[]);
    assert_eq!(fixture.patch(&scheduler, json!({ "allocation": allocation() })).await, ACCEPTED);

    let controller = client("system:serviceaccount:kube-system:resource-claim-controller", &[]);
    assert_eq!(fixture.patch(&controller, json!({ "allocation": null })).await, ACCEPTED);
}
