//! Tests of GRPCRoutes, streams, ListenerSets, TLS settings, CORS and mirrors.

use crate::plan::Plan;
use crate::plan::backends::endpoints;
use crate::plan::gateway::services::ServiceAction;
use crate::plan::table::{ListenerId, ListenerProtocol, Protocol};
use crate::plan::testing::{cache_from_yaml, lookup, lookup_at, lookup_on};
use crate::plan::tests::gateway::condition;
use crate::plan::tests::gateway_addresses::{gateway, own, own_service, plan_of, status};
use serde_json::json;

const HTTP: &str = "{ name: http, port: 80, protocol: HTTP }";
const SECRET: &str = "kind: Secret\nmetadata: { name: x, namespace: default }\n---\n";
const TO_WEB: &str = "rules: [{ backendRefs: [{ name: web, port: 1 }] }]";

fn object(kind: &str, name: &str, spec: &str) -> String {
    format!("kind: {kind}\nmetadata: {{ name: {name}, namespace: default }}\nspec: {{ {spec} }}\n---\n")
}

fn route(kind: &str, name: &str, spec: &str) -> String {
    object(kind, name, &format!("parentRefs: [{{ name: gate }}], {spec}"))
}

fn route_condition(plan: &Plan, plural: &str, name: &str, kind: &str) -> String {
    condition(&status(plan, plural, name)["parents"][0]["conditions"], kind)
}

fn ca(namespace: &str) -> String {
    let pem = rcgen::generate_simple_self_signed(vec!["ca".to_owned()]).unwrap().cert.pem();
    let map =
        json!({ "kind": "ConfigMap", "metadata": { "name": "ca", "namespace": namespace }, "data": { "ca.crt": pem } });
    format!("{map}\n---\n")
}

#[test]
fn grpc_matches_prefer_service_over_method() {
    let rules = "rules: [\
        { matches: [{ method: { service: shop.Cart, method: Add } }], backendRefs: [{ name: web, port: 1 }] }, \
        { matches: [{ method: { service: shop.Cart } }], backendRefs: [{ name: web, port: 2 }] }, \
        { matches: [{ method: { method: Get } }], backendRefs: [{ name: web, port: 3 }] }, \
        { matches: [{ method: { type: RegularExpression, service: '^v[0-9]$' } }], backendRefs: [{ name: web, port: 4 }] }]";
    let plan = plan_of(&[&gateway("", HTTP, ""), &route("GRPCRoute", "a", rules)]);
    let paths = ["x/shop.Cart/Add", "x/shop.Cart/Get", "x/shop.User/Get", "x/v1/List", "x/shop.Carts/Add"];
    assert_eq!(paths.map(|path| lookup(&plan, path)), ["1", "2", "3", "4", ""]);
    assert!(plan.table.backends.iter().all(|backend| backend.protocol == Protocol::H2c));
}

#[test]
fn grant_for_one_route_kind_does_not_cover_another() {
    let grant = "kind: ReferenceGrant\nmetadata: { name: a, namespace: shop }\nspec:\n  \
                 from: [{ group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: default }]\n  \
                 to: [{ group: '', kind: Service }]\n---\n";
    let grpc = route("GRPCRoute", "a", "rules: [{ backendRefs: [{ name: web, namespace: shop, port: 11 }] }]");
    let plan = plan_of(&[&gateway("", HTTP, ""), grant, &grpc]);
    assert_eq!(route_condition(&plan, "grpcroutes", "a", "ResolvedRefs"), "!RefNotPermitted");
}

#[test]
fn streams_are_served_only_on_the_gateways_own_address() {
    let listeners = "{ name: pass, port: 443, protocol: TLS, hostname: a.com, tls: { mode: Passthrough } }, \
                     { name: end, port: 443, protocol: TLS, hostname: b.com, tls: { certificateRefs: [{ name: x }] } }, \
                     { name: tcp, port: 5432, protocol: TCP }, { name: udp, port: 53, protocol: UDP }";
    let plan = plan_of(&[
        &gateway("", listeners, ""),
        &own_service(&[443, 5432]),
        SECRET,
        &route("TLSRoute", "a", &format!("hostnames: ['*.com'], {TO_WEB}")),
        &route("TCPRoute", "a", TO_WEB),
        &route("UDPRoute", "a", TO_WEB),
        &route("HTTPRoute", "a", TO_WEB),
    ]);

    let terminates = |port: u16, host: &str| Some(plan.table.port(own(port))?.stream(host)?.terminate);
    assert_eq!(["a.com", "b.com"].map(|host| terminates(443, host)), [Some(false), Some(true)]);
    let unknown = plan.table.port(own(443)).unwrap().stream("c.com").unwrap();
    assert!(plan.table.routes[unknown.route].backends.is_empty());
    assert_eq!(terminates(5432, ""), Some(false));

    assert_eq!(
        plan.table.listeners.values().copied().collect::<Vec<_>>(),
        [ListenerProtocol::Tls, ListenerProtocol::Tcp]
    );
    assert!(plan.table.port(443_u16).is_none());

    let accepted = ["tlsroutes", "tcproutes", "udproutes", "httproutes"]
        .map(|plural| route_condition(&plan, plural, "a", "Accepted"));
    assert_eq!(accepted, ["Accepted", "Accepted", "Accepted", "!NotAllowedByListeners"]);
}

#[test]
fn listener_sets_need_permission_and_yield_to_the_gateway() {
    let listeners = "{ name: a, port: 80, protocol: HTTP, hostname: a.com }, { name: same, port: 80, protocol: HTTP }, \
                     { name: tcp, port: 80, protocol: TCP }";
    let set = object("ListenerSet", "set", &format!("parentRef: {{ name: gate }}, listeners: [{listeners}]"));
    let route = object("HTTPRoute", "a", &format!("parentRefs: [{{ kind: ListenerSet, name: set }}], {TO_WEB}"));
    let with = |allowed: &str| plan_of(&[&gateway("", HTTP, allowed), &set, &route]);

    let plan = with("");
    assert_eq!(lookup(&plan, "a.com/"), "");
    assert_eq!(condition(&status(&plan, "listenersets", "set")["conditions"], "Accepted"), "!NotAllowed");
    assert_eq!(route_condition(&plan, "httproutes", "a", "Accepted"), "!NoMatchingParent");

    let plan = with("allowedListeners: { namespaces: { from: Same } }");
    assert_eq!(["a.com/", "b.com/"].map(|request| lookup(&plan, request)), ["1", ""]);
    let statuses = &status(&plan, "listenersets", "set")["listeners"];
    let accepted = [0_usize, 1, 2].map(|index| condition(&statuses[index]["conditions"], "Accepted"));
    assert_eq!(accepted, ["Accepted", "!HostnameConflict", "!ProtocolConflict"]);
    assert_eq!(status(&plan, "gateways", "gate")["attachedListenerSets"], 1);
    assert!(plan.services.is_empty());
}

#[test]
fn client_certificates_are_checked_in_the_handshake_and_on_every_route() {
    let with = |namespace: &str, mode: &str| {
        let listener = "{ name: https, port: 443, protocol: HTTPS, tls: { certificateRefs: [{ name: x }] } }";
        let references = format!("[{{ kind: ConfigMap, name: ca, namespace: {namespace} }}]");
        let tls = format!(
            "tls: {{ frontend: {{ default: {{ validation: {{ mode: {mode}, caCertificateRefs: {references} }} }} }} }}"
        );
        let rules = "rules: [{ backendRefs: [{ name: web, port: 1 }] }, { filters: [{ type: CORS, cors: {} }] }]";
        let route = route("HTTPRoute", "a", rules);
        plan_of(&[&gateway("", listener, &tls), &own_service(&[443]), SECRET, &ca(namespace), &route])
    };
    let required = |plan: &Plan| plan.table.port(own(443)).unwrap().certificate_request("x").unwrap().required;
    let plan = with("default", "AllowValidOnly");
    assert_eq!([lookup_on(&plan, own(443), "x/"), lookup_at(&plan, 443, "x/")], ["1", ""]);
    assert!(required(&plan));
    assert_eq!(plan.table.routes.iter().map(|route| route.restricts_access()).collect::<Vec<_>>(), [true, true]);

    let plan = with("default", "AllowInsecureFallback");
    assert!(!required(&plan));
    let conditions = &status(&plan, "gateways", "gate")["conditions"];
    assert_eq!(condition(conditions, "InsecureFrontendValidationMode"), "ConfigurationChanged");

    let plan = with("shop", "AllowValidOnly");
    assert_eq!(lookup_on(&plan, own(443), "x/"), "");
    let conditions = &status(&plan, "gateways", "gate")["listeners"][0]["conditions"];
    assert_eq!(
        ["Accepted", "ResolvedRefs"].map(|kind| condition(conditions, kind)),
        ["!NoValidCACertificate", "!RefNotPermitted"]
    );
}

fn policy(name: &str, section: &str, ca: &str) -> String {
    let spec = format!(
        "targetRefs: [{{ group: '', kind: Service, name: web, {section} }}], \
         validation: {{ hostname: {name}.com, caCertificateRefs: [{{ group: '', kind: ConfigMap, name: {ca} }}] }}"
    );
    object("BackendTLSPolicy", name, &spec)
}

fn policy_condition(plan: &Plan, name: &str, kind: &str) -> String {
    condition(&status(plan, "backendtlspolicies", name)["ancestors"][0]["conditions"], kind)
}

#[test]
fn backend_tls_prefers_the_ports_policy_and_then_the_first() {
    let plan = plan_of(&[
        &gateway("", HTTP, "tls: { backend: { clientCertificateRef: { name: x } } }"),
        &route("HTTPRoute", "a", "rules: [{ backendRefs: [{ name: web, port: 1 }, { name: web, port: 2 }] }]"),
        SECRET,
        &ca("default"),
        &policy("a", "", "ca"),
        &policy("b", "", "ca"),
        &policy("c", "sectionName: two", "ca"),
    ]);

    let settings: Vec<_> = plan.table.backends.iter().map(|backend| backend.tls.as_deref().unwrap()).collect();
    assert_eq!(settings.iter().map(|tls| tls.server_name.as_deref().unwrap()).collect::<Vec<_>>(), ["a.com", "c.com"]);
    assert!(settings.iter().all(|tls| tls.identity.is_some() && tls.verification.as_ref().unwrap().ca.is_some()));
    assert_eq!(
        ["a", "b", "c"].map(|name| policy_condition(&plan, name, "Accepted")),
        ["Accepted", "!Conflicted", "Accepted"]
    );
}

#[test]
fn invalid_backend_tls_never_falls_back_to_plain_text() {
    let route = route("HTTPRoute", "a", TO_WEB);
    let plan = plan_of(&[&gateway("", HTTP, ""), &route, &policy("a", "", "missing")]);
    assert_eq!(lookup(&plan, "x/"), "-");
    let conditions = ["Accepted", "ResolvedRefs"].map(|kind| policy_condition(&plan, "a", kind));
    assert_eq!(conditions, ["!NoValidCACertificate", "!InvalidCACertificateRef"]);

    let spec = gateway("", HTTP, "tls: { backend: { clientCertificateRef: { name: missing } } }");
    let plan = plan_of(&[&spec, &route, &ca("default"), &policy("a", "", "ca")]);
    assert_eq!(lookup(&plan, "x/"), "-");
    assert_eq!(
        condition(&status(&plan, "gateways", "gate")["conditions"], "ResolvedRefs"),
        "!InvalidClientCertificateRef"
    );
}

#[test]
fn cors_and_mirror_fractions_reach_the_table() {
    let mirror = |share: &str| {
        format!("{{ type: RequestMirror, requestMirror: {{ backendRef: {{ name: web, port: 2 }}, {share} }} }}")
    };

    let mirrors = ["", "percent: 20", "fraction: { numerator: 1, denominator: 3 }"].map(mirror).join(", ");
    let rules =
        format!("rules: [{{ filters: [{{ type: CORS, cors: {{ allowOrigins: ['https://a.com'] }} }}, {mirrors}] }}]");
    let plan = plan_of(&[&gateway("", HTTP, ""), &route("HTTPRoute", "a", &rules)]);

    let route = &plan.table.routes[0];
    let shares: Vec<_> = route.mirrors.iter().map(|mirror| (mirror.numerator, mirror.denominator)).collect();
    assert_eq!(shares, [(100, 100), (20, 100), (1, 3)]);

    let cors = route.policies.as_ref().unwrap().cors.as_ref().unwrap();
    assert_eq!((cors.origins.join(","), cors.max_age), ("https://a.com".to_owned(), 5));
}

#[test]
fn tls_listener_without_routes_keeps_its_host() {
    let listeners = "{ name: all, port: 443, protocol: TLS, tls: { mode: Passthrough } }, \
                     { name: one, port: 443, protocol: TLS, hostname: a.com, tls: { mode: Passthrough } }";
    let spec = format!("parentRefs: [{{ name: gate, sectionName: all }}], hostnames: ['*.com'], {TO_WEB}");
    let plan = plan_of(&[&gateway("", listeners, ""), &own_service(&[443]), &object("TLSRoute", "a", &spec)]);
    let streams = plan.table.port(own(443)).unwrap();
    let backends = |host: &str| plan.table.routes[streams.stream(host).unwrap().route].backends.len();
    assert_eq!(["a.com", "b.com"].map(backends), [0, 1]);
}

#[test]
fn backend_tls_policy_that_cannot_take_effect_is_not_accepted() {
    let system = "targetRefs: [{ group: '', kind: Service, name: web }], \
                  validation: { hostname: a.com, wellKnownCACertificates: System }";
    for (policy, reason) in [
        (policy("a", "sectionName: none", "ca"), "!TargetNotFound"),
        (object("BackendTLSPolicy", "a", system), "!NoValidCACertificate"),
    ] {
        let plan = plan_of(&[&gateway("", HTTP, ""), &route("HTTPRoute", "a", TO_WEB), &ca("default"), &policy]);
        assert_eq!(policy_condition(&plan, "a", "Accepted"), reason);
        assert_eq!(lookup(&plan, "x/"), "-", "the backend gets no plain text");
    }
}

#[test]
fn tls_listener_leaves_other_hosts_to_https() {
    let listeners = "{ name: tls, port: 443, protocol: TLS, hostname: a.com, tls: { mode: Passthrough } }, \
                     { name: https, port: 443, protocol: HTTPS, tls: { certificateRefs: [{ name: x }] } }";
    let plan = plan_of(&[&gateway("", listeners, ""), &own_service(&[443]), SECRET]);
    let port = plan.table.port(own(443)).unwrap();
    assert_eq!(["a.com", "b.com"].map(|host| port.stream(host).is_some()), [true, false]);
}

#[test]
fn udp_and_tcp_share_a_port_number() {
    let spec = gateway("", "{ name: tcp, port: 53, protocol: TCP }, { name: udp, port: 53, protocol: UDP }", "");
    let before = plan_of(&[&spec]);
    let ServiceAction::Create(service) = &before.services[0].action else { panic!("{:?}", before.services) };
    let ports = &service["spec"]["ports"];
    assert_eq!([&ports[0]["name"], &ports[1]["name"], &ports[1]["protocol"]], ["tcp-53", "udp-53", "UDP"]);
    assert_ne!(ports[0]["targetPort"], ports[1]["targetPort"]);

    let udp_port = r#""ports":[{"name":"udp-53","port":53,"protocol":"UDP","targetPort":25000},"#;
    let service = own_service(&[53]).replace(r#""ports":["#, udp_port);
    let dns = object("Service", "dns", "ports: [{ name: u, port: 53, protocol: UDP }, { name: t, port: 53 }]");
    let slice = "kind: EndpointSlice\naddressType: IPv4\nendpoints: [{ addresses: [192.0.2.7] }]\n\
                 metadata: { name: dns, namespace: default, labels: { kubernetes.io/service-name: dns } }\n\
                 ports: [{ name: t, port: 1053 }, { name: u, port: 2053, protocol: UDP }]\n";
    let to_dns = "rules: [{ backendRefs: [{ name: dns, port: 53 }] }]";
    let routes = [route("TCPRoute", "a", to_dns), route("UDPRoute", "a", to_dns), route("UDPRoute", "b", TO_WEB)];
    let plan = plan_of(&[&spec, &service, &dns, &routes.concat()]);
    let udp = ListenerId { port: 53, local_port: Some(25_000) };
    assert_eq!(plan.table.listeners, [(own(53), ListenerProtocol::Tcp), (udp, ListenerProtocol::Udp)].into());
    let cache = cache_from_yaml(&format!("{dns}{slice}"));
    let pod_port = |listener: ListenerId| {
        let route = &plan.table.routes[plan.table.port(listener).unwrap().stream("").unwrap().route];
        endpoints(&cache, &plan.table.backends[route.backends[0].backend.unwrap()])[0].port()
    };
    assert_eq!([own(53), udp].map(pod_port), [1053, 2053]);
    assert_eq!(route_condition(&plan, "udproutes", "b", "ResolvedRefs"), "!BackendNotFound", "its port is TCP");
}

#[test]
fn a_rejected_match_keeps_its_requests_from_other_rules() {
    let invalid = "type: RegularExpression, value: '('";

    for rejected in [
        "path: { type: RegularExpression, value: '^/admin/(?!x)' }".to_owned(),
        format!("path: {{ value: /admin }}, headers: [{{ name: a, {invalid} }}]"),
        format!("path: {{ value: /admin }}, queryParams: [{{ name: a, {invalid} }}]"),
        "path: { value: /admin }, headers: [{ name: 'a b', value: c }]".to_owned(),
        "path: { value: /admin }, headers: [{ name: a, type: Suffix, value: c }]".to_owned(),
        "path: { value: /admin }, method: 'G T'".to_owned(),
    ] {
        let rules = format!(
            "rules: [{{ matches: [{{ path: {{ value: / }} }}, {{ path: {{ value: /admin }} }}], backendRefs: [{{ name: web, port: 1 }}] }}, \
             {{ matches: [{{ {rejected} }}, {{ path: {{ value: /later }} }}], backendRefs: [{{ name: web, port: 2 }}] }}]"
        );
        let plan = plan_of(&[&gateway("", HTTP, ""), &route("HTTPRoute", "a", &rules)]);

        assert_eq!(["x/admin/1", "x/later", "x/other"].map(|path| lookup(&plan, path)), ["-", "2", "1"], "{rejected}");
        assert_eq!(route_condition(&plan, "httproutes", "a", "PartiallyInvalid"), "UnsupportedValue");
    }
}

#[test]
fn a_rejected_grpc_expression_keeps_its_requests_from_other_rules() {
    let rules = "rules: [{ backendRefs: [{ name: web, port: 1 }] }, \
                 { matches: [{ method: { type: RegularExpression, service: '(?!x)' } }], backendRefs: [{ name: web, port: 2 }] }]";
    let plan = plan_of(&[&gateway("", HTTP, ""), &route("GRPCRoute", "a", rules)]);

    assert_eq!(lookup(&plan, "x/shop.Cart/Add"), "-");
}

#[test]
fn a_malformed_rule_keeps_its_requests_from_other_rules() {
    let rules = "rules: [{ backendRefs: [{ name: web, port: 1 }] }, \
                 { matches: [{ path: { value: /admin } }], backendRefs: [{ name: web, port: 70000 }] }]";
    let plan = plan_of(&[&gateway("", HTTP, ""), &route("HTTPRoute", "a", rules)]);

    assert_eq!(["x/admin", "x/other"].map(|path| lookup(&plan, path)), ["-", "1"]);
    assert_eq!(route_condition(&plan, "httproutes", "a", "PartiallyInvalid"), "UnsupportedValue");
}

#[test]
fn listener_without_a_certificate_keeps_its_host() {
    let listeners = "{ name: all, port: 443, protocol: HTTPS, tls: { certificateRefs: [{ name: x }] } }, \
                     { name: one, port: 443, protocol: HTTPS, hostname: a.com, tls: { certificateRefs: [{ name: gone }] } }";
    let spec = format!("parentRefs: [{{ name: gate, sectionName: all }}], {TO_WEB}");
    let plan = plan_of(&[&gateway("", listeners, ""), SECRET, &object("HTTPRoute", "a", &spec)]);

    assert_eq!(["a.com/", "b.com/"].map(|request| lookup_at(&plan, 443, request)), ["", "1"]);
}
