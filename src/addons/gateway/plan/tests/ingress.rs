//! Tests of Ingress routing against the Kubernetes documentation.

use crate::plan::regex_budget::MAX_EXPRESSIONS;
use crate::plan::testing::{BASE_OBJECTS, lookup, lookup_at, plan};
use rustls::sign::CertifiedKey;
use std::sync::Arc;

fn plan_with(ingresses: &str) -> crate::plan::Plan {
    plan(&format!("{BASE_OBJECTS}{ingresses}"))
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
fn routes_by_host_and_path() {
    let plan = plan_with(SHOP);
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

    for (request, expected) in table {
        assert_eq!(lookup(&plan, request), expected, "{request}");
        assert_eq!(lookup_at(&plan, 443, request), expected, "with TLS: {request}");
    }
}

#[test]
fn older_template_on_a_hub_does_not_take_the_host_of_its_copy() {
    let template = SHOP.replace("namespace: default", "namespace: templates").replace("2025", "2024");
    let route = |labels: &str| {
        let namespace = format!("kind: Namespace\nmetadata: {{ name: templates, labels: {{ {labels} }} }}");
        lookup(&plan_with(&format!("{SHOP}---{template}---\n{namespace}")), "shop.example.com/")
    };
    assert_eq!(route(""), "-");
    assert_eq!(route("federation.raftsman.io/template-for: default"), "1");
}

#[test]
fn only_ingresses_of_the_proxys_classes_are_served() {
    let backend_for = |metadata: &str, class: &str| {
        let backend = "{ service: { name: web, port: { number: 1 } } }";
        let ingress = format!(
            "kind: Ingress\nmetadata: {{ name: a, namespace: default{metadata} }}\nspec: {{ defaultBackend: {backend}{class} }}"
        );
        lookup(&plan_with(&ingress), "x/")
    };

    assert_eq!(backend_for("", ", ingressClassName: ours"), "1");
    assert_eq!(backend_for("", ", ingressClassName: other"), "");
    assert_eq!(backend_for("", ", ingressClassName: nobody"), "");
    assert_eq!(backend_for("", ""), "1", "the default class");
    assert_eq!(backend_for(", annotations: { kubernetes.io/ingress.class: ours }", ""), "1");
    assert_eq!(backend_for(", annotations: { kubernetes.io/ingress.class: nginx }", ""), "");
}

#[test]
fn default_backend_serves_unmatched_requests() {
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

    let plan = plan_with(both);
    let ports = ["b.com/b", "b.com/x", "c.com/x", "c.com/a"].map(|request| lookup(&plan, request));
    assert_eq!(ports, ["1", "2", "3", "4"]);
}

#[test]
fn default_backend_gets_no_requests_for_hosts_of_other_namespaces() {
    let plan = plan_with(
        "
kind: Ingress
metadata: { name: a, namespace: default }
spec:
  rules:
  - host: a.com
    http: { paths: [{ path: /a, pathType: Prefix, backend: { service: { name: web, port: { number: 1 } } } }] }
---
kind: Ingress
metadata: { name: b, namespace: shop }
spec:
  defaultBackend: { service: { name: web, port: { number: 11 } } }
  rules: [{ host: b.com }]
",
    );

    let backends = ["a.com/a", "a.com/login", "b.com/x", "unknown.com/x"].map(|request| lookup(&plan, request));
    assert_eq!(backends, ["1", "", "11", "11"]);
}

#[test]
fn older_ingress_wins_path_conflict() {
    let ingress = |name: &str, created: &str, port: u16| {
        let backend = format!("{{ service: {{ name: web, port: {{ number: {port} }} }} }}");
        format!(
            "kind: Ingress\nmetadata: {{ name: {name}, namespace: default, creationTimestamp: '{created}' }}\n\
             spec: {{ rules: [{{ host: a.com, http: {{ paths: [{{ path: /, pathType: Prefix, backend: {backend} }}] }} }}] }}\n---\n"
        )
    };
    let two = ingress("a", "2025-02-01T00:00:00Z", 1) + &ingress("b", "2025-01-01T00:00:00Z", 2);
    assert_eq!(lookup(&plan_with(two.trim_end_matches("---\n")), "a.com/"), "2");
}

#[test]
fn selects_certificate_by_sni() {
    let plan = plan_with(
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
    assert!(same(None, Some("one.com")), "the first certificate is used without SNI");
    assert!(same(Some("three.com"), Some("one.com")));
    assert!(plan.table.port(80).unwrap().certificate(None).is_none());
}

#[test]
fn the_addresses_of_the_proxy_are_written_once() {
    let plan = plan_with(SHOP);
    let [change] = plan.statuses.iter().filter(|change| change.plural == "ingresses").collect::<Vec<_>>()[..] else {
        unreachable!("one Ingress");
    };
    assert_eq!(change.status.to_string(), r#"{"loadBalancer":{"ingress":[{"ip":"192.0.2.1"}]}}"#);
    let with_status = format!("{SHOP}status: {{ loadBalancer: {{ ingress: [{{ ip: 192.0.2.1 }}] }} }}");
    assert!(plan_with(&with_status).statuses.iter().all(|change| change.plural != "ingresses"));
}

#[test]
fn warns_about_missing_references_and_unsupported_features() {
    let plan = plan_with(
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
    nginx.ingress.kubernetes.io/proxy-buffer-size: 8k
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
        ("AccessControlInvalid", "auth-type: auth-secret must name a Secret"),
        ("AnnotationIgnored", ": nginx.ingress.kubernetes.io/proxy-buffer-size"),
        ("BackendNotFound", "Service default/gone does not exist"),
        ("BackendNotFound", "Service default/web has no port nine"),
        ("BackendNotFound", "ExternalName"),
        ("SecretNotFound", "Secret default/gone"),
        ("DefaultCertificate", "for a.com"),
    ];

    assert_eq!(plan.warnings.len(), expected.len(), "{:?}", plan.warnings);
    for (warning, (reason, text)) in plan.warnings.iter().zip(expected) {
        assert!(
            warning.object.name == "a" && warning.reason == reason && warning.message.contains(text),
            "{warning:?}"
        );
    }
}

#[test]
fn a_restricted_pattern_leaves_longer_paths_of_other_ingresses_open() {
    let plan = plan_with(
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
    assert_eq!(["a.com/x", "a.com/public/x", "a.com/public/7"].map(|request| lookup(&plan, request)), ["1", "2", "3"]);
}

#[test]
fn few_large_expressions_exceed_the_regex_budget() {
    let path = "{ path: '/1{12000}', pathType: ImplementationSpecific, backend: {} },";
    let plan = plan_with(&format!(
        "kind: Ingress\n\
         metadata: {{ name: a, namespace: default, annotations: {{ nginx.ingress.kubernetes.io/use-regex: 'true' }} }}\n\
         spec: {{ rules: [{{ host: a.com, http: {{ paths: [{}] }} }}] }}",
        path.repeat(17)
    ));

    assert!(plan.warnings.iter().any(|warning| warning.message.contains("exceed 32 MiB")), "{:?}", plan.warnings);
}

#[test]
fn a_rejected_pattern_denies_its_literal_prefix() {
    let plan = plan_with(
        "
kind: Ingress
metadata: { name: private, namespace: default, annotations: { nginx.ingress.kubernetes.io/auth-type: basic } }
spec:
  rules:
  - host: a.com
    http:
      paths:
      - { path: '/admin(?!x)', pathType: ImplementationSpecific, backend: { service: { name: web, port: { number: 1 } } } }
---
kind: Ingress
metadata:
  name: public
  namespace: shop
  creationTimestamp: '2020-01-01T00:00:00Z'
  annotations: { raftsman.io/share-hosts-with: default }
spec:
  rules:
  - host: a.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 11 } } } }
      - { path: /admin, pathType: Prefix, backend: { service: { name: web, port: { number: 11 } } } }
      - { path: /admin/public, pathType: Prefix, backend: { service: { name: web, port: { number: 12 } } } }
",
    );

    let denied = ["a.com/admin/7", "a.com/ADMIN", "a.com/admins"];
    assert_eq!(denied.map(|request| lookup(&plan, request)), ["-", "-", "-"]);
    let others = ["a.com/x", "a.com/admin/public", "b.com/admin"];
    assert_eq!(others.map(|request| lookup(&plan, request)), ["11", "12", ""]);
}

#[test]
fn oldest_ingress_spends_the_regex_budget_of_its_namespace() {
    let ingress = |namespace: &str, name: &str, year: u16, port: u16, more_paths: &str| {
        format!(
            "
kind: Ingress
metadata:
  name: {name}
  namespace: {namespace}
  creationTimestamp: '{year}-01-01T00:00:00Z'
  annotations: {{ nginx.ingress.kubernetes.io/auth-type: basic }}
spec:
  rules:
  - host: {name}.com
    http:
      paths:
      - {{ path: '/[0-9]+', pathType: ImplementationSpecific, backend: {{ service: {{ name: web, port: {{ number: {port} }} }} }} }}
{more_paths}"
        )
    };

    // Syntax errors are the quickest way to fill the budget.
    let invalid = "      - { path: '/(', pathType: ImplementationSpecific, backend: {} }\n".repeat(MAX_EXPRESSIONS);
    let ingresses = [
        ingress("default", "old", 2023, 1, &invalid),
        ingress("default", "new", 2024, 2, ""),
        ingress("shop", "other", 2025, 11, ""),
    ];

    let plan = plan_with(&ingresses.join("---"));
    assert_eq!(["old.com/7", "new.com/7", "other.com/7"].map(|request| lookup(&plan, request)), ["1", "-", "11"]);
    // Only the expression over the budget is widened to its literal prefix.
    assert_eq!(["new.com/x", "other.com/x"].map(|request| lookup(&plan, request)), ["-", ""]);

    let rejected: Vec<_> = plan.warnings.iter().filter(|warning| warning.reason == "PathRegexRejected").collect();
    let names: Vec<_> = rejected.iter().map(|warning| warning.object.name.as_str()).collect();
    assert_eq!(names, ["old", "new"]);
    assert!(rejected[1].message.contains("exceed 32 MiB"), "{}", rejected[1].message);
}
