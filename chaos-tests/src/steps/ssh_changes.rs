//! Changes to a running cluster over SSH, and its removal. They follow each other on one master and two nodes, so
//! each deployment also undoes the settings of the one before.

use super::Step;
use super::output_watcher::OutputWatcher;
use super::sequence::Sequence;
use crate::cluster::Cluster;
use crate::lab::ssh::{DEPLOY, M1, M2, M3, MACHINES, Network, SshLab, ensure_contains};
use crate::measurements::Measurements;
use anyhow::{Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const PULL_TIMEOUT: Duration = Duration::from_secs(60);

const PLAIN_NODE: &str = "roles: [node]";
const FIRST_VIP: &str = "192.0.2.50";
const SECOND_VIP: &str = "192.0.2.51";

type Change = fn(&SshLab) -> Result<()>;

const CHANGES: &[(&str, Change)] = &[
    ("taints", taints),
    ("files", files),
    ("proxy", proxy),
    ("rollback", rollback),
    ("vip", vip),
    ("roles", roles),
    ("paths", paths),
    ("skipped", skipped),
    ("destroy", destroy),
];

pub fn steps() -> Vec<(&'static str, Step)> {
    vec![("changes: one cluster takes each kind of change, and is destroyed", apply_in_turn)]
}

fn apply_in_turn(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let sequence = Sequence::select(CHANGES)?;

    SshLab::on_network(c, Network::Layer2)?.run_test(|lab| {
        deploy_plain_file(lab)?;
        sequence.run(|change| change(lab))
    })
}

fn write_file(lab: &SshLab, fields_of_m2: &str, settings: &str) -> Result<()> {
    let file = format!(
        "cluster: changes
hosts:
- {{ name: m1, address: 192.0.2.11, roles: [master, node] }}
- {{ name: m2, address: 192.0.2.12, {fields_of_m2} }}
- {{ name: m3, address: 192.0.2.13, roles: [node] }}
network: {{ backend: vxlan }}
{settings}
"
    );
    lab.write("cluster.yaml", &file)
}

fn deploy_plain_file(lab: &SshLab) -> Result<()> {
    write_file(lab, PLAIN_NODE, "")?;
    lab.deploy("").map(drop)
}

fn ensure_private(lab: &SshLab, machine: u8, path: &str) -> Result<()> {
    let mode = lab.on(machine, &format!("stat -c %a {path}"))?;

    ensure!(mode == "600\n", "{path} has mode {mode}");
    Ok(())
}

fn ensure_absent(lab: &SshLab, machine: u8, path: &str) -> Result<()> {
    lab.on(machine, &format!("test ! -e {path}")).map(drop)
}

fn tainted_node(value: &str) -> String {
    format!("{PLAIN_NODE}, taints: [{{ key: use, value: {value}, effect: NoSchedule }}]")
}

fn ensure_taint_of_m2(lab: &SshLab, key: &str, value: &str) -> Result<()> {
    lab.ensure_output(&format!(r#"kubectl get node m2 -o 'jsonpath={{.spec.taints[?(@.key=="{key}")].value}}'"#), value)
}

/// Taints come and go, and a manual one stays.
fn taints(lab: &SshLab) -> Result<()> {
    lab.kubectl("taint node m2 manual=kept:PreferNoSchedule")?;
    write_file(lab, &tainted_node("db"), "")?;
    lab.deploy("")?;
    ensure_taint_of_m2(lab, "use", "db")?;

    deploy_plain_file(lab)?;
    ensure_taint_of_m2(lab, "use", "")?;
    ensure_taint_of_m2(lab, "manual", "kept")
}

/// Files reach only the hosts that need them.
fn files(lab: &SshLab) -> Result<()> {
    const PATH: &str = "/etc/raftsman/carried";
    /// A shell would expand this, or end a quotation or a here-document in it.
    const CONTENT: &str = "it's $(echo text)\nEOF\n";

    lab.write("carried", CONTENT)?;
    write_file(lab, PLAIN_NODE, &format!("files: [{{ source: carried, path: {PATH}, roles: [master] }}]"))?;
    lab.deploy("")?;

    let carried = lab.on(M1, &format!("cat {PATH}"))?;
    ensure!(carried == CONTENT, "the file arrived as {carried:?}");
    ensure_private(lab, M1, PATH)?;
    ensure_absent(lab, M2, PATH)
}

/// A proxy is used, and its password stays private.
fn proxy(lab: &SshLab) -> Result<()> {
    const VARIABLES: &str = "/etc/systemd/system/raftsman.service.d/deployed-proxy.env";
    const PASSWORD: &str = "hunter2";

    write_file(lab, PLAIN_NODE, &format!(r#"proxy: {{ url: "http://user:{PASSWORD}@192.0.2.254:3128" }}"#))?;
    let output = lab.deploy("")?;
    ensure!(!output.contains(PASSWORD), "the password was printed: {output}");
    ensure_contains(&lab.on(M2, &format!("cat {VARIABLES}"))?, &[PASSWORD])?;
    ensure_private(lab, M2, VARIABLES)?;

    let proxy = OutputWatcher::start(lab.command("exec socat -u TCP-LISTEN:3128,bind=192.0.2.254,reuseaddr STDOUT"))?;
    lab.kubectl("run proxied --image registry.example.com/proxied")?;

    let credentials = format!("Basic {}", BASE64_STANDARD.encode(format!("user:{PASSWORD}")));
    lab.wait("the pull reaches the proxy", PULL_TIMEOUT, || {
        ensure_contains(&proxy.lines().join("\n"), &["CONNECT registry.example.com:443", &credentials])
    })?;
    lab.kubectl("delete pod proxied --wait=false")?;

    deploy_plain_file(lab)?;
    ensure_absent(lab, M2, VARIABLES)
}

/// Settings that stop a master cause a rollback.
fn rollback(lab: &SshLab) -> Result<()> {
    const READ_CONFIG: &str = "cat /etc/raftsman/config.yaml";
    const UNWRITABLE_LOG: &str = "files: [{ source: audit.yaml, path: /etc/raftsman/audit.yaml, roles: [master] }]
audit: { policyFile: /etc/raftsman/audit.yaml, log: { path: /dev/null/audit.log } }";

    let before = lab.on(M1, READ_CONFIG)?;
    lab.write("audit.yaml", "{ apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{ level: Metadata }] }")?;
    write_file(lab, PLAIN_NODE, UNWRITABLE_LOG)?;
    lab.refused(&format!("{DEPLOY} --timeout 20s"), &["rolled back"])?;

    let after = lab.on(M1, READ_CONFIG)?;
    ensure!(after == before, "the configuration was\n{before}and is now\n{after}");
    ensure_absent(lab, M1, "/etc/raftsman/audit.yaml")?;
    lab.kubectl("get nodes").map(drop)
}

/// A VIP is refused, added, moved and removed.
fn vip(lab: &SshLab) -> Result<()> {
    // The workstation's address.
    write_file(lab, PLAIN_NODE, "vip: 192.0.2.254")?;
    lab.refused(DEPLOY, &["belongs to"])?;

    deploy_vip(lab, FIRST_VIP)?;
    deploy_vip(lab, SECOND_VIP)?;
    ensure_holders(lab, FIRST_VIP, &[])?;

    deploy_plain_file(lab)?;
    ensure_holders(lab, SECOND_VIP, &[])?;
    lab.kubectl("get nodes")?;

    // `roles` removes this one in the same deployment that adds a master.
    deploy_vip(lab, SECOND_VIP)
}

fn deploy_vip(lab: &SshLab, address: &str) -> Result<()> {
    write_file(lab, PLAIN_NODE, &format!("vip: {address}"))?;
    lab.deploy("")?;

    lab.kubectl(&format!("--server https://{address}:6443 get nodes"))?;
    ensure_holders(lab, address, &[M1])
}

/// Checks that exactly these machines have `address` on an interface.
fn ensure_holders(lab: &SshLab, address: &str, expected: &[u8]) -> Result<()> {
    let mut holders = Vec::new();
    for machine in MACHINES {
        if !lab.on(machine, &format!("ip -o address show to {address}"))?.is_empty() {
            holders.push(machine);
        }
    }

    ensure!(holders == expected, "{address} is on the machines {holders:?} instead of {expected:?}");
    Ok(())
}

/// A host gains and loses roles.
fn roles(lab: &SshLab) -> Result<()> {
    const FILES: &str = "files: [{ source: secret, path: /etc/raftsman/secret, roles: [master] }]";
    const VOLUME_FILE: &str = "/var/lib/raftsman/node/local-path/retained/data";

    lab.write("secret", "secret\n")?;
    lab.on(M2, &format!("install -D /dev/null {VOLUME_FILE}"))?;

    write_file(lab, "roles: [master]", FILES)?;
    lab.refused(&format!("{DEPLOY} --yes"), &["confirm it with --change-roles m2"])?;
    lab.kubectl("get node m2")?;

    lab.deploy("--change-roles m2")?;
    lab.ensure_output("kubectl get node m2 --ignore-not-found", "")?;
    lab.on(M2, "ls /etc/raftsman/pki/ca.key /etc/raftsman/secret")?;
    ensure_holders(lab, SECOND_VIP, &[])?;

    write_file(lab, "roles: [master, node]", FILES)?;
    lab.deploy("")?;
    lab.kubectl("get node m2")?;

    write_file(lab, PLAIN_NODE, FILES)?;
    lab.deploy("--change-roles m2")?;
    ensure_absent(lab, M2, "/etc/raftsman/pki/ca.key")?;
    ensure_absent(lab, M2, "/etc/raftsman/secret")?;
    lab.on(M2, &format!("test -e {VOLUME_FILE}")).map(drop)
}

/// Blocked paths between nodes fail the final test.
fn paths(lab: &SshLab) -> Result<()> {
    const DROP_VXLAN: &str = "ipproto udp dport 8472 blackhole";

    deploy_plain_file(lab)?;

    lab.on(M3, &format!("ip rule add {DROP_VXLAN}"))?;
    lab.kubectl("wait node m1 --for=condition=PeersUnreachable --timeout=90s")?;
    lab.refused(&format!("{DEPLOY} --timeout 5s"), &["open UDP port 8472"])?;

    lab.on(M3, &format!("ip rule delete {DROP_VXLAN}"))?;
    lab.deploy("").map(drop)
}

/// An unreachable host is skipped, and stays behind the file.
fn skipped(lab: &SshLab) -> Result<()> {
    lab.shell("ip link set m3 down")?;
    write_file(lab, &tainted_node("web"), "")?;
    lab.refused(&format!("{DEPLOY} --yes"), &["skipping m3"])?;

    ensure_taint_of_m2(lab, "use", "web")?;
    lab.kubectl("get node m3")?;

    lab.shell("ip link set m3 up")?;
    lab.wait("m3 is reachable again", CONNECT_TIMEOUT, || lab.on(M3, "true").map(drop))
}

/// `--destroy` needs a confirmation, and erases the keys.
fn destroy(lab: &SshLab) -> Result<()> {
    write_file(lab, PLAIN_NODE, "")?;
    lab.refused(&format!("{DEPLOY} --destroy"), &["confirm it with --yes"])?;
    lab.deploy("--destroy --yes --dry-run")?;
    lab.kubectl("get nodes")?;

    lab.deploy("--destroy --yes")?;
    for machine in MACHINES {
        ensure_absent(lab, machine, "/etc/raftsman/pki/host.key")?;
    }

    lab.refused(DEPLOY, &["a cluster that has run"]).map(drop)
}
