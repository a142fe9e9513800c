//! Typical NetworkPolicies.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::concurrent::concurrently;
use anyhow::{Result, ensure};
use std::time::Duration;

/// Allows for several rounds of probes. A round runs kubectl six times, and one slow probe fails it.
const TIMEOUT: Duration = Duration::from_secs(90);

const EGRESS_POLICY: &str = r#"
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: polout}
spec:
  podSelector: {matchLabels: {app: polclient}}
  policyTypes: [Egress]
  egress: [{to: [{ipBlock: {cidr: 192.0.2.0/24}}]}]
"#;

/// The manifest of an idle client pod.
fn client_pod(name: &str, namespace: &str, node: &str) -> String {
    format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: {name}, namespace: {namespace}, labels: {{app: {name}}}}}
spec:
  nodeName: {node}
  terminationGracePeriodSeconds: 0
  containers: [{{name: c, image: "{BUSYBOX}", command: [sleep, "100000"]}}]
---"#
    )
}

/// A policy for the pod `polweb` with the given ingress rules.
fn policy(name: &str, ingress: &str) -> String {
    format!(
        r#"
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{name: {name}}}
spec:
  podSelector: {{matchLabels: {{app: polweb}}}}
  policyTypes: [Ingress]
  ingress: {ingress}
---"#
    )
}

/// The server `polweb`, and a client on each node.
fn workloads() -> String {
    format!(
        r#"
apiVersion: v1
kind: Namespace
metadata: {{name: polteam, labels: {{team: blue}}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: polweb, labels: {{app: polweb}}}}
spec:
  nodeName: n1
  terminationGracePeriodSeconds: 0
  containers:
  - name: c
    image: {BUSYBOX}
    command: [sh, -c, "mkdir /www; echo here > /www/index.html; httpd -p 8081 -h /www; exec httpd -f -p 8080 -h /www"]
    ports: [{{name: http, containerPort: 8080}}]
    readinessProbe: {{httpGet: {{port: 8081}}, periodSeconds: 1}}
---{}{}{}"#,
        client_pod("polclient", "default", "n1"),
        client_pod("polother", "default", "n2"),
        client_pod("polblue", "polteam", "n3"),
    )
}

/// Tests deny-all, then rules by label, namespace and port, a label change, and an egress policy.
pub fn policies(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    c.apply(&workloads())?;

    c.k("wait --for=condition=Ready pod polweb polclient polother --timeout=60s")?;
    c.k("wait -n polteam --for=condition=Ready pod polblue --timeout=60s")?;
    c.k("expose pod polweb --port=80 --target-port=8080")?;

    let ip = c.field("pod polweb", ".status.podIP")?;
    let reaches = |client: &str, address: &str| -> Result<bool> {
        let namespace = if client == "polblue" { "polteam" } else { "default" };
        let url = format!("http://{address}/");
        let output = c.kubectl(&["exec", "-n", namespace, client, "--", "timeout", "1", "wget", "-qO-", &url])?;
        Ok(output.ok().is_ok())
    };

    // Each client tries two targets: the Service, which maps to the port named `http`, and another port of the pod.
    let service = c.field("service polweb", ".spec.clusterIP")?;
    let other_port = format!("{ip}:8081");
    let expect = |description: &str, expected: [(&str, bool, bool); 3]| {
        c.wait(description, TIMEOUT, || {
            let probes = expected.into_iter().flat_map(|(client, via_service, via_other_port)| {
                [(client, &service, via_service), (client, &other_port, via_other_port)]
            });
            concurrently(probes, |(client, address, allowed)| {
                ensure!(reaches(client, address)? == allowed, "{client} to {address}: expected reachable={allowed}");
                Ok(())
            })?;
            Ok(true)
        })
    };
    let all_allowed = [("polclient", true, true), ("polother", true, true), ("polblue", true, true)];
    let all_denied = [("polclient", false, false), ("polother", false, false), ("polblue", false, false)];

    expect("all clients reach a pod without policies", all_allowed)?;

    c.apply(&policy("poldeny", "[]"))?;
    // Twice, because one stall of the machine would make all probes of a round time out.
    for _ in 0..2 {
        expect("no client reaches an isolated pod", all_denied)?;
    }
    // Readiness probes from the pod's own node still pass.
    c.k("wait --for=condition=Ready pod polweb --timeout=10s")?;

    let friends = "[{from: [{podSelector: {matchLabels: {app: polclient}}}], ports: [{port: http}]}]";
    let blue = "[{from: [{namespaceSelector: {matchLabels: {team: blue}}}], ports: [{port: 8080, endPort: 8090}]}]";
    c.apply(&[policy("polclients", friends), policy("polblue", blue)].concat())?;
    let some = [("polclient", true, false), ("polother", false, false), ("polblue", true, true)];
    expect("a pod selector admits a named port, a namespace selector a port range", some)?;

    c.k("label pod polother app=polclient --overwrite")?;
    let elapsed = c.wait("the relabelled pod is admitted", TIMEOUT, || reaches("polother", &service))?;
    measurements.add("pod relabelled to admitted by a policy, including kubectl exec", elapsed);

    c.apply(EGRESS_POLICY)?;
    let egress_denied = [("polclient", false, false), ("polother", false, false), ("polblue", true, true)];
    expect("pods with egress limited to another CIDR do not reach the pod", egress_denied)?;

    c.k("delete networkpolicy poldeny polclients polblue polout")?;
    expect("all clients reach the pod again", all_allowed)?;

    c.k("delete service polweb")?;
    c.k("delete pod polweb polclient polother --timeout=30s")?;
    c.k("delete namespace polteam --timeout=60s").map(drop)
}
