//! `raftsman reset`, run inside the network namespaces of a temporary cluster's hosts.

use crate::cluster::{Cluster, CommandOutput};
use crate::environment::busybox_archive;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use anyhow::{Context, Result, ensure};
use raftsman_cli::machine::{Cgroups, mount_points};
use std::fs::File;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The state of other software: Docker's firewall, a rule against DNS queries, and names that resemble raftsman's.
const FOREIGN_STATE: &str = "
nft 'add table ip filter; add chain ip filter DOCKER-USER
add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }
add rule ip filter FORWARD jump DOCKER-USER
add rule ip filter DOCKER-USER iifname web-br accept comment \"raftsman-web\"
add chain ip filter INPUT { type filter hook input priority 0; }
add rule ip filter INPUT iifname != lo udp dport 53 drop
add rule ip filter INPUT iifname != lo tcp dport 53 drop
add table ip raftsman-web'
ip link add rm0 type veth peer name rm1
ip route add blackhole 198.51.100.0/24
ip rule add from 198.51.100.0/24 table 82";
/// Link-local addresses and their routes are left out: they appear some time after their link. So is the
/// anycast route that IPv6 forwarding implies: a reset changes no sysctl.
const NETWORK_STATE: &str = "ip -o link | cut -d: -f2; ip -o address | awk '$4 !~ /^fe80/ { print $2, $4 }'
ip route show table all | grep -v 'fe80\\|ff00\\|^anycast'; ip rule; ip -6 rule; nft -s list ruleset";

/// Resets a node that runs a pod, and then its master.
pub fn hosts(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let cluster = Cluster { name: format!("{:.6}-rst", c.name), ..c.clone() };
    let flags = "--dual-stack --backend vxlan --masters 1 --nodes 1 --no-sample";
    // Unpacking the other images would take longer than the step.
    let images = format!("--image-dir /nonexistent --image {}", busybox_archive()?.display());
    let up = cluster.raftsman(&format!("up --name {} {flags} {images}", cluster.name))?.ok();
    let result = up.and_then(|_| reset_node(&cluster, measurements)).and_then(|()| reset_master(&cluster));
    let down = cluster.raftsman(&format!("down --name {}", cluster.name))?.ok();
    result?;
    down.map(drop)
}

fn reset_node(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let dir = c.dir().join("n1");
    recreate_namespace(c)?;
    // The boot has added these, and the reset must not leave them.
    shell(c, "n1", "ip -4 route flush type blackhole; ip -6 route flush type blackhole")?;
    shell(c, "n1", FOREIGN_STATE)?;
    let before = shell(c, "n1", NETWORK_STATE)?;
    c.host("start", "n1")?;
    run_workload(c)?;
    let cgroups = Cgroups::at(&format!("raftsman/{}/n1/pods", c.name))?;

    reset(c, "n1", "--yes")?.expect_failure("uses this configuration")?;
    c.host("stop", "n1")?;
    reset(c, "n1", "")?.expect_failure("confirm it with --yes")?;
    let listing = reset(c, "n1", "--dry-run --yes")?.ok()?;
    for expected in ["pods: 1", "table ip6 raftsman", "rules in table ip filter", "--delete-volumes"] {
        ensure!(listing.contains(expected), "the listing lacks {expected:?}: {listing}");
    }
    let config = dir.join("config.yaml");
    inside(c, "m1", &format!("{} reset --yes --config {}", c.raftsman.display(), config.display()))?
        .expect_failure("is a host of the local cluster")?;
    let pids = cgroups.pids();
    ensure!(pids.len() >= 3 && config.exists(), "a refused reset or a dry run changed the host");

    let start = Instant::now();
    reset(c, "n1", "--yes")?.ok()?;
    measurements.add("reset of a node with one pod", start.elapsed());
    let after = shell(c, "n1", NETWORK_STATE)?;
    ensure!(after == before, "the network state differs; before:\n{before}\nafter:\n{after}");
    ensure!(cgroups.children().is_empty(), "cgroups remain: {:?}", cgroups.children());
    // A zombie has no command line.
    let is_alive = |pid: &&i32| std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty());
    ensure!(!pids.iter().any(|pid| is_alive(&pid)), "some of the processes {pids:?} remain");
    ensure!(!mount_points()?.iter().any(|point| point.starts_with(&dir)), "mounts remain below {}", dir.display());
    let files = files(c, "n1")?;
    ensure!(matches!(&files[..], [file] if file.ends_with("saved")), "not only the volume's data remains: {files:?}");
    ensure!(reset(c, "n1", "--yes")?.ok()?.contains("nothing was changed"), "a second reset found a host");
    Ok(())
}

fn reset_master(c: &Cluster) -> Result<()> {
    let backup = c.dir().join("m1/backups/mine.backup");
    std::fs::create_dir_all(c.dir().join("m1/backups"))?;
    std::fs::write(&backup, "")?;

    c.kill_process("m1")?;
    // The master may not have written its first backup yet.
    File::options().create(true).append(true).open(c.dir().join("m1/pki/backup.key"))?;
    ensure!(shell(c, "m1", NETWORK_STATE)?.contains("raftsman-vip"), "the killed master left no table to remove");

    let output = reset(c, "m1", "--yes")?;
    ensure!(output.stderr.contains("members remove m1"), "no warning about the master's vote: {}", output.stderr);
    ensure!(output.ok()?.contains("backups: backups"), "the backups were not reported as kept");

    let state = shell(c, "m1", NETWORK_STATE)?;
    ensure!(!state.contains("raftsman-vip") && !state.contains("/32"), "the virtual IP's state remains:\n{state}");

    let files = files(c, "m1")?;
    let are_backups = files.iter().all(|file| file.parent() == backup.parent() || file.ends_with("backup.key"));
    ensure!(are_backups && files.contains(&backup), "not exactly the backups remain: {files:?}");
    Ok(())
}

/// Gives n1 a new namespace in which no agent has run: an invalid environment file fails the start of its process.
fn recreate_namespace(c: &Cluster) -> Result<()> {
    let environment = c.dir().join("n1.env");
    c.host("kill", "n1")?;
    std::fs::write(&environment, "invalid")?;
    // The command may or may not notice the failure.
    let _ = c.host("start", "n1");
    c.wait("the start fails", TIMEOUT, || Ok(std::fs::read_to_string(c.dir().join("n1/log"))?.contains("KEY=VALUE")))?;
    Ok(std::fs::remove_file(environment)?)
}

/// Runs a pod that makes the node create each kind of state.
fn run_workload(c: &Cluster) -> Result<()> {
    c.apply(&format!(
        r#"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: data}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: web, labels: {{app: web}}}}
spec:
  containers:
  - name: c
    image: {BUSYBOX}
    command: [sh, -c, "echo x > /data/saved; exec sleep 100000"]
    volumeMounts: [{{name: data, mountPath: /data}}, {{name: data, mountPath: /sub, subPath: sub}}]
  volumes: [{{name: data, persistentVolumeClaim: {{claimName: data}}}}]
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{type: LoadBalancer, selector: {{app: web}}, ports: [{{port: 80}}]}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{name: web}}
spec: {{podSelector: {{matchLabels: {{app: web}}}}}}
"#
    ))?;
    c.k("wait --for=condition=Ready pod web --timeout=90s")?;

    c.wait("the node has created its state", TIMEOUT, || {
        let address = c.field("service web", ".status.loadBalancer.ingress[0].ip")?;
        let state = shell(c, "n1", NETWORK_STATE)?;
        for expected in ["raft-vxlan", "raftsman-policies", "raftsman: pods", "raftsman: DNS", &format!("{address}/32")]
        {
            ensure!(state.contains(expected), "{expected} is missing");
        }
        Ok(files(c, "n1")?.iter().any(|file| file.ends_with("saved")))
    })
    .map(drop)
}

fn inside(c: &Cluster, host: &str, script: &str) -> Result<CommandOutput> {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/{}-{host}", c.name)).args(["sh", "-ec", script]).stdin(Stdio::null());
    Ok(CommandOutput::from_output(command.output().context("nsenter")?))
}

fn shell(c: &Cluster, host: &str, script: &str) -> Result<String> {
    inside(c, host, script)?.ok()
}

fn reset(c: &Cluster, host: &str, flags: &str) -> Result<CommandOutput> {
    let config = c.dir().join(host).join("config.yaml");
    inside(c, host, &format!("{} reset {flags} --config {}", c.raftsman.display(), config.display()))
}

/// The files in a host's directory, except for those of `raftsman up`.
fn files(c: &Cluster, host: &str) -> Result<Vec<PathBuf>> {
    let dir = c.dir().join(host);
    let listing = Command::new("find").arg(&dir).args(["!", "-type", "d"]).output().context("find")?;
    let files = String::from_utf8_lossy(&listing.stdout).lines().map(PathBuf::from).collect::<Vec<_>>();
    Ok(files.into_iter().filter(|file| !["log", "log.1", "pid"].map(|name| dir.join(name)).contains(file)).collect())
}
