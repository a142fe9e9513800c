//! Changes by other programs are noticed through netlink notifications.

use crate::lab::{Host, Lab, run_tool, service, service_update};
use crate::traffic::{probe, tcp_server};
use raftsman_network::interface::{Network, PeerUpdate};
use std::time::Duration;
use tokio::time::timeout;

/// Notifications are queued before the change returns, so this only covers the task that reads them.
const QUIET_PERIOD: Duration = Duration::from_millis(300);

async fn is_quiet(host: &Host) -> bool {
    timeout(QUIET_PERIOD, host.network.changed_externally()).await.is_err()
}

fn run(host: &Host, command: &str) {
    let script = command.to_owned();
    let output = host.netns.run(move || run_tool("sh", &["-c", &script]));
    assert!(output.status.success(), "{command}: {output:?}");
}

async fn notice(host: &Host, what: &str) {
    timeout(Duration::from_secs(30), host.network.changed_externally()).await.expect(what);
    while !is_quiet(host).await {}
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_noticed_and_repaired() {
    let lab = Lab::new(2).await;
    let client = lab.pod(0, "client").await;
    let server = lab.pod(1, "server").await;
    tcp_server(&server.netns, "server", 8080);
    let host = &lab.hosts[0];
    host.serve(&[service("web", "10.96.1.1", &[&server])]).await;
    while !is_quiet(host).await {}

    for commands in [
        &["nft flush ruleset"][..],
        &["nft flush chain ip raftsman services"],
        &["ip route flush proto 82"],
        &["ip rule add from 192.0.2.0/24 table 82 protocol 82 && ip rule del from 192.0.2.0/24"],
        &["ip addr del 10.96.0.10/32 dev lo"],
        &["ip link set eth0x down", "ip link set eth0x up"],
        &["ip addr del 10.89.0.21/24 dev eth0x", "ip addr add 10.89.0.21/24 dev eth0x"],
    ] {
        for &command in commands {
            run(host, command);
            notice(host, command).await;
        }
        host.network.verify().await.unwrap();
        assert!(is_quiet(host).await, "{commands:?}: a repair triggers another");
        assert_eq!(probe(&client.netns, "10.96.1.1:80").server, "server", "{commands:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_with_the_right_rules_and_wrong_elements_is_rebuilt() {
    let lab = Lab::new(1).await;
    let client = lab.pod(0, "client").await;
    let server = lab.pod(0, "server").await;
    tcp_server(&server.netns, "server", 8080);

    let host = &lab.hosts[0];
    host.serve(&[service("web", "10.96.1.1", &[&server])]).await;
    while !is_quiet(host).await {}

    let flush = r#"nft list maps ip | awk '$1 == "map" { print "flush map ip raftsman " $2 }' | nft -f -"#;
    run(host, flush);
    notice(host, flush).await;
    host.network.verify().await.unwrap();
    assert_eq!(probe(&client.netns, "10.96.1.1:80").server, "server");
}

#[tokio::test(flavor = "multi_thread")]
async fn own_work_and_the_state_of_other_programs_trigger_no_repair() {
    let lab = Lab::new(2).await;
    let host = &lab.hosts[0];
    host.serve(&[]).await;
    while !is_quiet(host).await {}

    let pod = lab.pod(0, "pod").await;
    host.network.set_services(service_update(service("web", "10.96.1.2", &[&pod]))).await.unwrap();
    host.network.detach(&pod.uid).await.unwrap();
    host.network.set_peers(PeerUpdate::All(Vec::new())).await.unwrap();
    host.network.verify().await.unwrap();
    host.network.ensure_forwarding().await.unwrap();
    assert!(is_quiet(host).await, "the agent's own work would trigger a repair");
    assert!(timeout(QUIET_PERIOD, host.network.firewall_changed()).await.is_err());

    for command in [
        "ip link add other type veth peer name other-peer && ip link set other up && ip link del other",
        "ip route add 192.0.2.0/24 dev eth0x && ip route del 192.0.2.0/24",
        "ip rule add from 192.0.2.0/24 table 7 && ip rule del from 192.0.2.0/24",
        "ip addr change 10.89.0.21/24 dev eth0x valid_lft 3600 preferred_lft 3600",
        "nft 'add table ip other; add chain ip other banned; add rule ip other banned drop'",
    ] {
        run(host, command);
        assert!(is_quiet(host).await, "{command}");
    }
    timeout(Duration::from_secs(30), host.network.firewall_changed()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn lost_notifications_trigger_a_repair() {
    let lab = Lab::new(1).await;
    let host = &lab.hosts[0];
    while !is_quiet(host).await {}
    let flood = r#"seq 30000 | awk '{ print "route add blackhole 198.18." int($1 / 256) "." $1 % 256 }' | ip -batch -"#;
    let namespace = format!("--net={}", host.netns.path().display());
    // Blocks the only worker, so that nothing reads the notifications meanwhile.
    let flooding = tokio::spawn(async move { run_tool("nsenter", &[&namespace, "sh", "-c", flood]) });
    let output = flooding.await.unwrap();
    assert!(output.status.success(), "{output:?}");
    notice(host, "an overflow of the socket").await;
}
