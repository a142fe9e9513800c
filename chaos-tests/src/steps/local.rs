//! The local cluster commands: the output of `status` and `kubeconfig`, repair by `up`, and preflight errors on
//! unsuitable machines.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::{Context, Result, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io::Write;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
/// A command that fails over to a live master finishes within this time; one that waits for a dead machine does not.
const MAX_FAILOVER_TIME: Duration = Duration::from_secs(2);
/// The `scripts` directory of the source tree that this binary was built from.
const SCRIPTS_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts");

/// `status` reports the leader and dead hosts, `kubeconfig` has a context for every master, and `up` restarts only dead
/// hosts.
pub fn lifecycle(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    wait_healthy(c)?;
    let status = c.raftsman(&format!("status --name {}", c.name))?.ok()?;
    for master in c.masters() {
        ensure!(status_row(&status, master)?.contains("yes"), "{master} is not ready: {status}");
    }
    for host in c.masters().into_iter().chain(c.nodes()) {
        ensure!(status_row(&status, host)?.contains(" days"), "no certificate expiry for {host}: {status}");
    }
    let leaders =
        c.masters().into_iter().filter(|name| status_row(&status, name).is_ok_and(|row| row.contains("leader")));
    ensure!(leaders.count() == 1, "expected exactly one leader: {status}");

    c.host("kill", "m2")?;
    let output = c.raftsman(&format!("status --name {}", c.name))?;
    ensure!(output.code == 1, "m2 is down, and the exit code is {}: {}", output.code, output.stdout);
    ensure!(status_row(&output.stdout, "m2")?.contains("down"), "m2 is not reported as down: {}", output.stdout);
    check_log_rotation_at_start(c, "m2")?;

    let file = std::fs::read_to_string(c.dir().join("admin.kubeconfig"))?;
    ensure!(
        c.raftsman(&format!("kubeconfig --name {}", c.name))?.ok()? == file,
        "the output of kubeconfig differs from the file"
    );
    let contexts: BTreeSet<String> = c.k("config get-contexts -o name")?.lines().map(str::to_owned).collect();
    let masters = c.masters().map(|master| c.context(master));
    let expected: BTreeSet<String> = masters.into_iter().chain([c.name.clone()]).collect();
    ensure!(contexts == expected, "the kubeconfig has the contexts {contexts:?}");

    let before = pids(c)?;
    c.host("kill", "m1")?;
    check_cli_failover(c, measurements)?;
    c.host("kill", "n1")?;
    let start = Instant::now();
    c.raftsman(&format!("up --name {} --no-sample", c.name))?.ok()?;
    measurements.add("up heals a master and a node", start.elapsed());
    let after = pids(c)?;
    for (host, pid) in &before {
        let lost = host == "m1" || host == "n1";
        ensure!((after.get(host) != Some(pid)) == lost, "{host} had pid {pid}, and now {:?}", after.get(host));
    }
    wait_healthy(c)?;
    super::node_loss::wait_for_returned_pods(c)?;
    for tier in ["mysql", "myweb"] {
        c.wait(tier, TIMEOUT, || {
            let rc = format!("rc {tier}");
            Ok(c.field(&rc, ".status.readyReplicas")? == c.field(&rc, ".spec.replicas")?)
        })?;
    }
    Ok(())
}

/// Starts a host that is down, with a log past the limit.
fn check_log_rotation_at_start(c: &Cluster, host: &str) -> Result<()> {
    const LONG_LOG_BYTES: u64 = 9 << 20;

    let [log, rotated] = ["log", "log.1"].map(|name| c.dir().join(host).join(name));
    std::fs::File::options().write(true).open(&log)?.set_len(LONG_LOG_BYTES)?;

    c.host("start", host)?;
    wait_healthy(c)?;

    ensure!(log.metadata()?.len() < LONG_LOG_BYTES, "the log of {host} was not rotated");
    ensure!(rotated.metadata()?.len() >= LONG_LOG_BYTES, "{host} lost its older log");
    Ok(())
}

/// With the first master's machine down and no virtual IP in the kubeconfig, the CLI fails over without waiting.
fn check_cli_failover(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let text = std::fs::read_to_string(c.dir().join("admin.kubeconfig"))?;
    let server = |cluster: &str| {
        let path = format!("-ojsonpath={{.clusters[?(@.name=='{cluster}')].cluster.server}}");
        c.kubectl(&["config", "view", &path])?.ok()
    };

    let address = server(&c.name)?;
    let first = server(&c.context("m1"))?;
    ensure!(text.contains(&address) && !first.is_empty() && address != first, "no virtual IP in {address:?}");

    // The kubeconfig as `raftsman pki init` writes it for a cluster without a virtual IP.
    let mut file = tempfile::NamedTempFile::new()?;
    file.write_all(text.replace(&address, &first).as_bytes())?;

    let mut best = Duration::MAX;
    for _ in 0..3 {
        let start = Instant::now();
        c.raftsman(&format!("get nodes --kubeconfig {}", file.path().display()))?.ok()?;
        best = best.min(start.elapsed());
    }

    measurements.add("a command while the first master's machine is down", best);
    ensure!(best < MAX_FAILOVER_TIME, "the CLI waited for m1, which is down: {best:?}");
    Ok(())
}

/// Each condition that prevents a cluster from starting produces exactly one line of error.
pub fn preflight_errors(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let dir = scratch.path();
    std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o755))?;
    // Copy the binary to where another user can run it and where up.sh finds it already built.
    let binary = dir.join("target/trial/raftsman");
    std::fs::create_dir_all(dir.join("target/trial"))?;
    std::fs::copy(binary_path(c)?, &binary)?;
    let up = copy_scripts(dir)?;
    let binary = binary.as_os_str();
    let up = up.as_os_str();

    let as_nobody = |binary: &OsStr| {
        let mut command = Command::new("setpriv");
        command.args(["--reuid=65534", "--clear-groups"]).arg(binary);
        command
    };
    expect_one_line_error(as_nobody(binary).arg("up"), "must run as root")?;
    expect_one_line_error(&mut as_nobody(up), "must run as root")?;

    // Mount in a private mount namespace, which disappears with its last process.
    let small = dir.join("small");
    std::fs::create_dir(&small)?;
    let on_tiny_disk = |args: &[&OsStr]| {
        let mut command = Command::new("unshare");
        let line = "mount -t tmpfs -o size=64m tmpfs \"$0\" && exec \"$@\" --name tiny --dir \"$0/state\"";
        command.args(["--mount", "sh", "-c", line]).arg(&small).args(args);
        command.env("CARGO_TARGET_DIR", dir.join("target"));
        command
    };
    expect_one_line_error(&mut on_tiny_disk(&[binary, OsStr::new("up")]), "insufficient disk space")?;
    expect_one_line_error(&mut on_tiny_disk(&[up]), "insufficient disk space")?;
    ensure!(std::fs::read_dir(&small)?.next().is_none(), "files were created in {}", small.display());

    c.raftsman(&format!("up --name {} --dual-stack", c.name))?.expect_failure("is IPv4-only")?;
    c.raftsman(&format!("up --name {} --tiebreaker", c.name))?.expect_failure("was created without one")?;
    port_in_use(c)?;
    check_script_flags(c, up)
}

/// A host fails to start if another process holds its port.
fn port_in_use(c: &Cluster) -> Result<()> {
    let host = "m3";
    let name = &c.name;
    c.host("stop", host)?;

    let namespace = PathBuf::from(format!("/run/netns/{name}-{host}"));
    // Use a separate thread, because it never leaves the network namespace.
    let listener = std::thread::spawn(move || -> Result<TcpListener> {
        raftsman_local::net::enter(&namespace)?;
        Ok(TcpListener::bind(("0.0.0.0", 6443))?)
    });
    let listener = listener.join().map_err(|_| anyhow::anyhow!("the listener's thread panicked"))??;

    let result =
        expect_one_line_error(&mut c.raftsman_command(&format!("host start --name {name} {host}")), "port 6443");

    drop(listener);
    c.host("start", host)?;
    wait_healthy(c)?;
    result
}

/// up.sh rejects unknown flags before building, and accepts every flag of `raftsman up`.
fn check_script_flags(c: &Cluster, up: &OsStr) -> Result<()> {
    expect_one_line_error(Command::new(up).arg("--mastres=5"), "unknown argument --mastres=5")?;
    expect_one_line_error(Command::new(up).arg("--masters"), "--masters needs a value")?;

    let help = Command::new(up).arg("--help").output().context("up.sh --help")?;
    let help = String::from_utf8_lossy(&help.stdout).into_owned();
    let words = |text: &str| -> BTreeSet<String> {
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-');
        words.filter(|word| word.starts_with("--") && word.len() > 2).map(str::to_owned).collect()
    };

    let mut missing = words(&c.raftsman("up --help")?.ok()?);
    missing.retain(|flag| flag != "--help" && !words(&help).contains(flag));
    ensure!(missing.is_empty(), "up.sh does not know {missing:?}");
    Ok(())
}

/// Checks that the command fails with a single line on stderr that contains `expected`.
fn expect_one_line_error(command: &mut Command, expected: &str) -> Result<()> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("{command:?}"))?;
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success(), "expected the command to fail: {command:?}");
    ensure!(
        out.is_empty() && err.lines().count() == 1 && err.contains(expected),
        "expected one line with {expected:?} from {command:?}: {out}{err}"
    );
    Ok(())
}

/// Waits until `status` reports a healthy cluster.
fn wait_healthy(c: &Cluster) -> Result<()> {
    c.wait("status reports a healthy cluster", TIMEOUT, || {
        Ok(c.raftsman(&format!("status --name {}", c.name))?.code == 0)
    })
    .map(drop)
}

/// A host's line of `status`.
fn status_row<'a>(status: &'a str, host: &str) -> Result<&'a str> {
    let row = status.lines().find(|line| line.split_whitespace().next() == Some(host));
    row.with_context(|| format!("no line for {host}: {status}"))
}

/// The PID of each host's process.
fn pids(c: &Cluster) -> Result<BTreeMap<String, String>> {
    let hosts = c.masters().into_iter().chain(c.nodes());
    hosts
        .map(|host| {
            let pid =
                std::fs::read_to_string(c.dir().join(host).join("pid")).with_context(|| format!("pid of {host}"))?;
            Ok((host.to_owned(), pid.trim().to_owned()))
        })
        .collect()
}

/// The path of the raftsman binary, looked up in `PATH` if necessary.
pub(super) fn binary_path(c: &Cluster) -> Result<PathBuf> {
    if c.raftsman.components().count() > 1 {
        return Ok(c.raftsman.clone());
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let binary = std::env::split_paths(&path).map(|dir| dir.join(&c.raftsman)).find(|file| file.is_file());
    binary.with_context(|| format!("{} is not on the PATH", c.raftsman.display()))
}

/// Copies the shell scripts to `dir`, where every user can read them, and returns the path of up.sh.
fn copy_scripts(dir: &Path) -> Result<PathBuf> {
    let scripts = dir.join("scripts");
    std::fs::create_dir(&scripts)?;
    for entry in std::fs::read_dir(SCRIPTS_DIR).context(SCRIPTS_DIR)? {
        let entry = entry?;
        if entry.path().extension() == Some(OsStr::new("sh")) {
            std::fs::copy(entry.path(), scripts.join(entry.file_name()))?;
        }
    }
    Ok(scripts.join("up.sh"))
}
