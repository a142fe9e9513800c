//! Addresses of load balancers, asked from the machine that all hosts are on.

use crate::cluster::Cluster;
use crate::figures::Figures;
use crate::steps::BUSYBOX;
use crate::steps::waiting::Waiting;
use anyhow::{Context, Result, ensure};
use std::process::Command;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(60);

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

/// Who has the address in its kernel.
fn carriers(c: &Cluster, address: &str) -> Result<Vec<&'static str>> {
    let holds = |host: &&'static str| {
        let namespace = format!("--net=/run/netns/{}-{host}", c.name);
        let output = Command::new("nsenter").args([&namespace, "ip", "-oneline", "address", "show"]).output();
        output.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).split([' ', '/']).any(|word| word == address))
    };
    Ok(c.nodes().into_iter().filter(holds).collect())
}

fn answers(url: &str) -> bool {
    let output = Command::new("curl").args(["-sS", "--fail", "--max-time", "0.3", url]).output();
    output.is_ok_and(|output| output.status.success())
}

/// A Service has an address that answers; its node is killed, its clients are told so, and it answers again from
/// another one.
pub fn moves(c: &Cluster, figures: &mut Figures) -> Result<()> {
    c.apply(&manifest())?;
    c.k("rollout status daemonset/balanced --timeout=60s")?;
    let path = ".status.loadBalancer.ingress[*].ip";
    c.wait("the Service has an address", PATIENCE, || Ok(!c.field("service balanced", path)?.is_empty()))?;
    let address = c.field("service balanced", path)?;
    let url = format!("http://{address}/");
    c.wait("the address answers", PATIENCE, || Ok(answers(&url)))?;
    let before = carriers(c, &address)?;
    ensure!(before.len() == 1, "{address} is carried by {before:?}");
    let victim = before.first().copied().context("nobody carries it")?;
    let waiting = Waiting::at(&format!("{address}:80"), 6)?;
    // What listens on the host is not to be found at the address.
    let elsewhere =
        Command::new("curl").args(["-sS", "--max-time", "2", "-k", &format!("https://{address}:6445/")]).output()?;
    let said = String::from_utf8_lossy(&elsewhere.stderr).into_owned();
    ensure!(
        said.contains("refused") || said.contains("Couldn't connect"),
        "the node itself answers at {address}: {said}"
    );
    // The command itself takes its time: the loss is seen by who asks.
    let mut last = Instant::now();
    let kill = {
        let (c, victim) = (c.clone(), victim.to_owned());
        std::thread::spawn(move || c.host("kill", &victim))
    };
    c.wait("the address is silent", PATIENCE, || {
        let asked = Instant::now();
        let answered = answers(&url);
        last = if answered { asked } else { last };
        Ok(!answered)
    })?;
    c.wait("the address answers again", PATIENCE, || Ok(answers(&url)))?;
    figures.add("a load balancer's node killed to its address answering elsewhere", last.elapsed());
    kill.join().map_err(|_| anyhow::anyhow!("the killing ended early"))??;
    let after = carriers(c, &address)?;
    ensure!(after.len() == 1 && after != before, "{address} was carried by {before:?}, and is by {after:?}");
    let told = waiting.are_told();
    c.host("start", victim)?;
    told?;
    c.k(&format!("wait --for=condition=Ready node/{victim} --timeout=60s"))?;
    c.wait("it answers when the node is back", PATIENCE, || Ok(answers(&url)))?;
    c.k("delete service/balanced daemonset/balanced --timeout=60s")?;
    c.wait("nobody carries it any more", PATIENCE, || Ok(carriers(c, &address)?.is_empty()))?;
    Ok(())
}
