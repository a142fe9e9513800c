//! Pod networking, Services and DNS.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::concurrent::concurrently;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Tests ClusterIP from a pod, hairpin traffic, node ports on every node, DNS, and API access from pods.
pub fn services(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let mut manifest = String::new();
    for node in c.nodes() {
        manifest += &format!(
            r#"
apiVersion: v1
kind: Pod
metadata: {{name: web-{node}, labels: {{app: netweb}}}}
spec:
  nodeName: {node}
  terminationGracePeriodSeconds: 0
  containers:
  - name: c
    image: {BUSYBOX}
    command: [sh, -c, "mkdir /www; hostname > /www/index.html; exec httpd -f -p 8080 -h /www"]
    ports: [{{containerPort: 8080, hostPort: 8070}}, {{containerPort: 8080, hostPort: 8071, hostIP: 127.0.0.1}}]
    readinessProbe: {{httpGet: {{port: 8080}}, periodSeconds: 1}}
---"#
        );
    }

    c.apply(&manifest)?;
    c.k("wait --for=condition=Ready pod -l app=netweb --timeout=60s")?;

    c.k("expose pod web-n1 --name=netweb --port=80 --target-port=8080 --selector=app=netweb --type=NodePort")?;
    let ip = c.field("service netweb", ".spec.clusterIP")?;
    let port = c.field("service netweb", ".spec.ports[0].nodePort")?;
    c.wait("three endpoints", TIMEOUT, || {
        Ok(c.field("endpoints netweb", ".subsets[0].addresses[*].ip")?.split_whitespace().count() == 3)
    })?;

    let fetch_from = |node: &str, url: &str| c.k(&format!("exec web-{node} -- wget -T 3 -qO- {url}"));
    concurrently(c.nodes(), |node| {
        // From each pod to all, itself included: cross-node, same-node and hairpin.
        let mut seen = BTreeSet::new();
        c.wait("every endpoint was reached from a pod", TIMEOUT, || {
            seen.insert(fetch_from(node, &format!("http://{ip}/"))?);
            Ok(seen.len() == 3)
        })?;

        for name in ["netweb", "netweb.default", "netweb.default.svc.cluster.local"] {
            c.wait(&format!("by name {name} from {node}"), TIMEOUT, || {
                fetch_from(node, &format!("http://{name}/")).map(|_| true)
            })?;
        }

        let mut seen = BTreeSet::new();
        let url = format!("http://{}:{port}/", c.address(node)?);
        c.wait("every endpoint was reached through a node port", TIMEOUT, || {
            seen.insert(c.http(&url)?);
            Ok(seen.len() == 3)
        })?;

        let pod = format!("web-{node}");
        let probe = "nc -w 2 kubernetes.default 443 </dev/null && echo reached";
        c.wait(&format!("the API from a pod on {node}"), TIMEOUT, || {
            Ok(c.kubectl(&["exec", &pod, "--", "sh", "-c", probe])?.ok()?.trim() == "reached")
        })
        .map(drop)
    })?;

    let resolved =
        c.k("exec web-n1 -- nslookup netweb.default.svc.cluster.local. kube-dns.kube-system.svc.cluster.local")?;
    ensure!(resolved.contains(&ip), "the server kube-dns responded: {resolved}");

    localhost_ports(c, &port)?;

    c.wait("the kubernetes Service has three endpoints", TIMEOUT, || {
        let masters = c.field("endpointslice -n default kubernetes", ".endpoints[*].addresses[0]")?;
        ensure!(masters.split_whitespace().count() == 3, "its endpoints are {masters}");
        Ok(true)
    })?;

    c.k("delete pod -l app=netweb --timeout=30s")?;
    c.k("delete service netweb").map(drop)
}

/// A process of node n1 reaches a NodePort and host ports at 127.0.0.1. A port bound to that address stays private.
fn localhost_ports(c: &Cluster, node_port: &str) -> Result<()> {
    let spec = r#"{"spec":{"nodeName":"n1","hostNetwork":true,"terminationGracePeriodSeconds":0}}"#;
    c.k(&format!("run on-host --image={BUSYBOX} --labels=role=on-host --overrides={spec} -- sleep 1000"))?;
    c.k("wait --for=condition=Ready pod/on-host --timeout=60s")?;
    for (port, expected) in [(node_port, "web-n"), ("8070", "web-n1"), ("8071", "web-n1")] {
        c.wait(&format!("port {port} on 127.0.0.1"), TIMEOUT, || {
            Ok(c.k(&format!("exec on-host -- wget -T 3 -qO- http://127.0.0.1:{port}/"))?.starts_with(expected))
        })?;
    }
    ensure!(c.http(&format!("http://{}:8071/", c.address("n1")?)).is_err(), "a loopback host port is public");
    c.k("delete pod on-host --timeout=30s").map(drop)
}

/// `raftsman check` passes on a healthy cluster, explains failures, and cleans up after itself.
pub fn check(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    std::thread::scope(|scope| {
        // This run lasts for its whole timeout. Each run has its own namespace.
        let missing_image = scope.spawn(|| c.raftsman("check --image 127.0.0.1:9/none:1 --nodes n1 --timeout 15"));
        check_reports(c, measurements)?;
        missing_image.join().ok().context("the check thread panicked")??.expect_failure("ErrImage")
    })?;
    c.wait("the check's namespace is deleted", TIMEOUT, || Ok(!c.k("get namespaces")?.contains("raftsman-check-")))
        .map(drop)
}

/// The reports for a healthy cluster, an unreachable egress target and an unknown node.
fn check_reports(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    // The egress target is another host, reached from the node's address.
    let external = format!("{}:6443", c.address("m1")?);
    let start = std::time::Instant::now();
    let output = c.raftsman(&format!("check --image {BUSYBOX} --egress {external}"))?.ok()?;
    measurements.add("raftsman check on three nodes", start.elapsed());

    let mut topics: Vec<(&str, &str)> =
        ["same node", "by address", "by name", "to API", "pod egress"].map(|topic| (topic, "(3 of 3)")).into();
    topics.extend(["pod, across nodes", "large packets, across nodes"].map(|topic| (topic, "(6 of 6)")));
    // From each node's pod, and from this machine.
    topics.push(("virtual address", "(4 of 4)"));
    for (topic, suffix) in topics {
        let passed =
            output.lines().any(|line| line.starts_with("ok") && line.contains(topic) && line.ends_with(suffix));
        ensure!(passed, "no passing line for {topic}: {output}");
    }

    let failed = c.raftsman(&format!("check --image {BUSYBOX} --nodes n1 --egress {}:9", c.address("m1")?))?;
    let failed = failed.expect_failure("FAILED  pod egress (0 of 1)")?;
    ensure!(failed.is_empty(), "unexpected error output besides the report: {failed}");
    c.raftsman("check --nodes n9")?.expect_failure("node \"n9\" not found; available nodes: n1, n2, n3")?;
    Ok(())
}
