//! Hosts whose own firewall drops what they forward.

use crate::lab::{Host, Lab, program};
use crate::traffic::{ask, connect, tcp_server, try_ask};
use raftsman_network::border::{Network, NetworkError};

/// Has the nft program carry out a script on the host, as Docker, ufw and administrators do.
fn rules(host: &Host, script: &str) -> Option<String> {
    let script = script.to_owned();
    host.netns.run(move || {
        let done = program("nft", &[&script])?;
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        Some(String::from_utf8_lossy(&done.stdout).into_owned())
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_pass_a_firewall_that_iptables_keeps() {
    let lab = Lab::new(2).await;
    let (a, b, c) = (lab.pod(0, "a").await, lab.pod(0, "b").await, lab.pod(1, "c").await);
    tcp_server(&b.netns, "b", 8080);
    tcp_server(&c.netns, "c", 8080);
    let host = &lab.hosts[0];
    host.network.forwards().await.unwrap();
    // What `iptables -P FORWARD DROP` makes.
    let forward = "add table ip filter; \
                   add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }";
    if rules(host, forward).is_none() {
        return;
    }
    let (near, far) = (format!("{}:8080", b.ip), format!("{}:8080", c.ip));
    assert!(try_ask(&a.netns, &near).is_err());
    host.network.forwards().await.unwrap();
    assert_eq!((ask(&a.netns, &near).server, ask(&a.netns, &far).server), ("b".to_owned(), "c".to_owned()));
    // Docker starts: its own chain for others comes first. It has flushed what was there.
    rules(
        host,
        "flush chain ip filter FORWARD; add chain ip filter DOCKER-USER; add rule ip filter FORWARD jump DOCKER-USER",
    );
    assert!(try_ask(&a.netns, &near).is_err());
    host.network.forwards().await.unwrap();
    assert_eq!(ask(&a.netns, &near).server, "b");
    let listing = rules(host, "list chain ip filter DOCKER-USER").unwrap();
    for part in
        ["ip saddr 10.244.0.0/16 counter", "ip daddr 10.244.0.0/16 counter", "accept comment \"raftsman: pods\""]
    {
        assert!(listing.contains(part), "{listing}");
    }
    host.network.forwards().await.unwrap();
    assert_eq!(
        rules(host, "list chain ip filter DOCKER-USER").unwrap().matches("accept").count(),
        2,
        "not again and again"
    );
    host.network.teardown().await.unwrap();
    assert!(!rules(host, "list table ip filter").unwrap().contains("accept"), "ours go, the others' stay");
}

#[tokio::test(flavor = "multi_thread")]
async fn who_drops_the_packets_of_pods_is_named_where_we_may_not_interfere() {
    let lab = Lab::new(1).await;
    let host = &lab.hosts[0];
    let strict = "add table inet company; \
                  add chain inet company routed { type filter hook forward priority 10; policy drop; }";
    if rules(host, strict).is_none() {
        return;
    }
    match host.network.forwards().await {
        Err(NetworkError::Blocked(by)) => {
            assert!(by.contains("chain routed of table inet company (policy drop)"), "{by}");
            assert!(by.contains("10.244.0.0/16"), "what to let pass: {by}");
        }
        other => panic!("{other:?}"),
    }
    assert!(host.network.attached().await.unwrap().is_empty(), "the trial leaves nothing");
    rules(
        host,
        "add rule inet company routed ip saddr 10.244.0.0/16 accept; add rule inet company routed ip daddr 10.244.0.0/16 accept",
    );
    host.network.forwards().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_firewall_fixed_in_a_nested_chain_is_no_longer_reported() {
    let lab = Lab::new(1).await;
    let host = &lab.hosts[0];
    host.network.forwards().await.unwrap();
    // As firewalld has it: the base chain never changes.
    let zones = "add table inet zones; add chain inet zones public; \
                 add chain inet zones routed { type filter hook forward priority 10; }; \
                 add rule inet zones routed jump public";
    if rules(host, zones).is_none() {
        return;
    }
    host.network.forwards().await.unwrap();
    rules(host, "add rule inet zones public reject");
    assert!(matches!(host.network.forwards().await, Err(NetworkError::Blocked(_))));
    rules(host, "flush chain inet zones public; add rule inet zones public accept");
    host.network.forwards().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_reach_the_resolver_and_nothing_else_behind_a_closed_input_chain() {
    let lab = Lab::new(1).await;
    let (host, pod) = (&lab.hosts[0], lab.pod(0, "a").await);
    tcp_server(&host.netns, "sshd", 22);
    // As ufw has it.
    let input = "add table ip filter; add chain ip filter INPUT { type filter hook input priority 0; policy drop; }; \
                 add rule ip filter INPUT iifname lo accept";
    if rules(host, input).is_none() {
        return;
    }
    let reaches_resolver = || pod.netns.run(|| connect("10.96.0.10:53".parse().unwrap()).is_ok());
    assert!(!reaches_resolver());
    host.network.forwards().await.unwrap();
    assert!(reaches_resolver());
    assert!(try_ask(&pod.netns, "10.96.0.10:22").is_err() && try_ask(&pod.netns, "10.89.0.21:22").is_err());
    host.network.teardown().await.unwrap();
    assert!(!rules(host, "list table ip filter").unwrap().contains("raftsman"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_firewall_that_drops_dns_is_named_until_udp_passes() {
    let lab = Lab::new(1).await;
    let host = &lab.hosts[0];
    host.serve(&[]).await;
    let strict = "add table inet company; add chain inet company incoming { type filter hook input priority 0; policy drop; }; \
                  add rule inet company incoming iifname lo accept";
    if rules(host, strict).is_none() {
        return;
    }
    let error = host.network.forwards().await.unwrap_err().to_string();
    assert!(error.contains("DNS queries of pods (chain incoming of table inet company (policy drop))"), "{error}");
    assert!(error.contains("to 10.96.0.10") && !error.contains("forwarded"), "{error}");
    rules(host, "add rule inet company incoming udp dport 53 accept");
    host.network.forwards().await.unwrap();
}
