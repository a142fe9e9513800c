//! Joining, health, a member's limits on the hub, leaving, and a hub that loses its leader or its objects.

use super::federation::{Federation, TIMEOUT, up};
use super::federation_placement::{apply_example, grant_shop, wait_for_replicas};
use crate::cluster::{Cluster, CommandOutput};
use crate::measurements::Measurements;
use crate::steps::federation_manual::MANUAL;
use crate::steps::markdown::code_blocks;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::process::Command;
use std::time::Instant;

pub fn lifecycle(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    Federation::run(c, |federation| {
        let [hub, second, third] = &federation.clusters;
        wait_for_peers(second, &[hub, third])?;
        let id = second.k("get clusterproperty cluster.clusterset.k8s.io -o jsonpath={.spec.value}")?;
        ensure!(id == second.name, "the ClusterProperty is {id:?}");
        ensure!(hub.raftsman("status")?.stdout.contains(&format!("Federation: {} is the hub", hub.name)));
        check_permissions(hub, second, third)?;

        lose_leader_and_member(federation, measurements)?;

        leave_and_join(federation)?;
        run_manual(hub)?;
        federation.wait_until_healthy(third)?;
        wait_for_peers(second, &[hub, third])?;
        wait_for_peers(third, &[hub, second])?;
        remove(hub, second, third)?;
        empty_hub(federation)
    })
}

fn wait_for_peers(cluster: &Cluster, peers: &[&Cluster]) -> Result<()> {
    let names: Vec<&str> = peers.iter().map(|peer| peer.name.as_str()).collect();
    let line = format!("Other clusters: {}\n", names.join(", "));
    cluster.wait(&line, TIMEOUT, || Ok(cluster.raftsman("federation status")?.stdout.contains(&line))).map(drop)
}

fn check_permissions(hub: &Cluster, member: &Cluster, other: &Cluster) -> Result<()> {
    let [own, others] = [member, other].map(|cluster| format!("raftsman-member-{}", cluster.name));
    let user = format!("--as=system:serviceaccount:{own}:member");
    for (verb, resource, namespace, expected) in [
        ("list", "works", own.as_str(), "yes"),
        ("update", "works", own.as_str(), "no"),
        ("list", "works", others.as_str(), "no"),
        ("create", "clusterreports", others.as_str(), "no"),
        ("list", "peerreports", "raftsman-federation-shared", "yes"),
        ("update", "peerreports", "raftsman-federation-shared", "no"),
        ("update", "clusterprofiles", "raftsman-federation", "no"),
        ("get", "secrets", "raftsman-federation", "no"),
    ] {
        let output = hub.kubectl(&["auth", "can-i", verb, resource, "-n", namespace, user.as_str()])?;
        ensure!(output.stdout.starts_with(expected), "{verb} {resource} in {namespace}: {output:?}");
    }

    let post = |route: &str, body: &Value| {
        let path = format!("/raftsman/v1/federation/{route}");
        hub.kubectl_with(&["create", "--raw", &path, "-f", "-", &user], &body.to_string())
    };
    post("tokens", &json!({"cluster": {"name": "another"}, "ttlSeconds": 600}))?.expect_failure("Forbidden")?;
    let registration = json!({"clusterId": "another", "podCidrs": ["198.51.100.0/24"], "serviceCidrs": []});
    post("register", &json!({"name": "another", "registration": registration}))?
        .expect_failure("token is not valid")?;
    Ok(())
}

/// The hub grows to three masters. Then its leader and a member fail together, and only that member becomes unhealthy.
/// The new leader moves its replicas, and places a change.
fn lose_leader_and_member(federation: &Federation, measurements: &mut Measurements) -> Result<()> {
    let [hub, second, third] = &federation.clusters;
    grant_shop(&federation.clusters)?;
    apply_example(hub)?;

    up(hub, "--masters 3")?;
    let newest = format!("//{}:", hub.address("m3")?);
    for member in [second, third] {
        member.wait("the member knows the hub's new masters", TIMEOUT, || {
            let secret = "-n raftsman-federation get secret hub-connection -o go-template={{.data.value|base64decode}}";
            Ok(member.k(secret)?.contains(&newest))
        })?;
    }
    wait_for_replicas("deployment/web", &[hub, second, third], 2)?;

    let conditions = format!("-n raftsman-federation get clusterprofile {} -o jsonpath={{.status}}", second.name);
    let before = hub.k(&conditions)?;
    let leader = hub.leader()?;
    let lost = format!("//{}:", hub.address(&leader)?);

    third.host("kill", "m1")?;
    hub.host("kill", &leader)?;
    let start = Instant::now();

    second.wait("the member uses another master of the hub", TIMEOUT, || {
        let status = second.raftsman("federation status")?;
        Ok(status.code == 0 && !status.stdout.contains(&lost))
    })?;
    measurements.add("federation: the hub loses its leader, until a member uses another master", start.elapsed());

    hub.wait("the new leader notices the lost member", TIMEOUT, || {
        let status = hub.raftsman("federation status")?.stdout;
        Ok(status.lines().any(|line| line.split_whitespace().take(2).eq([third.name.as_str(), "no"])))
    })?;
    measurements.add("federation: the hub loses its leader and a member, until it notices", start.elapsed());
    wait_for_replicas("deployment/web", &[second], 3)?;

    hub.wait("the new leader accepts a change", TIMEOUT, || {
        hub.k(r#"-n shop-templates patch configmap settings -p {"data":{"COLOR":"green"}}"#).map(|_| true)
    })?;
    wait_for_change(second)?;

    hub.wait("the metrics show the lost member", TIMEOUT, || {
        let series = format!("\nraftsman_federation_member_healthy{{member=\"{}\"}} 0\n", third.name);
        Ok(hub.k("get --raw /metrics")?.contains(&series))
    })?;

    hub.host("start", &leader)?;
    third.host("start", "m1")?;
    hub.wait_for_masters(&hub.masters())?;
    federation.wait_until_healthy(third)?;

    let after = hub.k(&conditions)?;
    ensure!(before == after, "the health of {} changed from {before} to {after}", second.name);
    wait_for_change(third)?;

    hub.k("-n shop-templates delete placementpolicy web").map(drop)
}

fn wait_for_change(member: &Cluster) -> Result<()> {
    let color = || member.field("configmap -n shop settings", ".data.COLOR");
    member.wait("the change is placed", TIMEOUT, || Ok(color()?.trim() == "green")).map(drop)
}

fn leave_and_join(federation: &Federation) -> Result<()> {
    let [hub, second, third] = &federation.clusters;
    let join = |cluster: &Cluster, token: &str| cluster.raftsman_with("federation join -", token);
    hub.raftsman(&format!("federation token {}", third.name))?.expect_failure("is taken")?;
    hub.raftsman("federation leave")?.expect_failure("still has members")?;
    second.raftsman("federation token other")?.expect_failure("is not the hub")?;

    let profile = format!("-n raftsman-federation get clusterprofile {} -o json", third.name);
    let profile: Value = serde_json::from_str(&hub.k(&profile)?)?;
    third.raftsman("federation leave")?.ok()?;
    wait_for_peers(second, &[hub])?;
    ensure!(third.raftsman("federation status")?.stdout.contains("not in a federation"));

    let create_token = || hub.raftsman(&format!("federation token {} --zone zone-9", third.name))?.ok();
    let replaced = create_token()?;
    let token = create_token()?;

    join(third, "fed1.wrong")?.expect_failure("not a complete federation token")?;
    join(third, &replaced)?.expect_failure("the token is not valid")?;
    join(second, &token)?.expect_failure("already in a federation")?;

    hub.apply(&with_same_ranges(&profile)?.to_string())?;
    join(third, &token)?.expect_failure("overlaps")?;
    hub.raftsman("federation remove another")?.ok()?;

    join(third, &format!("\u{feff}{token}\r\n"))?.ok()?;
    join(third, &token)?.expect_failure("the token is not valid")?;

    federation.wait_until_healthy(third)?;
    wait_for_peers(second, &[hub, third])?;
    ensure!(hub.raftsman("federation status")?.stdout.contains("zone-9"));
    Ok(())
}

/// The ClusterProfile of a cluster named `another` that has the ranges of `profile`.
fn with_same_ranges(profile: &Value) -> Result<Value> {
    let annotation = "federation.raftsman.io/registration";
    let registration = profile["metadata"]["annotations"][annotation].as_str().context("no registration")?;
    let mut registration: Value = serde_json::from_str(registration)?;
    registration["clusterId"] = "another".into();
    let mut other = profile.clone();
    let annotations = json!({annotation: registration.to_string()});
    other["metadata"] = json!({"name": "another", "namespace": "raftsman-federation", "annotations": annotations});
    Ok(other)
}

/// Runs the manual's marked commands, whose hub is named `demo`.
fn run_manual(hub: &Cluster) -> Result<()> {
    let marked = code_blocks(MANUAL).find(|block| block.preceding_line == "<!-- tried in a federation -->");
    let commands = marked.context("no marked commands")?.code;
    let script = format!("raftsman() {{ timeout 120 \"$BINARY\" \"$@\"; }}\n{}", commands.replace("demo", &hub.name));
    let output = Command::new("bash").args(["-eo", "pipefail", "-c", &script]).env("BINARY", &hub.raftsman).output()?;
    CommandOutput::from_output(output).ok().map(drop)
}

fn remove(hub: &Cluster, second: &Cluster, third: &Cluster) -> Result<()> {
    hub.raftsman(&format!("federation remove {}", third.name))?.ok()?;
    third.wait("the removed member is told", TIMEOUT, || {
        Ok(third.raftsman("federation status")?.stdout.contains("if this cluster was removed"))
    })?;
    wait_for_peers(second, &[hub])?;
    // Losing the hub deletes nothing.
    wait_for_peers(third, &[hub, second])
}

/// The hub loses its federation objects and is set up again. A member keeps its copies throughout.
fn empty_hub(federation: &Federation) -> Result<()> {
    let [hub, member, _] = &federation.clusters;
    let copies = || member.k("-n raftsman-federation get peerreports -o jsonpath={.items[*].metadata.uid}");
    let before = copies()?;

    hub.k(&format!("delete namespace raftsman-member-{} --timeout=60s", hub.name))?;
    hub.k(&format!("delete namespace raftsman-federation raftsman-member-{} --timeout=60s", member.name))?;
    member.wait("the member is told to join again", TIMEOUT, || {
        Ok(member.raftsman("federation status")?.stdout.contains("--rejoin"))
    })?;

    hub.raftsman(&format!("federation init {}", hub.name))?.ok()?;
    let token = hub.raftsman(&format!("federation token {}", member.name))?.ok()?;
    member.raftsman_with("federation join -", &token)?.ok()?;
    federation.wait_until_healthy(member)?;
    hub.k(&format!("-n raftsman-member-{} wait --for=create clusterreport/network --timeout=60s", member.name))?;

    let after = copies()?;
    ensure!(!before.trim().is_empty() && before == after, "the member's PeerReports were {before:?}, now {after:?}");
    Ok(())
}
