//! Service strategy tests.

use super::{assert_rejected, create, update, yaml};
use crate::kind::Subresource;
use raftsman_apimachinery::value::{At, set};
use serde_json::json;

pub const SERVICE: &str = "
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 8080, nodePort: 30001}]}
";

#[test]
fn service_gets_upstream_defaults_and_keeps_allocations() {
    let service = create(&yaml(SERVICE)).unwrap();
    assert_eq!(
        service["spec"],
        json!({
            "externalTrafficPolicy": "Cluster", "internalTrafficPolicy": "Cluster",
            "ports": [{ "nodePort": 30001, "port": 8080, "protocol": "TCP", "targetPort": 8080 }],
            "selector": { "app": "web" }, "sessionAffinity": "None", "type": "NodePort",
        })
    );

    let mut old = service.clone();
    old["spec"]["clusterIP"] = "10.96.0.7".into();
    old["spec"]["clusterIPs"] = json!(["10.96.0.7"]);
    let mut new = service.clone();
    new["spec"]["ports"][0].as_object_mut().unwrap().remove("nodePort");
    let kept = update(&new, &old, None).unwrap();
    assert_eq!(kept["spec"]["clusterIP"], "10.96.0.7");
    assert_eq!(kept["spec"]["ports"][0]["nodePort"], 30001);

    new["spec"]["type"] = "ClusterIP".into();
    new["spec"]["ports"][0]["nodePort"] = 30001.into();
    let cluster_ip = update(&new, &old, None).unwrap();
    assert!(!cluster_ip["spec"]["ports"][0].has("nodePort"));

    new["spec"]["clusterIP"] = "10.96.0.8".into();
    let causes = update(&new, &old, None).unwrap_err();
    assert_eq!(causes[0].message, "Invalid value: [\"10.96.0.8\"]: may not change once set");
}

#[test]
fn invalid_services_get_upstream_errors() {
    assert_rejected(
        "{apiVersion: v1, kind: Service, metadata: {name: -x, namespace: default}, spec: {}}",
        &[
            "metadata.name: Invalid value: \"-x\": a lowercase RFC 1123 label must consist of",
            "spec.ports: Required value",
        ],
    );

    assert_rejected(
        "
apiVersion: v1
kind: Service
metadata: {name: x, namespace: default}
spec:
  clusterIP: 10.96.0
  sessionAffinity: 'Yes'
  ports: [{port: 80, nodePort: 30000}, {port: 80, name: b, targetPort: A_B}]
",
        &[
            "spec.sessionAffinity: Unsupported value: \"Yes\": supported values: \"ClientIP\", \"None\"",
            "spec.clusterIPs[0]: Invalid value: \"10.96.0\": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)",
            "spec.ports[0].name: Required value",
            "spec.ports[0].nodePort: Forbidden: may not be used when `type` is 'ClusterIP'",
            "spec.ports[1].targetPort: Invalid value: \"A_B\": must contain only alpha-numeric characters",
            "spec.ports[1].targetPort: Invalid value: \"A_B\": must contain at least one letter (a-z)",
            "spec.ports[1]: Duplicate value: {\"port\":80,\"protocol\":\"TCP\"}",
        ],
    );

    let with = |spec: &str| {
        format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: x, namespace: default}}, spec: {{ports: [{{port: 80}}], {spec}}}}}"
        )
    };
    assert_rejected(
        &with("ipFamilies: [IPv4, IPv4, x], ipFamilyPolicy: Foo"),
        &[
            "spec.ipFamilies[1]: Duplicate value: \"IPv4\"",
            "spec.ipFamilies[2]: Unsupported value: \"x\": supported values: \"IPv4\", \"IPv6\"",
            "spec.ipFamilyPolicy: Unsupported value: \"Foo\": supported values: \"PreferDualStack\", \"RequireDualStack\", \"SingleStack\"",
        ],
    );

    for (spec, expected) in [
        (
            "ipFamilies: [IPv6], clusterIP: 10.96.0.7",
            "spec.clusterIPs[0]: Invalid value: \"10.96.0.7\": expected an IPv6 value as indicated by `ipFamilies[0]`",
        ),
        (
            "clusterIP: 10.96.0.7, clusterIPs: [10.96.0.7, 10.96.0.8]",
            "spec.clusterIPs: Invalid value: [\"10.96.0.7\",\"10.96.0.8\"]: may specify no more than one IP for each IP family",
        ),
    ] {
        assert_rejected(&with(spec), &[expected]);
    }

    assert_rejected(
        "
apiVersion: v1
kind: Service
metadata: {name: x, namespace: default}
spec:
  externalIPs: [127.0.0.1]
  loadBalancerClass: example.com/a
  loadBalancerSourceRanges: [10.0.0.0]
  trafficDistribution: Near
  ports: [{port: 80, appProtocol: 'a b'}]
",
        &[
            "spec.externalIPs[0]: Invalid value: \"127.0.0.1\": may not be in the loopback range (127.0.0.0/8, ::1/128)",
            "spec.ports[0].appProtocol: Invalid value: \"a b\": name part must consist of",
            "spec.loadBalancerClass: Forbidden: may only be used when `type` is 'LoadBalancer'",
            "spec.LoadBalancerSourceRanges[0]: Invalid value: \"10.0.0.0\": must be a valid CIDR value",
            "spec.LoadBalancerSourceRanges: Forbidden: may only be used when `type` is 'LoadBalancer'",
            "spec.trafficDistribution: Unsupported value: \"Near\": supported values: \"PreferClose\"",
        ],
    );
}

/// Go clients send `null` for an unset time.
#[test]
fn conditions_without_a_time_are_kept() {
    let old = create(&yaml(SERVICE)).unwrap();
    let mut new = old.clone();
    let condition = json!({ "type": "A", "status": "True", "reason": "B", "message": "c", "lastTransitionTime": null });
    set(&mut new, "status.conditions", json!([condition]));
    let stored = update(&new, &old, Some(Subresource::Status)).unwrap();
    assert_eq!(stored.list("status.conditions")[0].text("lastTransitionTime"), "0001-01-01T00:00:00Z");
}
