//! Another program removes routes, rules and addresses, and the hosts restore them.

use crate::cluster::{Cluster, CommandOutput};
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use anyhow::{Context, Result, ensure};
use std::process::Command;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Short enough that the resync every 30 s cannot pass for the repairs.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(10);
const NODE: &str = "n1";

fn manifest() -> String {
    format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: repaired, labels: {{app: repaired}}}}
spec:
  nodeName: {NODE}
  terminationGracePeriodSeconds: 0
  containers: [{{name: c, image: "{BUSYBOX}", command: [sh, -c, "mkdir /www; hostname >/www/index.html; exec httpd -f -p 8080 -h /www"]}}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{name: repaired}}
spec: {{podSelector: {{matchLabels: {{app: repaired}}}}, ingress: [{{ports: [{{port: 8080}}]}}]}}
---
apiVersion: v1
kind: Service
metadata: {{name: repaired}}
spec: {{type: LoadBalancer, externalTrafficPolicy: Local, selector: {{app: repaired}}, ports: [{{port: 80, targetPort: 8080}}]}}
"#
    )
}

fn on_host(c: &Cluster, host: &str, script: &str) -> Result<String> {
    let namespace = format!("--net=/run/netns/{}-{host}", c.name);
    let output = Command::new("nsenter").args([&namespace, "sh", "-c", script]).output()?;
    CommandOutput::from_output(output).ok().with_context(|| format!("{host}: {script}"))
}

pub fn removed_state(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    c.apply(&manifest())?;
    let address = || c.field("service repaired", ".status.loadBalancer.ingress[*].ip");
    c.wait("the Service has an address", TIMEOUT, || Ok(!address()?.is_empty()))?;
    let address = address()?;
    let responds = || Ok(c.http(&format!("http://{address}/"))?.trim() == "repaired");
    c.wait("the load balancer responds", TIMEOUT, responds)?;

    let leader = c.leader()?;
    let tables = "nft list tables | sed 's/policies-[ab]/policies/' | sort";
    // Virtual IPs are the addresses with a lifetime.
    let virtual_ips = "ip -brief -4 address show dynamic";
    let flush = "ip -4 address flush dynamic";
    for (what, host, list, remove) in [
        ("nftables tables", NODE, tables, "nft flush ruleset"),
        ("routes", NODE, "ip route show proto 82", "ip route flush proto 82"),
        ("a load balancer address", NODE, virtual_ips, flush),
        ("the virtual IP", &leader, virtual_ips, flush),
    ] {
        let before = on_host(c, host, list)?;
        ensure!(!before.trim().is_empty(), "{host} has no {what}");

        on_host(c, host, remove)?;
        let start = Instant::now();
        c.wait(&format!("{host} restores {what}"), REPAIR_TIMEOUT, || Ok(on_host(c, host, list)? == before))?;
        measurements.add(&format!("repair of {what}"), start.elapsed());
        c.wait(&format!("the load balancer responds after the repair of {what}"), REPAIR_TIMEOUT, responds)?;
    }

    c.k("delete pod/repaired networkpolicy/repaired service/repaired").map(drop)
}
