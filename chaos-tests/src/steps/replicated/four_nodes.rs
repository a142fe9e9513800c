//! Where pods and copies go when there is a spare node, and what the class refuses.

use super::block_writer::{self, BlockWriter};
use super::operations::with_writer;
use super::testbed::{FOURTH_NODE, TIMEOUT, Testbed, with_cluster};
use super::workload::{NAME, claim};
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::{Context, Result, bail, ensure};
use raftsman_api::replicated::{CLASS, COPIES, Member};
use raftsman_apimachinery::quantity::Quantity;
use serde_json::json;
use std::io::{self, BufRead, BufReader};
use std::time::{Duration, Instant};

/// A restart that the volumes allow begins after 8 s. One that they do not is given up only after a minute.
const RESTART_OBSERVATION: Duration = Duration::from_secs(10);
/// The `ReadWriteOncePod` claim.
const EXCLUSIVE_CLAIM: &str = "exclusive";

type Part = fn(&Testbed, &BlockWriter) -> Result<()>;

/// In this order: each begins with the cluster that the previous one leaves.
const PARTS: &[(&str, Part)] = &[
    ("a quota refuses a claim", quota_refuses_claim),
    ("a ReadWriteMany claim stays Pending", shared_claim_stays_pending),
    ("a drain moves only the pod", drain_moves_only_the_pod),
    ("a copy follows the pod", copy_follows_the_pod),
    ("a restart waits for a lost copy", restart_waits_for_lost_copy),
    ("the spare node rebuilds the lost copy", spare_rebuilds_lost_copy),
    ("a ReadWriteOncePod claim serves one pod", exclusive_claim_serves_one_pod),
    ("the size is enforced", size_is_enforced),
];

pub fn moves_and_limits(c: &Cluster, _: &mut Measurements) -> Result<()> {
    with_cluster(c, block_writer::IMAGE, |testbed| {
        with_writer(testbed, |writer| {
            // Only now, so that the fourth node is the one without a copy.
            testbed.wait_until_steady()?;
            testbed.add_node()?;

            for &(name, part) in PARTS {
                let start = Instant::now();
                part(testbed, writer).and_then(|()| writer.check_all(testbed.cluster())).context(name)?;
                println!("        {name} ({:.1?})", start.elapsed());
            }
            Ok(())
        })
    })
}

/// Where the writer's volume is while nothing moves.
#[derive(Debug)]
struct Layout {
    holder: String,
    /// Sorted by node. A copy that was built again has a new ID.
    members: Vec<Member>,
}

impl Layout {
    /// Waits until the pod runs on three healthy copies, and no other node of the cluster keeps one.
    fn wait(testbed: &Testbed) -> Result<Self> {
        testbed.cluster().wait_for("the volume is in use, with exactly three copies", TIMEOUT, || Self::read(testbed))
    }

    fn read(testbed: &Testbed) -> Result<Self> {
        let record = testbed.record()?;
        let holder = testbed.holder(&record)?;

        let mut members = record.group.context("the volume has no group")?.members;
        members.sort_by(|left, right| left.node.cmp(&right.node));
        let are_settled = members.iter().all(|member| member.is_voter && !member.is_leaving);
        ensure!(members.len() == COPIES && are_settled, "the members are {members:?}");
        ensure!(record.nodes.len() == COPIES, "the volume is placed on {:?}", record.nodes);

        Ok(Self { holder, members })
    }

    fn has_copy(&self, node: &str) -> bool {
        self.members.iter().any(|member| member.node == node)
    }

    /// Waits until the copies on the nodes' disks are those of the members.
    fn wait_for_disks(&self, testbed: &Testbed) -> Result<()> {
        let volume = testbed.volume()?;
        let check = || {
            let on_disk: Vec<&str> = testbed.nodes().filter(|node| testbed.copy_dir(node, &volume).exists()).collect();
            let is_exact = on_disk.len() == COPIES && on_disk.iter().all(|node| self.has_copy(node));
            ensure!(is_exact, "{on_disk:?} have a copy of {self:?}");
            Ok(true)
        };

        testbed.cluster().wait("only the members keep a copy", TIMEOUT, check).map(drop)
    }
}

/// The claim would fit by itself, but not beside the writer's 128 MiB.
fn quota_refuses_claim(testbed: &Testbed, _: &BlockWriter) -> Result<()> {
    let c = testbed.cluster();
    let resource = format!("{CLASS}.storageclass.storage.k8s.io/requests.storage");
    c.k(&format!("create quota storage --hard={resource}=160Mi"))?;

    let path = format!(".status.used.{}", resource.replace('.', r"\."));
    c.wait("the quota counts the writer's claim", TIMEOUT, || {
        let used = c.field("resourcequota storage", &path)?;
        ensure!(used.parse::<Quantity>().is_ok_and(|amount| amount.value() == 128 << 20), "it counts {used:?}");
        Ok(true)
    })?;

    let refused = c.kubectl_with(&["create", "-f", "-"], &claim("excess", "ReadWriteOnce", "64Mi"))?;
    refused.expect_failure(&format!("exceeded quota: storage, requested: {resource}="))?;

    c.k("delete resourcequota storage --timeout=60s").map(drop)
}

fn shared_claim_stays_pending(testbed: &Testbed, _: &BlockWriter) -> Result<()> {
    let c = testbed.cluster();
    c.apply(&claim("shared", "ReadWriteMany", "16Mi"))?;

    c.wait("an Event says why", TIMEOUT, || {
        let selector = "involvedObject.name=shared,reason=ProvisioningFailed";
        let messages = c.k(&format!("get events --field-selector {selector} -ojsonpath={{.items[*].message}}"))?;
        ensure!(messages.contains("access mode ReadWriteMany is not supported"), "the Events say {messages:?}");
        Ok(true)
    })?;

    let phase = c.field("pvc shared", ".status.phase")?;
    ensure!(phase == "Pending", "the claim is {phase}");

    let volumes = c.k("get pv -oname")?;
    ensure!(volumes.lines().count() == 1, "there are other volumes than the writer's: {volumes}");
    Ok(())
}

/// The fourth node is idle and has room, so only its lack of a copy speaks against it.
fn drain_moves_only_the_pod(testbed: &Testbed, _: &BlockWriter) -> Result<()> {
    let c = testbed.cluster();
    let before = Layout::wait(testbed)?;

    c.k(&format!("drain {} --ignore-daemonsets --timeout=60s", before.holder))?;

    let after = Layout::wait(testbed)?;
    ensure!(after.holder != before.holder && before.has_copy(&after.holder), "{before:?} became {after:?}");
    ensure!(after.members == before.members, "a copy has moved: {before:?} became {after:?}");
    after.wait_for_disks(testbed)?;

    c.k(&format!("uncordon {}", before.holder)).map(drop)
}

fn copy_follows_the_pod(testbed: &Testbed, _: &BlockWriter) -> Result<()> {
    move_pod(testbed, FOURTH_NODE)?;

    // Without waiting, because the copy must have been complete before the pod started.
    let group = testbed.record()?.group.context("the volume has no group")?;
    ensure!(group.voters().any(|voter| voter.node == FOURTH_NODE), "the pod runs without a copy: {group:?}");

    let layout = Layout::wait(testbed)?;
    ensure!(layout.holder == FOURTH_NODE, "{layout:?}");
    layout.wait_for_disks(testbed)
}

/// Replaces the writer's pod while all other nodes are cordoned, and returns as soon as the new one runs.
fn move_pod(testbed: &Testbed, node: &str) -> Result<()> {
    let c = testbed.cluster();
    let names = c.k("get nodes -ojsonpath={.items[*].metadata.name}")?;
    let others = names.split_whitespace().filter(|other| *other != node).collect::<Vec<_>>().join(" ");

    c.k(&format!("cordon {others}"))?;
    c.k(&format!("delete pod -l app={NAME} --timeout=60s"))?;

    c.wait(&format!("the pod runs on {node}"), TIMEOUT, || {
        let pods = c.ready_pods(&format!("app={NAME}"))?;
        let [pod] = pods.as_slice() else { bail!("the ready pods are {pods:?}") };
        Ok(c.field(pod, ".spec.nodeName")? == node)
    })?;

    c.k(&format!("uncordon {others}")).map(drop)
}

/// Kills a follower's node, and leaves it down.
fn restart_waits_for_lost_copy(testbed: &Testbed, writer: &BlockWriter) -> Result<()> {
    let c = testbed.cluster();
    let layout = Layout::wait(testbed)?;
    let servers = writer.servers();

    // Nodes are restarted in order, so the command reaches a needed copy before the host that is down.
    let followers: Vec<&str> =
        layout.members.iter().map(|member| member.node.as_str()).filter(|node| *node != layout.holder).collect();
    let &[survivor, victim] = followers.as_slice() else { bail!("the followers are {followers:?}") };

    testbed.lab.host("kill", victim)?;
    c.wait("the copy counts as lost", TIMEOUT, || Ok(lost_node(testbed)? == victim))?;

    let agents = || [survivor, layout.holder.as_str()].map(|node| testbed.lab.pid(node));
    let before = agents();
    ensure!(before.iter().all(Option::is_some), "an agent is down: {before:?}");

    restart_until_blocked(c)?;
    ensure!(agents() == before, "a node with a needed copy was restarted");

    c.wait_for_masters(&c.masters())?;
    writer.wait_for_writes(c)?;
    ensure!(writer.servers() == servers, "the pod was restarted or replaced");
    Ok(())
}

/// Runs `host restart --all` until it has waited for a volume for [`RESTART_OBSERVATION`]. It has restarted the masters
/// by then.
fn restart_until_blocked(c: &Cluster) -> Result<()> {
    let (reader, pipe) = io::pipe()?;
    let line = format!("host restart --all --name {}", c.name);
    let mut child = c.raftsman_command(&line).stdout(pipe.try_clone()?).stderr(pipe).spawn()?;

    // The command's own timeouts bound this. The pipe stays open until it has ended, so that it can go on printing.
    let mut reader = BufReader::new(reader);
    let blocked = read_until(&mut reader, "needs its copy on").map(|()| std::thread::sleep(RESTART_OBSERVATION));

    child.kill()?;
    let status = child.wait()?;

    blocked.with_context(|| format!("raftsman {line}"))?;
    ensure!(!status.success(), "`raftsman {line}` succeeded while a copy was down");
    Ok(())
}

fn read_until(reader: &mut impl BufRead, expected: &str) -> Result<()> {
    let mut output = String::new();
    while !output.contains(expected) {
        ensure!(reader.read_line(&mut output)? > 0, "expected {expected:?} in the output, got: {output}");
    }

    Ok(())
}

fn lost_node(testbed: &Testbed) -> Result<String> {
    let mut nodes = testbed.record()?.nodes.into_iter();

    nodes.find_map(|(node, placement)| placement.lost_since.and(Some(node))).context("no copy is lost")
}

/// Unless the Node is deleted, the rebuild begins only after ten minutes.
fn spare_rebuilds_lost_copy(testbed: &Testbed, writer: &BlockWriter) -> Result<()> {
    let c = testbed.cluster();
    let lost = lost_node(testbed)?;
    let placed = testbed.record()?.nodes;
    let spare = testbed.nodes().find(|node| !placed.contains_key(*node)).context("no node is spare")?;
    let servers = writer.servers();

    c.k(&format!("delete node {lost} --timeout=60s"))?;

    let layout = Layout::wait(testbed)?;
    ensure!(layout.has_copy(spare) && !layout.has_copy(&lost), "{spare} has not replaced {lost}: {layout:?}");
    writer.check_all(c)?;
    ensure!(writer.servers() == servers, "the pod was restarted or replaced");

    // The rebuilt copy has the data too.
    move_pod(testbed, spare)?;
    writer.check_all(c)?;
    testbed.check_file_system(spare)
}

/// Leaves the pod `second` running.
fn exclusive_claim_serves_one_pod(testbed: &Testbed, _: &BlockWriter) -> Result<()> {
    let c = testbed.cluster();
    c.apply(&format!("{}\n{}", claim(EXCLUSIVE_CLAIM, "ReadWriteOncePod", "32Mi"), exclusive_pod("first")))?;
    c.k("wait --for=condition=Ready pod/first --timeout=120s")?;

    c.apply(&exclusive_pod("second"))?;
    c.wait("the second pod is unschedulable", TIMEOUT, || {
        let message = c.field("pod second", r#".status.conditions[?(@.type=="PodScheduled")].message"#)?;
        ensure!(message.contains("ReadWriteOncePod access mode already in-use"), "its condition says {message:?}");
        Ok(true)
    })?;

    let node = c.field("pod second", ".spec.nodeName")?;
    ensure!(node.is_empty(), "the second pod was scheduled to {node}");

    // Nothing else has held it back.
    c.k("delete pod first --timeout=60s")?;
    c.k("wait --for=condition=Ready pod/second --timeout=120s").map(drop)
}

fn exclusive_pod(name: &str) -> String {
    let container = json!({
        "name": "main", "image": block_writer::IMAGE_REFERENCE, "command": ["sleep", "3600"],
        "volumeMounts": [{ "name": "data", "mountPath": "/data" }],
    });
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name },
        "spec": {
            "terminationGracePeriodSeconds": 1,
            "containers": [container],
            "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": EXCLUSIVE_CLAIM } }],
        },
    });

    pod.to_string()
}

/// Fills the claim of 32 MiB. On the writer's volume, it would fail the writer's allocations too.
fn size_is_enforced(testbed: &Testbed, _: &BlockWriter) -> Result<()> {
    let write = |mebibytes: u32| {
        let script = format!("dd if=/dev/zero of=/data/file bs=1M count={mebibytes} conv=fsync");
        testbed.cluster().kubectl(&["exec", "second", "--", "sh", "-c", &script])
    };

    write(33)?.expect_failure("No space left on device")?;

    // dd truncates the file first. It fails if the error has made the file system read-only.
    write(8)?.ok().map(drop)
}
