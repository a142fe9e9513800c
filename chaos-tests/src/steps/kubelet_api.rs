//! End-to-end step for the kubelet API: on its own port, on the advertised one, and through the node proxy.

use crate::cluster::{Cluster, CommandOutput};
use crate::measurements::Measurements;
use crate::steps::catch_up;
use anyhow::{Result, ensure};
use std::process::Command;

const NODE: &str = "n1";
const OTHER_NODE: &str = "n2";

const SCRAPER: &str = r#"
apiVersion: v1
kind: ServiceAccount
metadata: {name: node-scraper}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: node-scraper}
rules:
- {apiGroups: [""], resources: [nodes/metrics, nodes/healthz], resourceNames: [n1], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: node-scraper}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: node-scraper}
subjects: [{kind: ServiceAccount, name: node-scraper, namespace: default}]
"#;

/// A token reads what its role allows on the node that the role names, and nothing else.
pub fn access(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.apply(SCRAPER)?;
    let token = c.k("create token node-scraper")?;
    let foreign = c.k("create token node-scraper --audience=elsewhere")?;
    let token = Some(token.trim());
    let foreign = Some(foreign.trim());

    for master in c.masters() {
        catch_up(c, master)?;
    }

    let advertised = c.field(&format!("node {NODE}"), ".status.daemonEndpoints.kubeletEndpoint.Port")?;
    let node = c.address(NODE)?;
    let other = c.address(OTHER_NODE)?;
    for (token, url, expected) in [
        (token, format!("https://{node}:10250/metrics/cadvisor"), "200"),
        (token, format!("https://{node}:{advertised}/metrics/resource"), "200"),
        (token, format!("https://{node}:10250/healthz"), "200"),
        (token, format!("https://{node}:10250/pods"), "403"),
        (token, format!("https://{node}:10250/logs/"), "403"),
        (token, format!("https://{other}:10250/metrics"), "403"),
        (token, format!("https://{}:6443/api/v1/nodes/{NODE}/proxy/metrics", c.address("m1")?), "403"),
        (foreign, format!("https://{node}:10250/metrics"), "401"),
        (None, format!("https://{node}:10250/metrics"), "401"),
        (None, format!("https://{node}:{advertised}/pods"), "401"),
        (None, format!("http://{node}:10256/healthz"), "200"),
        (None, format!("http://{node}:10256/metrics"), "404"),
    ] {
        let code = status_code(c, token, &url)?;
        ensure!(code == expected, "{url} returned {code}, not {expected}");
    }

    ensure!(status_code(c, None, &format!("http://{node}:10249/metrics")).is_err(), "10249 is open beyond loopback");

    for (path, expected) in [
        ("/proxy/metrics/resource", "node_cpu_usage_seconds_total"),
        ("/proxy/stats/summary", "\"nodeName\""),
        ("/proxy/configz", "\"clusterDomain\""),
        (":10250/proxy/logs/", "<pre>"),
    ] {
        let body = c.k(&format!("get --raw /api/v1/nodes/{NODE}{path}"))?;
        ensure!(body.contains(expected), "{path} lacks {expected}: {body}");
    }

    c.k("delete sa/node-scraper clusterrole/node-scraper clusterrolebinding/node-scraper").map(drop)
}

/// Verifies the server's certificate against the cluster's CA.
fn status_code(c: &Cluster, token: Option<&str>, url: &str) -> Result<String> {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--noproxy", "*", "--max-time", "20", "-o", "/dev/null", "-w", "%{http_code}", "--cacert"]);
    curl.arg(c.dir().join("pki/ca.crt")).arg(url);
    if let Some(token) = token {
        curl.args(["-H", &format!("Authorization: Bearer {token}")]);
    }
    CommandOutput::from_output(curl.output()?).ok()
}
