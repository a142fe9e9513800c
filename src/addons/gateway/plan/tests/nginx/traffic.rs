//! Annotations that do not restrict access.

use super::{accepted, plan_annotations, reasons, render, route};
use crate::serve::policy::{Affinity, Rate};
use std::time::Duration;

#[test]
fn reads_sizes_timeouts_limits_and_redirects() {
    let policies = accepted(&[
        ("proxy-body-size", "8M"),
        ("proxy-read-timeout", "600"),
        ("limit-rps", "10"),
        ("limit-whitelist", "10.0.0.0/8"),
        ("permanent-redirect", "https://b.com$request_uri"),
        ("permanent-redirect-code", "308"),
    ]);

    assert_eq!(policies.max_body_bytes, Some(8 << 20));
    assert_eq!((policies.timeouts.read, policies.timeouts.send), (Some(Duration::from_secs(600)), None));

    let limits = policies.limits.unwrap();
    let redirect = policies.url_redirect.unwrap();
    assert_eq!(limits.rates, [Rate { requests: 10, period: Duration::from_secs(1), burst: 50 }]);
    assert_eq!(limits.exempt.len(), 1);
    assert_eq!((render(&redirect.location).as_str(), redirect.status.as_u16()), ("https://b.com/x", 308));
}

#[test]
fn reads_cors_and_affinity() {
    let policies = accepted(&[
        ("enable-cors", "true"),
        ("cors-allow-origin", "https://B.com, https://*.c.com:8443"),
        ("affinity", "cookie"),
        ("session-cookie-name", "Route"),
        ("session-cookie-expires", "60"),
        ("session-cookie-samesite", "lax"),
    ]);

    let cors = policies.cors.unwrap();
    assert_eq!(cors.origins, ["https://b.com", "https://*.c.com:8443"]);
    assert!(cors.credentials && cors.methods.iter().any(|method| method == "PATCH"));

    let Some(Affinity::Cookie { name, attributes }) = policies.affinity else { unreachable!("a cookie") };
    assert_eq!(format!("{name}{attributes}"), "Route; Path=/; HttpOnly; Max-Age=60; SameSite=Lax");
}

#[test]
fn annotations_that_turn_things_off_add_no_policy() {
    let plan = plan_annotations(&[("proxy-body-size", "0"), ("ssl-redirect", "false"), ("auth-type", "none")]);
    let root_route = route(&plan, "a.com/").unwrap();
    assert!(root_route.policies.is_none() && !root_route.denied && plan.warnings.is_empty());
}

#[test]
fn invalid_values_are_reported_and_have_no_effect() {
    let table: &[&[(&str, &str)]] = &[
        &[("proxy-body-size", "8Mi")],
        &[("proxy-body-size", "99999999999999g")],
        &[("proxy-read-timeout", "-1")],
        &[("cors-allow-origin", "b.com"), ("enable-cors", "true"), ("cors-max-age", "1")],
        &[("permanent-redirect", "https://b.com/\r\nSet-Cookie: a=b")],
        &[("app-root", "//b.com")],
        &[("rewrite-target", "/$host")],
        &[("rewrite-target", "/$1$1$1$1$1$1$1$1$1$1$1$1$1$1$1$1$1")],
        &[("upstream-hash-by", "$unknown")],
        &[("backend-protocol", "FCGI")],
    ];

    for annotations in table {
        let plan = plan_annotations(annotations);
        assert_eq!(reasons(&plan), ["AnnotationInvalid"], "{annotations:?}");
        assert!(plan.warnings[0].message.contains(annotations[0].0), "{:?}", plan.warnings);

        let root_route = route(&plan, "a.com/").unwrap();
        assert!(
            root_route.policies.is_none() && root_route.rewrite.path.is_none() && !root_route.denied,
            "{annotations:?}"
        );
    }
}
