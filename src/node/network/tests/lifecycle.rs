//! Pod attachment, agent restarts and teardown.

use crate::lab::{Host, Lab, run_tool, service};
use crate::traffic::{connect, probe, read_greeting, tcp_server, try_probe};
use raftsman_network::interface::{Network, NetworkError, PeerUpdate, PodAddresses, PodInterface, ServiceUpdate};
use std::io::{Read, Write};
use std::net::IpAddr;

impl Host {
    /// Configures the network, as the agent does at startup.
    pub async fn configure_network(&self) {
        self.network.configure(&self.node()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn attach_is_idempotent_and_survives_restart() {
    let mut lab = Lab::new(1).await;
    let a = lab.pod(0, "a").await;
    let b = lab.pod(0, "b").await;
    assert_ne!(a.ip, b.ip);

    let again = lab.hosts[0].network.attach(&a.interface()).await.unwrap();
    assert_eq!(again, [IpAddr::V4(a.ip)]);

    lab.hosts[0].restart().await;
    lab.hosts[0].configure_network().await;
    let network = &lab.hosts[0].network;
    let mut attached = network.attached().await.unwrap();
    attached.sort();
    assert_eq!(attached, [&a, &b].map(|pod| PodAddresses { uid: pod.uid.clone(), ips: vec![IpAddr::V4(pod.ip)] }));
    tcp_server(&b.netns, "b", 8080);
    assert_eq!(probe(&a.netns, &format!("{}:8080", b.ip)).server, "b");

    network.detach(&b.uid).await.unwrap();
    network.detach("never seen").await.unwrap();
    assert_eq!(network.attached().await.unwrap().len(), 1);
    let c = lab.pod(0, "c").await;
    assert_ne!(c.ip, b.ip, "an address is not reused immediately");

    // The same pod in a new namespace gets its address back.
    let fresh = lab.bare("fresh");
    let moved = PodInterface { uid: a.uid.clone(), netns: fresh.path().to_owned(), previous: vec![IpAddr::V4(a.ip)] };
    assert_eq!(network.attach(&moved).await.unwrap(), [IpAddr::V4(a.ip)]);
    tcp_server(&fresh, "moved", 8080);
    assert_eq!(probe(&c.netns, &format!("{}:8080", a.ip)).server, "moved");
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_requests_with_a_reason() {
    let lab = Lab::new(1).await;
    let network = &lab.hosts[0].network;

    let missing_netns = PodInterface { uid: "u".to_owned(), netns: "/nonexistent/ns".into(), previous: Vec::new() };
    let error = network.attach(&missing_netns).await.unwrap_err().to_string();
    assert!(error.contains("/nonexistent/ns"), "{error}");
    assert!(network.attached().await.unwrap().is_empty());

    let first = lab.pod(0, "first").await;
    let taken = PodInterface { netns: first.netns.path().to_owned(), ..missing_netns.clone() };
    let error = network.attach(&taken).await.unwrap_err().to_string();
    assert!(error.contains("eth0") && error.contains("exists"), "{error}");

    let own = PodInterface { netns: lab.hosts[0].netns.path().to_owned(), ..missing_netns.clone() };
    assert!(
        matches!(network.attach(&own).await, Err(NetworkError::HostNamespace { .. })),
        "the host's namespace is rejected"
    );

    let mut node = lab.hosts[0].node();
    node.families[0].node_ip = "10.1.2.3".parse().unwrap();
    let error = network.configure(&node).await.unwrap_err();
    assert!(matches!(&error, NetworkError::NodeAddressNotAssigned(ip) if *ip == node.families[0].node_ip), "{error}");

    let fresh = lab.host(9).await;
    assert!(matches!(fresh.network.attach(&missing_netns).await, Err(NetworkError::NotConfigured)));
    assert!(matches!(
        fresh.network.set_services(ServiceUpdate::All(Vec::new())).await,
        Err(NetworkError::ServicesBeforeConfiguration)
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_breaks_no_connection_and_no_service() {
    let mut lab = Lab::new(2).await;
    let a = lab.pod(1, "a").await;
    let client = lab.pod(0, "client").await;
    tcp_server(&a.netns, "a", 8080);
    let mut web = service("web", "10.96.1.1", &[&a]);
    web.ports[0].node_port = Some(30001);
    lab.serve(std::slice::from_ref(&web)).await;

    let node = format!("{}:30001", lab.hosts[0].ip);
    let open = |from: &crate::lab::Netns, to: &str| {
        let to = to.parse().unwrap();
        from.run(move || {
            let mut stream = connect(to).unwrap();
            read_greeting(&mut stream).unwrap();
            stream
        })
    };
    let mut streams = vec![open(&client.netns, "10.96.1.1:80"), open(&lab.hosts[0].netns, "10.96.1.1:80")];
    streams.push(open(&lab.outside, &node));

    lab.hosts[0].restart().await;
    lab.hosts[0].configure_network().await;
    assert_eq!(probe(&client.netns, "10.96.1.1:80").server, "a", "the old table serves until the services are known");

    lab.serve(&[web]).await;
    for stream in &mut streams {
        stream.write_all(b"ping").unwrap();
        let mut buffer = [0; 4];
        tokio::task::block_in_place(|| stream.read_exact(&mut buffer)).unwrap();
        assert_eq!(&buffer, b"ping");
    }
    assert_eq!(probe(&client.netns, "10.96.1.1:80").server, "a");
}

#[tokio::test(flavor = "multi_thread")]
async fn restores_flushed_table() {
    let lab = Lab::new(1).await;
    let a = lab.pod(0, "a").await;
    let client = lab.pod(0, "client").await;
    tcp_server(&a.netns, "a", 8080);
    let web = service("web", "10.96.1.1", &[&a]);
    lab.serve(std::slice::from_ref(&web)).await;

    let other = lab.hosts[0].netns.path().to_owned();
    let config = raftsman_network::LinuxConfig { netns: Some(other), ..Default::default() };
    let other_process = raftsman_network::LinuxNetwork::new(config).await.unwrap();
    // Also removes the routes and the pods' interfaces.
    other_process.teardown().await.unwrap();
    assert!(try_probe(&client.netns, "10.96.1.1:80").is_err());

    lab.hosts[0].configure_network().await;
    for pod in [&a, &client] {
        assert_eq!(
            lab.hosts[0]
                .network
                .attach(&PodInterface { previous: vec![pod.ip.into()], ..pod.interface() })
                .await
                .unwrap(),
            [IpAddr::V4(pod.ip)]
        );
    }
    assert_eq!(probe(&client.netns, "10.96.1.1:80").server, "a");

    // This time only a Service update can notice that the table is gone.
    other_process.teardown().await.unwrap();
    let mut second = web.clone();
    second.name = "second".to_owned();
    second.cluster_ips = vec!["10.96.1.2".parse().unwrap()];
    lab.serve(&[web, second]).await;

    lab.hosts[0].configure_network().await;
    for pod in [&a, &client] {
        lab.hosts[0].network.attach(&PodInterface { previous: vec![pod.ip.into()], ..pod.interface() }).await.unwrap();
    }
    assert_eq!(probe(&client.netns, "10.96.1.1:80").server, "a");
    assert_eq!(probe(&client.netns, "10.96.1.2:80").server, "a");
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_restores_removed_state() {
    let lab = Lab::new(2).await;
    let a = lab.pod(0, "a").await;
    let b = lab.pod(1, "b").await;
    let client = lab.pod(0, "client").await;
    tcp_server(&a.netns, "a", 8080);
    tcp_server(&b.netns, "b", 8080);

    let web = service("web", "10.96.1.1", &[&a]);
    let mut other = service("other", "10.96.1.2", &[&a, &b, &client]);
    other.affinity = raftsman_network::interface::Affinity::ClientIp(60);
    other.external_local = true;
    other.ports[0].node_port = Some(30001);
    lab.serve(&[web.clone(), other.clone()]).await;

    // Leaves chains that are no longer used.
    other.ports[0].endpoints.pop();
    lab.serve(&[web, other]).await;

    let host = &lab.hosts[0];
    let assert_intact = async || {
        assert_eq!(probe(&client.netns, "10.96.1.1:80").server, "a");
        assert_eq!(probe(&client.netns, &format!("{}:8080", b.ip)).server, "b");
        assert_eq!(probe(&host.netns, &format!("{}:8080", a.ip)).server, "a");
    };

    // Strip the addresses' timestamps.
    let inventory = async || {
        let mut all = host.netns.inventory().await;
        all.iter_mut().for_each(|line| *line = line.split(", CacheInfo").next().unwrap_or_default().to_owned());
        all
    };
    let handles = || host.netns.run(|| run_tool("nft", &["-a", "list", "table", "ip", "raftsman"])).stdout;

    let before = inventory().await;
    let rules = handles();
    host.network.verify().await.unwrap();
    assert_eq!((inventory().await, handles() == rules), (before.clone(), true), "intact state is not touched");
    assert_intact().await;

    // Removes everything except the pods' interfaces, whose prefix differs.
    let netns = Some(host.netns.path().to_owned());
    let prefix = "zz".to_owned();
    let config = raftsman_network::LinuxConfig { netns, prefix, ..Default::default() };
    let other_process = raftsman_network::LinuxNetwork::new(config).await.unwrap();
    other_process.teardown().await.unwrap();
    assert!(try_probe(&client.netns, "10.96.1.1:80").is_err());

    host.network.verify().await.unwrap();
    assert_eq!(inventory().await, before);
    assert_intact().await;

    // Flush the rules but keep the table.
    let flushed = host.netns.run(|| run_tool("nft", &["flush", "table", "ip", "raftsman"]));
    assert!(flushed.status.success(), "{flushed:?}");
    assert!(try_probe(&client.netns, "10.96.1.1:80").is_err());
    host.network.verify().await.unwrap();
    assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn teardown_leaves_nothing() {
    let lab = Lab::new(2).await;
    let spare = lab.host(7).await;
    let before = spare.netns.inventory().await;

    spare.configure_network().await;
    spare.network.set_peers(PeerUpdate::All(lab.peers())).await.unwrap();
    let netns = lab.bare("pod");
    let pod = PodInterface { uid: "u".to_owned(), netns: netns.path().to_owned(), previous: Vec::new() };
    spare.network.attach(&pod).await.unwrap();
    spare.serve(&[service("web", "10.96.1.1", &[])]).await;
    assert!(spare.netns.inventory().await.len() >= before.len() + 6);

    spare.network.teardown().await.unwrap();
    assert_eq!(spare.netns.inventory().await, before);

    spare.network.teardown().await.unwrap();
    let listing = nft(&spare);
    assert_eq!(listing.trim(), "");
}

/// Returns `nft list ruleset`.
pub fn nft(host: &Host) -> String {
    host.netns.run(|| {
        let output = run_tool("nft", &["list", "ruleset"]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        assert_eq!(String::from_utf8_lossy(&output.stderr), "");
        String::from_utf8_lossy(&output.stdout).into_owned()
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_that_left_lose_their_routes() {
    let lab = Lab::new(3).await;
    let a = lab.pod(0, "a").await;
    let b = lab.pod(1, "b").await;
    let c = lab.pod(2, "c").await;
    tcp_server(&b.netns, "b", 8080);
    tcp_server(&c.netns, "c", 8080);
    let network = &lab.hosts[0].network;

    let mut peers = lab.peers();
    peers.remove(1);
    network.set_peers(PeerUpdate::All(peers)).await.unwrap();
    assert!(try_probe(&a.netns, &format!("{}:8080", b.ip)).is_err());
    assert_eq!(probe(&a.netns, &format!("{}:8080", c.ip)).server, "c");

    let mut bad = lab.peers();
    bad[2].ips = vec!["203.0.113.9".parse().unwrap()];
    bad[2].name = "far".to_owned();
    let error = network.set_peers(PeerUpdate::All(bad)).await.unwrap_err().to_string();
    assert!(error.contains("203.0.113.9"), "{error}");
    assert_eq!(probe(&a.netns, &format!("{}:8080", b.ip)).server, "b", "one bad peer does not stop the others");
}

#[tokio::test(flavor = "multi_thread")]
async fn preflight_passes_and_leaves_nothing() {
    let lab = Lab::new(0).await;
    let before = lab.outside.inventory().await;
    let network = lab.outside.run(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(raftsman_network::LinuxNetwork::preflight())
    });
    network.unwrap();
    assert_eq!(lab.outside.inventory().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_pods_are_attached_at_once() {
    let lab = std::sync::Arc::new(Lab::new(1).await);
    let start = std::time::Instant::now();
    let tasks: Vec<_> = (0..20)
        .map(|n| {
            let lab = std::sync::Arc::clone(&lab);
            tokio::spawn(async move { lab.pod(0, &format!("p{n}")).await })
        })
        .collect();

    let mut pods = Vec::new();
    for task in tasks {
        pods.push(task.await.unwrap());
    }
    println!("20 pods: {:?}", start.elapsed());

    let ips: std::collections::BTreeSet<_> = pods.iter().map(|pod| pod.ip).collect();
    assert_eq!(ips.len(), 20);

    for pod in &pods {
        tcp_server(&pod.netns, &pod.uid, 8080);
    }
    for (from, to) in pods.iter().zip(pods.iter().skip(1)) {
        assert_eq!(probe(&from.netns, &format!("{}:8080", to.ip)).server, to.uid);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_inside_its_namespace_needs_no_path() {
    let lab = Lab::new(0).await;
    let pod = lab.bare("pod");
    let interface = PodInterface { uid: "u".to_owned(), netns: pod.path().to_owned(), previous: Vec::new() };
    let spare = lab.host(1).await;
    let mut node = spare.node();
    node.families[0].node_ip = crate::lab::OUTSIDE.into();

    let before = lab.outside.inventory().await;
    let resolver = crate::lab::resolver(&lab.outside);
    let attached = lab.outside.run(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async move {
            let config = raftsman_network::LinuxConfig { resolver, ..Default::default() };
            let network = raftsman_network::LinuxNetwork::new(config).await.unwrap();
            network.configure(&node).await.unwrap();
            let ip = network.attach(&interface).await.unwrap();
            network.set_services(ServiceUpdate::All(Vec::new())).await.unwrap();
            let attached = network.attached().await.unwrap();
            network.teardown().await.unwrap();
            (ip, attached)
        })
    });

    assert_eq!(attached.1, [PodAddresses { uid: "u".to_owned(), ips: attached.0 }]);
    assert_eq!(lab.outside.inventory().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn half_closed_connections_are_tracked_for_at_least_an_hour() {
    const SETTING: &str = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait";

    let lab = Lab::new(1).await;
    let host = &lab.hosts[0];
    let timeout = || host.netns.run(|| std::fs::read_to_string(SETTING).unwrap());
    assert_eq!(timeout(), "3600\n");

    host.netns.run(|| std::fs::write(SETTING, "7200").unwrap());
    host.network.configure(&host.node()).await.unwrap();
    assert_eq!(timeout(), "7200\n");
}
