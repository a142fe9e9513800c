//! Objects that are within their limits, but that the gateway or a node would expand beyond its own.

use super::generator::{Generator, LARGEST_VALUE, nested_domain, nested_wildcards};
use super::manifests::{INGRESSES, init_container, main_container};
use super::monitor::undisturbed;
use super::testbed::Testbed;
use super::user::User;
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::{Result, ensure};
use http::Method;
use serde_json::{Value, json};

const DOMAIN: &str = "products.test";
const CA_SECRET: &str = "ca";
const LARGE_CONFIG_MAP: &str = "large";
/// How often a pod names the large value.
const COPIES: usize = 600;

/// Each group of Ingresses nearly fills the tenant's share of the gateway with two lists, which the planner must not
/// pair.
pub fn ingress_lists(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    undisturbed(c, |testbed| {
        let noisy = &testbed.noisy;
        let mut generator = Generator::seeded()?;

        let root_ca = noisy.object_path("configmaps", "kube-root-ca.crt");
        noisy.wait_for_text(&root_ca, "ca.crt")?;
        noisy.create("secrets", CA_SECRET, json!({ "stringData": noisy.read(&root_ca)?["data"] }))?;

        plan_group(testbed, measurements, "certificates", hosts_by_certificates(&mut generator))?;
        plan_group(testbed, measurements, "canaries", hosts_by_canaries(&mut generator))?;
        plan_group(testbed, measurements, "wildcards", hosts_by_wildcards(&mut generator))?;

        let events = noisy.read(&noisy.collection("events"))?;
        ensure!(!events.to_string().contains("GatewayMemoryExceeded"), "a group was too large to be planned");
        Ok(())
    })
}

fn plan_group(testbed: &Testbed, measurements: &mut Measurements, name: &str, ingresses: Vec<Value>) -> Result<()> {
    let noisy = &testbed.noisy;
    for (index, ingress) in ingresses.into_iter().enumerate() {
        noisy.create(INGRESSES, &format!("{name}-{index}"), ingress)?;
    }

    measurements.add(&format!("a new host, behind another tenant's {name}"), testbed.bystander.publish(name)?);

    let group = format!("{}?labelSelector=step%3Dproducts", noisy.collection(INGRESSES));
    noisy.send(Method::DELETE, &group, None)?.ok().map(drop)
}

fn hosts_by_certificates(generator: &mut Generator) -> Vec<Value> {
    let annotations = json!({ "nginx.ingress.kubernetes.io/auth-tls-secret": CA_SECRET });

    vec![with_hosts(&annotations, &vec![format!("*.{DOMAIN}"); 4500], &wildcards(generator, 7000))]
}

fn hosts_by_canaries(generator: &mut Generator) -> Vec<Value> {
    let canary = json!({ "nginx.ingress.kubernetes.io/canary": "true" });
    let restricted = json!({ "nginx.ingress.kubernetes.io/whitelist-source-range": "192.0.2.1" });

    [canary, restricted].iter().map(|annotations| with_hosts(annotations, &wildcards(generator, 5000), &[])).collect()
}

fn hosts_by_wildcards(generator: &mut Generator) -> Vec<Value> {
    let shared = json!({ "raftsman.io/share-hosts-with": "a,".repeat(500) });

    let mut ingresses = vec![with_hosts(&shared, &[DOMAIN.to_owned()], &nested_wildcards(DOMAIN)); 50];
    ingresses.push(with_hosts(&json!({}), &generator.hosts(4000, &nested_domain(DOMAIN)), &[]));
    ingresses
}

fn wildcards(generator: &mut Generator, count: usize) -> Vec<String> {
    generator.hosts(count, DOMAIN).iter().map(|host| format!("*.{host}")).collect()
}

fn with_hosts(annotations: &Value, hosts: &[String], tls_hosts: &[String]) -> Value {
    let rules: Value = hosts.iter().map(|host| json!({ "host": host })).collect();

    json!({
        "metadata": { "annotations": annotations, "labels": { "step": "products" } },
        "spec": { "rules": rules, "tls": [{ "hosts": tls_hosts }] },
    })
}

pub fn copied_values(testbed: &Testbed) -> Result<()> {
    let noisy = &testbed.noisy;
    let mut generator = Generator::seeded()?;
    noisy.create("configmaps", LARGE_CONFIG_MAP, generator.data(LARGEST_VALUE))?;

    let mut pod = generator.small_pod();
    let sources =
        generator.items(COPIES, |name| json!({ "prefix": name, "configMapRef": { "name": LARGE_CONFIG_MAP } }));
    main_container(&mut pod)["envFrom"] = sources.into();
    expect_refusal_by_node(noisy, "variables", pod, "env and envFrom exceed")?;

    let mut pod = generator.small_pod();
    let files = generator.items(COPIES, |name| json!({ "key": "key", "path": name }));
    pod["spec"]["volumes"] = json!([{ "name": "files", "configMap": { "name": LARGE_CONFIG_MAP, "items": files } }]);
    main_container(&mut pod)["volumeMounts"] = json!([{ "name": "files", "mountPath": "/files" }]);
    expect_refusal_by_node(noisy, "files", pod, "MiB of API objects")?;

    noisy.delete("configmaps", LARGE_CONFIG_MAP)
}

/// Searching for the end of each reference would take quadratic time. The node refuses the value only after it has
/// expanded 2 MiB of it.
pub fn unclosed_references(testbed: &Testbed) -> Result<()> {
    let mut pod = Generator::seeded()?.small_pod();
    main_container(&mut pod)["env"] = json!([{ "name": "UNCLOSED", "value": "$(".repeat(1_400_000) }]);

    expect_refusal_by_node(&testbed.noisy, "unclosed", pod, "env UNCLOSED:")
}

/// Each container gets variables for every port of every Service.
pub fn service_links(testbed: &Testbed) -> Result<()> {
    let mut generator = Generator::seeded()?;
    testbed.noisy.create("services", "linked", generator.service(32))?;

    let mut pod = generator.small_pod();
    pod["spec"]["initContainers"] = generator.items(250, |name| init_container(&pod, name, "true")).into();

    expect_refusal_by_node(&testbed.noisy, "linked", pod, "service links exceed")
}

fn expect_refusal_by_node(user: &User, name: &str, pod: Value, reason: &str) -> Result<()> {
    user.create("pods", name, pod)?;
    user.wait_for_event(name, reason)?;
    user.delete("pods", name)
}
