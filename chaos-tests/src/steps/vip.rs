//! The control plane's virtual IP, and rolling restarts.

use crate::api_read;
use crate::cluster::{Cluster, CommandOutput};
use crate::measurements::Measurements;
use crate::steps::idle_connections::IdleConnections;
use crate::steps::scheduled_backup;
use crate::time_limit::extended;
use anyhow::{Context, Result, bail, ensure};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

pub(super) const NAMESPACE: &str = "vip";
const TIMEOUT: Duration = Duration::from_secs(30);
/// Rounds of each fault.
const ROUNDS: usize = 2;
/// A former leader must lose the virtual IP within this time: the address's lifetime in the kernel, plus the validity
/// of a leadership confirmation, plus the kernel's one-second granularity.
const MAX_RELEASE_TIME: Duration = Duration::from_secs(5);

/// One request.
pub(super) struct Attempt {
    started: Instant,
    ended: Instant,
    /// The name of the created object, or the error.
    pub(super) outcome: Result<String, String>,
}

/// Repeats an operation, usually creating a ConfigMap, until stopped or dropped.
pub(super) struct LoadClient {
    stop: Arc<AtomicBool>,
    attempts: Arc<Mutex<Vec<Attempt>>>,
    thread: Option<JoinHandle<()>>,
}

impl LoadClient {
    pub(super) fn start(create: impl Fn(&str) -> Result<CommandOutput> + Send + 'static, prefix: &'static str) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let attempts = Arc::new(Mutex::new(Vec::new()));
        let stopped = Arc::clone(&stop);
        let all = Arc::clone(&attempts);

        let thread = std::thread::spawn(move || {
            let mut number = 0;
            while !stopped.load(Ordering::Relaxed) {
                let name = format!("{prefix}-{number}");
                number += 1;

                let start = Instant::now();
                let output = create(&name).and_then(CommandOutput::ok);
                all.lock().push(Attempt {
                    started: start,
                    ended: Instant::now(),
                    outcome: output.map(|_| name).map_err(|e| format!("{e:#}")),
                });
            }
        });

        Self { stop, attempts, thread: Some(thread) }
    }

    /// The earliest end of a successful request that started after `after`.
    pub(super) fn first_success_after(&self, after: Instant) -> Option<Instant> {
        let all = self.attempts.lock();
        all.iter()
            .filter(|attempt| attempt.started > after && attempt.outcome.is_ok())
            .map(|attempt| attempt.ended)
            .min()
    }

    /// Creates ConfigMaps with kubectl, which only knows the virtual IP.
    pub(super) fn kubectl(c: &Cluster, prefix: &'static str, request_timeout: &'static str) -> Self {
        let c = c.clone();
        let create = move |name: &str| {
            let timeout = format!("--request-timeout={request_timeout}");
            c.kubectl(&["-n", NAMESPACE, "create", "configmap", name, &timeout])
        };
        Self::start(create, prefix)
    }

    /// Creates ConfigMaps with the raftsman CLI, which knows all masters.
    pub(super) fn raftsman(c: &Cluster, prefix: &'static str) -> Self {
        let c = c.clone();
        let create = move |name: &str| {
            let manifest =
                format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, namespace: {NAMESPACE}}}\n");
            c.raftsman_with("create -f -", &manifest)
        };
        Self::start(create, prefix)
    }

    pub(super) fn finish(mut self) -> Result<Vec<Attempt>> {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.join().map_err(|_| anyhow::anyhow!("a client thread panicked"))?;
        }
        Ok(std::mem::take(&mut *self.attempts.lock()))
    }
}

impl Drop for LoadClient {
    fn drop(&mut self) {
        // Do not join: the last request may run until its timeout, and its result is not needed.
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Checks that every acknowledged write is present on every master.
pub(super) fn ensure_none_lost(c: &Cluster, attempts: &[Attempt]) -> Result<()> {
    let acknowledged: Vec<&String> = attempts.iter().filter_map(|attempt| attempt.outcome.as_ref().ok()).collect();
    for master in c.masters() {
        let list = c.kubectl_at(master, &["-n", NAMESPACE, "get", "configmaps", "-oname"])?.ok()?;
        let stored: BTreeSet<&str> =
            list.lines().filter_map(|line| line.split_once('/')).map(|(_, name)| name).collect();
        let lost = acknowledged.iter().find(|name| !stored.contains(name.as_str()));
        ensure!(
            lost.is_none(),
            "{} was acknowledged but is missing on {master}",
            lost.map_or("", |name| name.as_str())
        );
    }

    Ok(())
}

/// The name of the master that responds on the virtual IP.
fn vip_holder(c: &Cluster) -> Result<String> {
    let status = api_read::read(c, None, "/raftsman/v1/status", Duration::from_secs(2))?;
    let me = status["members"].as_array().into_iter().flatten().find(|member| member["id"] == status["member"]);
    me.and_then(|member| member["name"].as_str()).map(str::to_owned).context("the master does not report its own name")
}

/// The virtual IP, from the kubeconfig.
fn vip_address(c: &Cluster) -> Result<String> {
    let server = c.k("config view --minify -ojsonpath={.clusters[0].cluster.server}")?;
    let host = server.trim_start_matches("https://");
    Ok(host.split_once(':').map_or(host, |(host, _)| host).to_owned())
}

/// Whether `address` is assigned to an interface of `host`.
fn has_address(c: &Cluster, host: &str, address: &str) -> Result<bool> {
    let namespace = format!("--net=/run/netns/{}-{host}", c.name);
    let output = Command::new("nsenter").args([&namespace, "ip", "-oneline", "-4", "address", "show"]).output()?;
    ensure!(output.status.success(), "ip on {host}: {}", String::from_utf8_lossy(&output.stderr).trim());
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    Ok(text.split([' ', '/']).any(|word| word == address))
}

fn signal(c: &Cluster, host: &str, signal: &str) -> Result<()> {
    let pid = std::fs::read_to_string(c.dir().join(host).join("pid")).context("pid file")?;
    ensure!(Command::new("kill").args([signal, pid.trim()]).status()?.success(), "kill {signal} {} failed", pid.trim());
    Ok(())
}

/// Kills, stops and partitions the leader. Each time the virtual IP moves to the next leader, idle connections are
/// closed, and no write is lost.
pub fn failover(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    c.k(&format!("create namespace {NAMESPACE}"))?;

    for round in 0..ROUNDS {
        failover_round(c, measurements, "killed", round, |host| c.kill_process(host), |host| c.host("start", host))?;
        failover_round(
            c,
            measurements,
            "stopped",
            round,
            |host| signal(c, host, "-STOP"),
            |host| signal(c, host, "-CONT"),
        )?;
        failover_round(c, measurements, "cut off", round, |host| c.host("cut", host), |host| c.host("heal", host))?;
    }

    c.k(&format!("delete namespace {NAMESPACE} --timeout=60s")).map(drop)
}

fn failover_round(
    c: &Cluster,
    measurements: &mut Measurements,
    fault_name: &str,
    round: usize,
    fault: impl Fn(&str) -> Result<()>,
    heal: impl Fn(&str) -> Result<()>,
) -> Result<()> {
    // The leader may have changed while the previous fault was healed.
    let leader = c.wait_for("the leader holds the virtual IP", TIMEOUT, || {
        let leader = c.leader()?;
        let holder = vip_holder(c)?;

        ensure!(holder == leader, "{leader} leads, but {holder} holds it");
        Ok(leader)
    })?;
    let address = vip_address(c)?;
    ensure!(has_address(c, &leader, &address)?, "{address} responds, but is not assigned to the leader {leader}");

    let prefix: &'static str = match (fault_name, round) {
        ("killed", 0) => "killed-a",
        ("killed", _) => "killed-b",
        ("stopped", 0) => "stopped-a",
        ("stopped", _) => "stopped-b",
        (_, 0) => "cut-a",
        _ => "cut-b",
    };
    let idle = IdleConnections::open(&format!("{address}:6443"), 1)?;
    let client = LoadClient::kubectl(c, prefix, "3s");
    let before = Instant::now();
    let ready = c.wait("the first request", TIMEOUT, || Ok(client.first_success_after(before).is_some()));

    let start = Instant::now();
    let result = fault(&leader);
    let injected_at = Instant::now();
    let lost =
        c.wait("the former leader has released the virtual IP", TIMEOUT, || Ok(!has_address(c, &leader, &address)?));
    let lost = lost.map(|_| injected_at.elapsed());

    let moved = c.wait("another master holds the virtual IP", TIMEOUT, || {
        Ok(vip_holder(c).is_ok_and(|vip_holder| vip_holder != leader))
    });
    let moved_at = Instant::now();
    let succeeded = c.wait("a request after the virtual IP has moved", TIMEOUT, || {
        Ok(client.first_success_after(moved_at).is_some())
    });

    let first = client.first_success_after(start);
    let attempts = client.finish();
    let closed = idle.ensure_closed();
    let healed = heal(&leader);

    ready?;
    result.and(healed).with_context(|| format!("{leader} {fault_name}"))?;
    moved?;
    succeeded?;
    closed.with_context(|| format!("{leader} {fault_name}"))?;
    let lost = lost?;
    let first = first.context("no request succeeded after the fault")?;

    measurements.add(&format!("leader {fault_name} to the next write through the virtual IP"), first - start);
    measurements.add(&format!("leader {fault_name} to the virtual IP removed from its interface"), lost);

    c.wait_for_masters(&c.masters())?;
    ensure_none_lost(c, &attempts?)?;
    ensure!(lost < extended(MAX_RELEASE_TIME)?, "{leader} was {fault_name} and kept the virtual IP for {lost:?}");
    Ok(())
}

/// Restarts all masters and nodes. No request fails, whether through the virtual IP or the raftsman CLI.
pub fn rolling_restart(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    c.k(&format!("create namespace {NAMESPACE}"))?;
    // This restart enables the backups, which a much later step checks.
    scheduled_backup::enable(c)?;

    let pids = || -> Result<Vec<String>> {
        let hosts = c.masters().into_iter().chain(c.nodes());
        hosts.map(|host| Ok(std::fs::read_to_string(c.dir().join(host).join("pid"))?)).collect()
    };
    let pids_before = pids()?;

    let clients = [LoadClient::kubectl(c, "kubectl", "20s"), LoadClient::raftsman(c, "raftsman")];
    let before = Instant::now();
    c.wait("the first requests", TIMEOUT, || {
        Ok(clients.iter().all(|client| client.first_success_after(before).is_some()))
    })?;

    let start = Instant::now();
    let result = c.raftsman(&format!("host restart --all --name {}", c.name));
    measurements.add("rolling restart of all hosts", start.elapsed());

    let after = Instant::now();
    let succeeded = c.wait("requests afterwards", TIMEOUT, || {
        Ok(clients.iter().all(|client| client.first_success_after(after).is_some()))
    });
    let attempts: Vec<Vec<Attempt>> = clients.into_iter().map(LoadClient::finish).collect::<Result<_>>()?;

    result?.ok()?;
    succeeded?;
    ensure!(pids_before.iter().zip(pids()?).all(|(old, new)| *old != new), "a process was not restarted");

    for attempts in &attempts {
        if let Some(failed) = attempts.iter().find_map(|attempt| attempt.outcome.as_ref().err()) {
            bail!("a request failed during the rolling restart: {failed}");
        }
        for attempt in attempts {
            measurements.add("a write during the rolling restart", attempt.ended - attempt.started);
        }
        ensure_none_lost(c, attempts)?;
    }

    c.k(&format!("delete namespace {NAMESPACE} --timeout=60s")).map(drop)
}
