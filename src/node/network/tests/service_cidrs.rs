//! Additional ServiceCIDRs: packets for their unallocated addresses do not leave the node.

use crate::lab::{Lab, service};
use crate::traffic::{probe, tcp_server, try_probe};
use raftsman_network::interface::Network;
use std::io::ErrorKind;

/// The hosts' default gateway, which answers every connection that leaves a node for it.
const GATEWAY: [&str; 2] = ["10.89.0.1:8080", "[fd00:89::1]:8080"];

#[tokio::test(flavor = "multi_thread")]
async fn unallocated_addresses_are_rejected_until_the_service_cidr_is_removed() {
    let lab = Lab::dual(1).await;
    let host = &lab.hosts[0];
    let pod = lab.pod(0, "a").await;
    tcp_server(&lab.outside, "outside", 8080);

    let cidrs = ["10.89.0.0/28", "fd00:89::/124"].map(|cidr| cidr.parse().unwrap());
    host.network.set_service_cidrs(&cidrs).await.unwrap();
    lab.serve(&[]).await;
    host.network.verify().await.unwrap();

    for from in [&pod.netns, &host.netns] {
        for to in GATEWAY {
            assert_eq!(try_probe(from, to).unwrap_err().kind(), ErrorKind::ConnectionRefused, "{to}");
        }
    }

    host.network.set_service_cidrs(&[]).await.unwrap();

    for from in [&pod.netns, &host.netns] {
        for to in GATEWAY {
            assert_eq!(probe(from, to).server, "outside");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn services_local_addresses_and_replies_are_not_rejected() {
    let lab = Lab::new(1).await;
    let host = &lab.hosts[0];
    let server = lab.pod(0, "server").await;
    let client = lab.pod(0, "client").await;
    tcp_server(&server.netns, "server", 8080);
    tcp_server(&host.netns, "host", 8080);

    let mut web = service("web", "10.97.1.1", &[&server]);
    web.grown = true;
    web.balanced_ips.push("10.89.0.200".parse().unwrap());
    lab.serve(&[web]).await;
    host.network.set_service_cidrs(&["10.64.0.0/10".parse().unwrap()]).await.unwrap();

    for from in [&client.netns, &host.netns] {
        assert_eq!(probe(from, "10.97.1.1:80").server, "server");
        assert_eq!(probe(from, "10.89.0.200:80").server, "server");
        assert_eq!(probe(from, "10.89.0.21:8080").server, "host");
        assert_eq!(try_probe(from, "10.97.1.2:80").unwrap_err().kind(), ErrorKind::ConnectionRefused);
    }
    assert_eq!(probe(&lab.outside, "10.89.0.21:8080").server, "host");
}
