//! Master failover: kills the leader and followers with SIGKILL.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::concurrent::concurrently;
use crate::steps::poller::Poller;
use crate::time_limit::extended;
use crate::writer::{Verb, Writer, ensure_none_lost};
use anyhow::{Context, Result, bail, ensure};
use std::collections::BTreeSet;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const LEADER_KILLS: usize = 10;
/// Number of times a master is started while its process is being killed.
const RACING_STARTS: usize = 6;
/// The surviving masters must respond within this time.
const MAX_FAILOVER_TIME: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(30);
/// Connects to the API through the `kubernetes` Service often enough to hit a dead master among three.
const API_PROBE_SCRIPT: &str = "for i in 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20; do \
                     nc -w 2 kubernetes.default 443 </dev/null || { echo connection $i failed; exit 1; }; done; echo reached";

/// Checks that no acknowledged write is lost, the other masters respond within a second, a scale command right after
/// the kill takes effect, pods and the node port serve throughout, and no container is restarted.
pub fn masters(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    c.apply(&workload(c))?;
    for resource in ["rc mysql", "rc myweb"] {
        let replicas = c.field(resource, ".spec.replicas")?;
        c.wait(resource, Duration::from_secs(120), || Ok(c.field(resource, ".status.readyReplicas")? == replicas))?;
    }
    for resource in ["rc/scaled", "pods"] {
        let condition =
            if resource == "pods" { "--for=condition=Ready --all" } else { "--for=jsonpath={.status.readyReplicas}=2" };
        c.k(&format!("-n failover wait {resource} {condition} --timeout=60s"))?;
    }

    let pages = |node: &&str| -> Result<Vec<String>> {
        let url = format!("http://{}:30001/", c.address(node)?);
        // Mostly static pages, since each visit of the index page loads the database.
        Ok(vec![url.clone(), format!("{url}healthz.txt"), format!("{url}healthz.txt"), format!("{url}healthz.txt")])
    };
    let urls: Vec<Vec<String>> = c.nodes().iter().map(pages).collect::<Result<_>>()?;
    for page in urls.iter().flatten() {
        c.wait("the sample responds", TIMEOUT, || c.http(page).map(|_| true))?;
    }

    // A pod's first response is slow because the page is compiled.
    let replicas = c.ready_pods("app=myweb")?.len();
    let mut seen = BTreeSet::new();
    c.wait("each pod of the sample has responded", Duration::from_secs(120), || {
        let page = c.http(urls.iter().flatten().next().context("no page")?)?;
        seen.extend(page.lines().find(|line| line.contains("Answered by pod")).map(str::to_owned));
        Ok(seen.len() >= replicas)
    })?;

    let before = containers(c)?;
    let poller = Poller::start(c, urls);
    for round in 0..LEADER_KILLS {
        let leader = c.leader()?;
        kill_round(c, measurements, &leader, "leader", round, &poller)
            .with_context(|| format!("kill {round}, of {leader}"))?;
    }

    for follower in 0..2 {
        let leader = c.leader()?;
        let victims: Vec<&str> = c.masters().into_iter().filter(|master| *master != leader).collect();
        let victim = victims.get(follower).copied().context("no follower")?;
        kill_round(c, measurements, victim, "follower", LEADER_KILLS + follower, &poller)
            .with_context(|| format!("kill of the follower {victim}"))?;
    }

    start_during_kill(c, "m1")?;

    let requests = poller.finish().context("polling the sample through the node ports")?;
    ensure!(requests > 100, "only {requests} requests were sent to the sample");
    let after = containers(c)?;
    ensure!(before == after, "containers of the sample, before:\n{before}after:\n{after}");

    c.k("delete namespace failover --timeout=60s").map(drop)
}

/// A ReplicationController to scale, and a pod on each node from which to probe the API.
fn workload(c: &Cluster) -> String {
    let mut manifest = format!(
        r#"
apiVersion: v1
kind: Namespace
metadata: {{name: failover}}
---
apiVersion: v1
kind: ReplicationController
metadata: {{name: scaled, namespace: failover}}
spec:
  replicas: 2
  selector: {{app: scaled}}
  template:
    metadata: {{labels: {{app: scaled}}}}
    spec: {{terminationGracePeriodSeconds: 0, containers: [{{name: c, image: {BUSYBOX}, command: [sleep, "100000"]}}]}}
"#
    );

    for node in c.nodes() {
        manifest += &format!(
            r#"---
apiVersion: v1
kind: Pod
metadata: {{name: api-probe-{node}, namespace: failover}}
spec:
  nodeName: {node}
  terminationGracePeriodSeconds: 0
  containers: [{{name: c, image: {BUSYBOX}, command: [sleep, "100000"]}}]
"#
        );
    }

    manifest
}

/// The IDs and restart counts of the sample's containers.
fn containers(c: &Cluster) -> Result<String> {
    let path =
        "-ojsonpath={range .items[*].status.containerStatuses[*]}{.name} {.containerID} {.restartCount}{\"\\n\"}{end}";
    c.kubectl(&["get", "pods", "-l", "app in (mysql,myweb)", "--sort-by=.metadata.name", path])?.ok()
}

fn kill_round(
    c: &Cluster,
    measurements: &mut Measurements,
    victim: &str,
    role: &str,
    round: usize,
    poller: &Poller,
) -> Result<()> {
    let others: Vec<&str> = c.masters().into_iter().filter(|master| *master != victim).collect();
    let writer = Writer::start(c, "failover", &format!("w-{round}"), &others);
    let operations: Vec<(&str, Verb)> =
        others.iter().flat_map(|other| [(*other, Verb::Write), (*other, Verb::Read)]).collect();
    let latencies = |since: Instant| -> Option<Vec<Duration>> {
        operations.iter().map(|(master, verb)| writer.first_after(since, master, *verb)).collect()
    };

    let start = Instant::now();
    c.wait("the first responses", TIMEOUT, || Ok(latencies(start).is_some()))?;

    c.kill_process(victim)?;
    let killed = Instant::now();
    let replicas = if round.is_multiple_of(2) { "3" } else { "2" };
    let other = others.first().copied().context("no other master")?;
    c.kubectl_at(other, &["-n", "failover", "scale", "rc/scaled", &format!("--replicas={replicas}")])?
        .ok()
        .with_context(|| format!("kubectl scale through {other}, right after the kill"))?;

    c.wait("each surviving master responds after the kill", TIMEOUT, || Ok(latencies(killed).is_some()))?;
    let latency = latencies(killed).context("no response")?;
    for ((_, verb), latency) in operations.iter().zip(&latency) {
        let operation = if *verb == Verb::Write { "acknowledged write" } else { "successful read" };
        measurements.add(&format!("kill of a {role} to the next {operation} of each other master"), *latency);
    }

    c.wait("the scale command takes effect", TIMEOUT, || {
        Ok(c.field_at(other, "rc -n failover scaled", ".status.readyReplicas")? == replicas)
    })?;
    wait_endpoint_removed(c, victim, other)?;
    probe_api_from_pods(c, other).with_context(|| format!("{victim} is dead"))?;

    let names = writer.stop()?;
    ensure_none_lost(c, "failover", &names, &others)?;

    c.host("start", victim)?;
    c.wait_for_masters(&[victim])?;
    ensure_none_lost(c, "failover", &names, &[victim])?;
    c.wait("the master is an endpoint of the kubernetes Service again", TIMEOUT, || {
        Ok(api_endpoints(c, other)?.len() == 3)
    })?;

    // One request, whereas `delete --all` sends one for each object.
    c.kubectl_at(victim, &["delete", "--raw", "/api/v1/namespaces/failover/configmaps"])?.ok()?;

    poller.ensure_no_failures().context("polling the sample through the node ports")?;
    for ((master, verb), latency) in operations.iter().zip(&latency) {
        ensure!(
            *latency < extended(MAX_FAILOVER_TIME)?,
            "{victim} was killed, and the first {verb:?} through {master} took {latency:?}"
        );
    }

    Ok(())
}

/// Runs [`API_PROBE_SCRIPT`] on all nodes concurrently, with `kubectl exec` through `master`.
fn probe_api_from_pods(c: &Cluster, master: &str) -> Result<()> {
    concurrently(c.nodes(), |node| {
        let pod = format!("api-probe-{node}");
        let output = c.kubectl_at(master, &["-n", "failover", "exec", &pod, "--", "sh", "-c", API_PROBE_SCRIPT])?;
        ensure!(output.stdout.trim() == "reached", "the API from a pod on {node}: {} {}", output.stdout, output.stderr);
        Ok(())
    })
}

/// Races `host start` against a kill of the host's process, bisecting towards the moment at which the command checks
/// whether the process runs. A dying process still holds ports and files: it must not count as running, and no second
/// process may start beside it.
fn start_during_kill(c: &Cluster, host: &str) -> Result<()> {
    let line = format!("host start --name {} {host}", c.name);
    let timer = Instant::now();
    c.raftsman(&line)?.ok()?;

    let mut before = Duration::ZERO;
    let mut after = timer.elapsed();
    for _ in 0..RACING_STARTS {
        let kill_delay = (before + after) / 2;
        let start = c.raftsman_command(&line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        std::thread::sleep(kill_delay);
        c.kill_process(host)?;

        let output = start.wait_with_output()?;
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(output.status.success(), "started {kill_delay:?} before its process was killed: {stdout}{stderr}");

        if stdout.contains("was running") {
            // The process was running at the time of the check, but is dead now.
            after = kill_delay;
            let stdout = c.raftsman(&line)?.ok()?;
            ensure!(stdout.contains("started"), "right after its process was killed: {stdout}");
        } else {
            before = kill_delay;
        }
        c.wait_for_masters(&[host])?;
    }

    Ok(())
}

/// The endpoints of the `kubernetes` Service, as reported by `master`.
fn api_endpoints(c: &Cluster, master: &str) -> Result<Vec<String>> {
    let output = c.field_at(master, "endpointslice kubernetes", ".endpoints[*].addresses[0]")?;
    Ok(output.split_whitespace().map(str::to_owned).collect())
}

/// Waits until the dead master is removed from the EndpointSlice and from every node's nftables rules.
fn wait_endpoint_removed(c: &Cluster, victim: &str, other: &str) -> Result<()> {
    let address = c.address(victim)?;
    c.wait("the dead master is removed from the kubernetes Service", TIMEOUT, || {
        Ok(!api_endpoints(c, other)?.contains(&address))
    })?;

    for node in c.nodes() {
        let namespace = format!("--net=/run/netns/{}-{node}", c.name);
        c.wait(&format!("the dead master is removed from the rules of {node}"), TIMEOUT, || {
            let rules =
                Command::new("nsenter").args([&namespace, "nft", "list", "ruleset"]).output().context("nsenter")?;
            if !rules.status.success() {
                bail!("nft on {node}: {}", String::from_utf8_lossy(&rules.stderr).trim());
            }

            let text = String::from_utf8_lossy(&rules.stdout).into_owned();
            ensure!(text.contains("10."), "{node} has no rules: {text}");
            let has_address = text.split(|c: char| !c.is_ascii_digit() && c != '.').any(|word| word == address);
            Ok(!has_address)
        })?;
    }

    Ok(())
}
