mod schema;

use crate::kind::{RequestTime, Strategy};
use crate::registry;
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};

fn crd(change: impl FnOnce(&mut Value)) -> Value {
    let mut object = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": "crontabs.stable.example.com" },
        "spec": {
            "group": "stable.example.com", "scope": "Namespaced",
            "names": { "plural": "crontabs", "kind": "CronTab", "shortNames": ["ct"] },
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": { "openAPIV3Schema": { "type": "object", "properties": {
                    "spec": { "type": "object", "properties": { "replicas": { "type": "integer", "default": 1 } } },
                } } },
            }],
        },
    });
    change(&mut object);
    object
}

fn kind() -> &'static dyn Strategy {
    &**registry::by_resource("apiextensions.k8s.io", "v1", "customresourcedefinitions").unwrap()
}

fn created(change: impl FnOnce(&mut Value)) -> Value {
    let mut object = kind().decode(crd(change)).unwrap().object;
    kind().default(&mut object);
    kind().prepare_create(&mut object, &RequestTime { now: "2026-01-01T00:00:00Z".to_owned() });
    object
}

#[test]
fn defaults_names_and_records_storage_version() {
    let object = created(|_| {});
    assert_eq!(object["spec"]["names"]["singular"], "crontab");
    assert_eq!(object["spec"]["names"]["listKind"], "CronTabList");
    assert_eq!(object["status"]["storedVersions"], json!(["v1"]));
    assert!(kind().validate(&object).is_empty(), "{:?}", kind().validate(&object));
}

#[test]
fn invalid_crds_get_upstream_errors() {
    type Change = fn(&mut Value);
    let cases: [(Change, &str); 6] = [
        (
            |object| object["metadata"]["name"] = "x".into(),
            "metadata.name: Invalid value: \"x\": must be spec.names.plural+\".\"+spec.group",
        ),
        (
            |object| object["spec"]["versions"][0]["storage"] = false.into(),
            "spec.versions: Invalid value: [\"v1\"]: must have exactly one version marked as storage version",
        ),
        (
            |object| {
                object["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]["replicas"] =
                    json!({})
            },
            "spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[replicas].type: Required value: must not be empty for specified object fields",
        ),
        (
            |object| {
                object["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]["replicas"]
                    ["default"] = "x".into()
            },
            "spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[replicas].default: Invalid value: \"string\":  in body must be of type integer: \"string\"",
        ),
        (
            |object| drop(object["spec"]["versions"][0].as_object_mut().unwrap().remove("schema")),
            "spec.versions[0].schema.openAPIV3Schema: Required value: schemas are required",
        ),
        (
            |object| object["spec"]["scope"] = "World".into(),
            "spec.scope: Unsupported value: \"World\": supported values: \"Cluster\", \"Namespaced\"",
        ),
    ];
    for (change, expected) in cases {
        let causes = kind().validate(&created(change));
        let messages: Vec<String> = causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
        assert_eq!(messages, [expected]);
    }
}

#[test]
fn deletion_adds_cleanup_finalizer() {
    let mut object = created(|_| {});
    kind().prepare_delete(&mut object, &RequestTime { now: "2026-01-01T00:00:01Z".to_owned() });
    assert_eq!(object.list("metadata.finalizers"), [json!("customresourcecleanup.apiextensions.k8s.io")]);
    assert_eq!(object["status"]["conditions"][0]["type"], "Terminating");
}

#[test]
fn conversion_webhook_needs_a_supported_review_version() {
    for (version, errors) in [("v1", 0), ("v1beta1", 0), ("v2", 1)] {
        let webhook =
            json!({ "conversionReviewVersions": [version], "clientConfig": { "url": "https://example.com" } });
        let conversion = json!({ "strategy": "Webhook", "webhook": webhook });
        let object = created(|object| object["spec"]["conversion"] = conversion);

        assert_eq!(kind().validate(&object).len(), errors, "{version}");
    }
}

#[test]
fn requires_https_conversion_webhook_and_listed_storage_version() {
    let fields = |object: &Value| kind().validate(object).into_iter().map(|cause| cause.field).collect::<Vec<_>>();
    let webhook = json!({ "conversionReviewVersions": ["v1"], "clientConfig": { "url": "http://hooks.example.com" } });
    let plain = created(|object| object["spec"]["conversion"] = json!({ "strategy": "Webhook", "webhook": webhook }));
    assert_eq!(fields(&plain), ["spec.conversion.webhook.clientConfig.url"]);
    let mut unlisted = created(|_| {});
    unlisted["status"]["storedVersions"] = json!(["v0"]);
    assert_eq!(fields(&unlisted), ["status.storedVersions", "status.storedVersions[0]"]);
}
