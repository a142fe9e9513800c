//! A tenant at its limits on a node.

use super::TIMEOUT;
use super::manifests::{init_container, script_pod};
use super::netns::{Netns, on_host};
use super::testbed::{NODE, Testbed};
use super::user::{User, text_at};
use crate::lab::run;
use anyhow::{Context, Result, bail, ensure};
use serde_json::json;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::time::Duration;

/// Asks for the address of `kubernetes.default.svc.cluster.local`.
const DNS_QUERY: &[u8] =
    b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x0akubernetes\x07default\x03svc\x07cluster\x05local\0\0\x01\0\x01";
const DNS_BURST: usize = 10_000;

const FLOWS: u16 = 11_000;
/// With [`FLOW_BATCH_INTERVAL`], stays below the rate limit, so that only the limit on the total applies.
const FLOW_BATCH: u16 = 100;
const FLOW_BATCH_INTERVAL: Duration = Duration::from_millis(110);

pub fn pids(testbed: &Testbed) -> Result<()> {
    let tenant = &testbed.limited;
    let script = "(for i in $(seq 4100); do sleep 600 & done); exec sleep 600";
    tenant.start_pod("forks", script_pod("forks", script, &json!({ "memory": "2Gi" })))?;

    tenant.wait_for_text(&tenant.object_path("pods", "forks/log"), "Resource temporarily unavailable")?;
    testbed.bystander.look_up().context("the bystander, while the pod is at its limit")?;
    tenant.delete("pods", "forks")
}

pub fn dns_queries(testbed: &Testbed) -> Result<()> {
    let config = testbed.admin.kubectl("exec web -- cat /etc/resolv.conf")?;
    let server = config.lines().find_map(|line| line.strip_prefix("nameserver ")).context("the pod has no resolver")?;
    let server = server.parse()?;

    ensure!(!is_burst_refused(&testbed.admin, server)?, "the queries of an ordinary namespace were limited");
    ensure!(is_burst_refused(&testbed.limited, server)?, "the tenant's queries were not limited");
    Ok(())
}

fn is_burst_refused(user: &User, server: IpAddr) -> Result<bool> {
    let socket = Netns::of_web_pod(user)?.udp_socket()?;
    socket.connect((server, 53))?;

    match (0..DNS_BURST).try_for_each(|_| socket.send(DNS_QUERY).map(drop)) {
        Ok(()) => Ok(false),
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Ok(true),
        Err(error) => Err(error).context("failed to send a query"),
    }
}

pub fn conntrack_entries(testbed: &Testbed) -> Result<()> {
    let target: IpAddr = text_at(&testbed.admin.get("pods", "web")?, "/status/podIP")?.parse()?;
    let socket = Netns::of_web_pod(&testbed.limited)?.udp_socket()?;

    // On a busy machine, the first entries would expire before the last are added.
    on_host(&testbed.cluster, NODE, "echo 600 >/proc/sys/net/netfilter/nf_conntrack_udp_timeout")?;
    let before = conntrack_count(testbed)?;

    for port in 1..FLOWS {
        socket.send_to(b"x", (target, port))?;
        if port.is_multiple_of(FLOW_BATCH) {
            std::thread::sleep(FLOW_BATCH_INTERVAL);
        }
    }

    let added = conntrack_count(testbed)? - before;
    println!("        {FLOWS} flows added {added} entries");
    ensure!(4000 < added && added < 9000, "the tenant added {added} entries");
    Ok(())
}

fn conntrack_count(testbed: &Testbed) -> Result<i64> {
    Ok(on_host(&testbed.cluster, NODE, "cat /proc/sys/net/netfilter/nf_conntrack_count")?.trim().parse()?)
}

pub fn deleted_files(testbed: &Testbed) -> Result<()> {
    let tenant = &testbed.limited;
    let script = "exec 3>/tmp/file; rm /tmp/file; head -c 33554432 /dev/zero >&3; exec sleep 600";

    tenant.create("pods", "deleted", script_pod("deleted", script, &json!({ "ephemeral-storage": "16Mi" })))?;
    tenant.wait_for_text(&tenant.object_path("pods", "deleted"), "Evicted")
}

/// Each init container stays within the limit, but their writable layers add up.
pub fn ended_containers(testbed: &Testbed) -> Result<()> {
    let mut pod = script_pod("ended", "exec sleep 600", &json!({ "ephemeral-storage": "4Mi" }));
    let script = "head -c 3500000 /dev/zero >/file";
    pod["spec"]["initContainers"] =
        (0..8).map(|index| init_container(&pod, &format!("writer-{index}"), script)).collect();

    let tenant = &testbed.limited;
    let created = tenant.create("pods", "ended", pod)?;
    tenant.wait_for_text(&tenant.object_path("pods", "ended"), "running and ended containers")?;

    let uid = text_at(&created, "/metadata/uid")?;
    testbed.cluster.wait("the evicted pod's files are removed", TIMEOUT, || has_no_layers(testbed, uid)).map(drop)
}

fn has_no_layers(testbed: &Testbed, uid: &str) -> Result<bool> {
    let node = testbed.cluster.dir().join(NODE).display().to_string();
    let pattern = format!("*/pods/{uid}/containers");

    // Without the directory, its lack of layers would prove nothing.
    let found = run("find", &[&node, "-ignore_readdir_race", "-path", &pattern, "-prune", "-print"])?;
    let [containers] = found.lines().collect::<Vec<_>>()[..] else { bail!("{pattern} matches {found:?}") };

    for container in std::fs::read_dir(containers)? {
        let layer = container?.path().join("upper");
        ensure!(!layer.try_exists()?, "{} is left", layer.display());
    }
    Ok(true)
}
