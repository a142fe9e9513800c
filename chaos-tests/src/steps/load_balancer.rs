//! End-to-end step for LoadBalancer Service addresses, requested from the machine that runs all hosts.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::idle_connections::IdleConnections;
use anyhow::{Context, Result, ensure};
use std::process::Command;
use std::time::{Duration, Instant};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

fn manifest() -> String {
    format!(
        r#"
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: balanced}}
spec:
  selector: {{matchLabels: {{app: balanced}}}}
  template:
    metadata: {{labels: {{app: balanced}}}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: c
        image: {BUSYBOX}
        command: [sh, -c, "mkdir /www; hostname > /www/index.html; exec httpd -f -p 8080 -h /www"]
        readinessProbe: {{httpGet: {{port: 8080}}, periodSeconds: 1}}
---
apiVersion: v1
kind: Service
metadata: {{name: balanced}}
spec: {{type: LoadBalancer, selector: {{app: balanced}}, ports: [{{port: 80, targetPort: 8080}}]}}
"#
    )
}

/// The nodes that have the address on an interface.
fn announcers(c: &Cluster, address: &str) -> Result<Vec<&'static str>> {
    let has_address = |host: &&'static str| {
        let namespace = format!("--net=/run/netns/{}-{host}", c.name);
        let output = Command::new("nsenter").args([&namespace, "ip", "-oneline", "address", "show"]).output();
        output
            .is_ok_and(|output| String::from_utf8_lossy(&output.stdout).split([' ', '/']).any(|field| field == address))
    };
    Ok(c.nodes().into_iter().filter(has_address).collect())
}

fn responds(url: &str) -> bool {
    let output = Command::new("curl").args(["-sS", "--fail", "--max-time", "0.3", url]).output();
    output.is_ok_and(|output| output.status.success())
}

/// A Service gets an address that responds. When the announcing node is killed, its clients are notified, and the
/// address responds again from another node.
pub fn failover(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    c.apply(&manifest())?;
    c.k("rollout status daemonset/balanced --timeout=60s")?;

    let path = ".status.loadBalancer.ingress[*].ip";
    c.wait("the Service has an address", WAIT_TIMEOUT, || Ok(!c.field("service balanced", path)?.is_empty()))?;
    let address = c.field("service balanced", path)?;
    let url = format!("http://{address}/");
    c.wait("the address responds", WAIT_TIMEOUT, || Ok(responds(&url)))?;

    let before = announcers(c, &address)?;
    ensure!(before.len() == 1, "{address} is announced by {before:?}");
    let victim = before.first().copied().context("no node announces the address")?;
    let waiting = IdleConnections::open(&format!("{address}:80"), 6)?;

    // The host's own listeners must not be reachable at the address.
    let elsewhere =
        Command::new("curl").args(["-sS", "--max-time", "2", "-k", &format!("https://{address}:6445/")]).output()?;
    let stderr = String::from_utf8_lossy(&elsewhere.stderr).into_owned();
    ensure!(
        stderr.contains("refused") || stderr.contains("Couldn't connect"),
        "the node itself responds at {address}: {stderr}"
    );

    // The kill command is slow, so time the outage from the client's side.
    let mut last = Instant::now();
    let kill = {
        let c = c.clone();
        let victim = victim.to_owned();
        std::thread::spawn(move || c.host("kill", &victim))
    };
    c.wait("the address stops responding", WAIT_TIMEOUT, || {
        let sent_at = Instant::now();
        let responded = responds(&url);
        last = if responded { sent_at } else { last };
        Ok(!responded)
    })?;

    // A slow response before the kill looks like the outage, so a response alone does not show that it is over.
    c.wait("the address responds from another node", WAIT_TIMEOUT, || {
        Ok(announcers(c, &address)?.iter().any(|node| *node != victim) && responds(&url))
    })?;
    measurements.add("load balancer node killed to its address responding from another node", last.elapsed());
    kill.join().map_err(|_| anyhow::anyhow!("the kill thread panicked"))??;

    let after = announcers(c, &address)?;
    ensure!(
        after.len() == 1 && after != before,
        "{address} was announced by {before:?}, and is now announced by {after:?}"
    );

    let reset = waiting.ensure_closed();
    c.host("start", victim)?;
    reset?;
    c.k(&format!("wait --for=condition=Ready node/{victim} --timeout=60s"))?;
    c.wait("the address responds after the node is back", WAIT_TIMEOUT, || Ok(responds(&url)))?;

    c.k("delete service/balanced daemonset/balanced --timeout=60s")?;
    c.wait("no node announces the address any more", WAIT_TIMEOUT, || Ok(announcers(c, &address)?.is_empty()))?;
    Ok(())
}
