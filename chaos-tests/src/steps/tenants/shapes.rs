//! Large objects of every kind that the role `edit` may create. To cover a new way to be large, add a [`Shape`].

use super::generator::{Generator, MIB};
use super::manifests::{INGRESSES, annotated, claim, ingress, labeled, main_container, workload};
use super::testbed::NOISY;
use serde_json::{Value, json};

/// Just above the number of fields and list items that a tenant's object may have.
const VALUES: usize = 21_000;

const POLICIES: &str = "networkpolicies.networking.k8s.io";
const CLAIM_TEMPLATES: &str = "resourceclaimtemplates.resource.k8s.io";

type Build = fn(&mut Generator, usize) -> Value;

pub struct Shape {
    pub resource: &'static str,
    pub name: &'static str,
    /// A size that must be refused. The step reduces it until the object is accepted.
    pub excessive_size: usize,
    pub build: Build,
}

fn shape(resource: &'static str, name: &'static str, excessive_size: usize, build: Build) -> Shape {
    Shape { resource, name, excessive_size, build }
}

pub fn all() -> Vec<Shape> {
    [data(), workloads(), networking(), with_large_metadata(), with_copied_parts()].into_iter().flatten().collect()
}

fn data() -> Vec<Shape> {
    vec![
        shape("configmaps", "bytes", MIB + 4, Generator::data),
        shape("configmaps", "keys", VALUES, |g, size| json!({ "data": g.keys(size) })),
        shape("secrets", "bytes", MIB * 4 / 3 + 8, Generator::data),
        shape("secrets", "lines", MIB / 2 + 1, |_, size| json!({ "stringData": { "auth": "a\n".repeat(size) } })),
        shape("events", "message", 3 * MIB, event),
        shape("leases.coordination.k8s.io", "id", 3 * MIB, lease),
    ]
}

fn workloads() -> Vec<Shape> {
    vec![
        shape("pods", "pod", VALUES, |g, size| g.pod("pod", size)),
        shape("pods", "flapping", VALUES, flapping_pod),
        shape("replicationcontrollers", "rc", VALUES, |g, size| json!({ "spec": { "template": g.pod("rc", size) } })),
        shape("daemonsets.apps", "ds", VALUES, |g, size| workload(&g.pod("ds", size))),
        shape("deployments.apps", "deploy", VALUES, |g, size| workload(&g.pod("deploy", size))),
        shape("replicasets.apps", "rs", VALUES, |g, size| workload(&g.pod("rs", size))),
        shape("statefulsets.apps", "sts", VALUES, |g, size| workload(&g.pod("sts", size))),
        shape("jobs.batch", "job", VALUES, job),
        shape("cronjobs.batch", "cron", VALUES, cron_job),
        shape("poddisruptionbudgets.policy", "pdb", VALUES, disruption_budget),
    ]
}

fn networking() -> Vec<Shape> {
    vec![
        shape("services", "ports", 35, Generator::service),
        shape("services", "ranges", 68, load_balancer),
        shape(INGRESSES, "cors", 132_000, cors_ingress),
        shape(INGRESSES, "regex", VALUES, regex_ingress),
        shape(INGRESSES, "long", 3 * MIB, long_regex_ingress),
        shape(INGRESSES, "prefixes", VALUES, prefix_ingress),
        shape(POLICIES, "product", VALUES, address_policy),
        shape(POLICIES, "sets", 2000, named_port_policy),
    ]
}

/// Kinds whose own fields are small.
fn with_large_metadata() -> Vec<Shape> {
    vec![
        shape("serviceaccounts", "labels", VALUES, |g, size| pad(g, size, json!({}))),
        shape("persistentvolumeclaims", "labels", VALUES, |g, size| pad(g, size, claim(Some("disks"), "100Gi"))),
        shape("horizontalpodautoscalers.autoscaling", "labels", VALUES, |g, size| pad(g, size, autoscaler())),
        shape("resourceclaims.resource.k8s.io", "labels", VALUES, |g, size| pad(g, size, device_claim())),
        shape(CLAIM_TEMPLATES, "labels", VALUES, |g, size| pad(g, size, json!({ "spec": device_claim() }))),
    ]
}

/// Objects of which the masters copy one part for each item of another.
fn with_copied_parts() -> Vec<Shape> {
    vec![
        shape("pods", "terms", 4000, affinity_terms),
        shape("pods", "claims", 4000, device_claims),
        shape(CLAIM_TEMPLATES, "copied", 15_000, |g, size| json!({ "spec": labeled(device_claim(), g.keys(size)) })),
        shape("statefulsets.apps", "claims", 800, volume_claims),
        shape(POLICIES, "peers", 15_000, selector_policy),
        shape("services", "labels", 15_000, |g, size| labeled(g.service(1), g.keys(size))),
    ]
}

fn event(g: &mut Generator, size: usize) -> Value {
    json!({ "involvedObject": { "kind": "Pod", "namespace": NOISY, "name": "pod" }, "message": g.text(size) })
}

fn lease(g: &mut Generator, size: usize) -> Value {
    json!({ "spec": { "holderIdentity": g.text(size) } })
}

/// Each change of readiness writes the whole pod again.
fn flapping_pod(g: &mut Generator, values: usize) -> Value {
    let command = ["sh", "-c", "rm /tmp/ready || ! touch /tmp/ready"];
    let probe = json!({ "exec": { "command": command }, "periodSeconds": 1, "failureThreshold": 1 });

    let mut pod = g.pod("flapping", values);
    main_container(&mut pod)["readinessProbe"] = probe;
    pod
}

fn job(g: &mut Generator, values: usize) -> Value {
    let mut pod = g.pod("job", values);
    pod["spec"]["restartPolicy"] = json!("Never");

    json!({ "spec": { "template": pod } })
}

fn cron_job(g: &mut Generator, values: usize) -> Value {
    json!({ "spec": { "schedule": "* * * * *", "jobTemplate": job(g, values) } })
}

fn selector(g: &mut Generator, values: usize) -> Value {
    json!({ "matchExpressions": [{ "key": "app", "operator": "NotIn", "values": g.names(values) }] })
}

fn disruption_budget(g: &mut Generator, values: usize) -> Value {
    json!({ "spec": { "selector": selector(g, values) } })
}

/// Source ranges and ports multiply.
fn load_balancer(g: &mut Generator, ranges: usize) -> Value {
    let mut service = g.service(32);

    let spec = &mut service["spec"];
    spec["type"] = json!("LoadBalancer");
    spec["allocateLoadBalancerNodePorts"] = json!(false);
    spec["loadBalancerSourceRanges"] = g.blocks(ranges).collect();

    service
}

fn cors_ingress(_: &mut Generator, headers: usize) -> Value {
    let annotations = json!({
        "nginx.ingress.kubernetes.io/enable-cors": "true",
        "nginx.ingress.kubernetes.io/cors-allow-headers": "a,".repeat(headers),
    });

    annotated(ingress("cors.test", &["/"], "ports"), annotations)
}

fn with_expressions(host: &str, paths: &[String]) -> Value {
    annotated(ingress(host, paths, "ports"), json!({ "nginx.ingress.kubernetes.io/use-regex": "true" }))
}

fn regex_ingress(g: &mut Generator, values: usize) -> Value {
    let names = g.names(values / 8);
    let paths: Vec<String> = names.iter().map(|name| format!("/{name}/[a-z0-9]{{1,{}}}", g.number(50..=900))).collect();

    with_expressions("regex.test", &paths)
}

fn long_regex_ingress(_: &mut Generator, size: usize) -> Value {
    with_expressions("long.test", &[format!("/{}", r"\w".repeat(size / 3))])
}

fn prefix_ingress(g: &mut Generator, values: usize) -> Value {
    let paths: Vec<String> = g.names(values / 8).iter().map(|name| format!("/{name}")).collect();

    ingress("prefixes.test", &paths, "ports")
}

/// Peers and ports multiply.
fn address_policy(g: &mut Generator, values: usize) -> Value {
    let peers: Value = g.blocks(values / 6).map(|cidr| json!({ "ipBlock": { "cidr": cidr } })).collect();
    let ports: Value = g.ports(values / 6).map(|port| json!({ "port": port })).collect();

    json!({ "spec": { "podSelector": {}, "ingress": [{ "from": peers, "ports": ports }] } })
}

/// Each pair of a selector and a named port is an address set.
fn named_port_policy(g: &mut Generator, count: usize) -> Value {
    let peers = g.items(count, |name| json!({ "podSelector": { "matchLabels": { "app": name } } }));

    egress_policy(g, &peers, count)
}

fn selector_policy(g: &mut Generator, values: usize) -> Value {
    let peer = json!({ "podSelector": selector(g, values) });

    egress_policy(g, &[peer], 60)
}

fn egress_policy(g: &mut Generator, peers: &[Value], named_ports: usize) -> Value {
    let ports = g.items(named_ports, |name| json!({ "port": name }));

    json!({ "spec": { "podSelector": {}, "egress": [{ "to": peers, "ports": ports }] } })
}

/// Adds labels, and nearly the most that annotations may hold.
fn pad(g: &mut Generator, labels: usize, object: Value) -> Value {
    annotated(labeled(object, g.keys(labels)), json!({ "text": g.text(260_000) }))
}

fn autoscaler() -> Value {
    let target = json!({ "apiVersion": "apps/v1", "kind": "Deployment", "name": "deploy" });

    json!({ "spec": { "scaleTargetRef": target, "maxReplicas": i32::MAX } })
}

fn device_claim() -> Value {
    json!({ "spec": { "devices": { "requests": [{ "name": "gpu", "exactly": { "deviceClassName": "gpu" } }] } } })
}

fn affinity_terms(g: &mut Generator, count: usize) -> Value {
    let terms = g.items(count, |key| json!({ "topologyKey": key, "labelSelector": {} }));

    g.affine_pod("podAffinity", &terms)
}

fn device_claims(g: &mut Generator, count: usize) -> Value {
    let claims = g.items(count, |name| json!({ "name": name, "resourceClaimTemplateName": "copied" }));

    let mut pod = g.small_pod();
    pod["spec"]["resourceClaims"] = claims.into();
    pod
}

fn volume_claims(g: &mut Generator, count: usize) -> Value {
    // Above the quota, so that each plan builds all claims again.
    let volume = claim(Some("disks"), "1Ti");
    let claims = g.items(count, |name| json!({ "metadata": { "name": name }, "spec": volume["spec"] }));

    let mut set = workload(&labeled(g.small_pod(), g.keys(count * 4)));
    set["spec"]["volumeClaimTemplates"] = claims.into();
    set
}
