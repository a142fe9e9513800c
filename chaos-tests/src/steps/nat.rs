//! A node that masters cannot dial: its port drops all packets, and its connections to masters are translated.

use crate::cluster::Cluster;
use crate::lab::run;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::output_watcher::OutputWatcher;
use anyhow::{Context, Result, ensure};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);
const NODE: &str = "n3";
/// Larger than the flow-control windows of the tunnel and of the connection inside it.
const BULK_BYTES: usize = 10 << 20;

/// Address translation in the node's network namespace. Removed when dropped.
struct Nat {
    namespace: String,
    public_address: String,
}

impl Nat {
    /// Open connections to masters keep their source address, so at first the node is only behind a firewall.
    fn install(c: &Cluster) -> Result<Self> {
        let private = c.address(NODE)?;
        // Between the hosts' addresses and the load balancer pool.
        let public = format!("{}.199", private.rsplit_once('.').context("not an IPv4 address")?.0);
        let nat = Self { namespace: format!("--net=/run/netns/{}-{NODE}", c.name), public_address: public.clone() };

        nat.run(&format!("ip address add {public}/32 dev lo"))?;
        nat.run(&format!(
            "nft 'table ip test-nat {{
                chain inbound {{ type filter hook input priority 0; tcp dport 6445 drop; }}
                chain outbound {{ type nat hook postrouting priority 0; tcp dport 6444 snat to {public}; }}
            }}'"
        ))?;
        Ok(nat)
    }

    fn run(&self, script: &str) -> Result<String> {
        run("nsenter", &[&self.namespace, "sh", "-c", script])
    }
}

impl Drop for Nat {
    fn drop(&mut self) {
        // Either may be absent.
        let _ = self.run(&format!("nft delete table ip test-nat; ip address del {}/32 dev lo", self.public_address));
    }
}

fn manifest() -> String {
    format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: hidden}}
spec:
  nodeName: {NODE}
  terminationGracePeriodSeconds: 0
  containers:
  - name: main
    image: "{BUSYBOX}"
    command: [sh, -c, "echo started; mkdir /www; echo served >/www/index.html; exec httpd -f -p 8080 -h /www"]
    readinessProbe: {{tcpSocket: {{port: 8080}}, periodSeconds: 1}}
"#
    )
}

pub fn tunnels(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    c.apply(&manifest())?;
    c.k("wait --for=condition=Ready pod/hidden --timeout=60s")?;

    let nat = Nat::install(c)?;
    let holder = stream_master(c)?;
    let others: Vec<&str> = c.masters().into_iter().filter(|master| *master != holder).collect();
    for master in c.masters() {
        requests(c, master, "before NAT is detected", measurements)?;
    }

    let bulk = kubectl(c, holder, &format!("exec hidden -- head -c {BULK_BYTES} /dev/zero"))?;
    ensure!(bulk.len() == BULK_BYTES, "received {} bytes", bulk.len());
    let counted = c.kubectl_with(&["exec", "-i", "hidden", "--", "wc", "-c"], &bulk)?.ok()?;
    ensure!(counted.trim() == BULK_BYTES.to_string(), "the pod received {counted} bytes");

    let from = Instant::now();
    let context = c.context(others[0]);
    let follow = OutputWatcher::start(c.kubectl_command(&["--context", &context, "logs", "-f", "hidden"]))?;
    follow.wait(c, "logs -f has started", TIMEOUT, from, |line| line == "started")?;

    c.kill_process(holder)?;
    c.host("start", holder)?;
    let annotation = || c.field(&format!("node {NODE}"), r".metadata.annotations.raftsman\.io/behind-nat");
    c.wait("the node's new stream reveals the NAT", TIMEOUT, || Ok(annotation()? == nat.public_address))?;
    c.wait_for_masters(&c.masters())?;

    for master in c.masters() {
        requests(c, master, "after NAT is detected", measurements)?;
    }
    c.kubectl(&["exec", "hidden", "--", "sh", "-c", "echo survived >/proc/1/fd/1"])?.ok()?;
    follow.wait(c, "logs -f outlives the stream's master", TIMEOUT, from, |line| line == "survived")?;
    drop(follow);

    let witnesses = || c.field("node n1", r".metadata.annotations.raftsman\.io/fencing-witnesses");
    c.wait("the node is no witness of others", TIMEOUT, || {
        witnesses().map(|sets| sets.contains("n2") && !sets.contains(NODE))
    })?;

    // The agent is restarted, so that it does not have to notice that its connections have died with the NAT.
    c.kill_process(NODE)?;
    drop(nat);
    c.host("start", NODE)?;
    c.wait("the node is no longer behind NAT", TIMEOUT, || Ok(annotation()?.is_empty()))?;
    c.wait("the node is a witness again", TIMEOUT, || Ok(witnesses()?.contains(NODE)))?;

    c.k("delete pod hidden --ignore-not-found --timeout=30s").map(drop)
}

fn kubectl(c: &Cluster, master: &str, line: &str) -> Result<String> {
    let args: Vec<&str> = line.split_whitespace().collect();
    c.kubectl_at(master, &args)?.ok().with_context(|| format!("kubectl {line} at {master}"))
}

/// Checks logs, log search, exec, top and port-forward through one master, without retries.
fn requests(c: &Cluster, master: &str, phase: &str, measurements: &mut Measurements) -> Result<()> {
    for request in [format!("first logs request {phase}"), "later logs request".to_owned()] {
        let start = Instant::now();
        let log = kubectl(c, master, "logs hidden")?;
        measurements.add(&format!("node behind NAT: {request}"), start.elapsed());
        ensure!(log == "started\n", "logs at {master}: {log}");
    }

    let health = kubectl(c, master, &format!("get --raw /api/v1/nodes/{NODE}/proxy/healthz"))?;
    ensure!(health.trim() == "ok", "the node proxy at {master}: {health}");
    let search_response = kubectl(c, master, "get --raw /raftsman/v1/logs?pod=hidden")?;
    ensure!(
        !search_response.contains(&format!(r#""host":"{NODE}""#)),
        "the log search at {master} lacks the node: {search_response}"
    );
    ensure!(kubectl(c, master, "exec hidden -- hostname")?.trim() == "hidden", "exec at {master}");
    let top = kubectl(c, master, &format!("top node {NODE} --no-headers"))?;
    ensure!(top.starts_with(NODE) && top.contains("Mi"), "top at {master}: {top}");

    let from = Instant::now();
    let context = c.context(master);
    let forward = OutputWatcher::start(c.kubectl_command(&["--context", &context, "port-forward", "hidden", ":8080"]))?;
    forward.wait(c, "port-forward listens", TIMEOUT, from, |line| line.starts_with("Forwarding from"))?;

    let lines = forward.lines();
    let local = lines.first().and_then(|line| line.split(' ').nth(2)).context("port-forward prints no address")?;
    ensure!(c.http(&format!("http://{local}/"))?.trim() == "served", "port-forward at {master}");
    Ok(())
}

/// The master that holds the node's stream, according to the node's log.
fn stream_master(c: &Cluster) -> Result<&'static str> {
    let log = std::fs::read_to_string(c.dir().join(NODE).join("log"))?;
    let line = log.lines().rfind(|line| line.contains(" connected master=")).context("the node has no stream")?;
    let is_named = |master: &&str| c.address(master).is_ok_and(|address| line.contains(&format!("{address}:")));
    c.masters().into_iter().find(is_named).with_context(|| format!("no master in {line:?}"))
}
