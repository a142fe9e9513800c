//! Changes by other programs are noticed through netlink notifications.

use crate::lab::{Host, Lab, run_optional_tool, service, service_update};
use crate::traffic::{probe, tcp_server};
use raftsman_network::interface::Network;
use std::time::Duration;
use tokio::time::timeout;

/// Notifications are queued before the change returns, so this only covers the task that reads them.
const QUIET_PERIOD: Duration = Duration::from_millis(300);

async fn is_quiet(host: &Host) -> bool {
    timeout(QUIET_PERIOD, host.network.changed_externally()).await.is_err()
}

#[tokio::test(flavor = "multi_thread")]
async fn external_changes_are_noticed_and_routine_work_is_not() {
    let lab = Lab::new(2).await;
    let (client, server) = (lab.pod(0, "client").await, lab.pod(1, "server").await);
    tcp_server(&server.netns, "server", 8080);
    let host = &lab.hosts[0];
    host.serve(&[service("web", "10.96.1.1", &[&server])]).await;
    while !is_quiet(host).await {}

    let other = lab.pod(0, "other").await;
    host.network.set_services(service_update(service("other", "10.96.1.2", &[&other, &server]))).await.unwrap();
    host.network.detach(&other.uid).await.unwrap();
    host.network.verify().await.unwrap();
    host.network.ensure_forwarding().await.unwrap();
    assert!(is_quiet(host).await, "the agent's own work would trigger a repair");

    for commands in [
        &["nft flush ruleset"][..],
        &["nft flush chain ip raftsman services"],
        &["ip route del 10.244.2.0/24"],
        &["ip link set eth0x down", "ip link set eth0x up"],
        &["ip addr del 10.89.0.21/24 dev eth0x", "ip addr add 10.89.0.21/24 dev eth0x"],
    ] {
        for &command in commands {
            let args: Vec<&str> = command.split(' ').collect();
            let Some(output) = host.netns.run(move || run_optional_tool(args[0], &args[1..])) else { return };
            assert!(output.status.success(), "{command}: {output:?}");
            timeout(Duration::from_secs(30), host.network.changed_externally()).await.expect(command);
            while !is_quiet(host).await {}
        }
        host.network.verify().await.unwrap();
        assert!(is_quiet(host).await, "{commands:?}: a repair triggers another");
        assert_eq!(probe(&client.netns, "10.96.1.1:80").server, "server", "{commands:?}");
    }
}
