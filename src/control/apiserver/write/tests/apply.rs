use crate::write::fixture::{fixture, pod, service, target, value};
use crate::write::{Binding, PatchKind, WriteOptions};
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::Subresource;
use raftsman_state::store::Store;
use serde_json::{Value, json};

fn as_manager(name: &str) -> WriteOptions {
    WriteOptions { manager: Some(name.to_owned()), ..WriteOptions::default() }
}

fn deployment() -> Value {
    let template =
        json!({ "metadata": { "labels": { "a": "b" } }, "spec": { "containers": [{ "name": "c", "image": "i" }] } });
    json!({ "metadata": { "name": "d" }, "spec": { "selector": { "matchLabels": { "a": "b" } }, "template": template } })
}

#[tokio::test]
async fn allocated_fields_have_no_manager() {
    let f = fixture().await;
    let created = value(&f.create("services", service("s", json!({ "type": "NodePort" }))).await.unwrap());

    let owned = created.at("metadata.managedFields")[0].at("fieldsV1").at("f:spec").clone();
    for allocated in ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
        assert!(
            created.at("spec").get(allocated).is_some() && owned.get(format!("f:{allocated}")).is_none(),
            "{owned}"
        );
    }
    let port = &owned["f:ports"]["k:{\"port\":80,\"protocol\":\"TCP\"}"];
    assert!(port.get("f:port").is_some() && port.get("f:nodePort").is_none(), "{port}");

    let ports = json!([{ "port": 80, "protocol": "TCP", "nodePort": 30998 }]);
    let config =
        json!({ "apiVersion": "v1", "kind": "Service", "metadata": { "name": "s" }, "spec": { "ports": ports } });
    let (after, _) = f.api.apply(&f.caller, &target("services", "s"), &config, &as_manager("kubectl")).await.unwrap();
    assert_eq!(value(&after).at("spec.ports")[0]["nodePort"], 30998);
}

#[tokio::test]
async fn invalid_configurations_get_upstream_errors() {
    let f = fixture().await;
    let error_of = async |plural: &str, config: Value| {
        let config = match config {
            Value::Object(mut map) => {
                map.entry("apiVersion").or_insert("v1".into());
                Value::Object(map)
            }
            other => other,
        };
        let error = f.api.apply(&f.caller, &target(plural, "a"), &config, &as_manager("x")).await.unwrap_err();
        (error.code, error.message)
    };

    let c = "ConfigMap";
    let ports = json!([{ "port": 80 }, { "port": 80 }]);
    for (plural, config, code, message) in [
        (
            "configmaps",
            json!({ "kind": c, "metadata": { "name": "b" } }),
            400,
            "the name of the object (b) does not match the name on the URL (a)",
        ),
        ("configmaps", json!({ "kind": "Secret" }), 400, "invalid object type: /v1, Kind=Secret"),
        ("configmaps", json!({ "kind": c, "apiVersion": "" }), 400, "invalid object type: /, Kind=ConfigMap"),
        (
            "configmaps",
            json!({ "kind": c, "metadata": { "managedFields": [{}] } }),
            400,
            "metadata.managedFields must be nil",
        ),
        (
            "configmaps",
            json!({ "kind": c }),
            400,
            "the name of the object (a based on URL) was undeterminable: name must be provided",
        ),
        (
            "configmaps",
            json!({ "kind": c, "foo": 5 }),
            500,
            "failed to create typed patch object (/; /v1, Kind=ConfigMap): .foo: field not declared in schema",
        ),
        (
            "services",
            json!({ "kind": "Service", "spec": { "ports": ports } }),
            500,
            "failed to create typed patch object (/; /v1, Kind=Service): .spec.ports: duplicate entries for key [port=80,protocol=\"TCP\"]",
        ),
        (
            "configmaps",
            json!({ "kind": c, "metadata": { "name": "a", "uid": "x" } }),
            409,
            "Operation cannot be fulfilled on configmaps \"a\": uid mismatch: the provided object specified uid x, and no existing object was found",
        ),
    ] {
        assert_eq!(error_of(plural, config).await, (code, message.to_owned()));
    }
}

#[tokio::test]
async fn patches_that_yield_an_invalid_object_are_rejected() {
    let f = fixture().await;
    let created = f.create("configmaps", json!({ "metadata": { "name": "c", "labels": { "l": "1" } } })).await.unwrap();
    let c = target("configmaps", "c");
    let error_of = async |kind, patch: Value| {
        f.api.patch(&f.caller, &c, kind, &patch, &WriteOptions::default()).await.unwrap_err()
    };

    for kind in [PatchKind::Merge, PatchKind::Strategic] {
        let nameless = error_of(kind, json!({ "metadata": null })).await;
        assert_eq!(nameless.code, 400);
        assert!(nameless.message.ends_with("was undeterminable: name must be provided"), "{nameless}");

        let invalid = error_of(kind, json!({ "data": { "a": 5 } })).await;
        assert_eq!((invalid.code, invalid.reason), (422, "Invalid"));
        assert!(invalid.message.starts_with(" \"\" is invalid: patch: Invalid value: "), "{invalid}");

        let none = error_of(kind, json!("x")).await;
        assert_eq!(none.message, "json: cannot unmarshal string into Go value of type map[string]interface {}");
    }

    let none = error_of(PatchKind::Json, json!({ "op": "add" })).await;
    assert_eq!(none.code, 400);
    assert_eq!(f.store.view().get(&c.key()).unwrap().revision, created.revision);
}

#[tokio::test]
async fn generation_tracks_changes_that_matter_to_controllers() {
    let f = fixture().await;
    f.create("deployments", deployment()).await.unwrap();
    let d = target("deployments", "d");
    let annotation = |n: &str| json!({ "metadata": { "annotations": { "n": n }, "labels": { "l": n } } });

    let patched = async |target, n| {
        let options = WriteOptions::default();
        let object = f.api.patch(&f.caller, &target, PatchKind::Merge, &annotation(n), &options).await.unwrap();
        let object = value(&object);
        let metadata = object.at("metadata");
        (metadata.text("annotations.n").to_owned(), metadata.text("labels.l").to_owned(), metadata.int("generation"))
    };
    let expected = |a: &str, b: &str, c| (a.to_owned(), b.to_owned(), Some(c));

    assert_eq!(patched(d.clone(), "1").await, expected("1", "1", 2));
    assert_eq!(
        patched(d.with_subresource(Subresource::Status), "2").await,
        expected("2", "1", 2),
        "a Deployment's status update must not change labels"
    );

    // For other kinds, a status update does change labels and finalizers.
    f.create("services", service("s", json!({}))).await.unwrap();
    let (annotation, label, _) = patched(target("services", "s").with_subresource(Subresource::Status), "3").await;
    assert_eq!((annotation.as_str(), label.as_str()), ("3", "3"));

    let status = target("services", "s").with_subresource(Subresource::Status);
    let finalizers = json!(["example.com/held"]);
    let patch = json!({ "metadata": { "finalizers": finalizers } });
    let after = f.api.patch(&f.caller, &status, PatchKind::Merge, &patch, &WriteOptions::default()).await.unwrap();
    assert_eq!(value(&after).at("metadata.finalizers"), &finalizers);

    // Binding a pod does not increment its generation.
    f.create("pods", pod("p")).await.unwrap();
    let bound = f.api.bind(&f.caller, "default", "p", &Binding::to("n1"), &WriteOptions::default()).await.unwrap();
    let bound = value(&bound);
    assert_eq!((bound.text("spec.nodeName"), bound.int("metadata.generation")), ("n1", Some(1)));
    assert_eq!(bound.list("metadata.managedFields").len(), 1);
}

#[tokio::test]
async fn apply_removes_the_last_label_and_finalizer_and_keeps_the_object() {
    let f = fixture().await;
    let config_map = target("configmaps", "c");
    let options = as_manager("me");
    let config = |metadata: Value| json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata });
    let with = config(json!({ "name": "c", "labels": { "a": "b" }, "finalizers": ["example.org/held"] }));
    let (created, _) = f.api.apply(&f.caller, &config_map, &with, &options).await.unwrap();
    let (bare, _) = f.api.apply(&f.caller, &config_map, &config(json!({ "name": "c" })), &options).await.unwrap();
    assert_eq!(bare.meta.uid, created.meta.uid);
    let bare = value(&bare);
    assert!(!bare.has("metadata.labels") && !bare.has("metadata.finalizers"), "{bare}");
}
