//! Three masters at a simulated cloud provider, with public and floating addresses.

use crate::cluster::Cluster;
use crate::lab::ssh::{DEPLOY, M1, M2, M3, MACHINES, Network, PUBLIC_PREFIX, SshLab, ensure_contains};
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::output_watcher::OutputWatcher;
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
/// For what follows a restart, a failover or a hook's own timeout.
const LONG_TIMEOUT: Duration = Duration::from_secs(60);

const VIP: &str = "198.51.100.1";
const FLOATING_ADDRESS: &str = "198.51.100.2";
const UNINITIALIZED_TAINT: &str = "node.cloudprovider.kubernetes.io/uninitialized";
const EXCLUDED_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// What the web servers respond with.
const SECRET_TEXT: &str = "confidential";

const CLAIM_ON_M3: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: data, annotations: { volume.kubernetes.io/selected-node: m3 } }
spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Mi } } }
";

/// The provider's API: reads lines of `ADDRESS HOST_NAME` from a FIFO, and routes the address to that host.
const PROVIDER_API: &str =
    r#"while read -r address host; do ip route replace "$address" via "192.0.2.1${host#m}"; done <>requests"#;

pub fn cloud_features(c: &Cluster, _: &mut Measurements) -> Result<()> {
    SshLab::on_network(c, Network::Provider)?.run_test(|lab| {
        write_file(lab, &MACHINES, "")?;
        ensure_contains(&lab.deploy("")?, &["public addresses must be encrypted"])?;
        start_servers(lab).context("web servers")?;

        pod_traffic_is_encrypted(lab).context("encryption")?;
        nodes_balance_load(lab).context("node load balancer")?;
        host_with_volume_stays(lab).context("volume")?;
        timing_changes_in_order(lab).context("timing")?;
        hook_moves_addresses(lab).context("address hook")
    })
}

/// 1 for m1, and so on.
fn ordinal(machine: u8) -> u8 {
    machine - M1 + 1
}

fn public_address(machine: u8) -> String {
    format!("{PUBLIC_PREFIX}.{machine}")
}

fn write_file(lab: &SshLab, machines: &[u8], settings: &str) -> Result<()> {
    let mut file = format!("cluster: provider\nkubelet: {{ cloudProvider: external }}\n{settings}\nhosts:\n");

    for &machine in machines {
        let ordinal = ordinal(machine);
        let address = public_address(machine);
        file += &format!(
            "- {{ name: m{ordinal}, address: {address}, roles: [master, node], providerID: 'lab://{ordinal}' }}\n"
        );
    }
    lab.write("cluster.yaml", &file)
}

/// Starts a web server on each node. They stay pending until the step, as the cloud controller, removes the taint.
fn start_servers(lab: &SshLab) -> Result<()> {
    lab.load_image()?;

    for ordinal in MACHINES.map(ordinal) {
        let overrides = json!({ "spec": { "nodeSelector": { "kubernetes.io/hostname": format!("m{ordinal}") } } });
        lab.kubectl(&format!(
            "run web-{ordinal} --image {BUSYBOX} --labels app=web --overrides '{overrides}' \
             --command -- sh -c 'echo {SECRET_TEXT} >/index.html && exec httpd -f -p 8080 -h /'"
        ))?;
    }

    lab.ensure_output("kubectl get nodes -o 'jsonpath={.items[*].spec.providerID}'", "lab://1 lab://2 lab://3")?;
    lab.kubectl("wait pods --all --for=condition=PodScheduled=False")?;

    lab.kubectl(&format!("taint nodes m1 m2 m3 {UNINITIALIZED_TAINT}-"))?;
    lab.kubectl("wait pods --all --for=condition=Ready --timeout=90s").map(drop)
}

fn pod_traffic_is_encrypted(lab: &SshLab) -> Result<()> {
    let address = lab.kubectl("get pod web-2 -o 'jsonpath={.status.podIP}'")?;

    let capture = OutputWatcher::start(lab.command("exec socat -u INTERFACE:bridge CREATE:packets"))?;
    lab.wait_for_success("test -s packets", TIMEOUT)?;
    lab.ensure_output(&format!("kubectl exec web-1 -- wget -qO- http://{address}:8080/"), SECRET_TEXT)?;

    // Plain text on the same path does appear in the capture.
    lab.on(M2, &format!("echo control | socat -u - UDP:{}:9", public_address(M1)))?;
    lab.wait_for_success("grep -aq control packets", TIMEOUT)?;
    drop(capture);

    let packets = std::fs::read(lab.path("packets"))?;
    ensure!(!String::from_utf8_lossy(&packets).contains(SECRET_TEXT), "a pod's response crossed the network in clear");
    Ok(())
}

fn expose(lab: &SshLab, name: &str, flags: &str) -> Result<()> {
    let line =
        format!("expose pod web-1 --selector app=web --type LoadBalancer --target-port 8080 --name {name} {flags}");
    lab.kubectl(&line).map(drop)
}

fn wait_for_event(lab: &SshLab, name: &str, message: &str) -> Result<()> {
    let line = format!("get events -A --field-selector involvedObject.name={name}");
    lab.wait(&format!("an event about {name}"), TIMEOUT, || ensure_contains(&lab.kubectl(&line)?, &[message]))
}

fn wait_for_response(lab: &SshLab, address: &str, timeout: Duration) -> Result<()> {
    let line = format!("curl -sS -m 2 http://{address}/");
    lab.wait(&format!("{address} responds"), timeout, || lab.ensure_output(&line, SECRET_TEXT))
}

fn nodes_balance_load(lab: &SshLab) -> Result<()> {
    let node_addresses = MACHINES.map(public_address).join(" ");

    expose(lab, "web", "--port 80")?;
    wait_for_event(lab, "web", "no IPv4 load balancer addresses")?;

    write_file(lab, &MACHINES, "network: { nodeLoadBalancer: true }")?;
    lab.deploy("")?;
    lab.wait_for_addresses("service/web", &node_addresses, LONG_TIMEOUT)?;
    wait_for_response(lab, &public_address(M3), TIMEOUT)?;

    let taints = lab.kubectl("get nodes -o 'jsonpath={.items[*].spec.taints}'")?;
    ensure!(!taints.contains(UNINITIALIZED_TAINT), "a restarted node is uninitialized again: {taints}");

    expose(lab, "classed", r#"--port 81 --overrides '{"spec": {"loadBalancerClass": "example.com/other"}}'"#)?;
    expose(lab, "second", "--port 80")?;
    expose(lab, "ssh", "--port 22")?;
    wait_for_event(lab, "second", "another Service uses port")?;
    wait_for_event(lab, "ssh", "ports free")?;
    for service in ["service/classed", "service/second", "service/ssh"] {
        lab.ensure_addresses(service, "")?;
    }
    lab.shell(&format!("ssh root@{} true", public_address(M1)))?;

    // A tenant must not take ports on the nodes' addresses.
    lab.kubectl("create namespace shop")?;
    lab.kubectl("-n shop create service loadbalancer shop --tcp 82")?;
    lab.wait_for_addresses("-n shop service/shop", &node_addresses, TIMEOUT)?;
    lab.kubectl("label namespace shop raftsman.io/tenant=true")?;
    lab.wait_for_addresses("-n shop service/shop", "", TIMEOUT)?;

    lab.kubectl("-n shop delete service shop")?;
    lab.kubectl("delete service web classed second ssh").map(drop)
}

fn host_with_volume_stays(lab: &SshLab) -> Result<()> {
    lab.write("claim.yaml", CLAIM_ON_M3)?;
    lab.kubectl("apply -f claim.yaml")?;
    lab.kubectl("wait pvc/data '--for=jsonpath={.status.phase}=Bound'")?;

    write_file(lab, &[M1, M2], "network: { nodeLoadBalancer: true }")?;
    lab.refused(DEPLOY, &["the only copy of the volumes default/data"])?;
    lab.kubectl("get node m3").map(drop)
}

/// Lease reads begin only once every master has the new profile, which takes a second restart.
fn timing_changes_in_order(lab: &SshLab) -> Result<()> {
    write_file(lab, &MACHINES, "timing: { raft: wan, reads: lease }")?;

    let output = lab.deploy("")?;
    ensure!(output.matches("m1: restarted").count() == 2, "expected two restarts of m1: {output}");

    for machine in MACHINES {
        ensure_contains(&lab.on(machine, "cat /etc/raftsman/config.yaml")?, &["raft: wan", "reads: lease"])?;
    }
    Ok(())
}

/// Leaves one machine off.
fn hook_moves_addresses(lab: &mut SshLab) -> Result<()> {
    lab.shell("mkfifo requests")?;
    let _provider_api = OutputWatcher::start(lab.command(PROVIDER_API))?;

    install_hook(lab)?;
    outlast_provider_outage(lab)?;
    lose_address_holder(lab)
}

/// The hook first runs the commands in the file `outage`.
fn install_hook(lab: &SshLab) -> Result<()> {
    let outage = lab.path("outage");
    let requests = lab.path("requests");
    lab.write("hook", &format!("#!/bin/sh\n. {}\necho \"$1 $2\" >{}\n", outage.display(), requests.display()))?;
    lab.write("outage", "")?;

    let settings = format!(
        "vip: {VIP}
timing: {{ raft: wan }}
files: [{{ source: hook, path: /etc/raftsman/hook, roles: [master] }}]
network: {{ addressHook: /etc/raftsman/hook, loadBalancer: {{ pools: [{FLOATING_ADDRESS}-{FLOATING_ADDRESS}] }} }}"
    );
    write_file(lab, &MACHINES, &settings)?;
    lab.refused(DEPLOY, &["is not executable"])?;

    lab.shell("chmod +x hook")?;
    lab.deploy("")?;
    ensure_api_responds(lab)
}

fn ensure_api_responds(lab: &SshLab) -> Result<()> {
    lab.kubectl(&format!("--server https://{VIP}:6443 --request-timeout 3s get --raw /readyz")).map(drop)
}

/// The machine to which the provider routes `address`.
fn holder(lab: &SshLab, address: &str) -> Result<u8> {
    let route = lab.shell(&format!("ip route show {address}"))?;

    let machine = MACHINES.into_iter().find(|machine| route.contains(&format!(" via 192.0.2.{machine} ")));
    machine.with_context(|| format!("{address} is routed to no machine: {route:?}"))
}

fn wait_for_hook_failure(lab: &SshLab, pattern: &str, timeout: Duration) -> Result<()> {
    lab.wait_for_success(&format!("grep 'addressHook failed.*{pattern}' m?/log/raftsman.log"), timeout)
}

fn outlast_provider_outage(lab: &SshLab) -> Result<()> {
    lab.write("outage", "exit 3\n")?;
    expose(lab, "floating", "--port 80")?;
    wait_for_hook_failure(lab, &format!("{FLOATING_ADDRESS}.*exit status: 3"), TIMEOUT)?;
    lab.ensure_addresses("service/floating", FLOATING_ADDRESS)?;

    lab.write("outage", "sleep 600\n")?;
    let leader = holder(lab, VIP)?;
    lab.wait("the hook hangs", LONG_TIMEOUT, || lab.on(leader, "pgrep -xf 'sleep 600'").map(drop))?;
    lab.kubectl("create configmap written-while-the-hook-hangs")?;
    lab.shell("raftsman status")?;

    lab.write("outage", "")?;
    wait_for_hook_failure(lab, "timed out", LONG_TIMEOUT)?;
    wait_for_response(lab, FLOATING_ADDRESS, LONG_TIMEOUT)?;
    lab.wait("the hook's child is killed", LONG_TIMEOUT, || lab.on(leader, "! pgrep -xf 'sleep 600'").map(drop))
}

fn lose_address_holder(lab: &mut SshLab) -> Result<()> {
    let leader = holder(lab, VIP)?;

    // Both addresses are to be on the machine that fails.
    lab.kubectl(&format!("label nodes -l 'kubernetes.io/hostname!=m{}' {EXCLUDED_LABEL}=true", ordinal(leader)))?;
    lab.wait("the floating address moves to the leader", LONG_TIMEOUT, || {
        let holder = holder(lab, FLOATING_ADDRESS)?;
        ensure!(holder == leader, "it is on machine {holder}");
        Ok(())
    })?;
    lab.kubectl(&format!("label nodes --all {EXCLUDED_LABEL}-"))?;

    lab.power_off(leader)?;
    lab.wait("the VIP responds", LONG_TIMEOUT, || ensure_api_responds(lab))?;
    wait_for_response(lab, FLOATING_ADDRESS, LONG_TIMEOUT)
}
