mod schema;

use crate::kind::{RequestTime, Strategy};
use crate::registry;
use raftsman_apimachinery::patch;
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
            |object| object["spec"]["names"]["listKind"] = "CronTab".into(),
            "spec.names.listKind: Invalid value: \"CronTab\": kind and listKind may not be the same",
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

#[test]
fn invalid_names_and_versions_are_rejected() {
    let version = "/spec/versions/0";
    let scale = json!({ "scale": { "specReplicasPath": ".specs", "statusReplicasPath": ".status.a" } });
    let conversion = json!({ "strategy": "Webhook", "webhook": { "conversionReviewVersions": ["v1", "v1"] } });

    let cases: [(&str, Value, &[&str]); 5] = [
        (
            "/spec/names",
            json!({ "singular": "Tab", "shortNames": ["T"] }),
            &["spec.names.singular", "spec.names.shortNames[0]"],
        ),
        (version, json!({ "storage": false }), &["spec.versions", "status.storedVersions"]),
        (
            version,
            json!({ "deprecated": true, "deprecationWarning": "a\nb" }),
            &["spec.versions[0].deprecationWarning"],
        ),
        (version, json!({ "subresources": scale }), &["spec.versions[0].subresources.scale.specReplicasPath"]),
        (
            "/spec",
            json!({ "conversion": conversion }),
            &["spec.conversion.webhook.clientConfig", "spec.conversion.webhook.conversionReviewVersions[1]"],
        ),
    ];
    for (pointer, change, expected) in cases {
        let object = created(|object| {
            let part = object.pointer_mut(pointer).unwrap();
            *part = patch::merge(part, &change).unwrap();
        });

        let fields: Vec<String> = kind().validate(&object).into_iter().map(|cause| cause.field).collect();
        assert_eq!(fields, expected, "{change}");
    }
}

#[test]
fn schemas_of_items_are_decoded_and_their_unknown_formats_get_a_warning() {
    let pointer = "/spec/versions/0/schema/openAPIV3Schema/properties/spec";
    let items = json!({ "type": "string", "format": "url", "nullable": false, "unknown": 1 });

    let object = created(|object| *object.pointer_mut(pointer).unwrap() = json!({ "type": "array", "items": items }));

    assert_eq!(object.pointer(pointer).unwrap()["items"], json!({ "type": "string", "format": "url" }));
    assert_eq!(kind().warnings(&object), ["unrecognized format \"url\""]);
    assert_eq!(kind().update_warnings(&object, &object, None), [""; 0]);
}

#[test]
fn established_crd_keeps_a_valid_ca_bundle_valid() {
    let certificate = rcgen::generate_simple_self_signed(["webhook".to_owned()]).unwrap().cert.pem();
    let with_damaged_block = format!("-----BEGIN CERTIFICATE-----\n!\n-----END CERTIFICATE-----\n{certificate}");
    let with_cr_line_ends = certificate.replace('\n', "\r");
    let with_indented_end = certificate.replace("-----END", " -----END");
    let with_indented_line = certificate.replacen('\n', "\n \t", 1);

    let with_bundle = |bundle: &str, established: &str| {
        let client =
            json!({ "url": "https://webhook.example.com", "caBundle": k8s_openapi::ByteString(bundle.into()) });
        let webhook = json!({ "conversionReviewVersions": ["v1"], "clientConfig": client });

        let mut object =
            created(|object| object["spec"]["conversion"] = json!({ "strategy": "Webhook", "webhook": webhook }));
        object["status"]["conditions"] = json!([{ "type": "Established", "status": established }]);
        serde_json::from_value(object).unwrap()
    };

    for (established, old, new, is_accepted) in [
        ("True", certificate.as_str(), "\n", false),
        ("True", "", "\n", false),
        ("True", "", certificate.as_str(), true),
        ("True", "", with_damaged_block.as_str(), true),
        ("True", "", with_cr_line_ends.as_str(), false),
        ("True", "", with_indented_end.as_str(), false),
        ("True", "", with_indented_line.as_str(), true),
        ("True", certificate.as_str(), "", true),
        ("True", "\n", "placeholder", true),
        ("False", certificate.as_str(), "\n", true),
    ] {
        let causes = super::validate::validate_update(&with_bundle(new, established), &with_bundle(old, established));

        assert_eq!(causes.is_empty(), is_accepted, "{established} {old:?} {new:?}: {causes:?}");
    }
}
