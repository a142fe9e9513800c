//! IPv4/IPv6 dual-stack for hosts, pods and Services.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::federation::up;
use anyhow::{Context, Result, ensure};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);
const CLUSTER_NAME: &str = "e2e-two";

/// Creates a temporary cluster with `up --dual-stack` and checks that pods reach each other and a Service over both IP
/// families.
pub fn connectivity(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let cluster = Cluster { name: CLUSTER_NAME.to_owned(), ..c.clone() };
    let start = Instant::now();
    let started = up(&cluster, "--dual-stack --masters 1 --nodes 2");
    measurements.add("up --dual-stack with a master and two nodes", start.elapsed());
    let result = started.and_then(|()| check_connectivity(&cluster)).with_context(|| cluster.diagnostics());
    let down = cluster.raftsman(&format!("down --name {CLUSTER_NAME}"))?.ok();
    result?;
    down.map(drop)
}

fn check_connectivity(c: &Cluster) -> Result<()> {
    for node in ["n1", "n2"] {
        parse_dual_stack(&c.field(&format!("node {node}"), ".spec.podCIDRs[*]")?).context("pod CIDRs of a node")?;
        let path = "{.status.addresses[?(@.type==\"InternalIP\")].address}";
        parse_dual_stack(&c.k(&format!("get node {node} -ojsonpath={path}"))?).context("addresses of a node")?;
    }

    c.apply(&format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: web, labels: {{app: web}}}}
spec:
  nodeName: n1
  terminationGracePeriodSeconds: 0
  containers:
  - name: c
    image: {BUSYBOX}
    command: [sh, -c, "mkdir /www; echo \"$IPS\" > /www/index.html; exec httpd -f -p 8080 -h /www"]
    env: [{{name: IPS, valueFrom: {{fieldRef: {{fieldPath: status.podIPs}}}}}}]
    readinessProbe: {{httpGet: {{port: 8080}}, periodSeconds: 1}}
---
apiVersion: v1
kind: Pod
metadata: {{name: client}}
spec:
  nodeName: n2
  terminationGracePeriodSeconds: 0
  containers: [{{name: c, image: "{BUSYBOX}", command: [sleep, "100000"]}}]
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec:
  ipFamilyPolicy: RequireDualStack
  selector: {{app: web}}
  ports: [{{port: 80, targetPort: 8080}}]
"#
    ))?;
    c.k("wait --for=condition=Ready pod web client --timeout=60s")?;

    let pod = parse_dual_stack(&c.field("pod web", ".status.podIPs[*].ip")?).context("addresses of a pod")?;
    let service =
        parse_dual_stack(&c.field("service web", ".spec.clusterIPs[*]")?).context("addresses of a Service")?;
    let hosts = c.k("exec web -- cat /etc/hosts")?;
    ensure!(pod.iter().all(|ip| hosts.contains(ip.as_str())), "/etc/hosts lacks one of {pod:?}: {hosts}");

    let fetch = |url: &str| {
        c.wait(url, TIMEOUT, || {
            let page = c.k(&format!("exec client -- timeout 3 wget -qO- {url}"))?;
            ensure!(page.trim() == pod.join(","), "the pod reports the IPs {page:?}, but its status has {pod:?}");
            Ok(true)
        })
    };
    for [pod_ip, service_ip] in
        [[&pod, &service].map(|ips| ips[0].clone()), [&pod, &service].map(|ips| format!("[{}]", ips[1]))]
    {
        fetch(&format!("http://{pod_ip}:8080/"))?;
        fetch(&format!("http://{service_ip}/"))?;
    }

    fetch("http://web/")?;
    let lookup = c.k("exec client -- nslookup web.default.svc.cluster.local")?;
    ensure!(service.iter().all(|ip| lookup.contains(ip.as_str())), "DNS does not return both of {service:?}: {lookup}");

    // Switching to single-stack drops the second address and keeps the first.
    c.k("patch service web -p {\"spec\":{\"ipFamilyPolicy\":\"SingleStack\"}}")?;
    ensure!(c.field("service web", ".spec.clusterIPs[*]")? == service[0], "the second address is still there");
    fetch(&format!("http://{}/", service[0])).map(drop)
}

/// Parses an IPv4 address or CIDR followed by an IPv6 one.
fn parse_dual_stack(text: &str) -> Result<[String; 2]> {
    let all: Vec<&str> = text.split_whitespace().collect();
    match all[..] {
        [first, second] if !first.contains(':') && second.contains(':') => Ok([first.to_owned(), second.to_owned()]),
        _ => anyhow::bail!("not one of each family: {text:?}"),
    }
}
