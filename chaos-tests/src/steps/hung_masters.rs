//! On three hosts with both roles, first all stores and then all masters hang for longer than a fencing lease.
//!
//! A fenced pod on each host must keep reaching a Service by its name, which needs the agents, their witnesses, DNS and
//! the Service rules.

use super::federation::with_new_cluster;
use super::fencing::{longest_gap, wait_for_heartbeat, wait_for_witnesses};
use super::heartbeat_log::HeartbeatLog;
use super::roles::{RoleProcesses, restart_container};
use super::{BUSYBOX, Step};
use crate::api_read;
use crate::cluster::Cluster;
use crate::lab::{Disks, uptime};
use crate::measurements::Measurements;
use anyhow::{Context, Result, ensure};
use http::Method;
use nix::sys::signal::{Signal, kill};
use serde_json::json;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const UP_FLAGS: &str = "--masters 3 --both-roles --nodes 0";
const TIMEOUT: Duration = Duration::from_secs(120);
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);
/// Longer than a fencing lease.
const OUTAGE_SECONDS: f64 = 45.0;
const PODS: [&str; 3] = ["db-0", "db-1", "db-2"];
/// The name under which all pods log their failed requests.
const FAILURES: &str = "failed";

pub fn steps() -> Vec<(&'static str, Step)> {
    vec![("hung: pods outlast frozen disks under all stores, and then a stop of all masters", outlast_hangs)]
}

fn outlast_hangs(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let cluster = Cluster { name: format!("{}-all", c.name), ..c.clone() };
    let disks = Disks::new(&cluster.name);
    // Removes those of a run that was killed.
    disks.remove();

    let create_disk = |host| disks.create(host, &cluster.dir().join(host).join("store"));
    let result = cluster.masters().into_iter().try_for_each(create_disk).and_then(|()| {
        with_new_cluster(&cluster, UP_FLAGS, |c| {
            let workload = Workload::start(c)?;

            stores_hang(&workload, &disks).context("hung stores")?;
            masters_hang(&workload).context("hung masters")
        })
    });

    disks.remove();
    result
}

fn stores_hang(workload: &Workload<'_>, disks: &Disks) -> Result<()> {
    let c = workload.c;
    let victim = Victim::find(c, "db-0")?;

    let frozen: Vec<FrozenDisk> =
        c.masters().into_iter().map(|host| FrozenDisk::freeze(disks, host)).collect::<Result<_>>()?;
    workload.check_outage(&victim)?;

    drop(frozen);
    workload.wait_for_recovery()
}

fn masters_hang(workload: &Workload<'_>) -> Result<()> {
    let c = workload.c;
    let victim = Victim::find(c, "db-1")?;

    signal_masters(c, Signal::SIGSTOP)?;
    let outage = workload.check_outage(&victim);
    // Also after a failure, whose diagnostics need the masters.
    outage.and(signal_masters(c, Signal::SIGCONT))?;

    workload.wait_for_recovery()
}

fn signal_masters(c: &Cluster, signal: Signal) -> Result<()> {
    c.masters().into_iter().try_for_each(|host| Ok(kill(RoleProcesses::find(c, host)?.master, signal)?))
}

/// Writes to the disk block until this value is dropped or this process dies. A disk that stayed frozen would block
/// `raftsman down` too, so a shell that outlives this process thaws it when its standard input closes.
struct FrozenDisk(Child);

impl FrozenDisk {
    fn freeze(disks: &Disks, host: &str) -> Result<Self> {
        // Without the mount, fsfreeze would act on the machine's own file system.
        disks.device(host)?;

        let script = r#"
            trap '' HUP INT PIPE TERM
            fsfreeze --freeze "$0" || exit
            echo frozen
            read -r _
            fsfreeze --unfreeze "$0"
        "#;

        let mut command = Command::new("sh");
        command.args(["-c", script]).arg(disks.mount_point(host)).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut disk = Self(command.spawn()?);

        let mut line = String::new();
        BufReader::new(disk.0.stdout.take().context("no output")?).read_line(&mut line)?;
        ensure!(line == "frozen\n", "failed to freeze the disk of {host}");
        Ok(disk)
    }
}

impl Drop for FrozenDisk {
    fn drop(&mut self) {
        // `wait` closes the standard input. If the disk stays frozen, the cluster does not recover and the step fails.
        let _ = self.0.wait();
    }
}

/// The pod whose container is killed during an outage. Its UID can be read only before that.
struct Victim {
    name: &'static str,
    uid: String,
}

impl Victim {
    fn find(c: &Cluster, name: &'static str) -> Result<Self> {
        Ok(Self { name, uid: c.field(&format!("pod {name}"), ".metadata.uid")? })
    }
}

/// The pods, which write a heartbeat for each request that succeeds.
struct Workload<'a> {
    c: &'a Cluster,
    log: HeartbeatLog,
}

impl<'a> Workload<'a> {
    fn start(c: &'a Cluster) -> Result<Self> {
        let log = HeartbeatLog::new(c)?;
        c.k("create service clusterip db --tcp=80")?;
        c.apply(&manifest(&log))?;

        c.k("rollout status statefulset/db --timeout=120s")?;
        c.k("wait --for=condition=raftsman.io/Protected pods --all --timeout=120s")?;
        wait_for_witnesses(c)?;

        let workload = Self { c, log };
        workload.wait_for_recovery()?;
        Ok(workload)
    }

    fn write(&self) -> Result<()> {
        let patch = json!({"metadata": {"annotations": {"written": uptime()?.as_secs_f64().to_string()}}});
        let path = "/api/v1/namespaces/default/services/db";

        api_read::send(self.c, None, Method::PATCH, path, Some(&patch), WRITE_TIMEOUT).map(drop)
    }

    fn wait_for_recovery(&self) -> Result<()> {
        self.c.wait("the cluster accepts writes", TIMEOUT, || self.write().map(|()| true))?;

        PODS.iter().try_for_each(|pod| wait_for_heartbeat(self.c, &self.log, pod))
    }

    /// Checks that no request fails while the cluster accepts no write, and that a dead container is restarted.
    fn check_outage(&self, victim: &Victim) -> Result<()> {
        let start = uptime()?.as_secs_f64();
        ensure!(self.write().is_err(), "the cluster accepts writes");

        for pod in PODS {
            self.c.wait(&format!("{pod} reaches the Service at the end of the outage"), TIMEOUT, || {
                Ok(self.log.last(pod)?.at > start + OUTAGE_SECONDS)
            })?;

            // The restart in an earlier outage has left a gap too.
            let heartbeats = self.log.heartbeats(pod);
            let last_before = heartbeats.iter().rposition(|heartbeat| heartbeat.at <= start).unwrap_or(0);
            let gap = longest_gap(&heartbeats[last_before..]);
            ensure!(gap < 10.0, "{pod} got no response for {gap} s");
        }

        let mut failures = self.log.heartbeats(FAILURES);
        failures.retain(|failure| failure.at >= start);
        ensure!(failures.is_empty(), "requests failed in the outage that began at {start}: {failures:?}");

        restart_container(self.c, &victim.uid)?;
        wait_for_heartbeat(self.c, &self.log, victim.name)?;

        ensure!(self.write().is_err(), "the outage has ended by itself");
        Ok(())
    }
}

fn manifest(log: &HeartbeatLog) -> String {
    let volume = log.volume();

    format!(
        r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: db}}
spec:
  replicas: 3
  podManagementPolicy: Parallel
  selector: {{matchLabels: {{app: db}}}}
  template:
    metadata: {{labels: {{app: db}}, annotations: {{raftsman.io/fencing: freeze}}}}
    spec:
      volumes: [{volume}]
      containers:
      - name: main
        image: {BUSYBOX}
        # The host port puts one pod on each host.
        ports: [{{containerPort: 80, hostPort: 8080}}]
        volumeMounts: [{{name: podlogs, mountPath: /podlogs}}]
        command:
        - sh
        - -c
        - |
          httpd -h /etc
          while sleep 1; do
            if wget -qO /dev/null http://db/hosts; then log=$HOSTNAME; else log={FAILURES}; fi
            read up rest </proc/uptime
            echo "$up $HOSTNAME 1" >>/podlogs/$log
          done
"#
    )
}
