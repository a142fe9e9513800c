//! Strategy tests of the remaining kinds, and tests of the registry.

use super::{NOW, assert_rejected, create, update, yaml};
use crate::kind::{RequestTime, Subresource};
use crate::registry;
use raftsman_apimachinery::value::At;
use serde_json::json;

#[test]
fn config_maps_and_secrets() {
    let secret = create(&yaml(
        "{apiVersion: v1, kind: Secret, metadata: {name: s, namespace: default}, data: {a: eA==}, stringData: {b: hello}}",
    ))
    .unwrap();
    assert_eq!(secret["data"], json!({ "a": "eA==", "b": "aGVsbG8=" }));
    assert_eq!(secret["type"], "Opaque");
    assert!(!secret.has("stringData"));
    let mut typed = secret.clone();
    typed["type"] = "kubernetes.io/tls".into();
    let fields: Vec<String> = update(&typed, &secret, None).unwrap_err().into_iter().map(|cause| cause.field).collect();
    assert_eq!(fields, ["data[tls.crt]", "data[tls.key]", "type"]);

    let bad = yaml("{apiVersion: v1, kind: Secret, metadata: {name: s, namespace: default}, data: {a: '***'}}");
    let causes = create(&bad).unwrap_err();
    assert_eq!(causes[0].field, "data.a");
    assert!(!causes[0].message.contains("***"), "secret values are redacted");
    assert_rejected(
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: c, namespace: default}, data: {'a b': x, '..': z}}",
        &[
            "data[..]: Invalid value: \"..\": must not be '..'",
            "data[a b]: Invalid value: \"a b\": a valid config key must consist of",
        ],
    );
    let immutable = create(&yaml(
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: c, namespace: default}, immutable: true, data: {a: b}}",
    ))
    .unwrap();
    let mut changed = immutable.clone();
    changed["data"]["a"] = "c".into();
    let causes = update(&changed, &immutable, None).unwrap_err();
    assert_eq!(causes[0].message, "Forbidden: field is immutable when `immutable` is set");
}

#[test]
fn namespace_gets_name_label_and_finalizer() {
    let namespace = create(&yaml("{apiVersion: v1, kind: Namespace, metadata: {name: team}}")).unwrap();
    assert_eq!(namespace["metadata"]["labels"], json!({ "kubernetes.io/metadata.name": "team" }));
    assert_eq!(namespace["spec"]["finalizers"], json!(["kubernetes"]));
    assert_eq!(namespace["status"]["phase"], "Active");
    let mut new = namespace.clone();
    new["spec"]["finalizers"] = json!([]);
    assert_eq!(update(&new, &namespace, None).unwrap()["spec"]["finalizers"], json!(["kubernetes"]));
    assert!(!update(&new, &namespace, Some(Subresource::Finalize)).unwrap().has("spec.finalizers"));
}

#[test]
fn generated_namespace_gets_the_name_label() {
    let mut namespace = yaml("{apiVersion: v1, kind: Namespace, metadata: {generateName: team-}}");
    let strategy = super::strategy(&namespace);
    strategy.default(&mut namespace);
    namespace["metadata"]["name"] = "team-a".into();

    strategy.prepare_create(&mut namespace, &RequestTime { now: NOW.to_owned() });

    assert_eq!(namespace["metadata"]["labels"], json!({ "kubernetes.io/metadata.name": "team-a" }));
}

#[test]
fn warns_only_about_problematic_objects() {
    let warnings = |text: &str| {
        let object = create(&yaml(text)).unwrap();
        super::strategy(&object).warnings(&object)
    };

    for (object, expected) in [
        (
            "{apiVersion: v1, kind: ReplicationController, metadata: {name: a.b, namespace: d}, spec: {selector: {a: b}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: x}]}}}}",
            "metadata.name: this is used in Pod names and hostnames, which can result in surprising behavior; a DNS label is recommended: [must not contain dots]",
        ),
        (
            "{apiVersion: v1, kind: Secret, metadata: {name: s, namespace: d}, type: kubernetes.io/tls, data: {tls.crt: aGk=, tls.key: aGk=}}",
            "tls: failed to find any PEM data in certificate input",
        ),
    ] {
        let actual = warnings(object);
        assert!(actual.len() == 1 && actual[0].starts_with(expected), "{object}: {actual:?}");
    }

    for object in [
        "{apiVersion: v1, kind: Namespace, metadata: {name: m}}",
        "{apiVersion: v1, kind: Secret, metadata: {name: s, namespace: d, annotations: {kubernetes.io/service-account.name: a}}, type: kubernetes.io/service-account-token}",
        "{apiVersion: v1, kind: ServiceAccount, metadata: {name: s, namespace: d}, imagePullSecrets: [{name: r}]}",
        "{apiVersion: v1, kind: Secret, metadata: {name: s, namespace: d}}",
        "{apiVersion: v1, kind: Service, metadata: {name: s, namespace: d}, spec: {type: LoadBalancer, ports: [{port: 80}]}}",
        "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 9}",
    ] {
        assert_eq!(warnings(object), [""; 0], "{object}");
    }
}

#[test]
fn node_keeps_status_on_create_and_event_namespace_must_match() {
    let node = create(&json!({
        "apiVersion": "v1", "kind": "Node", "metadata": { "name": "n1" },
        "status": { "capacity": { "cpu": "2000m", "memory": "4096Mi" } },
    }))
    .unwrap();
    assert_eq!(node["status"]["allocatable"], json!({ "cpu": "2", "memory": "4Gi" }));
    assert_rejected(
        "{apiVersion: v1, kind: Event, metadata: {name: e, namespace: a}, involvedObject: {namespace: b, name: x}}",
        &["involvedObject.namespace: Invalid value: \"b\": does not match event.namespace"],
    );
}

#[test]
fn every_kind_resolves_by_all_its_names() {
    for strategy in registry::all() {
        let info = strategy.info();
        assert!(raftsman_apimachinery::schema::Shape::Any != *registry::shape(info), "{} has a shape", info.kind);
        for name in [info.plural, info.singular, info.kind].iter().chain(info.short_names) {
            let resolved = registry::by_name_or_short(name).unwrap().info();
            assert_eq!(resolved.kind, info.kind, "{name}");
        }

        assert!(registry::by_name_or_short(&info.qualified_resource()).is_some());
        let object = json!({ "metadata": { "name": "x", "creationTimestamp": NOW } });
        assert_eq!(strategy.cells(&object, NOW).len(), strategy.columns().len(), "{}", info.kind);
    }

    assert!(registry::by_name_or_short("no-such-kind").is_none());
    assert_eq!(registry::by_name_or_short("deploy.v1.apps").unwrap().info().kind, "Deployment");
    assert!(registry::by_name_or_short("deploy.v2.apps").is_none());
}

#[test]
fn update_and_delete_semantics_match_upstream() {
    let mut returns_deleted = Vec::new();
    let mut conditional_update = Vec::new();
    let mut created = Vec::new();
    for kind in registry::all() {
        let name = kind.info().plural;
        returns_deleted.extend(kind.returns_deleted().then_some(name));
        conditional_update.extend((!kind.unconditional_update()).then_some(name));
        created.extend(kind.creates_on_update().then_some(name));
    }

    assert_eq!(
        returns_deleted.join(" "),
        "namespaces serviceaccounts pods podtemplates services persistentvolumeclaims persistentvolumes storageclasses \
         resourcequotas csidrivers csinodes volumeattachments volumeattributesclasses deviceclasses resourceclaims \
         resourceclaimtemplates resourceslices"
    );
    assert_eq!(
        conditional_update.join(" "),
        "leases poddisruptionbudgets customresourcedefinitions validatingwebhookconfigurations mutatingwebhookconfigurations \
         validatingadmissionpolicies validatingadmissionpolicybindings mutatingadmissionpolicies mutatingadmissionpolicybindings \
         runtimeclasses apiservices clustertrustbundles podcertificaterequests csidrivers csinodes csistoragecapacities volumeattachments"
    );
    assert_eq!(
        created.join(" "),
        "events events services endpoints leases roles clusterroles rolebindings clusterrolebindings limitranges runtimeclasses"
    );
}

#[test]
fn invalid_storage_objects_get_upstream_errors() {
    assert_rejected(
        "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: c, namespace: d}, spec: {accessModes: [ReadWriteOnce], storageClassName: A_B, resources: {requests: {storage: 1Gi}}}}",
        &["spec.storageClassName: Invalid value: \"A_B\": a lowercase RFC 1123 subdomain must"],
    );

    assert_rejected(
        "{apiVersion: v1, kind: PersistentVolume, metadata: {name: v}, spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi, cpu: 1}, persistentVolumeReclaimPolicy: Recycle, hostPath: {path: /}}}",
        &[
            "spec.capacity: Unsupported value: ",
            "spec.persistentVolumeReclaimPolicy: Forbidden: may not be 'recycle' for a hostPath mount of '/'",
        ],
    );

    assert_rejected(
        "{apiVersion: v1, kind: Namespace, metadata: {name: a.b}}",
        &["metadata.name: Invalid value: \"a.b\": must not contain dots"],
    );
}

#[test]
fn external_traffic_policy_follows_external_ips() {
    let service = create(&yaml(
        "{apiVersion: v1, kind: Service, metadata: {name: s, namespace: d}, spec: {externalIPs: [10.1.2.3], ports: [{port: 80}]}}",
    ))
    .unwrap();
    assert_eq!(service["spec"]["externalTrafficPolicy"], "Cluster");
    let mut internal = service.clone();
    internal["spec"].as_object_mut().unwrap().remove("externalIPs");
    assert!(!update(&internal, &service, None).unwrap().has("spec.externalTrafficPolicy"));
}
