use crate::config::ApiConfig;
use crate::write::{Api, Binding, Caller, PatchKind, Target, WriteOptions};
use raftsman_apimachinery::status::Status;
use raftsman_resources::kind::Subresource;
use raftsman_state::memory::MemoryStore;
use raftsman_state::{Body, Key, Meta, Op, Resource, Txn};
use serde_json::{Value, json};
use std::sync::Arc;

const GROUP: &str = "admissionregistration.k8s.io";

struct Fixture(Arc<Api>, Caller);

impl Fixture {
    async fn new() -> Self {
        let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
        let caller = Caller { term: None, ..Caller::leader(0) };
        crate::bootstrap(&api, &caller).await.unwrap();
        Self(api, caller)
    }

    async fn create(&self, group: &str, plural: &str, object: Value) -> (Result<Value, Status>, Vec<String>) {
        let namespace = if group == GROUP { "" } else { "default" };
        let target = Target::named(group, "v1", plural, namespace, "").unwrap();
        let options = WriteOptions::default();
        let created = self.0.create(&self.1, &target, object, &options).await;
        (created.map(|object| serde_json::from_slice(&object.json()).unwrap()), options.warnings.take())
    }

    /// Binds a reinvocable policy that sets the size of new ConfigMaps.
    async fn resize_if(&self, name: &str, condition: &str, size: &str) {
        let expression = format!("[JSONPatch{{op: 'add', path: '/data/size', value: {size}}}]");
        let policy = json!({ "metadata": { "name": name }, "spec": {
            "matchConstraints": constraints(), "reinvocationPolicy": "IfNeeded", "failurePolicy": "Fail",
            "matchConditions": [{ "name": "condition", "expression": condition }],
            "mutations": [{ "patchType": "JSONPatch", "jsonPatch": { "expression": expression } }],
        } });
        self.create(GROUP, "mutatingadmissionpolicies", policy).await.0.unwrap();

        let binding = json!({ "metadata": { "name": name }, "spec": { "policyName": name } });
        self.create(GROUP, "mutatingadmissionpolicybindings", binding).await.0.unwrap();
    }

    async fn create_config_map(&self, name: &str, size: &str) -> (Result<Value, Status>, Vec<String>) {
        self.create("", "configmaps", json!({ "metadata": { "name": name }, "data": { "size": size } })).await
    }
}

fn constraints() -> Value {
    json!({ "resourceRules": [{
        "operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"],
    }] })
}

#[tokio::test]
async fn policy_denies_or_warns_per_binding() {
    let f = Fixture::new().await;
    let policy = json!({
        "metadata": { "name": "small" },
        "spec": {
            "matchConstraints": constraints(),
            "paramKind": { "apiVersion": "v1", "kind": "ConfigMap" },
            "variables": [{ "name": "size", "expression": "int(object.data.size)" }],
            "validations": [{
                "expression": "variables.size <= int(params.data.most)",
                "messageExpression": "'at most ' + params.data.most",
            }],
        },
    });
    f.create("", "configmaps", json!({ "metadata": { "name": "limit" }, "data": { "most": "5" } })).await.0.unwrap();
    f.create(GROUP, "validatingadmissionpolicies", policy).await.0.unwrap();

    let binding = |name: &str, action: &str| {
        json!({ "metadata": { "name": name }, "spec": {
            "policyName": "small", "validationActions": [action],
            "paramRef": { "name": "limit", "parameterNotFoundAction": "Deny" },
        } })
    };

    f.create(GROUP, "validatingadmissionpolicybindings", binding("warned", "Warn")).await.0.unwrap();
    let (created, warnings) = f.create_config_map("a", "7").await;
    assert!(created.is_ok());
    assert_eq!(warnings, ["Validation failed for ValidatingAdmissionPolicy 'small' with binding 'warned': at most 5"]);

    f.create(GROUP, "validatingadmissionpolicybindings", binding("held", "Deny")).await.0.unwrap();
    let error = f.create_config_map("b", "7").await.0.unwrap_err();
    assert_eq!(
        error.message,
        "configmaps \"b\" is forbidden: ValidatingAdmissionPolicy 'small' with binding 'held' denied request: at most 5"
    );
    assert_eq!((error.code, error.reason), (422, "Invalid"));
    assert!(f.create_config_map("c", "5").await.0.is_ok());
}

#[tokio::test]
async fn match_condition_that_does_not_compile_follows_failure_policy() {
    // Each validation would give the opposite result if the condition were dropped.
    for (failure_policy, validation, denied) in [("Fail", "true", true), ("Ignore", "false", false)] {
        let f = Fixture::new().await;
        let policy = json!({ "metadata": { "name": "stale" }, "spec": {
            "matchConstraints": constraints(),
            "failurePolicy": failure_policy,
            "matchConditions": [
                { "name": "broken", "expression": "removedFunction(object)" },
                { "name": "included", "expression": "object.metadata.name != 'excluded'" },
            ],
            "validations": [{ "expression": validation }],
        } });
        // The API rejects such a policy, so write it to the store directly.
        let key = Key::new(&Resource::new(GROUP, "validatingadmissionpolicies"), "", "stale");
        let op = Op::Put { key, meta: Arc::new(Meta::default()), body: Body::plain(policy.to_string()) };
        f.0.store().propose(Txn { ops: vec![op], ..Txn::default() }).await.unwrap();
        let spec = json!({ "policyName": "stale", "validationActions": ["Deny"] });
        let binding = json!({ "metadata": { "name": "stale" }, "spec": spec });
        f.create(GROUP, "validatingadmissionpolicybindings", binding).await.0.unwrap();

        let error = f.create_config_map("a", "1").await.0.err();
        assert_eq!(error.is_some(), denied, "{failure_policy}");
        assert!(error.is_none_or(|error| error.message.contains("does not compile")));
        assert!(f.create_config_map("excluded", "1").await.0.is_ok(), "{failure_policy}");
    }
}

#[tokio::test]
async fn policy_denies_no_op_update() {
    let f = Fixture::new().await;
    let stored = f.create_config_map("a", "7").await.0.unwrap();

    let mut updates = constraints();
    updates["resourceRules"][0]["operations"] = json!(["UPDATE"]);
    let spec = json!({ "matchConstraints": updates, "validations": [{ "expression": "false" }] });
    let named = |spec: Value| json!({ "metadata": { "name": "never" }, "spec": spec });
    f.create(GROUP, "validatingadmissionpolicies", named(spec)).await.0.unwrap();
    let binding = named(json!({ "policyName": "never", "validationActions": ["Deny"] }));
    f.create(GROUP, "validatingadmissionpolicybindings", binding).await.0.unwrap();

    let target = Target::named("", "v1", "configmaps", "default", "a").unwrap();
    let error = f.0.update(&f.1, &target, stored, &WriteOptions::default()).await.err().unwrap();
    assert!(error.message.contains("'never' denied request"), "{}", error.message);
}

#[tokio::test]
async fn policy_mutates_objects() {
    let f = Fixture::new().await;
    let mutations = json!([
        { "patchType": "ApplyConfiguration", "applyConfiguration": {
            "expression": "Object{data: {'seen': 'by ' + request.userInfo.username}}",
        } },
        { "patchType": "JSONPatch", "jsonPatch": {
            "expression": "[JSONPatch{op: 'add', path: '/data/twice', value: object.data.size + object.data.size}]",
        } },
    ]);
    let policy = json!({ "metadata": { "name": "mark" }, "spec": {
        "matchConstraints": constraints(), "mutations": mutations, "reinvocationPolicy": "Never", "failurePolicy": "Fail",
    } });

    f.create(GROUP, "mutatingadmissionpolicies", policy).await.0.unwrap();
    let binding = json!({ "metadata": { "name": "mark" }, "spec": { "policyName": "mark" } });
    f.create(GROUP, "mutatingadmissionpolicybindings", binding).await.0.unwrap();

    let created = f.create_config_map("a", "1").await.0.unwrap();
    assert_eq!(created["data"], json!({ "size": "1", "seen": "by system:apiserver", "twice": "11" }));
}

#[tokio::test]
async fn policy_mutates_pod_bindings() {
    let f = Fixture::new().await;
    let mutations = json!([{ "patchType": "JSONPatch", "jsonPatch": {
        "expression": "[JSONPatch{op: 'add', path: '/metadata/labels/zone', value: 'z'}]",
    } }]);
    let rules = json!([{
        "operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods/binding"],
    }]);
    let policy = json!({ "metadata": { "name": "place" }, "spec": {
        "matchConstraints": { "resourceRules": rules }, "mutations": mutations, "reinvocationPolicy": "Never",
        "failurePolicy": "Fail",
    } });

    f.create(GROUP, "mutatingadmissionpolicies", policy).await.0.unwrap();
    let binding = json!({ "metadata": { "name": "place" }, "spec": { "policyName": "place" } });
    f.create(GROUP, "mutatingadmissionpolicybindings", binding).await.0.unwrap();

    let pod = json!({ "metadata": { "name": "p" }, "spec": { "containers": [{ "name": "c", "image": "i" }] } });
    f.create("", "pods", pod).await.0.unwrap();

    let labels = json!({ "a": "b" }).as_object().unwrap().clone();
    let binding = Binding { labels, ..Binding::to("n1") };
    let bound = f.0.bind(&f.1, "default", "p", &binding, &WriteOptions::default()).await.unwrap();
    assert_eq!((bound.meta.label("a"), bound.meta.label("zone")), (Some("b"), Some("z")));
}

#[tokio::test]
async fn what_a_policy_adds_is_checked() {
    for (field, message) in
        [("typo", "unknown field"), ("priorityClassName", "no PriorityClass"), ("runtimeClassName", "not found")]
    {
        let f = Fixture::new().await;
        let mut pods = constraints();
        pods["resourceRules"][0]["resources"] = json!(["pods"]);

        let expression = format!("[JSONPatch{{op: 'add', path: '/spec/{field}', value: 'missing'}}]");
        let policy = json!({ "metadata": { "name": "add" }, "spec": {
            "matchConstraints": pods, "reinvocationPolicy": "Never", "failurePolicy": "Fail",
            "mutations": [{ "patchType": "JSONPatch", "jsonPatch": { "expression": expression } }],
        } });
        let binding = json!({ "metadata": { "name": "add" }, "spec": { "policyName": "add" } });
        f.create(GROUP, "mutatingadmissionpolicies", policy).await.0.unwrap();
        f.create(GROUP, "mutatingadmissionpolicybindings", binding).await.0.unwrap();

        let pod = json!({ "metadata": { "name": "p" }, "spec": { "containers": [{ "name": "c", "image": "i" }] } });
        let rejected = f.create("", "pods", pod).await.0.unwrap_err();
        assert!(rejected.message.contains(message), "{rejected}");
    }
}

#[tokio::test]
async fn match_conditions_see_earlier_mutations() {
    let f = Fixture::new().await;
    f.resize_if("first", "object.data.size == '1'", "object.data.size + '2'").await;
    f.resize_if("second", "object.data.size == '12'", "object.data.size + '3'").await;

    assert_eq!(f.create_config_map("a", "1").await.0.unwrap()["data"]["size"], "123");
}

#[tokio::test]
async fn a_single_policy_is_reinvoked() {
    let f = Fixture::new().await;
    f.resize_if("append", "true", "object.data.size + '0'").await;

    assert_eq!(f.create_config_map("a", "1").await.0.unwrap()["data"]["size"], "100");
}

#[tokio::test]
async fn a_null_in_an_apply_configuration_fails_the_mutation() {
    for expression in ["Object{data: null}", "Object{data: {'size': null}}"] {
        let f = Fixture::new().await;
        let policy = json!({ "metadata": { "name": "clear" }, "spec": {
            "matchConstraints": constraints(), "reinvocationPolicy": "Never", "failurePolicy": "Fail",
            "mutations": [{ "patchType": "ApplyConfiguration", "applyConfiguration": { "expression": expression } }],
        } });
        let binding = json!({ "metadata": { "name": "clear" }, "spec": { "policyName": "clear" } });
        f.create(GROUP, "mutatingadmissionpolicies", policy).await.0.unwrap();
        f.create(GROUP, "mutatingadmissionpolicybindings", binding).await.0.unwrap();

        let error = f.create_config_map("a", "1").await.0.unwrap_err();
        assert!(error.code == 403 && error.message.contains("cannot set null"), "{expression}: {error}");
    }
}

#[tokio::test]
async fn a_scale_of_zero_has_no_replicas() {
    let f = Fixture::new().await;
    let rule = json!({
        "operations": ["UPDATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["replicationcontrollers/scale"],
    });
    let policy = json!({ "metadata": { "name": "running" }, "spec": {
        "matchConstraints": { "resourceRules": [rule] }, "validations": [{ "expression": "has(object.spec.replicas)" }],
    } });
    let binding = json!({ "metadata": { "name": "running" }, "spec": { "policyName": "running", "validationActions": ["Deny"] } });
    f.create(GROUP, "validatingadmissionpolicies", policy).await.0.unwrap();
    f.create(GROUP, "validatingadmissionpolicybindings", binding).await.0.unwrap();

    let pod_spec = json!({ "containers": [{ "name": "c", "image": "i" }] });
    let template = json!({ "metadata": { "labels": { "app": "a" } }, "spec": pod_spec });
    let controller = json!({ "metadata": { "name": "web" }, "spec": { "template": template } });
    f.create("", "replicationcontrollers", controller).await.0.unwrap();

    let target = Target::named("", "v1", "replicationcontrollers", "default", "web").unwrap();
    let scale = target.with_subresource(Subresource::Scale);
    for (replicas, is_admitted) in [(2, true), (0, false)] {
        let patch = json!({ "spec": { "replicas": replicas } });
        let result = f.0.patch(&f.1, &scale, PatchKind::Merge, &patch, &WriteOptions::default()).await;

        assert_eq!(result.is_ok(), is_admitted, "{replicas}");
    }
}

#[tokio::test]
async fn a_failed_mutation_is_forbidden() {
    let f = Fixture::new().await;
    f.resize_if("broken", "true", "object.data.missing").await;

    let error = f.create_config_map("a", "1").await.0.unwrap_err();
    assert_eq!((error.code, error.reason), (403, "Invalid"));
}
