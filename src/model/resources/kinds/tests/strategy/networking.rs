//! Ingress, IngressClass, NetworkPolicy and ServiceCIDR strategy tests.

use super::{assert_rejected, create, update, yaml};
use raftsman_apimachinery::value::{At, set};
use serde_json::json;

#[test]
fn invalid_ingresses_get_upstream_errors() {
    let created = create(&yaml(
        "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: i, namespace: d}, spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}",
    ))
    .unwrap();
    assert_eq!((&created["status"], created.int("metadata.generation")), (&json!({ "loadBalancer": {} }), Some(1)));

    assert_rejected(
        "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: i, namespace: d}, spec: {}}",
        &["spec: Invalid value: null: either `defaultBackend` or `rules` must be specified"],
    );

    assert_rejected(
        "
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: i, namespace: d, annotations: {kubernetes.io/ingress.class: a}}
spec:
  ingressClassName: b
  tls: [{hosts: ['a.*.io'], secretName: A}]
  rules:
  - host: 10.0.0.1
    http: {paths: []}
  - host: '*.example.com'
    http:
      paths:
      - {path: a/../b, pathType: Prefix, backend: {service: {name: web}}}
      - {path: /, backend: {}}
      - {pathType: Regex, backend: {service: {name: web, port: {name: http, number: 80}}, resource: {kind: A, name: b}}}
",
        &[
            "spec.rules[0].host: Invalid value: \"10.0.0.1\": must be a DNS name, not an IP address",
            "spec.rules[0].http.paths: Required value",
            "spec.rules[1].http.paths[0].path: Invalid value: \"a/../b\": must be an absolute path",
            "spec.rules[1].http.paths[0].path: Invalid value: \"a/../b\": must not contain '/../'",
            "spec.rules[1].http.paths[0].backend: Required value: port name or number is required",
            "spec.rules[1].http.paths[1].pathType: Required value: pathType must be specified",
            "spec.rules[1].http.paths[2].pathType: Unsupported value: \"Regex\"",
            "spec.rules[1].http.paths[2].backend: Invalid value: \"\": cannot set both resource and service backends",
            "spec.tls[0].hosts[0]: Invalid value: \"a.*.io\": a wildcard DNS-1123 subdomain must start with '*.'",
            "spec.tls[0].secretName: Invalid value: \"A\": a lowercase RFC 1123 subdomain must",
            "annotations.kubernetes.io/ingress.class: Invalid value: \"a\": must match `ingressClassName` when both",
        ],
    );
}

#[test]
fn ingress_class_controller_is_immutable() {
    let class = create(&yaml(
        "{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: c}, spec: {controller: x.io/c, parameters: {kind: A, name: b}}}",
    ))
    .unwrap();
    assert_eq!(class.text("spec.parameters.scope"), "Cluster");

    let mut other = class.clone();
    set(&mut other, "spec.controller", "x.io/d");
    assert_eq!(update(&other, &class, None).unwrap_err()[0].field, "spec.controller");

    assert_rejected(
        "{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: c}, spec: {controller: x, parameters: {kind: A, scope: Namespace}}}",
        &[
            "spec.controller: Invalid value: \"x\": must be a domain-prefixed path (such as \"acme.io/foo\")",
            "spec.parameters.name: Required value",
            "spec.parameters.namespace: Required value: `parameters.scope` is set to 'Namespace'",
        ],
    );
}

#[test]
fn network_policy_defaults_and_validation() {
    let created = create(&yaml(
        "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: few, namespace: d}, spec: {egress: [{ports: [{port: 53}]}]}}",
    ))
    .unwrap();
    assert_eq!(
        created["spec"],
        json!({
            "podSelector": {}, "policyTypes": ["Ingress", "Egress"],
            "egress": [{ "ports": [{ "port": 53, "protocol": "TCP" }] }],
        })
    );
    assert!(super::strategy(&created).warnings(&created).is_empty());

    assert_rejected(
        "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: few, namespace: d}
spec:
  policyTypes: [Both]
  ingress:
  - ports: [{port: 80, endPort: 79}, {port: web, endPort: 80}, {endPort: 1}, {protocol: ICMP}]
    from: [{}, {podSelector: {}, ipBlock: {cidr: 10.0.0.1/8, except: [10.0.0.0/8]}}]
",
        &[
            "spec.ingress[0].ports[0].endPort: Invalid value: 80: must be greater than or equal to `port`",
            "spec.ingress[0].ports[1].endPort: Invalid value: 80: may not be specified when `port` is non-numeric",
            "spec.ingress[0].ports[2].endPort: Invalid value: 1: may not be specified when `port` is not specified",
            "spec.ingress[0].ports[3].protocol: Unsupported value: \"ICMP\": supported values: \"SCTP\", \"TCP\", \"UDP\"",
            "spec.ingress[0].from[0]: Required value: must specify a peer",
            "spec.ingress[0].from[1].ipBlock.cidr: Invalid value: \"10.0.0.1/8\": must not have bits set beyond the prefix",
            "spec.ingress[0].from[1].ipBlock.except[0]: Invalid value: \"10.0.0.0/8\": must be a strict subset of `cidr`",
            "spec.ingress[0].from[1]: Forbidden: may not specify both ipBlock and another peer",
            "spec.policyTypes[0]: Unsupported value: \"Both\": supported values: \"Egress\", \"Ingress\"",
        ],
    );
}

#[test]
fn service_cidr_may_only_add_the_other_family() {
    let with = |cidrs: serde_json::Value| {
        json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": { "name": "c" },
            "spec": { "cidrs": cidrs },
        })
    };

    let single_stack = create(&with(json!(["10.96.0.0/16"]))).unwrap();
    let dual_stack = json!(["10.96.0.0/16", "fd00::/112"]);
    for (cidrs, allowed) in
        [(dual_stack, true), (json!(["10.97.0.0/16"]), false), (json!(["10.96.0.0/16", "10.97.0.0/16"]), false)]
    {
        let mut changed = single_stack.clone();
        set(&mut changed, "spec.cidrs", cidrs.clone());
        assert_eq!(update(&changed, &single_stack, None).is_ok(), allowed, "{cidrs}");
    }

    for (cidrs, expected) in [
        (json!([]), "at least one CIDR required"),
        (json!(["fd00:0::/64"]), "must be in canonical form (\"fd00::/64\")"),
        (json!(["10.0.0.0/8", "11.0.0.0/8"]), "i.e 192.168.0.0/24 and 2001:db8::/64"),
    ] {
        let causes = create(&with(cidrs)).unwrap_err();
        assert!(causes.len() == 1 && causes[0].message.ends_with(expected), "{causes:?}");
    }
}
