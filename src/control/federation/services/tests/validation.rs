//! Tests for report validation by the hub and the importers.

use super::*;
use crate::services::crds;

fn content() -> Value {
    let endpoint = json!({"address": "10.1.0.5", "ready": true, "serving": true, "terminating": false});
    json!({
        "namespace": "shop", "name": "web", "shard": 0, "created": 1,
        "properties": {"ports": [port("http", 80)], "ipFamilies": ["IPv4"], "labels": {}, "annotations": {}},
        "groups": [{"family": "IPv4", "ports": [port("http", 8080)], "endpoints": [endpoint]}],
    })
}

#[test]
fn hub_rejects_invalid_reports() {
    let mut member = Member { pod_cidrs: pod_cidrs(0), ..Member::default() };
    member.pod_cidrs.push("127.0.0.0/8".parse().unwrap());
    validate(&member, &content()).unwrap();

    let too_many = json!(vec![content()["groups"][0]["endpoints"][0].clone(); 501]);
    for (pointer, value, expected) in [
        ("/groups/0/endpoints/0/address", json!("10.2.0.5"), "outside the cluster's pod ranges"),
        ("/groups/0/endpoints/0/address", json!("::ffff:10.1.0.5"), "outside the cluster's pod ranges"),
        ("/groups/0/endpoints/0/address", json!("example.org"), "malformed"),
        ("/groups/0/endpoints/0/address", json!("127.0.0.1"), "invalid endpoint"),
        ("/groups", json!(vec![content()["groups"][0].clone(); 65]), "sets of target ports: 65"),
        ("/groups/0/endpoints", too_many, "number of endpoints: 501"),
        ("/groups/0/endpoints", json!([]), "is empty"),
        ("/groups/0/family", json!("IPv6"), "IP family of its group"),
        ("/groups/0/ports/0/port", json!(0), "invalid port"),
        ("/namespace", json!("a.b"), "invalid namespace"),
        ("/name", json!(""), "invalid Service name"),
        ("/shard", json!(32), "shard number"),
        ("/properties/ports", json!([]), "needs a port"),
        ("/properties/ports", json!([port("a", 1), port("a", 2)]), "must be unique"),
        ("/properties/ports", json!([{"port": 80, "appProtocol": ""}]), "invalid appProtocol"),
        ("/properties/labels", json!({"federation.raftsman.io/work": "a"}), "cannot be exported"),
        ("/properties/annotations", json!({"raftsman.io/prune": "false"}), "cannot be exported"),
        ("/properties/ipFamilies", json!(["IPv4", "IPv4"]), "one IP family"),
    ] {
        let mut content = content();
        *content.pointer_mut(pointer).unwrap() = value;
        let error = validate(&member, &content).unwrap_err().to_string();
        assert!(error.contains(expected), "{pointer}: {error}");
    }
}

#[test]
fn importer_ignores_a_report_of_another_type_or_about_another_service() {
    for (report_type, service, is_imported) in
        [("Export", "web", true), ("Network", "web", false), ("Export", "db", false)]
    {
        let mut federation = Federation::new();
        let mut content = content();
        set(&mut content, "name", service);
        federation.clusters[1].put(json!({
            "apiVersion": "federation.raftsman.io/v1alpha1", "kind": "PeerReport",
            "metadata": {"namespace": NAMESPACE, "name": "east.export.shop.web.0"},
            "spec": {"cluster": "east", "type": report_type, "content": content},
        }));

        federation.settle();
        assert_eq!(!federation.import(1).is_null(), is_imported, "{report_type} {service}");
    }
}

#[test]
fn both_kinds_are_served_in_both_versions() {
    let crds = crds();
    assert_eq!(crds.len(), 2);
    for (crd, resource) in crds.iter().zip([&*SERVICE_EXPORTS, &*SERVICE_IMPORTS]) {
        assert_eq!(Resource::new(crd.text("spec.group"), crd.text("spec.names.plural")), *resource);
        let versions: Vec<(&str, bool)> =
            crd.list("spec.versions").iter().map(|version| (version.text("name"), version.flag("storage"))).collect();
        assert_eq!(versions, [("v1beta1", true), ("v1alpha1", false)]);
    }
}
