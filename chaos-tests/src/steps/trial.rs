//! `raftsman chaos run`, on hosts that it reaches only by a command, as it reaches real machines by ssh.

use crate::cluster::{Cluster, Said};
use crate::figures::Figures;
use crate::steps::BUSYBOX;
use anyhow::{Context, Result, ensure};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const PORT: u16 = 30090;

fn manifest() -> String {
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

/// A run that asks every node for its own pod.
fn run(c: &Cluster, host: &str, flags: &str) -> Result<Said> {
    let (report, programs) = (tempfile::NamedTempFile::new()?, c.raftsman.parent().context("no directory")?);
    let (name, programs, dir) = (&c.name, programs.display(), c.dir().display().to_string());
    let via =
        format!("nsenter --net=/run/netns/{name}-{host} env PATH={programs} RAFTSMAN_CONFIG={dir}/{host}/config.yaml");
    let mut command = c.raftsman_command(&format!("chaos run --lasting 2s --every 1s --patience 1s {flags}"));
    for node in c.nodes() {
        command.arg(format!("--probe=http://{}:{PORT}/", c.address(node)?));
    }
    Ok(Said::of(command.args(["--via", &via, "--report"]).arg(report.path()).output()?))
}

/// Does what a machine's service manager does.
fn start_again(c: &Cluster, over: &AtomicBool) -> Result<()> {
    while !over.load(Ordering::Relaxed) {
        for host in c.masters().into_iter().chain(c.nodes()) {
            let pid = std::fs::read_to_string(c.dir().join(host).join("pid"))?;
            // A process that has died has no program, also before it is reaped.
            if !Path::new("/proc").join(pid.trim()).join("exe").exists() {
                c.host("start", host)?;
            }
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// The leader is killed and a node is lost; the run sees that its pod did not answer meanwhile, and leaves all hosts at work.
pub fn elsewhere(c: &Cluster, _: &mut Figures) -> Result<()> {
    c.apply(&manifest())?;
    c.k("rollout status daemonset/tried --timeout=60s")?;
    run(c, "none-{name}", "--for 8s")?.refused("host m1, by --via")?;
    let pids = || -> Result<Vec<String>> {
        let pid = |host| Ok(std::fs::read_to_string(c.dir().join(host).join("pid"))?);
        c.masters().into_iter().chain(c.nodes()).map(pid).collect()
    };
    let (before, over) = (pids()?, AtomicBool::new(false));
    let said = std::thread::scope(|scope| {
        let manager = scope.spawn(|| start_again(c, &over));
        let said = run(c, "{name}", "--for 10s --fault leader-kill,node-loss --answered 100");
        over.store(true, Ordering::Relaxed);
        manager.join().map_err(|_| anyhow::anyhow!("the service manager ended early"))??;
        said
    })?;
    let all = format!("{}{}", said.out, said.err);
    ensure!(said.ok().is_err(), "a lost node's own pod has answered all the time: {all}");
    for words in ["at least 100 % were asked for", "2, and 0 were left out", "s after the last one"] {
        ensure!(all.contains(words), "it does not say {words:?}: {all}");
    }
    let new: Vec<bool> = before.iter().zip(pids()?).map(|(before, now)| *before != now).collect();
    let counted = new.chunks(3).map(|hosts| hosts.iter().filter(|new| **new).count());
    ensure!(counted.eq([1, 1]), "of masters and nodes these have a new process: {new:?}");
    for node in c.nodes() {
        let url = format!("http://{}:{PORT}/", c.address(node)?);
        c.wait("every node's pod answers again", Duration::from_secs(60), || c.http(&url).map(|_| true))?;
    }
    c.k("delete service/tried daemonset/tried --timeout=60s").map(drop)
}
