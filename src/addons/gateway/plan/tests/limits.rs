//! Tests of each namespace's share of the table, and of what a tenant's backends may reach.

use crate::plan::Plan;
use crate::plan::backends::endpoints;
use crate::plan::cache::Settings;
use crate::plan::testing::{BASE_OBJECTS, TENANT, cache_from_yaml, lookup, now, settings};
use crate::serve::policy::PasswordHash;

fn ingress(namespace: &str, use_regex: bool, paths: usize) -> String {
    let path = "{ path: /a, pathType: Prefix, backend: { service: { name: web, port: { number: 11 } } } },";
    format!(
        "kind: Ingress\nmetadata:\n  name: a\n  namespace: {namespace}\n  \
         annotations: {{ nginx.ingress.kubernetes.io/use-regex: '{use_regex}' }}\n\
         spec: {{ rules: [{{ host: {namespace}.com, http: {{ paths: [{}] }} }}] }}\n",
        path.repeat(paths)
    )
}

#[test]
fn large_namespaces_together_leave_room_for_a_small_one() {
    for (use_regex, paths, reason) in [(true, 7, "PathRegexRejected"), (false, 90, "GatewayMemoryExceeded")] {
        let plan_with = |large: &[&str]| {
            let large_ingress =
                |namespace: &&str| ingress(namespace, use_regex, paths).replace("path: /a", "path: /a+");
            let mut objects: Vec<_> = large.iter().map(large_ingress).collect();
            objects.push(ingress("shop", use_regex, 1));

            let cache = cache_from_yaml(&format!("{BASE_OBJECTS}{}", objects.join("---\n")));
            Plan::new(&cache, &Settings { memory_bytes: 4 << 20, ..settings() }, now())
        };
        let limited = |plan: &Plan| -> Vec<String> {
            let warnings = plan.warnings.iter().filter(|warning| warning.reason == reason);
            warnings.map(|warning| warning.object.namespace.clone()).collect()
        };
        assert!(limited(&plan_with(&["a"])).is_empty());

        let plan = plan_with(&["a", "b", "c"]);
        assert_eq!(limited(&plan), ["a", "b", "c"]);
        assert_eq!(lookup(&plan, "shop.com/a"), "11");
    }
}

#[test]
fn tenant_cannot_use_hand_written_endpoints() {
    let controller = "endpointslice-controller.k8s.io";

    for (tenant, manager, is_used) in [("", "me", true), (TENANT, "me", false), (TENANT, controller, true)] {
        let cache = cache_from_yaml(&format!(
            "{BASE_OBJECTS}{tenant}{}---\nkind: EndpointSlice\nmetadata:\n  name: a\n  namespace: shop\n  \
             labels: {{ kubernetes.io/service-name: web, endpointslice.kubernetes.io/managed-by: {manager} }}\n\
             addressType: IPv4\nports: [{{ port: 80 }}]\nendpoints: [{{ addresses: [192.0.2.7] }}]",
            ingress("shop", false, 1)
        ));

        let plan = Plan::new(&cache, &settings(), now());
        assert_eq!(endpoints(&cache, &plan.table.backends[0]).len(), usize::from(is_used));
    }
}

#[test]
fn tenant_is_charged_for_each_copy_of_its_parsed_annotations() {
    for (items, is_over_limit) in [(10, false), (1500, true)] {
        let cors =
            format!("enable-cors: 'true', nginx.ingress.kubernetes.io/cors-allow-headers: '{}'", "a,".repeat(items));
        let object = ingress("shop", false, 1).replace("use-regex: 'false'", &cors);
        let cache = cache_from_yaml(&format!("{BASE_OBJECTS}{TENANT}{object}"));

        let plan = Plan::new(&cache, &Settings { memory_bytes: 4 << 20, ..settings() }, now());
        assert_eq!(plan.table.over_limit.contains("shop"), is_over_limit);
    }
}

#[test]
fn invalid_password_file_keeps_few_messages() {
    let (_, problems) = PasswordHash::parse_file("a\n".repeat(1000).as_bytes());

    assert_eq!(problems.len(), 16);
}

fn plan_expression(namespace_object: &str, expression: &str) -> Plan {
    let own = ingress("shop", true, 1).replace("path: /a", &format!("path: '{expression}'"));
    let cache = cache_from_yaml(&format!("{BASE_OBJECTS}{namespace_object}{own}"));

    Plan::new(&cache, &settings(), now())
}

fn warns(plan: &Plan, text: &str) -> bool {
    plan.warnings.iter().any(|warning| warning.message.contains(text))
}

#[test]
fn only_a_tenants_expressions_are_limited_in_length() {
    let expression = format!("/(x|{})", "1".repeat(5000));
    assert_eq!(lookup(&plan_expression("", &expression), "shop.com/x"), "11");

    let plan = plan_expression(TENANT, &expression);
    assert_eq!(lookup(&plan, "shop.com/x"), "-");
    assert!(warns(&plan, "longer than 4096 bytes"));
}

#[test]
fn a_tenants_slow_expressions_are_rejected_before_they_are_compiled() {
    assert_eq!(lookup(&plan_expression(TENANT, r"/v\d+/[^/]+/[\w-]+"), "shop.com/v1/a/b"), "11");

    for class in [r"\p{Any}", r"[\s\S]", "[[^a]b]", "[[:^alpha:]a]", r"[a-\x{10FFFF}]"] {
        let plan = plan_expression(TENANT, &format!("/{}", class.repeat(100)));

        assert!(warns(&plan, "too long to compile"), "{class}");
    }
}
