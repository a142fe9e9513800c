//! `raftsman support-bundle`.

use crate::cluster::{Cluster, CommandOutput};
use crate::measurements::Measurements;
use crate::steps::{BUSYBOX, catch_up};
use anyhow::{Result, ensure};
use serde_json::json;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::{Duration, Instant};

/// Part of every planted secret.
const PLANTED: &str = "pl4nted";
const TIMEOUT: Duration = Duration::from_secs(30);
const NODE: &str = "n1";
const PLANTED_CONFIG: &str = "registries:
  mirrors: {bundle.example: {endpoint: ['https://me:pl4nted-url@mirror.example']}}
  configs: {bundle.example: {auth: {username: me, password: pl4nted-registry}}}
";
const PLANTED_LOG: &str = "before the restart: pl4nted-registry https://me:pl4nted-log@host/ token=pl4nted-token\n";

/// An extracted bundle.
struct Bundle {
    directory: tempfile::TempDir,
}

impl Bundle {
    /// Takes a bundle, and checks that it is private and has no secrets.
    fn take(c: &Cluster, flags: &str) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let file = directory.path().join("bundle.tar.gz");
        c.raftsman(&format!("support-bundle {} {flags}", file.display()))?.ok()?;
        ensure!(fs::metadata(&file)?.permissions().mode() & 0o777 == 0o600, "others can read the bundle");

        let run = |program: &str, args: &[&str]| {
            Command::new(program).args(args).current_dir(directory.path()).output().map(CommandOutput::from_output)
        };
        run("tar", &["-xzf", "bundle.tar.gz", "--strip-components=1"])?.ok()?;

        // The second is the start of "pl4nted" in base64.
        let grep_output = run("grep", &["-rE", &format!("{PLANTED}|cGw0bnRl|PRIVATE KEY|last-applied"), "."])?;
        ensure!(grep_output.code == 1, "the bundle has secrets: {}{}", grep_output.stdout, grep_output.stderr);

        Ok(Self { directory })
    }

    fn expect(&self, file: &str, expected: &str) -> Result<()> {
        let path = self.directory.path().join(file);
        let text = fs::read_to_string(path).unwrap_or_default();
        let problems = fs::read_to_string(self.directory.path().join("problems.txt"))?;
        ensure!(text.contains(expected), "{file} lacks {expected:?}; problems: {problems}");
        Ok(())
    }
}

/// A bundle has every host and no planted secret, needs an administrator, and can be taken without a quorum.
pub fn collects(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    plant_secrets(c)?;
    let start = Instant::now();
    let bundle = Bundle::take(c, "")?;
    measurements.add("support bundle", start.elapsed());
    for master in c.masters() {
        bundle.expect(&format!("hosts/{master}/log"), "serving")?;
        bundle.expect(&format!("hosts/{master}/raft.json"), "\"term\"")?;
        bundle.expect("status.txt", &format!("\n{master} "))?;
    }
    bundle.expect("hosts/n1/log", "before the restart: <redacted>")?;
    bundle.expect("hosts/n1/config.yaml", "https://<redacted>@mirror.example")?;
    bundle.expect("cluster/pods.json", "\"bundled\"")?;
    bundle.expect("cluster/nodes.json", "\"n1\"")?;
    bundle.expect("cluster/metrics.txt", "raftsman_raft_has_leader 1")?;
    // On a busy machine, the status may name no leader: it waits only a second for each master.
    bundle.expect("status.txt", "Leader: ")?;

    needs_an_administrator(c)?;
    c.k("delete pod/bundled secret/bundled")?;

    c.host("stop", "m1")?;
    c.host("stop", "m2")?;
    c.wait("m3 has no quorum", TIMEOUT, || Ok(c.kubectl_at("m3", &["get", "--raw", "/readyz"])?.code != 0))?;
    let bundle = Bundle::take(c, "")?;
    bundle.expect("problems.txt", "host m1 is missing")?;
    bundle.expect("problems.txt", "m3 is not ready")?;
    bundle.expect("hosts/n1/log", "before the restart")?;
    bundle.expect("cluster/nodes.json", "\"n1\"")?;
    let local = Bundle::take(c, &format!("--local --config {}", c.dir().join("m1/config.yaml").display()))?;
    local.expect("hosts/m1/log", "stopping")?;
    c.host("start", "m1")?;
    c.host("start", "m2")?;
    c.wait_for_masters(&c.masters())
}

fn plant_secrets(c: &Cluster) -> Result<()> {
    let container = json!({
        "name": "main", "image": BUSYBOX, "args": ["pl4nted-argument"], "env": [{ "name": "A", "value": "pl4nted-env" }],
    });
    let objects = json!({ "apiVersion": "v1", "kind": "List", "items": [
        { "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "bundled" }, "stringData": { "a": "pl4nted-secret" } },
        {
            "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "bundled", "annotations": { "a": "pl4nted-note" } },
            "spec": { "nodeSelector": { "no": "node" }, "containers": [container] },
        },
    ] });
    c.apply(&objects.to_string())?;

    let config = c.dir().join(NODE).join("config.yaml");
    let log = c.dir().join(NODE).join("log");
    fs::File::options().append(true).open(log)?.write_all(PLANTED_LOG.as_bytes())?;
    let before = fs::read_to_string(&config)?;
    fs::write(&config, format!("{before}{PLANTED_CONFIG}"))?;
    let serves = || c.k(&format!("get --raw /api/v1/nodes/{NODE}/proxy/metrics")).map(|_| true);
    let restarted = c.host("restart", NODE).and_then(|()| c.wait("the node serves", TIMEOUT, serves));
    // The node has read its configuration.
    fs::write(&config, before)?;
    restarted.map(drop)
}

/// A role for monitoring, with all non-resource paths, does not suffice.
fn needs_an_administrator(c: &Cluster) -> Result<()> {
    c.k("create clusterrole all-paths --verb=* --non-resource-url=*")?;
    c.k("create clusterrolebinding all-paths --clusterrole=all-paths --user=monitor")?;
    c.masters().into_iter().try_for_each(|master| catch_up(c, master))?;
    c.k("get --raw /metrics --as monitor")?;
    let directory = tempfile::tempdir()?;
    let denied = c.raftsman(&format!("support-bundle {}/b.tar.gz --as monitor", directory.path().display()))?;
    denied.expect_failure("cluster-admin")?;
    ensure!(fs::read_dir(directory.path())?.count() == 0, "a failed command left a file");
    c.k("delete clusterrole/all-paths clusterrolebinding/all-paths").map(drop)
}
