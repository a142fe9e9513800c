//! scripts/up.sh on a running cluster: `--optimized` upgrades it under load, and a plain run keeps the result.

use crate::cluster::{Cluster, CommandOutput};
use crate::environment::busybox_archive;
use crate::measurements::Measurements;
use crate::steps::counter_pod::CounterPod;
use crate::steps::local::binary_path;
use crate::steps::pod;
use crate::steps::poller::Poller;
use crate::steps::vip::{LoadClient, NAMESPACE, ensure_none_lost};
use anyhow::{Context, Result, ensure};
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(60);
const HOSTS: [&str; 5] = ["m1", "m2", "m3", "n1", "n2"];
const SCRIPTS_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts");

/// How the versions of the two builds end. Both have the same length, because they are patched into the binary.
const TRIAL: &str = "trial";
const OPTIMIZED: &str = "tuned";

/// A source tree with the real up.sh, whose builds are copies of the binary under test with different versions.
struct SourceTree {
    dir: TempDir,
}

impl SourceTree {
    fn create(binary: &Path) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let scripts = dir.path().join("scripts");
        fs::create_dir(&scripts)?;
        for name in ["up.sh", "rust.sh"] {
            symlink(Path::new(SCRIPTS_DIR).join(name), scripts.join(name))?;
        }

        let build = r#"if [ "$1" = --optimized ]; then echo release/raftsman; else echo trial/raftsman; fi"#;
        let fakes = [("build.sh", build), ("images.sh", ""), ("packages.sh", "install_packages() { :; }")];
        for (name, body) in fakes {
            fs::write(scripts.join(name), format!("#!/bin/sh\n{body}\n"))?;
            fs::set_permissions(scripts.join(name), Permissions::from_mode(0o755))?;
        }

        for (build, profile) in [(TRIAL, "trial"), (OPTIMIZED, "release")] {
            // Where Cargo puts it: without an earlier build there, up.sh requires the disk space for one.
            fs::create_dir(dir.path().join(profile))?;
            copy_with_version(binary, &dir.path().join(profile).join("raftsman"), build)?;
        }

        symlink(busybox_archive()?, dir.path().join("busybox.tar"))?;
        Ok(Self { dir })
    }

    fn up(&self, c: &Cluster, flags: &[&str]) -> Result<String> {
        let dir = self.dir.path();
        let mut script = Command::new(dir.join("scripts/up.sh"));
        script.args(["--name", &c.name, "--nodes", "2", "--no-sample"]).args(flags).current_dir(dir);
        script.envs(["CARGO_TARGET_DIR", "RAFTSMAN_BIN_DIR", "RAFTSMAN_IMAGES"].map(|name| (name, dir)));

        run(&mut script)
    }
}

fn run(command: &mut Command) -> Result<String> {
    CommandOutput::from_output(command.output()?).ok().with_context(|| format!("{command:?}"))
}

fn version(binary: &Path) -> Result<String> {
    let output = run(Command::new(binary).arg("--version"))?;
    Ok(output.trim().trim_start_matches("raftsman ").to_owned())
}

/// Copies a binary, and makes `identifier` the last part of its version's build metadata.
fn copy_with_version(binary: &Path, copy: &Path, identifier: &str) -> Result<()> {
    let original = version(binary)?;
    ensure!(original.contains('+'), "version {original} has no build metadata");

    let prefix = &original[..original.len() - identifier.len() - 1];
    let separator = if prefix.contains('+') { '.' } else { '+' };
    let substitution = format!("s/{}/{prefix}{separator}{identifier}/g", original.replace('.', "\\."));

    fs::copy(binary, copy)?;
    run(Command::new("sed").env("LC_ALL", "C").args(["--in-place", &substitution]).arg(copy)).map(drop)
}

/// Checks that all hosts run this build, and returns their PIDs in the order of [`HOSTS`].
fn pids_running(c: &Cluster, build: &str) -> Result<Vec<String>> {
    let mut pids = Vec::new();
    for host in HOSTS {
        let pid = fs::read_to_string(c.dir().join(host).join("pid"))?.trim().to_owned();
        let running = version(Path::new(&format!("/proc/{pid}/exe")))?;

        ensure!(running.ends_with(build), "{host} runs {running}, not the {build} build");
        pids.push(pid);
    }
    Ok(pids)
}

/// Takes a cluster of its own from the trial build to the optimized one, and back.
pub fn switches_builds(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let prefix: String = c.name.chars().take(7).collect();
    let cluster = Cluster { name: format!("{prefix}-sh"), ..c.clone() };
    let tree = SourceTree::create(&binary_path(c)?)?;

    // On failure the cluster is kept for its logs.
    let down = format!("down --name {}", cluster.name);
    check_builds(&cluster, &tree, measurements).with_context(|| format!("`raftsman {down}` removes what is left"))?;
    cluster.raftsman(&down)?.ok().map(drop)
}

fn check_builds(c: &Cluster, tree: &SourceTree, measurements: &mut Measurements) -> Result<()> {
    tree.up(c, &["--trial"])?;
    pids_running(c, TRIAL)?;

    upgrade_under_load(c, tree, measurements)?;
    let upgraded = pids_running(c, OPTIMIZED)?;

    tree.up(c, &["--optimized"])?;
    ensure!(pids_running(c, OPTIMIZED)? == upgraded, "an unchanged build restarted hosts");

    c.host("stop", HOSTS[0])?;
    let output = tree.up(c, &[])?;
    let healed = pids_running(c, OPTIMIZED)?;
    ensure!(output.contains("keeping the optimized"), "a plain run does not say what it keeps: {output}");
    ensure!(healed[1..] == upgraded[1..], "a plain run restarted hosts that were running");

    tree.up(c, &["--trial"])?;
    ensure!(pids_running(c, OPTIMIZED)? == healed, "hosts were restarted without --upgrade");

    let output = tree.up(c, &["--upgrade"])?;
    let stale_row = output.lines().find(|line| line.contains(" pid ") && line.contains(OPTIMIZED));
    ensure!(stale_row.is_none(), "the closing table shows the previous version: {stale_row:?}");

    pids_running(c, TRIAL).map(drop)
}

/// Starts a web server behind a Service, and returns the URL of its NodePort on each node.
fn start_service(c: &Cluster) -> Result<Vec<String>> {
    c.apply(&pod("web", "echo ok >/var/www/index.html; exec httpd -f -p 8080 -h /var/www"))?;
    c.k("expose pod web --port=8080 --type=NodePort")?;
    let port = c.field("service web", ".spec.ports[0].nodePort")?;

    let mut urls = Vec::new();
    for node in ["n1", "n2"] {
        let url = format!("http://{}:{port}/", c.address(node)?);
        c.wait("the Service responds", TIMEOUT, || c.http(&url).map(|_| true))?;
        urls.push(url);
    }
    Ok(urls)
}

/// Waits until the pod `client` has made another request, and returns its log.
fn next_client_log(c: &Cluster) -> Result<String> {
    let mut first_length = None;
    let mut log = String::new();
    c.wait("a request from the pod", TIMEOUT, || {
        log = c.k("logs client")?;
        Ok(log.len() > *first_length.get_or_insert(log.len()))
    })?;
    Ok(log)
}

fn upgrade_under_load(c: &Cluster, tree: &SourceTree, measurements: &mut Measurements) -> Result<()> {
    c.k(&format!("create namespace {NAMESPACE}"))?;
    let counter = CounterPod::start(c, "counter", "n1")?;
    let node_ports = Poller::start(c, vec![start_service(c)?]);
    c.apply(&pod("client", "while true; do wget -q -O - http://web:8080/; sleep 0.05; done"))?;

    let writers = [LoadClient::kubectl(c, "kubectl", "20s"), LoadClient::raftsman(c, "raftsman")];
    let wait_for_requests = || {
        let now = Instant::now();
        c.wait("API writes", TIMEOUT, || Ok(writers.iter().all(|writer| writer.first_success_after(now).is_some())))?;
        next_client_log(c)
    };

    wait_for_requests()?;
    let start = Instant::now();
    tree.up(c, &["--optimized"])?;
    measurements.add("up.sh --optimized, without the build", start.elapsed());
    let client_log = wait_for_requests()?;

    for writer in writers {
        let attempts = writer.finish()?;
        let failure = attempts.iter().find_map(|attempt| attempt.outcome.as_ref().err());

        ensure!(failure.is_none(), "an API request failed: {failure:?}");
        ensure_none_lost(c, &attempts)?;
    }

    node_ports.finish().context("NodePort")?;
    let failures: Vec<&str> = client_log.lines().filter(|line| *line != "ok").collect();
    ensure!(failures.is_empty(), "requests from a pod to the Service's name failed: {failures:?}");

    counter.ensure_uninterrupted(c)
}
