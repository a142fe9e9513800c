//! Raft membership changes: join masters, replace a dead one, remove the leader, and return to three.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::catch_up;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);

/// The members according to `raftsman members list`.
fn list(c: &Cluster) -> Result<Vec<Value>> {
    let output: Value = serde_json::from_str(&c.raftsman("members list -o json")?.ok()?)?;
    Ok(output["members"].as_array().cloned().unwrap_or_default())
}

fn names(all: &[Value], filter: impl Fn(&Value) -> bool) -> BTreeSet<String> {
    all.iter().filter(|m| filter(m)).filter_map(|m| m["name"].as_str().map(str::to_owned)).collect()
}

fn voters(c: &Cluster) -> Result<BTreeSet<String>> {
    Ok(names(&list(c)?, |m| m["voter"] == true))
}

fn leader(c: &Cluster) -> Result<String> {
    names(&list(c)?, |m| m["role"] == "leader").pop_first().context("no leader")
}

fn set(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// A background writer that runs during membership changes, counting writes and collecting failures.
struct WriteLoad {
    stop: Arc<AtomicBool>,
    written: Arc<AtomicU64>,
    writer: std::thread::JoinHandle<Vec<String>>,
}

impl WriteLoad {
    fn start(c: &Cluster) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let written = Arc::new(AtomicU64::new(0));

        let c = c.clone();
        let stopped = stop.clone();
        let count = written.clone();
        let writer = std::thread::spawn(move || {
            let mut failed = Vec::new();
            let mut n = 0;
            while !stopped.load(Ordering::Relaxed) {
                n += 1;
                let manifest = format!(
                    "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: members-load}}, data: {{n: '{n}'}}}}"
                );
                match c.raftsman_with("apply -f -", &manifest).and_then(crate::cluster::CommandOutput::ok) {
                    Ok(_) => {
                        count.fetch_add(1, Ordering::Relaxed);
                    }
                    Err(error) => failed.push(format!("{n}: {error:#}")),
                }
            }

            failed
        });

        Self { stop, written, writer }
    }

    fn finish(self) -> Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        let failed = self.writer.join().map_err(|_| anyhow::anyhow!("the writer panicked"))?;
        ensure!(failed.is_empty(), "writes failed while the members changed: {}", failed.join("; "));
        Ok(self.written.load(Ordering::Relaxed))
    }
}

fn endpoints(c: &Cluster) -> Result<BTreeSet<String>> {
    let output = c.field("endpoints kubernetes", ".subsets[0].addresses[*].ip")?;
    Ok(output.split_whitespace().map(str::to_owned).collect())
}

/// Waits until the `kubernetes` Service has `masters` endpoints.
fn wait_for_endpoints(c: &Cluster, masters: usize) -> Result<()> {
    c.wait("the Service kubernetes follows the masters", TIMEOUT, || Ok(endpoints(c)?.len() == masters)).map(drop)
}

/// Grows from three masters to five, replaces one, removes the leader, and shrinks back to three.
pub fn membership_changes(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    ensure!(voters(c)? == set(&["m1", "m2", "m3"]), "the cluster does not start with three masters");
    check_rejections(c)?;
    let load = WriteLoad::start(c);
    let result = change_members(c, measurements);
    let load = load.finish();
    result?;
    ensure!(load? > 0, "nothing was written");
    c.k("delete configmap members-load")?;
    Ok(())
}

fn change_members(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let name = &c.name;
    let start = Instant::now();
    c.raftsman(&format!("up --name {name} --masters 5 --no-sample"))?.ok()?;
    measurements.add("two masters joined", start.elapsed());
    c.wait("five masters vote", TIMEOUT, || Ok(voters(c)? == set(&["m1", "m2", "m3", "m4", "m5"])))?;
    wait_for_endpoints(c, 5)?;

    // The new masters serve requests and hold the private keys, readable only by their owner.
    c.wait_for_masters(&["m4", "m5"])?;
    c.wait("the new masters hold the keys", TIMEOUT, || {
        Ok(c.dir().join("m4/pki/ca.key").exists() && c.dir().join("m5/pki/sa.key").exists())
    })?;
    let mode = std::fs::metadata(c.dir().join("m4/pki/ca.key"))?;
    ensure!(
        std::os::unix::fs::PermissionsExt::mode(&mode.permissions()) & 0o777 == 0o600,
        "the key's mode is not 0600"
    );

    // Replace a dead master with a new host of the same name and a new ID.
    let lost = names(&list(c)?, |m| m["role"] == "voter").pop_first().context("no follower")?;
    let old = list(c)?.iter().find(|m| m["name"] == lost.as_str()).and_then(|m| m["id"].as_u64());
    let second = names(&list(c)?, |m| m["role"] == "voter").pop_last().context("no second follower")?;
    let live = leader(c)?;

    c.host("kill", &lost)?;
    // With two of five masters down, losing a third would lose the quorum.
    c.host("kill", &second)?;
    let error = c.host("replace", &live).err().context("a master needed for the quorum was replaced")?;
    ensure!(format!("{error:#}").contains("keeps its data"), "{error:#}");
    c.host("start", &second)?;
    c.wait_for_masters(&[&second, &live])?;

    let start = Instant::now();
    c.host("replace", &lost)?;
    measurements.add("a dead master was replaced", start.elapsed());

    // The old member is removed after the new one becomes a voter.
    c.wait("the dead member is removed", TIMEOUT, || Ok(list(c)?.iter().all(|m| m["id"].as_u64() != old)))?;
    let all = list(c)?;
    ensure!(names(&all, |m| m["voter"] == true).len() == 5, "the replacement is not a voter");
    let new = all.iter().find(|m| m["name"] == lost.as_str()).and_then(|m| m["id"].as_u64());
    ensure!(new.is_some(), "{lost} was not replaced");

    // Remove the leader. Its host is notified and stops by itself.
    let new_leader = ["m1", "m2", "m3"].into_iter().rfind(|name| *name != lost).context("a master that is alive")?;
    c.raftsman(&format!("members transfer {new_leader}"))?.ok()?;
    c.wait(&format!("{new_leader} leads"), TIMEOUT, || Ok(leader(c)? == new_leader))?;

    let start = Instant::now();
    c.raftsman(&format!("members remove {new_leader}"))?.ok()?;
    measurements.add("the leader was removed", start.elapsed());

    c.wait("another master leads, and the removed one is not a voter", TIMEOUT, || {
        Ok(leader(c)? != new_leader && !voters(c)?.contains(new_leader))
    })?;
    wait_removed_master_exits(c, new_leader)?;
    wait_for_endpoints(c, 4)?;
    c.host("remove", new_leader)?;

    // Return to the three master names that later steps expect: a new host with the removed name joins as a learner and
    // then replaces m4.
    c.raftsman(&format!("host add --learner --name {name}"))?.ok()?;
    ensure!(!voters(c)?.contains(new_leader), "{new_leader} joined as a learner, but is a voter");
    let output = c.raftsman(&format!("members replace m4 {new_leader}"))?.ok()?;
    ensure!(output.contains(&format!("master {new_leader} has replaced m4")), "members replace: {output}");
    ensure!(voters(c)? == set(&["m1", "m2", "m3", "m5"]), "m4 was replaced by {new_leader}, and {:?} vote", voters(c)?);
    wait_removed_master_exits(c, "m4")?;

    c.host("remove", "m4")?;
    c.host("remove", "m5")?;
    ensure!(voters(c)? == set(&["m1", "m2", "m3"]), "the final voters are {:?}", voters(c)?);
    wait_for_endpoints(c, 3)
}

/// Waits until a removed master logs why it exits.
fn wait_removed_master_exits(c: &Cluster, host: &str) -> Result<()> {
    c.wait(&format!("the removed master {host} stops and logs why"), TIMEOUT, || {
        let log = std::fs::read_to_string(c.dir().join(host).join("log"))?;
        Ok(log.contains("was removed from the cluster"))
    })
    .map(drop)
}

/// Invalid membership changes and joins are each rejected with a clear message.
fn check_rejections(c: &Cluster) -> Result<()> {
    c.raftsman("members remove m9")?.expect_failure("there is no master \"m9\"; there are m1, m2, m3")?;
    c.raftsman("members add m2 192.0.2.1")?.expect_failure("there is a master \"m2\"")?;
    c.raftsman("members transfer m9")?.expect_failure("there is no master")?;

    let scratch = std::env::temp_dir().join(format!("raftsman-{}-join", c.name));
    let server = format!("{}:6443", c.address("m1")?);
    let join = |token: &str, extra_args: &str| {
        catch_up(c, "m1")?;
        let dir = scratch.display();
        c.raftsman(&format!(
            "serve --join {server} --token {token} --name m8 --address 192.0.2.8 --data-dir {dir} {extra_args}"
        ))
    };

    let token = c.raftsman("members token create --node --ttl 10m")?.ok()?.trim().to_owned();
    let (bearer, pin) = token.rsplit_once('.').context("a token")?;
    let result = (|| {
        join("nonsense", "")?.expect_failure("was it cut off?")?;
        join(&format!("{bearer}.{}", "0".repeat(64)), "")?.expect_failure("another cluster")?;
        join(&format!("abc123.wrong.{pin}"), "")?.expect_failure("the token is not valid")?;
        join(&token, "")?.expect_failure("the token is for a node")?;

        let id = bearer.split('.').next().unwrap_or_default();
        c.raftsman(&format!("members token revoke {id}"))?.ok()?;
        join(&token, "--node")?.expect_failure("the token is not valid")?;
        ensure!(!c.raftsman("members token list")?.ok()?.contains(id), "the token is still listed");
        Ok(())
    })();

    let _ = std::fs::remove_dir_all(&scratch);
    result
}

/// Transfers leadership to each master in turn.
pub fn transfer(c: &Cluster, _: &mut Measurements) -> Result<()> {
    for name in ["m2", "m3", "m1"] {
        c.raftsman(&format!("members transfer {name}"))?.ok()?;
        c.wait(&format!("{name} leads"), TIMEOUT, || Ok(leader(c)? == name))?;
    }
    Ok(())
}
