//! Exporting, importing and unexporting.

use super::*;
use crate::membership::PEER_REPORTS;
use raftsman_api::placement::TEMPLATE_LABEL;
use raftsman_reconciler::{Action, Controller, Failure};
use std::sync::Arc;

#[test]
fn export_creates_an_import_in_every_cluster() {
    let mut federation = Federation::new();
    federation.export(0, json!({}));

    for (kind, expected) in [("Valid", "True Valid"), ("Ready", "True Exported"), ("Conflict", "False NoConflicts")] {
        assert_eq!(federation.condition(0, &SERVICE_EXPORTS, kind), expected);
    }

    for index in 0..3 {
        let import = federation.import(index);
        let expected = json!({
            "type": "ClusterSetIP", "ips": [format!("10.96.{index}.9")], "ipFamilies": ["IPv4"],
            "ports": [port("http", 80)], "sessionAffinity": "None", "internalTrafficPolicy": "Cluster",
        });
        assert_eq!(import["spec"], expected);
        assert_eq!(import["status"]["clusters"], json!([{"cluster": "east"}]));
        assert_eq!(import["status"]["endpointSliceObjects"], "Present");
        assert_eq!(federation.condition(index, &SERVICE_IMPORTS, "Ready"), "True Ready");
        assert_eq!(federation.routes(index), ["80 10.1.0.5:8080"]);
    }
}

#[test]
fn only_exporting_clusters_receive_traffic() {
    let mut federation = Federation::new();
    federation.deploy(1, json!({}));
    let local = federation.clusters[1].json(&key(&SERVICES));
    federation.settle();
    assert!(federation.import(1).is_null());
    federation.export(0, json!({}));
    assert_eq!(federation.routes(1), ["80 10.1.0.5:8080"]);
    assert_eq!(federation.clusters[1].json(&key(&SERVICES)), local);
}

#[test]
fn import_exists_while_any_cluster_exports() {
    let mut federation = Federation::new();
    federation.export(0, json!({}));
    let first = federation.import(2);

    federation.export(1, json!({}));
    assert_eq!(federation.routes(2), ["80 10.1.0.5:8080", "80 10.2.0.5:8080"]);

    federation.unexport(0);
    assert_eq!(federation.routes(2), ["80 10.2.0.5:8080"]);
    for path in ["metadata.uid", "spec.ips"] {
        assert_eq!(federation.import(2).at(path), first.at(path));
    }

    federation.unexport(1);
    assert!((0..3).all(|index| federation.import(index).is_null()));
}

#[test]
fn derived_objects_belong_to_the_import_and_slices_name_one_source() {
    let mut federation = Federation::new();
    federation.export(0, json!({}));
    federation.export(2, json!({}));

    let import = federation.import(0);
    let slices = federation.slices(0);
    for object in slices.iter().chain([&federation.clusters[0].json(&derived_key())]) {
        assert_eq!(meta::controller(object).unwrap().uid, meta::uid(&import));
        assert_eq!(meta::label(object, "multicluster.kubernetes.io/service-name"), Some("web"));
    }

    assert_eq!(slices.len(), 2);
    for (slice, (cluster, node)) in slices.iter().zip([("east", "n1"), ("west", "")]) {
        assert_eq!(meta::label(slice, "multicluster.kubernetes.io/source-cluster"), Some(cluster));
        assert_eq!(meta::label(slice, "endpointslice.kubernetes.io/managed-by"), Some("raftsman-federation"));
        assert_eq!(slice["endpoints"][0].text("hostname"), "web-0");
        assert_eq!(slice["endpoints"][0].text("nodeName"), node, "only a local endpoint names its node");
    }
}

#[test]
fn import_needs_its_namespace() {
    let mut federation = Federation::new();
    let namespace_key = Key::new(&Resource::from("namespaces"), "", "shop");
    federation.clusters[2].remove(&namespace_key);
    federation.export(0, json!({}));
    assert!(federation.import(2).is_null());
    federation.clusters[2].put(namespace());
    federation.settle();
    assert_eq!(federation.routes(2), ["80 10.1.0.5:8080"]);
}

#[test]
fn template_namespace_neither_exports_nor_imports() {
    let mut federation = Federation::new();
    let mut templates = namespace();
    set(&mut templates, "metadata.labels", json!({TEMPLATE_LABEL: ""}));
    federation.clusters[0].put(templates);
    federation.export(0, json!({}));
    federation.export(1, json!({}));
    assert!(federation.import(0).is_null());
    assert_eq!(federation.routes(2), ["80 10.2.0.5:8080"]);
}

#[test]
fn changes_queue_the_service_that_they_concern() {
    let mut federation = Federation::new();
    federation.export(0, json!({}));

    let view = federation.clusters[0].view();
    let queued = |controller: &dyn Controller, resource: &Resource| {
        let changes = view.changes_after(resource, 0).unwrap();
        let mut keys: Vec<Key> = changes.flat_map(|change| controller.affected_keys(change, &view)).collect();
        keys.dedup();
        keys
    };

    for resource in [&*SERVICES, &*ENDPOINT_SLICES, &*CLUSTER_REPORTS, &*PEER_REPORTS] {
        assert_eq!(queued(&ExportController, resource), [key(&SERVICE_EXPORTS)], "{resource}");
        assert_eq!(queued(&ImportController, resource), [key(&SERVICE_IMPORTS)], "{resource}");
    }
    assert_eq!(queued(&ImportController, &Resource::from("namespaces")), [key(&SERVICE_IMPORTS)]);
}

#[test]
fn headless_import_has_no_address() {
    for ports in [json!([port("http", 80)]), json!([])] {
        let mut federation = Federation::new();
        federation.export(0, json!({"clusterIP": "None", "ports": ports}));
        let import = federation.import(1);
        assert_eq!((import.text("spec.type"), import.has("spec.ips")), ("Headless", false));
        assert_eq!(federation.clusters[1].json(&derived_key()).text("spec.clusterIP"), "None");
        assert_eq!(federation.slices(1).len(), 1);
    }
}

#[test]
fn node_port_service_is_imported_without_node_ports() {
    let mut federation = Federation::new();
    federation.export(0, json!({"type": "NodePort", "ports": [{"port": 80, "protocol": "TCP", "nodePort": 30080}]}));
    let spec = &federation.clusters[1].json(&derived_key())["spec"];
    assert_eq!(spec["type"], "ClusterIP");
    assert_eq!(spec["ports"], json!([{"port": 80, "protocol": "TCP", "targetPort": 80}]));
}

#[test]
fn export_without_a_suitable_service_is_invalid() {
    let mut federation = Federation::new();
    federation.export_with(0, json!({}));
    assert_eq!(federation.condition(0, &SERVICE_EXPORTS, "Valid"), "False NoService");
    federation.deploy(0, json!({}));
    federation.settle();
    assert!(!federation.import(1).is_null());
    federation.deploy(0, json!({"type": "ExternalName"}));
    federation.settle();
    assert_eq!(federation.condition(0, &SERVICE_EXPORTS, "Valid"), "False InvalidServiceType");
    assert!(federation.import(1).is_null());
}

#[test]
fn traffic_settings_follow_the_service() {
    let settings = json!({
        "sessionAffinity": "ClientIP", "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 10}},
        "internalTrafficPolicy": "Local", "trafficDistribution": "PreferSameNode",
    });

    let mut federation = Federation::new();
    federation.export(0, settings.clone());
    for object in [federation.import(1), federation.clusters[1].json(&derived_key())] {
        for (field, value) in settings.as_object().unwrap() {
            assert_eq!(object["spec"][field], *value);
        }
    }

    let hints = |index: usize| federation.slices(index)[0]["endpoints"][0]["hints"].clone();
    assert_eq!(hints(0), json!({"forZones": [{"name": "a"}], "forNodes": [{"name": "n1"}]}));
    assert!(hints(1).is_null(), "a remote endpoint has no hints");

    federation.deploy(0, json!({}));
    federation.settle();
    for object in [federation.import(1), federation.clusters[1].json(&derived_key())] {
        assert!(!object.has("spec.trafficDistribution") && !object.has("spec.sessionAffinityConfig"), "{object}");
    }
}

#[test]
fn only_exported_labels_and_annotations_reach_the_import() {
    let mut federation = Federation::new();
    federation.deploy(0, json!({}));
    federation.export_with(0, json!({"exportedLabels": {"a": "1"}, "exportedAnnotations": {"b": "2"}}));
    let import = federation.import(1);
    assert_eq!(meta::labels(&import), [("a", "1")]);
    assert_eq!((meta::annotation(&import, "b"), meta::annotation(&import, "own")), (Some("2"), None));

    federation.export_with(0, json!({"exportedLabels": {"not a key": "1"}}));
    assert_eq!(federation.condition(0, &SERVICE_EXPORTS, "Ready"), "False Failed");
    assert!(meta::labels(&federation.import(1)).is_empty());
    assert_eq!(federation.routes(1), ["80 10.1.0.5:8080"]);
}

#[test]
fn own_export_works_without_the_hub() {
    let mut federation = Federation::new();
    federation.export(0, json!({}));
    federation.deploy(0, json!({"ports": [port("http", 81)]}));
    federation.settle_cluster(0);
    assert_eq!(federation.routes(0), ["81 10.1.0.5:8081"]);
    assert_eq!(federation.condition(0, &SERVICE_EXPORTS, "Ready"), "False Pending");
}

#[test]
fn endpoints_outside_the_pod_ranges_are_reported_and_left_out() {
    let mut federation = Federation::new();
    federation.deploy(0, json!({}));
    let endpoints = json!([{"addresses": ["10.1.0.5"]}, {"addresses": ["192.0.2.1"]}]);
    federation.clusters[0].edit(&key(&ENDPOINT_SLICES), |slice| set(slice, "endpoints", endpoints));
    federation.export_with(0, json!({}));
    assert_eq!(federation.routes(1), ["80 10.1.0.5:8080"]);
    assert_eq!(federation.condition(0, &SERVICE_EXPORTS, "Ready"), "False Failed");
}

#[test]
fn large_service_is_sharded_and_one_change_rewrites_one_report() {
    let mut federation = Federation::new();
    federation.deploy(0, json!({}));
    let endpoints: Vec<Value> =
        (0..600).map(|n| json!({"addresses": [format!("10.1.{}.{}", n / 200, n % 200 + 1)]})).collect();
    federation.clusters[0].edit(&key(&ENDPOINT_SLICES), |slice| set(slice, "endpoints", endpoints));

    federation.export_with(0, json!({}));
    assert_eq!(federation.routes(1).len(), 600);

    let cluster = &mut federation.clusters[0];
    assert!(cluster.names(&CLUSTER_REPORTS).len() > 1);
    cluster.edit(&key(&ENDPOINT_SLICES), |slice| set(&mut slice["endpoints"][7], "conditions.ready", false));
    assert_eq!(cluster.step(&ExportController, &key(&SERVICE_EXPORTS)).actions().count(), 1);

    federation.unexport(0);
    let view = federation.clusters[0].view();
    assert!(view.list(&CLUSTER_REPORTS, None).all(|report| json_of(report).flag("spec.withdrawn")));
}

#[test]
fn service_of_another_ip_family_is_not_ready() {
    let mut federation = Federation::new();
    federation.export(0, json!({"ipFamilies": ["IPv6"]}));
    assert_eq!(federation.condition(1, &SERVICE_IMPORTS, "Ready"), "False IPFamilyNotSupported");
    assert!(federation.clusters[1].view().get(&derived_key()).is_none());
}

#[test]
fn foreign_objects_are_left_alone() {
    let mut federation = Federation::new();
    let import = federation.clusters[1].put(json!({
        "apiVersion": "multicluster.x-k8s.io/v1beta1", "kind": "ServiceImport",
        "metadata": {"namespace": "shop", "name": "web"}, "spec": {"type": "Headless", "ports": []},
    }));
    let service = federation.clusters[2].put(json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"namespace": "shop", "name": derived_name("web")}, "spec": {"clusterIP": "10.96.0.8"},
    }));

    federation.export(0, json!({}));
    assert_eq!(federation.condition(2, &SERVICE_IMPORTS, "Ready"), "False NameConflict");
    assert!(!federation.import(2).has("spec.ips") && federation.slices(2).is_empty());

    federation.unexport(0);
    assert_eq!(federation.clusters[1].view().get(&import.key), Some(&import));
    assert_eq!(federation.clusters[2].view().get(&service.key), Some(&service));
}

#[test]
fn rejected_derived_service_is_reported() {
    let mut federation = Federation::new();
    federation.export(0, json!({}));
    let cluster = &mut federation.clusters[1];
    cluster.remove(&derived_key());
    cluster.edit(&key(&SERVICE_IMPORTS), |import| set(import, "spec.ips", Value::Null));
    let mut now = cluster.now();
    now.failure = Some(Arc::new(Failure { verb: "create", message: "exceeded quota".to_owned() }));
    let plan = ImportController.plan(&cluster.view(), &key(&SERVICE_IMPORTS), &now).to_string();
    assert!(plan.contains("Cannot create a derived object: exceeded quota"), "{plan}");
}

#[test]
fn deleted_derived_service_returns_with_its_address_unless_that_is_rejected() {
    let mut federation = Federation::new();
    federation.export(0, json!({}));
    let cluster = &mut federation.clusters[1];
    cluster.remove(&derived_key());

    let requested = |cluster: &mut Cluster, failure: Option<Arc<Failure>>| {
        let mut now = cluster.now();
        now.failure = failure;
        let plan = ImportController.plan(&cluster.view(), &key(&SERVICE_IMPORTS), &now);
        let Some(Action::Create { object, .. }) = plan.actions().next() else { panic!("{plan}") };
        object["spec"]["clusterIPs"].clone()
    };

    assert_eq!(requested(cluster, None), json!(["10.96.1.9"]));
    let failure = Failure { verb: "create", message: "already allocated".to_owned() };
    assert!(requested(cluster, Some(Arc::new(failure))).is_null());
}

#[test]
fn changes_to_the_derived_service_are_reverted() {
    let mut federation = Federation::new();
    federation.export(0, json!({}));
    let before = federation.clusters[1].json(&derived_key());
    federation.clusters[1].edit(&derived_key(), |service| {
        set(service, "spec.selector", json!({"app": "other"}));
        set(service, "spec.externalIPs", json!(["192.0.2.1"]));
    });
    federation.settle();
    assert_eq!(federation.clusters[1].json(&derived_key())["spec"], before["spec"]);
}

#[test]
fn derived_service_cannot_be_exported() {
    let mut federation = Federation::new();
    federation.export(0, json!({}));
    let export = federation.clusters[1].put(json!({
        "apiVersion": "multicluster.x-k8s.io/v1beta1", "kind": "ServiceExport",
        "metadata": {"namespace": "shop", "name": derived_name("web")},
    }));
    federation.settle();
    let export = federation.clusters[1].json(&export.key);
    assert_eq!(meta::condition(&export, "Valid").unwrap().text("reason"), "InvalidServiceType");
    assert!(federation.clusters[1].names(&CLUSTER_REPORTS).is_empty());
}

#[test]
fn endpoints_beyond_the_last_shard_are_reported() {
    let mut federation = Federation::new();
    federation.deploy(0, json!({}));
    let endpoints: Vec<Value> =
        (0..16_001).map(|n| json!({"addresses": [format!("10.1.{}.{}", n / 200, n % 200 + 1)]})).collect();

    let cluster = &mut federation.clusters[0];
    cluster.edit(&key(&ENDPOINT_SLICES), |slice| set(slice, "endpoints", endpoints));
    cluster.put(json!({
        "apiVersion": "multicluster.x-k8s.io/v1beta1", "kind": "ServiceExport",
        "metadata": {"namespace": "shop", "name": "web"},
    }));

    cluster.step(&ExportController, &key(&SERVICE_EXPORTS));
    assert_eq!(cluster.names(&CLUSTER_REPORTS).len(), 32);
    assert_eq!(federation.condition(0, &SERVICE_EXPORTS, "Ready"), "False Failed");
}

#[test]
fn slice_fields_that_the_hub_would_reject_do_not_end_the_export() {
    let mut federation = Federation::new();
    federation.deploy(0, json!({}));
    federation.clusters[0].edit(&key(&ENDPOINT_SLICES), |slice| {
        set(&mut slice["endpoints"][0], "zone", "not a label");
        set(&mut slice["ports"][0], "appProtocol", "");
    });
    federation.export_with(0, json!({}));
    assert_eq!(federation.routes(1), ["80 10.1.0.5:8080"]);
}
