use super::*;
use crate::kind::Subresource;
use crate::registry;
use raftsman_apimachinery::value::At;
use serde_json::json;

const T1: &str = "2026-01-01T00:00:01Z";
const T2: &str = "2026-01-01T00:00:02Z";

fn deployment() -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": { "name": "web", "namespace": "default", "labels": { "app": "web" }, "uid": "u", "generation": 1 },
        "spec": {
            "replicas": 2,
            "selector": { "matchLabels": { "app": "web" } },
            "strategy": { "type": "RollingUpdate", "rollingUpdate": { "maxSurge": "25%" } },
            "template": {
                "metadata": { "labels": { "app": "web" } },
                "spec": { "containers": [{
                    "name": "c", "image": "nginx", "resources": {},
                    "ports": [{ "containerPort": 80, "protocol": "TCP" }],
                    "command": ["a", "b"],
                }] },
            },
        },
        "status": {},
    })
}

fn kind(group: &str, plural: &str) -> &'static dyn Strategy {
    &**registry::by_resource(group, "v1", plural).unwrap()
}

fn deployments() -> &'static dyn Strategy {
    kind("apps", "deployments")
}

fn fields<'a>(object: &'a Value, manager: &str) -> Option<&'a Value> {
    object
        .list("metadata.managedFields")
        .iter()
        .find(|entry| entry.text("manager") == manager)
        .map(|entry| entry.at("fieldsV1"))
}

fn created() -> Value {
    let mut object = deployment();
    update(deployments(), &mut object, None, "kubectl-create", "", T1);
    object
}

/// Applies `config` as `manager` and decodes the result as it would be stored.
fn applied(kind: &dyn Strategy, live: Option<&Value>, config: &Value, manager: &str) -> Result<Value, Vec<Conflict>> {
    applied_with(kind, live, config, ApplyOptions { manager, subresource: "", force: false, now: T2 })
}

fn forced(kind: &dyn Strategy, live: &Value, config: &Value, manager: &str) -> Value {
    applied_with(kind, Some(live), config, ApplyOptions { manager, subresource: "", force: true, now: T2 }).unwrap()
}

fn applied_with(
    kind: &dyn Strategy,
    live: Option<&Value>,
    config: &Value,
    options: ApplyOptions<'_>,
) -> Result<Value, Vec<Conflict>> {
    assert_eq!(validate_config(kind, config), [""; 0], "{config}");
    Ok(kind.decode(apply(kind, live, config, &options)?).unwrap().object)
}

fn config(spec: Value) -> Value {
    json!({ "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "web", "namespace": "default" }, "spec": spec })
}

fn pods(spec: Value) -> Value {
    config(json!({ "template": { "spec": spec } }))
}

#[test]
fn create_owns_the_same_fields_as_upstream() {
    let object = created();

    let entry = &object["metadata"]["managedFields"][0];
    assert_eq!(entry["operation"], "Update");
    assert_eq!(entry["apiVersion"], "apps/v1");
    assert_eq!(entry["time"], T1);
    assert_eq!(
        entry["fieldsV1"],
        json!({
            "f:metadata": { "f:labels": { ".": {}, "f:app": {} } },
            "f:spec": {
                "f:replicas": {},
                "f:selector": {},
                "f:strategy": { "f:rollingUpdate": { ".": {}, "f:maxSurge": {} }, "f:type": {} },
                "f:template": {
                    "f:metadata": { "f:labels": { ".": {}, "f:app": {} } },
                    "f:spec": { "f:containers": { "k:{\"name\":\"c\"}": {
                        ".": {}, "f:command": {}, "f:image": {}, "f:name": {}, "f:resources": {},
                        "f:ports": { ".": {}, "k:{\"containerPort\":80,\"protocol\":\"TCP\"}": { ".": {}, "f:containerPort": {}, "f:protocol": {} } },
                    } } },
                },
            },
        })
    );
}

#[test]
fn update_transfers_ownership_and_removal_drops_it() {
    let old = created();
    let mut new = old.clone();
    new["spec"]["replicas"] = 5.into();
    new["metadata"]["labels"].as_object_mut().unwrap().remove("app");
    new["metadata"]["labels"]["x"] = "y".into();
    update(deployments(), &mut new, Some(&old), "scaler", "", T2);
    assert_eq!(
        *fields(&new, "scaler").unwrap(),
        json!({ "f:metadata": { "f:labels": { "f:x": {} } }, "f:spec": { "f:replicas": {} } })
    );
    let first = fields(&new, "kubectl-create").unwrap();
    assert!(!first["f:spec"].as_object().unwrap().contains_key("f:replicas"));
    assert_eq!(first["f:metadata"]["f:labels"], json!({}), "the creator still owns the map itself");

    let mut same = new.clone();
    update(deployments(), &mut same, Some(&new), "third", "", T2);
    assert_eq!(same, new, "a no-op update adds no manager");
}

#[test]
fn status_is_owned_through_its_subresource() {
    let old = created();
    let mut new = old.clone();
    new["status"] = json!({ "replicas": 1, "conditions": [{ "type": "Available", "status": "True" }] });
    new["spec"]["replicas"] = 7.into();
    new["metadata"]["labels"] = json!({});
    let sent = new.clone();

    update(deployments(), &mut new, Some(&old), "controller", "status", T2);
    let entry = new.list("metadata.managedFields").iter().find(|entry| entry.text("manager") == "controller").unwrap();
    assert_eq!(entry["subresource"], "status");
    assert_eq!(
        entry["fieldsV1"],
        json!({ "f:status": {
            "f:conditions": { ".": {}, "k:{\"type\":\"Available\"}": {
                ".": {}, "f:lastTransitionTime": {}, "f:lastUpdateTime": {}, "f:status": {}, "f:type": {},
            } },
            "f:replicas": {},
        } })
    );
    assert_eq!(
        fields(&new, "kubectl-create"),
        fields(&old, "kubectl-create"),
        "the write leaves its fields as they are"
    );

    // Conversely, a write to the main resource does not own the status.
    let mut main = sent;
    main["spec"] = old["spec"].clone();
    main["metadata"] = old["metadata"].clone();
    let before = main.clone();
    update(deployments(), &mut main, Some(&old), "client", "", T2);
    assert_eq!(main, before);
}

#[test]
fn empty_entry_resets_tracking_until_the_next_apply() {
    let old = created();
    let mut new = old.clone();
    new["metadata"]["managedFields"] = json!([{}]);
    new["spec"]["replicas"] = 9.into();
    update(deployments(), &mut new, Some(&old), "x", "", T2);
    assert!(!new.has("metadata.managedFields"));

    let mut later = new.clone();
    later["spec"]["replicas"] = 8.into();
    update(deployments(), &mut later, Some(&new), "x", "", T2);
    assert!(!later.has("metadata.managedFields"));

    // The next apply assigns the existing fields to `before-first-apply`.
    let conflicts = applied(deployments(), Some(&later), &config(json!({ "replicas": 1 })), "me").unwrap_err();
    assert_eq!(
        (conflicts[0].manager.as_str(), &conflicts[0].fields[..]),
        ("before-first-apply", &[".spec.replicas".to_owned()][..])
    );
}

#[test]
fn clients_may_change_the_entries_of_the_main_resource() {
    let old = created();
    let mut entries = old["metadata"]["managedFields"].clone();
    entries[0]["manager"] = "kubectl".into();
    entries[0]["operation"] = "Apply".into();

    let with = |entries: &Value| {
        let mut new = old.clone();
        new["metadata"]["managedFields"] = entries.clone();
        new
    };

    let mut new = with(&entries);
    update(deployments(), &mut new, Some(&old), "x", "", T2);
    assert_eq!(new["metadata"]["managedFields"], entries);

    // Not through a subresource.
    let mut new = with(&entries);
    update(deployments(), &mut new, Some(&old), "x", "status", T2);
    assert_eq!(new, old);

    // Malformed or empty entries are ignored.
    let mut damaged = entries.clone();
    damaged[0]["fieldsV1"] = json!({ "spec": {} });
    let mut typeless = entries;
    typeless[0]["fieldsType"] = "".into();
    for sent in [damaged, typeless, json!([]), json!(null), json!([{ "manager": "x" }])] {
        let mut new = with(&sent);
        update(deployments(), &mut new, Some(&old), "x", "", T2);
        assert_eq!(new["metadata"]["managedFields"], old["metadata"]["managedFields"], "{sent}");
    }
}

#[test]
fn detects_no_op_writes() {
    let old = created();
    let mut new = old.clone();
    new["metadata"]["resourceVersion"] = "7".into();
    new["metadata"]["managedFields"][0]["time"] = T2.into();
    assert!(is_unchanged(&new, &old) && is_unchanged(&old, &new));

    for (path, value) in
        [("metadata.labels", json!({})), ("spec.paused", json!(true)), ("metadata.finalizers", json!(["a/b"]))]
    {
        let mut other = new.clone();
        raftsman_apimachinery::value::set(&mut other, path, value);
        assert!(!is_unchanged(&other, &old) && !is_unchanged(&old, &other), "{path}");
    }

    new["metadata"]["managedFields"][0]["manager"] = "x".into();
    assert!(!is_unchanged(&new, &old));
}

#[test]
fn oldest_updates_are_merged() {
    let mut object = created();
    for n in 0..30 {
        let old = object.clone();
        object["metadata"]["labels"][format!("l{n}")] = "x".into();
        let subresource = if n == 3 { "scale" } else { "" };
        update(
            deployments(),
            &mut object,
            Some(&old),
            &format!("m{n:02}"),
            subresource,
            &format!("2026-01-01T00:01:{n:02}Z"),
        );
    }

    let managers: Vec<&str> = object.list("metadata.managedFields").iter().map(|entry| entry.text("manager")).collect();
    let newest: Vec<String> = (21..30).map(|n| format!("m{n}")).collect();
    assert_eq!(managers[0], "ancient-changes");
    assert_eq!(managers[1..], newest);

    let ancient = object.list("metadata.managedFields").first().unwrap();
    assert_eq!((ancient.text("time"), ancient.has("subresource")), ("2026-01-01T00:01:20Z", false));
    let labels = ancient.at("fieldsV1.f:metadata.f:labels");
    assert!(["f:app", "f:l0", "f:l3", "f:l20"].iter().all(|label| labels.get(label).is_some()), "{labels}");

    // Apply managers are not merged.
    let wanted = config(json!({ "paused": true }));
    for n in 0..12 {
        object = applied(deployments(), Some(&object), &wanted, &format!("a{n:02}")).unwrap();
    }
    assert_eq!(object.list("metadata.managedFields").len(), 22);
}

#[test]
fn kubectl_takes_over_client_side_applied_fields() {
    let annotated = |text: &str, replicas: i64| {
        let mut object = deployment();
        object["spec"]["replicas"] = replicas.into();
        object["metadata"]["annotations"] = json!({ "kubectl.kubernetes.io/last-applied-configuration": text });
        update(deployments(), &mut object, None, "kubectl-client-side-apply", "", T1);
        object
    };

    let before = config(json!({ "replicas": 2 })).to_string();
    let wanted = config(json!({ "replicas": 5 }));
    let live = annotated(&before, 2);
    assert!(applied(deployments(), Some(&live), &wanted, "other").is_err(), "only kubectl takes over the fields");

    let after = applied(deployments(), Some(&live), &wanted, "kubectl").unwrap();
    assert_eq!(after["spec"]["replicas"], 5);
    assert!(fields(&after, "kubectl-client-side-apply").unwrap().at("f:spec").get("f:replicas").is_none());
    let kept = after["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"].as_str().unwrap();
    assert_eq!(serde_json::from_str::<Value>(kept).unwrap(), wanted);
    assert_eq!(applied(deployments(), Some(&after), &wanted, "kubectl").unwrap(), after);

    // Fields that have changed since, or were never applied, do not belong to kubectl.
    let unlisted = config(json!({})).to_string();
    for live in [annotated(&before, 3), annotated(&unlisted, 2), annotated("nonsense", 2), created()] {
        let conflicts = applied(deployments(), Some(&live), &wanted, "kubectl").unwrap_err();
        assert_eq!(conflicts[0].fields, [".spec.replicas"]);
    }
}

#[test]
fn status_apply_owns_only_status() {
    let live = created();
    let mut wanted = config(json!({ "replicas": 9 }));
    wanted["metadata"]["labels"] = json!({ "app": "other" });
    wanted["status"] = json!({ "observedGeneration": 1 });

    let status = ApplyOptions { manager: "me", subresource: "status", force: false, now: T2 };
    let after = applied_with(deployments(), Some(&live), &wanted, status).unwrap();
    assert_eq!(*fields(&after, "me").unwrap(), json!({ "f:status": { "f:observedGeneration": {} } }));
    assert_eq!(fields(&after, "kubectl-create"), fields(&live, "kubectl-create"));

    // A pod status write may change labels.
    let pods = kind("", "pods");
    assert!(!pods.preserved_paths(Some(Subresource::Status)).contains(&"metadata.labels"));
    let wanted = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "labels": { "a": "b" } }, "spec": { "nodeName": "n" },
        "status": { "phase": "Running" },
    });

    let live = json!({ "metadata": {}, "spec": { "nodeName": "m" } });
    let after = applied_with(pods, Some(&live), &wanted, status).unwrap();
    assert_eq!(
        *fields(&after, "me").unwrap(),
        json!({ "f:metadata": { "f:labels": { "f:a": {} } }, "f:status": { "f:phase": {} } })
    );
}

#[test]
fn apply_conflicts_unless_forced_and_prunes_dropped_fields() {
    let live = created();
    let wanted = |replicas: Value, labels: Value| {
        let mut wanted = config(json!({ "replicas": replicas }));
        wanted["metadata"]["labels"] = labels;
        wanted
    };
    let conflicts = applied(deployments(), Some(&live), &wanted(json!(7), json!({ "team": "a" })), "me").unwrap_err();
    assert_eq!(
        conflicts,
        [Conflict {
            manager: "kubectl-create".to_owned(),
            operation: Operation::Update,
            subresource: String::new(),
            api_version: "apps/v1".to_owned(),
            fields: vec![".spec.replicas".to_owned()]
        }]
    );
    let taken = forced(deployments(), &live, &wanted(json!(7), json!({ "team": "a" })), "me");
    assert_eq!(taken["spec"]["replicas"], 7);
    assert_eq!(taken["metadata"]["labels"], json!({ "app": "web", "team": "a" }));
    assert_eq!(taken["spec"]["template"], live["spec"]["template"]);
    assert!(fields(&taken, "kubectl-create").unwrap().at("f:spec").get("f:replicas").is_none());

    // The same value is shared, not a conflict.
    let shared = applied(deployments(), Some(&taken), &config(json!({ "replicas": 7 })), "other").unwrap();
    let mut nothing = config(json!({}));
    nothing["metadata"]["labels"] = json!({});
    let again = applied(deployments(), Some(&shared), &nothing, "me").unwrap();
    assert_eq!(again["spec"]["replicas"], 7, "the other manager still owns it");
    assert_eq!(again["metadata"]["labels"], json!({ "app": "web" }), "no other manager owns the label");
    assert!(fields(&again, "me").unwrap().at("f:spec").get("f:replicas").is_none());
}

#[test]
fn apply_adds_and_removes_list_items() {
    let live = created();
    let containers = json!([{ "name": "c", "env": [{ "name": "A", "value": "1" }] }, { "name": "side", "image": "s" }]);
    let merged = applied(deployments(), Some(&live), &pods(json!({ "containers": containers })), "me").unwrap();
    let containers = merged.list("spec.template.spec.containers");
    assert_eq!(containers.len(), 2);
    assert_eq!(containers[0]["image"], "nginx");
    assert_eq!(containers[0]["env"], json!([{ "name": "A", "value": "1" }]));

    // Another manager's update of one field does not keep the item.
    let mut touched = merged.clone();
    touched["spec"]["template"]["spec"]["containers"][1]["image"] = "s:2".into();
    update(deployments(), &mut touched, Some(&merged), "kubectl-set", "", T2);
    let back = applied(deployments(), Some(&touched), &config(json!({})), "me").unwrap();
    assert_eq!(back.at("spec"), live.at("spec"));
    assert_eq!(back.at("metadata.managedFields").as_array().unwrap().len(), 2);

    // An item that another manager also applies is kept.
    let both = applied(
        deployments(),
        Some(&merged),
        &pods(json!({ "containers": [{ "name": "side", "image": "s" }] })),
        "you",
    );
    let still = applied(deployments(), Some(&both.unwrap()), &config(json!({})), "me").unwrap();
    assert_eq!(still.at("spec.template.spec.containers")[1], json!({ "name": "side", "image": "s" }));
}

#[test]
fn applied_lists_follow_configuration_order() {
    let names = |value: &Value| -> String { value.as_array().unwrap().iter().map(|item| item.text("name")).collect() };
    let list = |order: &str| -> Value {
        order.chars().map(|name| json!({ "name": name.to_string(), "image": "x" })).collect()
    };

    for (live, wanted, merged) in [
        ("b", "ab", "ab"),
        ("ab", "ba", "ba"),
        ("axb", "ba", "xba"),
        ("axbyc", "cab", "xycab"),
        ("abc", "a", "abc"),
        ("xy", "ab", "xyab"),
        ("axb", "anb", "axnb"),
        ("", "ba", "ba"),
    ] {
        let mut object = created();
        object["spec"]["template"]["spec"]["initContainers"] = list(live);
        let after = forced(deployments(), &object, &pods(json!({ "initContainers": list(wanted) })), "me");
        assert_eq!(names(after.at("spec.template.spec.initContainers")), merged, "{wanted} over {live}");
    }
}

#[test]
fn false_zero_and_empty_values_are_applied() {
    let mut live = created();
    live["spec"]["paused"] = true.into();
    live["spec"]["minReadySeconds"] = 5.into();
    live["spec"]["template"]["spec"]["nodeSelector"] = json!({ "a": "b" });
    live["spec"]["template"]["spec"]["tolerations"] = json!([{ "key": "a", "operator": "Exists" }]);
    live["spec"]["template"]["spec"]["containers"][0]["workingDir"] = "/w".into();

    let before = live.clone();
    live["metadata"].as_object_mut().unwrap().remove("managedFields");
    update(deployments(), &mut live, None, "other", "", T1);

    let empty = config(json!({
        "paused": false, "minReadySeconds": 0,
        "template": { "spec": {
            "nodeSelector": {}, "tolerations": [], "containers": [{ "name": "c", "command": [], "workingDir": "" }],
        } },
    }));
    let conflicts = applied(deployments(), Some(&live), &empty, "me").unwrap_err();
    assert_eq!(
        conflicts[0].fields,
        [
            ".spec.minReadySeconds",
            ".spec.paused",
            ".spec.template.spec.nodeSelector",
            ".spec.template.spec.tolerations",
            ".spec.template.spec.containers[name=\"c\"].command",
            ".spec.template.spec.containers[name=\"c\"].workingDir",
        ]
    );

    let after = forced(deployments(), &live, &empty, "me");
    assert!(!after.has("spec.paused") && !after.has("spec.minReadySeconds"));
    let spec = after.at("spec.template.spec");
    assert!(!spec.has("nodeSelector") && !spec.has("tolerations"), "{spec}");
    assert_eq!(
        spec["containers"][0],
        json!({ "name": "c", "image": "nginx", "resources": {}, "ports": before["spec"]["template"]["spec"]["containers"][0]["ports"] })
    );

    // The field is owned, so another manager's apply would conflict.
    assert_eq!(fields(&after, "me").unwrap()["f:spec"]["f:paused"], json!({}));
    assert!(applied(deployments(), Some(&after), &empty, "me").unwrap() == after, "apply is idempotent");
}

#[test]
fn sets_are_granular_and_selectors_are_atomic() {
    let kind = kind("", "services");
    let service = |finalizers: Value, selector: Value| {
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": { "name": "s", "namespace": "default", "finalizers": finalizers },
            "spec": { "selector": selector },
        })
    };

    let one = applied(kind, None, &service(json!(["a/a", "b/b"]), json!({ "a": "b" })), "one").unwrap();
    assert_eq!(
        *fields(&one, "one").unwrap(),
        json!({ "f:metadata": { "f:finalizers": { "v:\"a/a\"": {}, "v:\"b/b\"": {} } }, "f:spec": { "f:selector": {} } })
    );

    let conflicts = applied(kind, Some(&one), &service(json!(["c/c"]), json!({ "c": "d" })), "two").unwrap_err();
    assert_eq!(conflicts[0].fields, [".spec.selector"]);

    let two = forced(kind, &one, &service(json!(["c/c", "a/a"]), json!({ "c": "d" })), "two");
    assert_eq!(two["spec"]["selector"], json!({ "c": "d" }), "a selector is one value");
    assert_eq!(two["metadata"]["finalizers"], json!(["c/c", "a/a", "b/b"]));

    let gone = applied(kind, Some(&two), &service(json!([]), json!({ "c": "d" })), "one").unwrap();
    assert_eq!(gone["metadata"]["finalizers"], json!(["c/c", "a/a"]));
}

#[test]
fn omitted_list_key_uses_its_default() {
    let kind = kind("", "services");
    let wanted = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": "s", "namespace": "default" },
        "spec": { "ports": [{ "port": 53, "name": "a" }, { "port": 53, "protocol": "UDP", "name": "b" }] },
    });

    let mut live = applied(kind, None, &wanted, "me").unwrap();
    assert!(fields(&live, "me").unwrap().at("f:spec.f:ports").get("k:{\"port\":53,\"protocol\":\"TCP\"}").is_some());

    live["spec"]["ports"][0]["protocol"] = "TCP".into();
    let again = applied(kind, Some(&live), &wanted, "me").unwrap();
    assert_eq!(again, live);

    let mut wanted = wanted;
    wanted["spec"]["ports"].as_array_mut().unwrap().remove(0);
    let one = applied(kind, Some(&live), &wanted, "me").unwrap();
    assert_eq!(one["spec"]["ports"], json!([live["spec"]["ports"][1]]));
}

#[test]
fn invalid_configurations_get_upstream_errors() {
    let errors = |spec: Value| validate_config(deployments(), &config(spec));
    assert_eq!(errors(json!({ "replicas": null, "template": { "spec": { "nodeSelector": {} } } })), [""; 0]);

    let containers = json!([{ "name": "c" }, { "name": "c", "foo": 1 }, { "name": "d", "args": "x" }]);
    assert_eq!(
        errors(json!({ "replicas": "1", "template": { "spec": { "containers": containers } } })),
        [
            ".spec.replicas: expected numeric (int or float), got \"1\"",
            ".spec.template.spec.containers: duplicate entries for key [name=\"c\"]",
            ".spec.template.spec.containers[name=\"c\"].foo: field not declared in schema",
            ".spec.template.spec.containers[name=\"d\"].args: expected list, got \"x\"",
        ]
    );

    assert_eq!(
        errors(json!({ "template": { "spec": { "tolerations": [{ "key": 1 }] } } })),
        [".spec.template.spec.tolerations[0].key: expected string, got 1",]
    );

    // The number of errors is capped.
    let many: Vec<Value> = (0..100_000).map(|_| json!("a")).collect();
    assert!(errors(json!({ "template": { "spec": { "tolerations": many } } })).len() <= 100);
}

mod sets {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    type Paths = BTreeSet<Vec<u8>>;

    fn set(paths: &Paths) -> FieldSet {
        let mut out = FieldSet::default();
        for path in paths {
            let node = path.iter().rev().fold(json!({}), |below, step| json!({ format!("f:{step}"): below }));
            out.add(FieldSet::parse(node).unwrap());
        }
        out
    }

    fn paths() -> impl proptest::strategy::Strategy<Value = Paths> {
        proptest::collection::btree_set(proptest::collection::vec(0..3_u8, 1..4), 0..9)
    }

    proptest! {
        #[test]
        fn operations_match_btree_set(left in paths(), right in paths()) {
            let mut both = set(&left);
            both.add(set(&right));
            prop_assert_eq!(&both, &set(&(&left | &right)));
            let mut less = set(&left);
            less.subtract(&set(&right));
            prop_assert_eq!(&less, &set(&(&left - &right)));
            prop_assert_eq!(set(&left).intersection(&set(&right)), set(&(&left & &right)));
            prop_assert_eq!(both.paths().len(), (&left | &right).len());
            prop_assert_eq!(FieldSet::parse(both.clone().into_json()), Some(both));
        }
    }

    #[test]
    fn paths_are_human_readable() {
        let text = json!({ "f:a": { ".": {}, "k:{\"x\":1}": { ".": {}, "f:x": {} }, "v:\"s\"": {} }, "f:b": {} });
        let set = FieldSet::parse(text.clone()).unwrap();
        assert_eq!(set.paths(), [".a", ".b", ".a[x=1]", ".a[=\"s\"]", ".a[x=1].x"]);
        assert_eq!(set.into_json(), text);
        for invalid in [json!(null), json!({ "a": {} }), json!({ "x:a": {} }), json!({ "f:a": { "f:b": 1 } })] {
            assert_eq!(FieldSet::parse(invalid.clone()), None, "{invalid}");
        }
    }
}

#[test]
fn an_apply_keeps_what_is_owned_in_another_version() {
    let [v1, v2] = ["v1", "v2"]
        .map(|version| &**registry::by_resource("autoscaling", version, "horizontalpodautoscalers").unwrap());
    let config = |version: &str, metadata: Value, spec: Value| json!({ "apiVersion": version, "kind": "HorizontalPodAutoscaler", "metadata": metadata, "spec": spec });
    let spec = json!({ "maxReplicas": 3, "scaleTargetRef": { "kind": "Deployment", "name": "web" } });
    let annotated = config("autoscaling/v1", json!({ "name": "h", "annotations": { "a": "b" } }), spec.clone());
    let stored = v1.to_stored(applied(v1, None, &annotated, "first").unwrap());
    let behavior = json!({ "behavior": { "scaleDown": { "selectPolicy": "Disabled" } } });
    let stored = forced(v2, &stored, &config("autoscaling/v2", json!({ "name": "h" }), behavior), "second");

    // In v1 the behavior is an annotation, and the first manager gives up the only annotation that has an owner.
    let live = v1.convert_stored(stored.to_string().as_bytes(), 1).unwrap();
    let stored = v1.to_stored(forced(v1, &live, &config("autoscaling/v1", json!({ "name": "h" }), spec), "first"));
    assert_eq!(stored.text("spec.behavior.scaleDown.selectPolicy"), "Disabled");
    assert!(!stored.has("metadata.annotations.a"));
}

#[test]
fn updates_in_two_versions_have_an_entry_each() {
    let mut old = json!({ "metadata": { "name": "e" }, "message": "a" });
    update(kind("", "events"), &mut old, None, "m", "", T1);
    let events = kind("events.k8s.io", "events");
    let old = events.convert_stored(old.to_string().as_bytes(), 1).unwrap();
    let mut new = old.clone();
    new["reason"] = "b".into();
    update(events, &mut new, Some(&old), "m", "", T2);
    let versions: Vec<&str> = new.list("metadata.managedFields").iter().map(|entry| entry.text("apiVersion")).collect();
    assert_eq!(versions, ["v1", "events.k8s.io/v1"]);
}

#[test]
fn emptied_struct_stays_while_it_is_applied() {
    let volume = |source: Value| pods(json!({ "volumes": [{ "name": "v", "emptyDir": source }] }));
    let live = applied(deployments(), None, &volume(json!({ "medium": "Memory" })), "me").unwrap();

    for source in [json!({}), Value::Null] {
        let emptied = forced(deployments(), &live, &volume(source), "me");
        assert_eq!(*emptied.at("spec.template.spec.volumes"), json!([{ "name": "v", "emptyDir": {} }]));
    }
}

#[test]
fn scaling_to_zero_leaves_the_replicas_without_a_manager() {
    let mut object = created();

    for (replicas, owners) in [(3, 1), (0, 0), (3, 0)] {
        let old = object.clone();
        object["spec"]["replicas"] = replicas.into();
        update(deployments(), &mut object, Some(&old), "scaler", "scale", T2);

        let entries = object.list("metadata.managedFields").iter();
        assert_eq!(entries.filter(|entry| entry.has("fieldsV1.f:spec.f:replicas")).count(), owners, "{replicas}");
    }
}

#[test]
fn a_new_struct_is_owned_with_its_unset_fields() {
    let mut object = pods(json!({ "volumes": [{ "name": "v", "projected": {} }] }));
    update(deployments(), &mut object, None, "me", "", T1);

    let volumes = fields(&object, "me").unwrap().at("f:spec.f:template.f:spec.f:volumes");
    assert_eq!(volumes[r#"k:{"name":"v"}"#]["f:projected"], json!({ ".": {}, "f:sources": {} }));
}

#[test]
fn wrong_type_of_a_time_or_port_is_left_to_decoding() {
    let mut wanted = config(json!({ "strategy": { "rollingUpdate": { "maxSurge": [] } } }));
    wanted["metadata"]["creationTimestamp"] = 1.into();

    assert_eq!(validate_config(deployments(), &wanted), [""; 0]);
}

#[test]
fn items_with_one_key_are_owned_together() {
    let with_env = |env: Value| pods(json!({ "containers": [{ "name": "c", "env": env }] }));
    let mut live = with_env(json!([{ "name": "A", "value": "1" }, { "name": "A", "value": "2" }]));
    update(deployments(), &mut live, None, "creator", "", T1);

    let first_only = with_env(json!([{ "name": "A", "value": "1" }]));
    let conflicts = applied(deployments(), Some(&live), &first_only, "me").unwrap_err();

    assert_eq!(conflicts[0].fields, [r#".spec.template.spec.containers[name="c"].env[name="A"]"#]);
}

#[test]
fn applying_a_claim_reference_again_keeps_the_binding() {
    let volumes = kind("", "persistentvolumes");
    let reserved = json!({ "metadata": { "name": "v" }, "spec": { "claimRef": { "namespace": "a", "name": "data" } } });
    let unbound = applied(volumes, None, &reserved, "me").unwrap();

    let mut bound = unbound.clone();
    bound["spec"]["claimRef"]["uid"] = "u".into();
    update(volumes, &mut bound, Some(&unbound), "binder", "", T2);

    assert_eq!(applied(volumes, Some(&bound), &reserved, "me").unwrap(), bound);
}
