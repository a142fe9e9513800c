//! `raftsman chaos run` against hosts that it reaches only through `--via`, as it reaches real machines over SSH, and
//! against a zone of local hosts.

use crate::cluster::{Cluster, CommandOutput};
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use anyhow::{Context, Result, ensure};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub(super) const PORT: u16 = 30090;

pub(super) fn manifest() -> String {
    format!(
        r#"
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: tried}}
spec:
  selector: {{matchLabels: {{app: tried}}}}
  template:
    metadata: {{labels: {{app: tried}}}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - {{name: c, image: {BUSYBOX}, command: [sh, -c, "mkdir -p /www; hostname > /www/index.html; exec httpd -f -p 8080 -h /www"]}}
---
apiVersion: v1
kind: Service
metadata: {{name: tried}}
spec:
  type: NodePort
  externalTrafficPolicy: Local
  selector: {{app: tried}}
  ports: [{{port: 80, targetPort: 8080, nodePort: {PORT}}}]
"#
    )
}

/// Runs `chaos run`, probing each node's local pod. Returns its output and its HTML report.
fn run(c: &Cluster, host: &str, flags: &str) -> Result<(CommandOutput, String)> {
    let report = tempfile::NamedTempFile::new()?;
    let binary_dir = c.raftsman.parent().context("no directory")?;
    let name = &c.name;
    let binary_dir = binary_dir.display();
    let dir = c.dir().display().to_string();
    let via = format!(
        "nsenter --net=/run/netns/{name}-{host} env PATH={binary_dir} RAFTSMAN_CONFIG={dir}/{host}/config.yaml"
    );

    let mut command =
        c.raftsman_command(&format!("chaos run --yes --lasting 2s --every 1s --probe-timeout 1s {flags}"));
    for node in c.nodes() {
        command.arg(format!("--probe=http://{}:{PORT}/", c.address(node)?));
    }

    let output = CommandOutput::from_output(command.args(["--via", &via, "--report"]).arg(report.path()).output()?);
    Ok((output, std::fs::read_to_string(report.path())?))
}

/// Restarts dead host processes until `stop` is set, as a service manager would.
fn restart_dead_hosts(c: &Cluster, stop: &AtomicBool) -> Result<()> {
    while !stop.load(Ordering::Relaxed) {
        for host in c.masters().into_iter().chain(c.nodes()) {
            let pid = std::fs::read_to_string(c.dir().join(host).join("pid"))?;
            // A dead process has no `exe` link, even before it is reaped.
            if !Path::new("/proc").join(pid.trim()).join("exe").exists() {
                c.host("start", host)?;
            }
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// A local run restarts exactly the hosts of the zone, while a node outside it keeps responding.
fn lose_zone(c: &Cluster, pids: &dyn Fn() -> Result<Vec<String>>) -> Result<()> {
    let report = tempfile::NamedTempFile::new()?;
    let url = format!("http://{}:{PORT}/", c.address("n1")?);
    let run = |flags: &str| {
        let report = report.path().display();
        c.raftsman(&format!("chaos run --probe {url} --for 7s --lasting 2s --answered 50 --report {report} {flags}"))
    };

    run("--fault zone-loss --zone b=m3,n9")?.expect_failure("there is no host \"n9\"")?;
    run("--fault cluster-loss")?.expect_failure("select its hub")?;

    let before = pids()?;
    let output = run("--fault zone-loss --zone b=m3,n3")?.ok()?;
    ensure!(output.contains("zone b lost with hosts m3, n3"), "{output}");
    let new: Vec<bool> = before.iter().zip(pids()?).map(|(before, now)| *before != now).collect();
    ensure!(new == [false, false, true, false, false, true], "expected only m3 and n3 to be restarted: {new:?}");
    Ok(())
}

/// The run kills the leader and a node, reports that the node's pod was unavailable meanwhile, and leaves all hosts
/// running. Then a local run loses a zone.
pub fn via_remote_command(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.apply(&manifest())?;
    c.k("rollout status daemonset/tried --timeout=60s")?;

    run(c, "none-{name}", "--for 8s")?.0.expect_failure("host m1, by --via")?;

    let pids = || -> Result<Vec<String>> {
        let pid = |host| Ok(std::fs::read_to_string(c.dir().join(host).join("pid"))?);
        c.masters().into_iter().chain(c.nodes()).map(pid).collect()
    };
    let before = pids()?;

    let stop = AtomicBool::new(false);
    let (output, report) = std::thread::scope(|scope| {
        let manager = scope.spawn(|| restart_dead_hosts(c, &stop));
        let output = run(c, "{name}", "--for 10s --fault leader-kill,node-loss --answered 100");
        stop.store(true, Ordering::Relaxed);
        manager.join().map_err(|_| anyhow::anyhow!("the service manager thread panicked"))??;
        output
    })?;

    let all = format!("{}{}", output.stdout, output.stderr);
    ensure!(output.ok().is_err(), "the run did not notice that the lost node's pod was unavailable: {all}");
    for expected in
        ["at least 100 % required", "2 injected, 0 skipped", "s after the last fault", "leader-kill: ", "by fault"]
    {
        ensure!(all.contains(expected), "the output lacks {expected:?}: {all}");
    }
    ensure!(
        report.contains("Logs around failures") && report.contains("/#/logs?source=hosts&amp;from="),
        "the report does not link to the logs around the failed requests"
    );

    let new: Vec<bool> = before.iter().zip(pids()?).map(|(before, now)| *before != now).collect();
    let restarted = new.chunks(3).map(|hosts| hosts.iter().filter(|new| **new).count());
    ensure!(restarted.eq([1, 1]), "expected one restarted master and one restarted node: {new:?}");

    lose_zone(c, &pids)?;
    for node in c.nodes() {
        let url = format!("http://{}:{PORT}/", c.address(node)?);
        c.wait("every node's pod responds again", Duration::from_secs(60), || c.http(&url).map(|_| true))?;
    }

    c.k("delete service/tried daemonset/tried --timeout=60s").map(drop)
}
