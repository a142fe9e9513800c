//! Regular expressions, rewrites and redirects.

use super::{ingress, plan_annotations, plan_objects, policies, reasons, route};
use serde_json::json;

#[test]
fn rewrites_as_ingress_nginx_does() {
    for (path, target, request, expected) in [
        ("/app(/|$)(.*)", "/$2", "/app", Some("/")),
        ("/app(/|$)(.*)", "/$2", "/APP/a/b", Some("/a/b")),
        ("/app(/|$)(.*)", "/$2", "/apple", None),
        ("/app", "/", "/app/a", Some("/")),
        ("/", "/index.html", "/a", Some("/index.html")),
        ("/", "/", "/a", Some("/a")),
    ] {
        let plan = plan_objects(&[ingress("a", path, &[("rewrite-target", target)])]);
        let actual = route(&plan, &format!("a.com{request}")).map(|route| {
            route.rewrite.path.as_ref().map_or_else(|| request.to_owned(), |change| change.apply(request, 0))
        });
        assert_eq!(actual.as_deref(), expected, "{path} to {target}: {request}");
    }

    let plan = plan_objects(&[ingress("a", "/old/(.*)", &[("rewrite-target", "https://b.com/new/$1")])]);
    let redirect = route(&plan, "a.com/old/x").unwrap().redirect.as_ref().unwrap();
    assert_eq!(redirect.location("http", "a.com", 80, "/old/x", 0, None), "https://b.com/new/x");
}

#[test]
fn paths_are_expressions_only_on_request() {
    let matches = |annotations: &[(&str, &str)]| {
        route(&plan_objects(&[ingress("a", "/v[0-9]", annotations)]), "a.com/v1/x").is_some()
    };
    assert!(matches(&[("use-regex", "true")]));
    assert!(!matches(&[]));
    let plan = plan_objects(&[ingress("a", "/(?!x)", &[("use-regex", "true")])]);
    assert_eq!(reasons(&plan), ["PathRegexRejected"]);
}

#[test]
fn a_rejected_expression_or_rewrite_keeps_its_requests_from_other_rules() {
    for (path, annotation) in [
        ("/app/(?!x)", ("use-regex", "true")),
        ("/app/(?!x)(.*)", ("rewrite-target", "/public/$1")),
        ("/app/(.*)", ("rewrite-target", "/$host/$1")),
        ("/app", ("rewrite-target", "/$host")),
    ] {
        let plan = plan_objects(&[ingress("all", "/", &[]), ingress("app", path, &[annotation])]);

        let rejected = route(&plan, "a.com/app/y").unwrap();
        assert_eq!((rejected.name.as_str(), rejected.backends.len()), ("Ingress default/app", 0), "{path}");
        assert_eq!(route(&plan, "a.com/other").unwrap().name, "Ingress default/all", "{path}");
    }
}

#[test]
fn neither_use_regex_nor_canary_takes_the_path_of_a_restricted_ingress() {
    let mut main = ingress("main", "/admin", &[("whitelist-source-range", "192.0.2.1")]);
    main["metadata"]["creationTimestamp"] = json!("2025-01-01T00:00:00Z");
    let mut canary = ingress("canary", "/admin/x", &[("canary", "true")]);
    canary["metadata"]["creationTimestamp"] = json!("2024-01-01T00:00:00Z");
    let plan = plan_objects(&[main, canary, ingress("newer", "/admin", &[("use-regex", "true")])]);
    assert_eq!(route(&plan, "a.com/admin/x").unwrap().name, "Ingress default/main");
}

#[test]
fn only_the_class_nginx_has_the_defaults_of_ingress_nginx() {
    // Whether it redirects, sends HSTS, and matches `/app` by character.
    let behaviour = |class: &str, secret: &str, annotations: &[(&str, &str)]| {
        let mut object = ingress("a", "/app", annotations);
        object["spec"]["ingressClassName"] = json!(class);
        object["spec"]["tls"] = json!([{ "hosts": ["a.com"], "secretName": secret }]);
        let certificate = json!({ "kind": "Secret", "metadata": { "name": "a.com", "namespace": "default" } });

        let plan = plan_objects(&[object, certificate]);
        let applied = policies(&plan, "a.com/app");
        (applied.https_redirect.is_some(), applied.hsts.is_some(), route(&plan, "a.com/app.js").is_some())
    };

    assert_eq!(behaviour("ours", "a.com", &[]), (false, false, false));
    assert_eq!(behaviour("ours", "a.com", &[("ssl-redirect", "true")]), (true, false, false));
    assert_eq!(behaviour("ours", "gone", &[("force-ssl-redirect", "true")]), (true, false, false));
    assert_eq!(behaviour("nginx", "a.com", &[]), (true, true, true));
    assert_eq!(behaviour("nginx", "a.com", &[("ssl-redirect", "false")]), (false, true, true));
    assert_eq!(behaviour("nginx", "gone", &[]), (false, false, true));
}

#[test]
fn www_redirect_yields_to_an_ingress_for_that_host() {
    const ANNOTATION: (&str, &str) = ("from-to-www-redirect", "true");
    let plan = plan_annotations(&[ANNOTATION]);
    assert_eq!(route(&plan, "www.a.com/x").unwrap().redirect.as_ref().unwrap().host.as_deref(), Some("a.com"));
    let mut other = ingress("b", "/b", &[]);
    other["spec"]["rules"][0]["host"] = json!("www.a.com");
    assert!(route(&plan_objects(&[ingress("a", "/", &[ANNOTATION]), other]), "www.a.com/x").is_none());
}

#[test]
fn an_open_expression_yields_to_a_restricted_path_below_its_start() {
    for (open, restricted, request, expected) in [
        ("/app(/|$)(.*)", "/app/admin", "/app/admin/x", "restricted"),
        ("/app(/|$)(.*)", "/app/admin", "/APP/admin/x", "restricted"),
        ("/app(/|$)(.*)", "/app/admin", "/app/x", "open"),
        ("/(.*)", "/api", "/api/x", "restricted"),
        (r"/.*\.css", "/api", "/api/users;.css", "restricted"),
        ("/api/public/(.*)", "/api", "/api/public/x", "open"),
        ("/(health|ping)", "/", "/ping", "open"),
    ] {
        let plan = plan_objects(&[
            ingress("open", open, &[("use-regex", "true")]),
            ingress("restricted", restricted, &[("whitelist-source-range", "192.0.2.1")]),
        ]);

        let matched = route(&plan, &format!("a.com{request}")).unwrap();
        assert_eq!(matched.name, format!("Ingress default/{expected}"), "{open} {request}");
    }
}

#[test]
fn app_root_needs_no_rule_for_the_root_and_takes_no_other() {
    let app = ingress("app", "/app", &[("app-root", "/app")]);
    assert!(policies(&plan_objects(std::slice::from_ref(&app)), "a.com/").app_root.is_some());
    assert!(policies(&plan_objects(&[app, ingress("site", "/", &[])]), "a.com/").app_root.is_none());
}
