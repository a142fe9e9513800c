//! What the documentation of Ingress says, as requests and where they go.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::plan::testing::{GIVEN, ask, ask_at, plan};
use rustls::sign::CertifiedKey;
use std::sync::Arc;

fn planned(ingresses: &str) -> crate::plan::Plan {
    plan(&format!("{GIVEN}{ingresses}"))
}

const SHOP: &str = "
kind: Ingress
metadata: { name: shop, namespace: default, creationTimestamp: '2025-01-01T00:00:00Z' }
spec:
  ingressClassName: ours
  rules:
  - host: shop.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 1 } } } }
      - { path: /cart, pathType: Prefix, backend: { service: { name: web, port: { name: two } } } }
      - { path: /cart, pathType: Exact, backend: { service: { name: web, port: { number: 3 } } } }
      - { path: /gone, pathType: ImplementationSpecific, backend: { service: { name: gone, port: { number: 3 } } } }
  - host: '*.example.com'
    http: { paths: [{ path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 4 } } } }] }
";

#[test]
fn hosts_and_paths_lead_to_their_services() {
    let plan = planned(SHOP);
    let table = [
        ("shop.example.com/", "1"),
        ("shop.example.com/cart", "3"),
        ("shop.example.com/cart/1", "2"),
        ("shop.example.com/cartoon", "1"),
        ("shop.example.com/gone/x", "-"),
        ("other.example.com/x", "4"),
        ("a.other.example.com/x", ""),
        ("example.com/x", ""),
        ("nobody.com/", ""),
    ];
    for (request, wanted) in table {
        assert_eq!(ask(&plan, request), wanted, "{request}");
        assert_eq!(ask_at(&plan, 443, request), wanted, "with TLS: {request}");
    }
}

#[test]
fn only_ingresses_of_the_proxys_classes_are_served() {
    let one = |metadata: &str, class: &str| {
        let backend = "{ service: { name: web, port: { number: 1 } } }";
        let ingress = format!(
            "kind: Ingress\nmetadata: {{ name: a, namespace: default{metadata} }}\nspec: {{ defaultBackend: {backend}{class} }}"
        );
        ask(&planned(&ingress), "x/")
    };
    assert_eq!(one("", ", ingressClassName: ours"), "1");
    assert_eq!(one("", ", ingressClassName: other"), "");
    assert_eq!(one("", ", ingressClassName: nobody"), "");
    assert_eq!(one("", ""), "1", "the default class");
    assert_eq!(one(", annotations: { kubernetes.io/ingress.class: ours }", ""), "1");
    assert_eq!(one(", annotations: { kubernetes.io/ingress.class: nginx }", ""), "");
}

#[test]
fn a_default_backend_gets_what_its_ingress_has_no_path_for() {
    let both = "
kind: Ingress
metadata: { name: b, namespace: default, creationTimestamp: '2025-01-02T00:00:00Z' }
spec:
  defaultBackend: { service: { name: web, port: { number: 2 } } }
  rules:
  - host: b.com
    http: { paths: [{ path: /b, pathType: Prefix, backend: { service: { name: web, port: { number: 1 } } } }] }
---
kind: Ingress
metadata: { name: a, namespace: default, creationTimestamp: '2025-01-01T00:00:00Z' }
spec:
  defaultBackend: { service: { name: web, port: { number: 3 } } }
  rules:
  - http: { paths: [{ path: /a, pathType: Prefix, backend: { service: { name: web, port: { number: 4 } } } }] }
";
    let plan = planned(both);
    let found = ["b.com/b", "b.com/x", "c.com/x", "c.com/a"].map(|request| ask(&plan, request));
    assert_eq!(found, ["1", "2", "3", "4"]);
}

#[test]
fn of_two_that_want_the_same_path_the_older_one_has_it() {
    let ingress = |name: &str, created: &str, port: u16| {
        let backend = format!("{{ service: {{ name: web, port: {{ number: {port} }} }} }}");
        format!(
            "kind: Ingress\nmetadata: {{ name: {name}, namespace: default, creationTimestamp: '{created}' }}\n\
             spec: {{ rules: [{{ host: a.com, http: {{ paths: [{{ path: /, pathType: Prefix, backend: {backend} }}] }} }}] }}\n---\n"
        )
    };
    let two = ingress("a", "2025-02-01T00:00:00Z", 1) + &ingress("b", "2025-01-01T00:00:00Z", 2);
    assert_eq!(ask(&planned(two.trim_end_matches("---\n")), "a.com/"), "2");
}

#[test]
fn certificates_are_found_by_the_name_that_clients_ask_for() {
    let plan = planned(
        "
kind: Secret
metadata: { name: one.com, namespace: default }
---
kind: Secret
metadata: { name: two.com, namespace: default }
---
kind: Ingress
metadata: { name: a, namespace: default }
spec:
  defaultBackend: { service: { name: web, port: { number: 1 } } }
  tls:
  - { hosts: [one.com, '*.one.com'], secretName: one.com }
  - { hosts: [two.com], secretName: two.com }
  - { hosts: [three.com], secretName: gone }
",
    );
    let port = plan.table.port(443).unwrap();
    let find = |host: Option<&str>| port.certificate(host).unwrap();
    let same = |a: Option<&str>, b: Option<&str>| Arc::<CertifiedKey>::ptr_eq(&find(a), &find(b));
    assert!(same(Some("ONE.com"), Some("a.one.com")));
    assert!(!same(Some("one.com"), Some("two.com")));
    assert!(same(None, Some("one.com")), "the first one, for who says no name");
    assert!(same(Some("three.com"), Some("one.com")));
    assert!(plan.table.port(80).unwrap().certificate(None).is_none());
}

#[test]
fn the_addresses_of_the_proxy_are_written_once() {
    let plan = planned(SHOP);
    let [change] = plan.statuses.iter().filter(|change| change.plural == "ingresses").collect::<Vec<_>>()[..] else {
        unreachable!("one Ingress");
    };
    assert_eq!(change.status.to_string(), r#"{"loadBalancer":{"ingress":[{"ip":"192.0.2.1"}]}}"#);
    let said = format!("{SHOP}status: {{ loadBalancer: {{ ingress: [{{ ip: 192.0.2.1 }}] }} }}");
    assert!(planned(&said).statuses.iter().all(|change| change.plural != "ingresses"));
}

#[test]
fn what_an_ingress_lacks_or_asks_for_in_vain_is_a_warning() {
    let plan = planned(
        "
kind: Service
metadata: { name: alias, namespace: default }
spec: { type: ExternalName, externalName: db.other.svc.cluster.local, ports: [{ port: 80 }] }
---
kind: Ingress
metadata:
  name: a
  namespace: default
  annotations:
    nginx.ingress.kubernetes.io/auth-type: basic
    nginx.ingress.kubernetes.io/proxy-body-size: 8m
    meta.helm.sh/release-name: a
spec:
  tls: [{ secretName: gone }, { hosts: [a.com] }]
  rules:
  - http:
      paths:
      - { path: /a, pathType: Prefix, backend: { service: { name: gone, port: { number: 1 } } } }
      - { path: /b, pathType: Prefix, backend: { service: { name: gone, port: { number: 1 } } } }
      - { path: /c, pathType: Prefix, backend: { service: { name: web, port: { name: nine } } } }
      - { path: /d, pathType: Prefix, backend: { service: { name: alias, port: { number: 80 } } } }
      - { path: /e, pathType: Prefix, backend: { service: { name: web, port: { number: 1 } } } }
---
kind: Ingress
metadata: { name: b, namespace: default, annotations: { nginx.ingress.kubernetes.io/auth-type: basic } }
spec: { ingressClassName: other, defaultBackend: { service: { name: gone, port: { number: 1 } } } }
",
    );
    let expected = [
        ("AccessControlUnsupported", "nginx.ingress.kubernetes.io/auth-type."),
        ("AnnotationIgnored", ": nginx.ingress.kubernetes.io/proxy-body-size"),
        ("BackendNotFound", "Service default/gone does not exist"),
        ("BackendNotFound", "Service default/web has no port nine"),
        ("BackendNotFound", "ExternalName"),
        ("SecretNotFound", "Secret default/gone"),
    ];
    assert_eq!(plan.warnings.len(), expected.len(), "{:?}", plan.warnings);
    for (warning, (reason, text)) in plan.warnings.iter().zip(expected) {
        assert!(
            warning.ingress.name == "a" && warning.reason == reason && warning.message.contains(text),
            "{warning:?}"
        );
    }
}

#[test]
fn a_host_shared_across_namespaces_is_served_and_reported() {
    let second = |namespace: &str, port: u16| {
        let backend = format!("{{ service: {{ name: web, port: {{ number: {port} }} }} }}");
        let path = format!("{{ path: /new, pathType: Prefix, backend: {backend} }}");
        planned(&format!(
            "{SHOP}---\nkind: Ingress\nmetadata: {{ name: new, namespace: {namespace} }}\n\
             spec: {{ rules: [{{ host: shop.example.com, http: {{ paths: [{path}] }} }}] }}"
        ))
    };
    let reported = |plan: &crate::plan::Plan| -> Vec<String> {
        let shared = plan.warnings.iter().filter(|warning| warning.reason == "HostSharedAcrossNamespaces");
        shared.map(|warning| format!("{}: {}", warning.ingress, warning.message.split(". ").next().unwrap())).collect()
    };
    assert!(reported(&second("default", 2)).is_empty(), "cert-manager does that");
    let plan = second("shop", 11);
    assert_eq!(ask(&plan, "shop.example.com/new"), "11");
    let expected = [
        "shop/new: Host shop.example.com is also used by Ingress default/shop",
        "default/shop: Host shop.example.com is also used by Ingress shop/new",
    ];
    assert_eq!(reported(&plan), expected);
    let route = "---
kind: Gateway
metadata: { name: gate, namespace: shop }
spec: { gatewayClassName: ours, listeners: [{ name: http, port: 80, protocol: HTTP }] }
---
kind: HTTPRoute
metadata: { name: new, namespace: shop }
spec: { parentRefs: [{ name: gate }], hostnames: [shop.example.com], rules: [{ backendRefs: [{ name: web, port: 11 }] }] }
";
    let expected = ["default/shop: Host shop.example.com is also used by HTTPRoute shop/new"];
    assert_eq!(reported(&planned(&format!("{SHOP}{route}"))), expected);
}

#[test]
fn a_restricted_pattern_leaves_longer_paths_of_other_ingresses_open() {
    let plan = planned(
        "
kind: Ingress
metadata: { name: private, namespace: default, annotations: { nginx.ingress.kubernetes.io/auth-type: basic } }
spec:
  rules:
  - host: a.com
    http:
      paths:
      - { path: '/(.*)', pathType: ImplementationSpecific, backend: { service: { name: web, port: { number: 1 } } } }
      - { path: '/public/[0-9]+', pathType: ImplementationSpecific, backend: { service: { name: web, port: { number: 3 } } } }
---
kind: Ingress
metadata: { name: public, namespace: default }
spec:
  rules:
  - host: a.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 2 } } } }
      - { path: /public, pathType: Prefix, backend: { service: { name: web, port: { number: 2 } } } }
",
    );
    assert_eq!(["a.com/x", "a.com/public/x", "a.com/public/7"].map(|request| ask(&plan, request)), ["1", "2", "3"]);
}
