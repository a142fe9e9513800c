//! Exports that disagree. The older one is in the cluster whose name sorts last.

use super::*;

fn exported_twice(older: Value, newer: Value) -> Federation {
    let mut federation = Federation::new();
    federation.export(2, older);
    federation.export(0, newer);
    federation
}

#[track_caller]
fn assert_conflict(federation: &Federation, reasons: &str) {
    for index in [0, 2] {
        assert_eq!(federation.condition(index, &SERVICE_EXPORTS, "Conflict"), format!("True {reasons}"));
    }
}

#[test]
fn order_of_ports_is_no_conflict() {
    let a = port("a", 80);
    let b = port("b", 81);
    let federation = exported_twice(json!({"ports": [a, b]}), json!({"ports": [b, a]}));
    assert_eq!(federation.condition(0, &SERVICE_EXPORTS, "Conflict"), "False NoConflicts");
}

#[test]
fn ports_are_united_and_lead_only_to_clusters_that_have_them() {
    let federation = exported_twice(json!({}), json!({"ports": [port("http", 80), port("admin", 90)]}));
    assert_conflict(&federation, "PortConflict");
    assert_eq!(federation.import(1)["spec"]["ports"], json!([port("http", 80), port("admin", 90)]));
    assert_eq!(federation.routes(1), ["80 10.1.0.5:8080", "80 10.3.0.5:8080", "90 10.1.0.5:8090"]);
}

#[test]
fn oldest_export_wins_a_port_name_or_number() {
    for newer in [port("http", 81), port("other", 80)] {
        let federation = exported_twice(json!({}), json!({"ports": [newer]}));
        assert_conflict(&federation, "PortConflict");
        assert_eq!(federation.import(1)["spec"]["ports"], json!([port("http", 80)]));
        assert_eq!(federation.routes(1), ["80 10.3.0.5:8080"]);
    }
}

#[test]
fn unnamed_port_is_united_with_a_named_one() {
    let federation = exported_twice(json!({"ports": [port("", 80)]}), json!({"ports": [port("unnamed-0", 90)]}));
    assert_eq!(federation.import(1)["spec"]["ports"], json!([port("", 80), port("unnamed-0", 90)]));
    assert_eq!(federation.clusters[1].json(&derived_key())["spec"]["ports"][0]["name"], "unnamed-1");
    assert_eq!(federation.routes(1), ["80 10.3.0.5:8080", "90 10.1.0.5:8090"]);
}

#[test]
fn type_follows_the_oldest_remaining_export() {
    let mut federation = exported_twice(json!({}), json!({"clusterIP": "None"}));
    assert_conflict(&federation, "TypeConflict");
    assert_eq!(federation.import(1).text("spec.type"), "ClusterSetIP");
    federation.unexport(2);
    let import = federation.import(1);
    assert_eq!((import.text("spec.type"), import.has("spec.ips")), ("Headless", false));
    assert_eq!(federation.clusters[1].json(&derived_key()).text("spec.clusterIP"), "None");
    assert_eq!(federation.condition(0, &SERVICE_EXPORTS, "Conflict"), "False NoConflicts");
}

#[test]
fn oldest_export_wins_every_other_property() {
    let affinity = |seconds: u32| {
        let config = json!({"clientIP": {"timeoutSeconds": seconds}});
        json!({"sessionAffinity": "ClientIP", "sessionAffinityConfig": config})
    };

    for (older, newer, reasons) in [
        (affinity(10), json!({}), "SessionAffinityConflict"),
        (affinity(10), affinity(20), "SessionAffinityConfigConflict"),
        (json!({"ipFamilies": ["IPv4"]}), json!({"ipFamilies": ["IPv6", "IPv4"]}), "IPFamilyConflict"),
        (
            json!({"internalTrafficPolicy": "Local", "trafficDistribution": "PreferClose"}),
            json!({}),
            "InternalTrafficPolicyConflict,TrafficDistributionConflict",
        ),
    ] {
        let federation = exported_twice(older.clone(), newer);
        assert_conflict(&federation, reasons);
        for (field, value) in older.as_object().unwrap() {
            assert_eq!(federation.import(1)["spec"][field], *value, "{reasons}");
        }
    }
}

#[test]
fn labels_and_annotations_are_not_merged() {
    let mut federation = Federation::new();
    for (index, name) in [(2, "older"), (0, "newer")] {
        federation.deploy(index, json!({}));
        federation.export_with(index, json!({"exportedLabels": {name: "x"}, "exportedAnnotations": {name: "x"}}));
    }
    assert_conflict(&federation, "LabelsConflict,AnnotationsConflict");
    let import = federation.import(1);
    assert_eq!(meta::labels(&import), [("older", "x")]);
    assert_eq!((meta::annotation(&import, "older"), meta::annotation(&import, "newer")), (Some("x"), None));
}

#[test]
fn headless_import_keeps_the_endpoints_of_a_cluster_that_lost_its_port() {
    let federation =
        exported_twice(json!({"clusterIP": "None"}), json!({"clusterIP": "None", "ports": [port("http", 81)]}));
    assert_eq!(federation.routes(1), ["80 10.3.0.5:8080"]);
    assert_eq!(federation.slices(1)[0]["endpoints"][0]["addresses"], json!(["10.1.0.5"]));
}

#[test]
fn namespace_imports_only_from_the_clusters_that_it_names() {
    let mut federation = exported_twice(json!({"ports": [port("other", 80)]}), json!({}));
    assert_eq!(federation.routes(1), ["80 10.3.0.5:8080"]);

    let mut import_from = |clusters: &str| {
        for cluster in &mut federation.clusters[..2] {
            let mut namespace = namespace();
            set(&mut namespace, "metadata.annotations", json!({"federation.raftsman.io/import-from": clusters}));
            cluster.put(namespace);
        }
        federation.settle();
        assert_eq!(federation.routes(0), ["80 10.1.0.5:8080"], "a cluster always imports its own export");
        assert_eq!(federation.condition(0, &SERVICE_EXPORTS, "Conflict"), "False NoConflicts");
        federation.import(1)["status"]["clusters"].clone()
    };

    assert_eq!(import_from("north, east"), json!([{"cluster": "east"}]));
    assert!(import_from("").is_null());
}
