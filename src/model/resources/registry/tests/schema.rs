use crate::registry;
use k8s_openapi::DeepMerge;
use k8s_openapi::api::core::v1 as core;
use raftsman_apimachinery::schema::*;
use serde_json::{Value, json};

fn find(definition: &str) -> &'static Struct {
    match registry::definitions().by_name(definition) {
        Some(Shape::Struct(index)) => registry::definitions().get(*index).unwrap(),
        other => panic!("{definition}: {other:?}"),
    }
}

/// Every merge rule is on a field of the right shape and names keys that the items have.
#[test]
fn merge_rules_match_their_fields() {
    let definitions = registry::definitions();
    let mut seen = 0;
    for definition in (0..facts::all().len()).filter_map(|index| definitions.get(index)) {
        for field in definition.fields.as_slice() {
            let Some(rule) = field.rule else { continue };
            seen += 1;

            let path = format!("{}.{}", definition.name, field.name);
            let items = match (&field.shape, rule.list) {
                (Shape::Map(_) | Shape::Struct(_), ListKind::AtomicMap | ListKind::GranularMap)
                | (Shape::Struct(_), ListKind::Untagged) => {
                    continue;
                }
                (Shape::Bytes, ListKind::Atomic) => continue,
                (Shape::List(items), _) => items,
                other => panic!("{path}: {other:?}"),
            };

            let mut keys: Vec<&str> = vec![rule.merge_key];
            if let ListKind::Map(map_keys) = rule.list {
                keys.extend(map_keys);
            }
            for key in keys.into_iter().filter(|key| !key.is_empty()) {
                let Shape::Struct(index) = **items else { panic!("{path} has no structs") };
                assert!(definitions.get(index).unwrap().fields.get(key).is_some(), "{path}: {key}");
            }
        }
    }

    assert!(seen > 400, "{seen}");
}

#[test]
fn omitted_list_key_uses_the_type_default() {
    assert_eq!(key_default("protocol"), Some(&Value::from("TCP")));
    assert_eq!(key_default("name"), None);
}

/// Sorts every list, because item order is not under test.
fn sorted(mut value: Value) -> Value {
    match &mut value {
        Value::Array(items) => {
            items.iter_mut().for_each(|item| *item = sorted(item.take()));
            items.sort_by_key(Value::to_string);
        }
        Value::Object(map) => map.values_mut().for_each(|value| *value = sorted(value.take())),
        _ => {}
    }
    value
}

/// The generated types' `DeepMerge` uses the same merge keys.
#[test]
fn deep_merge_agrees() {
    fn deep<T: DeepMerge + serde::de::DeserializeOwned + serde::Serialize>(a: &Value, b: &Value) -> Value {
        let mut merged: T = serde_json::from_value(a.clone()).unwrap();
        merged.merge_from(serde_json::from_value(b.clone()).unwrap());
        sorted(serde_json::to_value(merged).unwrap())
    }
    let strategic = |definition: &str, a: &Value, b: &Value| {
        let definitions = registry::definitions();
        sorted(
            raftsman_apimachinery::patch::strategic(definitions, definitions.by_name(definition).unwrap(), a, b)
                .unwrap(),
        )
    };

    let a = json!({
        "containers": [
            { "name": "a", "image": "1", "args": ["x"], "env": [{ "name": "A", "value": "1" }],
              "volumeMounts": [{ "mountPath": "/a", "name": "v" }] },
            { "name": "b", "image": "2" },
        ],
        "volumes": [{ "name": "v", "emptyDir": {} }],
        "tolerations": [{ "key": "a" }],
        "hostAliases": [{ "ip": "1.1.1.1", "hostnames": ["x"] }],
        "imagePullSecrets": [{ "name": "s" }],
    });
    let b = json!({
        "containers": [
            { "name": "b", "image": "3" },
            { "name": "a", "args": ["y"], "env": [{ "name": "B", "value": "2" }, { "name": "A", "value": "3" }],
              "volumeMounts": [{ "mountPath": "/b", "name": "v" }] },
        ],
        "volumes": [{ "name": "w", "emptyDir": {} }],
        "tolerations": [{ "key": "b" }],
        "hostAliases": [{ "ip": "1.1.1.1", "hostnames": ["y"] }],
        "imagePullSecrets": [{ "name": "t" }],
    });
    assert_eq!(strategic("io.k8s.api.core.v1.PodSpec", &a, &b), deep::<core::PodSpec>(&a, &b));

    let a = json!({ "conditions": [{ "type": "Ready", "status": "False" }, { "type": "X", "status": "True" }] });
    let b = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
    assert_eq!(strategic("io.k8s.api.core.v1.PodStatus", &a, &b), deep::<core::PodStatus>(&a, &b));
    assert_eq!(strategic("io.k8s.api.core.v1.NodeStatus", &a, &b), deep::<core::NodeStatus>(&a, &b));

    let a = json!({ "ports": [{ "port": 80, "protocol": "TCP", "nodePort": 30000 }], "externalIPs": ["1.1.1.1"] });
    let b = json!({ "ports": [{ "port": 80, "protocol": "TCP", "name": "http" }], "externalIPs": ["2.2.2.2"] });
    assert_eq!(strategic("io.k8s.api.core.v1.ServiceSpec", &a, &b), deep::<core::ServiceSpec>(&a, &b));
}

#[test]
fn shapes_match_upstream_types() {
    let shape = |definition: &str, name: &str| find(definition).fields.get(name).unwrap().shape.clone();

    assert_eq!(shape("io.k8s.api.core.v1.Container", "image"), Shape::Text);
    assert_eq!(shape("io.k8s.api.core.v1.Container", "tty"), Shape::Bool);
    assert_eq!(shape("io.k8s.api.core.v1.ResourceRequirements", "limits"), Shape::Map(Box::new(Shape::Quantity)));
    assert_eq!(shape("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta", "creationTimestamp"), Shape::Time);
    assert_eq!(shape("io.k8s.api.coordination.v1.LeaseSpec", "renewTime"), Shape::MicroTime);
    assert_eq!(shape("io.k8s.api.core.v1.Secret", "data"), Shape::Map(Box::new(Shape::Bytes)));
    assert_eq!(shape("io.k8s.api.core.v1.ServicePort", "targetPort"), Shape::IntOrString);
    assert_eq!(shape("io.k8s.apimachinery.pkg.apis.meta.v1.ManagedFieldsEntry", "fieldsV1"), Shape::Any);

    assert!(find("io.k8s.apimachinery.pkg.apis.meta.v1.LabelSelector").atomic);
    assert!(find("io.k8s.api.core.v1.Pod").fields.get("spec").unwrap().by_value);
    assert!(!find("io.k8s.api.core.v1.PodSpec").fields.get("affinity").unwrap().by_value);

    // Types that are not served have schemas too.
    assert_eq!(shape("io.k8s.api.rbac.v1.PolicyRule", "verbs"), Shape::List(Box::new(Shape::Text)));
}

#[test]
fn decode_replaces_null_elements_and_drops_null_fields() {
    let definitions = registry::definitions();
    let shape = definitions.by_name("io.k8s.api.core.v1.PodSpec").unwrap();
    let spec =
        json!({ "hostname": null, "nodeSelector": { "a": null }, "overhead": { "cpu": null }, "tolerations": [null] });

    let expected = json!({ "nodeSelector": { "a": "" }, "overhead": { "cpu": "0" }, "tolerations": [{}] });
    assert_eq!(decode(definitions, shape, spec).unwrap().object, expected);
}

#[test]
fn decode_drops_omitempty_zeros_and_keeps_others() {
    let decoded = |definition: &str, json: Value| {
        let definitions = registry::definitions();
        decode(definitions, definitions.by_name(definition).unwrap(), json).unwrap().object
    };

    let pod = json!({
        "hostNetwork": false, "hostPID": false, "hostname": "", "hostUsers": false, "priority": 0, "runtimeClassName": "",
        "enableServiceLinks": false, "terminationGracePeriodSeconds": 0,
        "containers": [{
            "name": "c", "tty": false, "stdin": false, "workingDir": "",
            "ports": [{ "containerPort": 80, "hostPort": 0 }],
            "securityContext": { "runAsUser": 0, "privileged": false },
            "livenessProbe": { "initialDelaySeconds": 0, "tcpSocket": { "port": 0 }, "terminationGracePeriodSeconds": 0 },
            "volumeMounts": [{ "name": "v", "mountPath": "/v", "readOnly": false }],
        }],
    });
    assert_eq!(
        decoded("io.k8s.api.core.v1.PodSpec", pod),
        json!({
            "hostUsers": false, "priority": 0, "runtimeClassName": "",
            "enableServiceLinks": false, "terminationGracePeriodSeconds": 0,
            "containers": [{
                "name": "c",
                "ports": [{ "containerPort": 80 }],
                "securityContext": { "runAsUser": 0, "privileged": false },
                "livenessProbe": { "tcpSocket": { "port": 0 }, "terminationGracePeriodSeconds": 0 },
                "volumeMounts": [{ "name": "v", "mountPath": "/v" }],
            }],
        })
    );

    let deployment = json!({ "replicas": 0, "minReadySeconds": 0, "paused": false, "selector": {}, "template": {} });
    assert_eq!(
        decoded("io.k8s.api.apps.v1.DeploymentSpec", deployment),
        json!({ "replicas": 0, "selector": {}, "template": {} })
    );

    // An empty storage class means no class, not the default class.
    let claim = json!({ "storageClassName": "", "volumeName": "", "volumeAttributesClassName": "" });
    assert_eq!(
        decoded("io.k8s.api.core.v1.PersistentVolumeClaimSpec", claim),
        json!({ "storageClassName": "", "volumeAttributesClassName": "" })
    );

    let endpoint = json!({ "addresses": [], "nodeName": "", "conditions": { "ready": false } });
    assert_eq!(decoded("io.k8s.api.discovery.v1.Endpoint", endpoint.clone()), endpoint);
}

#[test]
fn reports_and_nested_objects_are_limited() {
    let kind = registry::by_resource("", "v1", "pods").unwrap();
    let containers = |item: Value, count: usize| kind.decode(json!({ "spec": { "containers": vec![item; count] } }));
    assert_eq!(containers(json!({ "x": 1 }), 500).unwrap().unknown.len(), 100);
    assert_eq!(containers(json!(1), 500).unwrap_err().len(), 100);
    assert!(containers(json!({}), 100_001).unwrap_err()[0].message.contains("at most 100000"));
}
