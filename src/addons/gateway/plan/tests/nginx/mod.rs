//! Tests of the ingress-nginx annotations.

mod access;
mod routing;
mod traffic;

use crate::plan::Plan;
use crate::plan::cache::{NamespacedName, Settings};
use crate::plan::matching::RequestInfo;
use crate::plan::route::Route;
use crate::plan::testing::{BASE_OBJECTS, cache_from_yaml, now, settings};
use crate::serve::policy::{Policies, Template, Variables};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, Method};
use serde_json::{Map, Value, json};
use std::sync::Arc;

const NGINX_CLASS: &str = include_str!("../../../../../../cluster-configs/samples/ingress-nginx-class.yaml");

/// An Ingress in `default` for `a.com` and the Service port `web:1`.
fn ingress(name: &str, path: &str, annotations: &[(&str, &str)]) -> Value {
    let annotation = |(name, value): &(&str, &str)| (format!("nginx.ingress.kubernetes.io/{name}"), json!(value));
    let annotations: Map<String, Value> = annotations.iter().map(annotation).collect();
    let backend = json!({ "service": { "name": "web", "port": { "number": 1 } } });
    let path = json!({ "path": path, "pathType": "ImplementationSpecific", "backend": backend });
    json!({
        "kind": "Ingress",
        "metadata": { "name": name, "namespace": "default", "annotations": annotations },
        "spec": { "rules": [{ "host": "a.com", "http": { "paths": [path] } }] },
    })
}

/// Plans `objects`, together with Secrets in both `default` and `shop`.
fn plan_objects(objects: &[Value]) -> Plan {
    let objects: Vec<String> = objects.iter().map(|object| serde_yaml::to_string(object).unwrap()).collect();
    let mut cache = cache_from_yaml(&format!("{BASE_OBJECTS}{NGINX_CLASS}---\n{}", objects.join("---\n")));

    let generated = rcgen::generate_simple_self_signed(vec!["a.com".to_owned()]).unwrap();
    let pem = generated.cert.pem();
    let key = generated.signing_key.serialize_pem();
    let secrets: [(&str, Vec<(&str, &str)>); 4] = [
        ("users", vec![("auth", "\u{feff}ann:{PLAIN}one\r\nbob:{PLAIN}two\r\n")]),
        ("map", vec![("eve", "{PLAIN}three")]),
        ("cleartext", vec![("auth", "ann:hunter2")]),
        ("pki", vec![("ca.crt", pem.as_str()), ("tls.crt", pem.as_str()), ("tls.key", key.as_str())]),
    ];

    for (name, data) in secrets {
        let data: Map<String, Value> =
            data.into_iter().map(|(key, value)| (key.to_owned(), json!(STANDARD.encode(value)))).collect();
        for namespace in ["default", "shop"] {
            let secret = serde_json::from_value(json!({ "metadata": {}, "data": data })).unwrap();
            cache.secrets.objects_mut().insert(NamespacedName::new(namespace, name), Arc::new(secret));
        }
    }

    Plan::new(&cache, &Settings { has_system_cas: true, ..settings() }, now())
}

/// Plans one Ingress for `a.com/`.
fn plan_annotations(annotations: &[(&str, &str)]) -> Plan {
    plan_objects(&[ingress("a", "/", annotations)])
}

/// The route for `HOST/PATH`.
fn route<'a>(plan: &'a Plan, url: &str) -> Option<&'a Route> {
    let (host, path) = url.split_at(url.find('/').unwrap());
    let request = RequestInfo { host, path, query: None, method: &Method::GET, headers: &HeaderMap::new() };
    plan.table.find(443_u16, &request).map(|(_, route)| route)
}

fn policies(plan: &Plan, url: &str) -> Policies {
    route(plan, url).unwrap().policies.as_deref().cloned().unwrap_or_default()
}

/// The policies of one Ingress, which must cause no warning.
fn accepted(annotations: &[(&str, &str)]) -> Policies {
    let plan = plan_annotations(annotations);
    assert!(plan.warnings.is_empty(), "{:?}", plan.warnings);
    policies(&plan, "a.com/")
}

fn reasons(plan: &Plan) -> Vec<&'static str> {
    plan.warnings.iter().map(|warning| warning.reason).collect()
}

/// Renders for `https://a.com/x`.
fn render(template: &Template) -> String {
    template.render(&Variables {
        scheme: "https",
        host: "a.com",
        authority: "a.com",
        path: "/x",
        query: None,
        method: &Method::GET,
        headers: &HeaderMap::new(),
        client: [192, 0, 2, 1].into(),
    })
}
