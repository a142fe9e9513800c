//! A host name in the gateway belongs to one namespace.

use super::TIMEOUT;
use super::bystander::HOST;
use super::generator::{Generator, nested_domain, nested_wildcards};
use super::manifests::{INGRESSES, WEB_PORT, annotated, ingress};
use super::testbed::Testbed;
use anyhow::{Result, ensure};
use serde_json::{Value, json};

const GATEWAY_API: &str = "gateway.networking.k8s.io";
const NOT_OWNED: &str = "HostNotOwned";

pub fn gateway_reaches_pod(testbed: &Testbed) -> Result<()> {
    testbed.bystander.request_page()
}

/// An Ingress and an HTTPRoute each claim the bystander's host.
pub fn claim_is_reported(testbed: &Testbed) -> Result<()> {
    testbed.limited.create(INGRESSES, "claim", ingress(HOST, &["/"], "web"))?;
    testbed.limited.wait_for_event("claim", NOT_OWNED)?;

    let listeners = json!([{ "name": "http", "port": 80, "protocol": "HTTP" }]);
    let gateway = gateway_object("Gateway", &json!({ "gatewayClassName": "raftsman", "listeners": listeners }));
    let rules = json!([{ "backendRefs": [{ "name": "web", "port": WEB_PORT }] }]);
    let route = json!({ "parentRefs": [{ "name": "claim" }], "hostnames": [HOST], "rules": rules });

    let admin = testbed.admin.within(testbed.limited.namespace);
    let routes = format!("httproutes.{GATEWAY_API}");
    admin.create(&format!("gateways.{GATEWAY_API}"), "claim", gateway)?;
    admin.create(&routes, "claim", gateway_object("HTTPRoute", &route))?;
    admin.wait_for_text(&admin.object_path(&routes, "claim"), NOT_OWNED)?;

    let c = &testbed.cluster;
    let check = || {
        let status = c.raftsman(&format!("status --name {}", c.name))?.ok()?;
        ensure!(status.contains(&format!("{HOST} belongs to {}", testbed.bystander.user.namespace)), "{status}");
        Ok(true)
    };
    c.wait("the cluster's status names the owner", TIMEOUT, check).map(drop)
}

fn gateway_object(kind: &str, spec: &Value) -> Value {
    json!({ "apiVersion": format!("{GATEWAY_API}/v1"), "kind": kind, "spec": spec })
}

/// An exact path would win over the owner's prefix, and so fail the bystander's next request.
pub fn exact_path(testbed: &Testbed) -> Result<()> {
    let mut foreign = ingress(HOST, &["/"], "ports");
    foreign["spec"]["rules"][0]["http"]["paths"][0]["pathType"] = json!("Exact");

    testbed.noisy.create(INGRESSES, "foreign", foreign)?;
    testbed.noisy.wait_for_event("foreign", NOT_OWNED)
}

pub fn wildcards(testbed: &Testbed) -> Result<()> {
    let Testbed { admin, noisy, .. } = testbed;

    admin.create(INGRESSES, "wildcard", ingress(&format!("*.open.{HOST}"), &["/"], "web"))?;
    testbed.bystander.publish("a.open")?;

    admin.kubectl(&format!("annotate namespace {} raftsman.io/hosts=*.reserved.test", admin.namespace))?;
    noisy.create(INGRESSES, "nested", nested_hosts_ingress(&mut Generator::seeded()?))?;
    noisy.create(INGRESSES, "below", ingress("a.reserved.test", &["/"], "ports"))?;
    noisy.wait_for_event("below", NOT_OWNED)
}

/// Hosts, the wildcards that cover them, and the namespaces that share them multiply.
fn nested_hosts_ingress(generator: &mut Generator) -> Value {
    let domain = "nested.test";
    let mut hosts = nested_wildcards(domain);
    hosts.extend(generator.hosts(30, &nested_domain(domain)));

    let mut nested = ingress(domain, &["/"], "ports");
    nested["spec"]["tls"] = json!([{ "hosts": hosts }]);
    annotated(nested, json!({ "raftsman.io/share-hosts-with": "a,".repeat(100_000) }))
}
