//! Service updates under load and at scale.

use crate::lab::{Lab, endpoint, run_tool, service, service_update};
use crate::lifecycle::nft;
use crate::traffic::{connect, probe, read_greeting, tcp_server};
use raftsman_network::interface::{Affinity, Network, Protocol, ServicePort, ServiceUpdate};
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

#[tokio::test(flavor = "multi_thread")]
async fn endpoints_come_and_go_without_a_failed_connection() {
    let lab = Lab::new(1).await;
    let mut pods = Vec::new();
    for name in ["a", "b", "c", "d"] {
        let pod = lab.pod(0, name).await;
        tcp_server(&pod.netns, name, 8080);
        pods.push(pod);
    }
    let client = lab.pod(0, "client").await;

    let with_endpoints = |mask: usize| {
        let chosen: Vec<_> = pods.iter().enumerate().filter(|(i, _)| mask & (1 << i) != 0).map(|(_, p)| p).collect();
        service("web", "10.96.1.1", &chosen)
    };
    let host = &lab.hosts[0];
    host.network.set_services(ServiceUpdate::All(vec![Arc::new(with_endpoints(15))])).await.unwrap();

    let stop = Arc::new(AtomicBool::new(false));
    let connections = Arc::new(AtomicUsize::new(0));
    let clients: Vec<_> = (0..3)
        .map(|_| {
            let stop = Arc::clone(&stop);
            let connections = Arc::clone(&connections);
            client.netns.spawn(move || {
                let to: SocketAddr = "10.96.1.1:80".parse().unwrap();
                let mut failed = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    // A lost SYN is retransmitted after a second, which also counts as a failure.
                    let start = Instant::now();
                    match connect(to).and_then(|mut stream| read_greeting(&mut stream)) {
                        Ok(_) if start.elapsed() < Duration::from_millis(900) => {}
                        Ok(_) => failed.push("late".to_owned()),
                        Err(error) => failed.push(error.to_string()),
                    }
                    connections.fetch_add(1, Ordering::Relaxed);
                }
                failed
            })
        })
        .collect();

    let mut round = 0usize;
    while connections.load(Ordering::Relaxed) < 8000 {
        // Never empty, and every size from 1 to 4.
        let mask = (round * 7 + round / 15) % 15 + 1;
        host.network.set_services(service_update(with_endpoints(mask))).await.unwrap();
        round += 1;
    }

    stop.store(true, Ordering::Relaxed);
    for client in clients {
        assert_eq!(client.await.unwrap(), Vec::<String>::new(), "after {round} changes");
    }
    println!("{round} changes, {} connections", connections.load(Ordering::Relaxed));
}

#[tokio::test(flavor = "multi_thread")]
async fn pending_connection_moves_off_removed_endpoint() {
    let lab = Lab::new(1).await;
    let lost = lab.pod(0, "lost").await;
    let healthy = lab.pod(0, "well").await;
    let client = lab.pod(0, "client").await;
    tcp_server(&healthy.netns, "well", 8080);

    // The pod receives packets, but its replies are dropped.
    lost.netns.run(|| {
        let blackhole = ["route", "replace", "blackhole", "default"];
        assert!(std::process::Command::new("ip").args(blackhole).status().unwrap().success());
    });

    let host = &lab.hosts[0];
    host.serve(&[service("web", "10.96.1.1", &[&lost])]).await;
    let connecting = client.netns.spawn(|| {
        let to = "10.96.1.1:80".parse().unwrap();
        read_greeting(&mut std::net::TcpStream::connect_timeout(&to, Duration::from_secs(30)).unwrap()).unwrap()
    });
    // `02` is SYN_SENT.
    while !client.netns.run(|| std::fs::read_to_string("/proc/thread-self/net/tcp").unwrap().contains(":0050 02 ")) {
        assert!(!connecting.is_finished());
    }

    host.network.set_services(service_update(service("web", "10.96.1.1", &[&healthy]))).await.unwrap();
    assert_eq!(connecting.await.unwrap().server, "well");
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_that_a_removed_endpoint_accepts_late_keep_working() {
    const CONNECTIONS: u32 = 300;

    let lab = Lab::new(1).await;
    let slow = lab.pod(0, "slow").await;
    let healthy = lab.pod(0, "well").await;
    tcp_server(&slow.netns, "slow", 8080);
    tcp_server(&healthy.netns, "well", 8080);

    // Conntrack is dumped once for each port, which leaves more time for a handshake between dump and deletion.
    let web = |pod| {
        let mut web = service("web", "10.96.1.1", &[pod]);
        let first = web.ports.remove(0);
        let port =
            |n: u16| ServicePort { name: format!("p{n}"), port: 80 + n, node_port: Some(30080 + n), ..first.clone() };
        web.ports = (0..16).map(port).collect();
        web
    };
    let host = &lab.hosts[0];
    host.serve(&[web(&slow)]).await;

    // The pod drops each connection's first SYN, as with a full listen queue.
    let in_slow_pod = |command: &'static str| {
        slow.netns.run(move || assert!(run_tool("nft", &[command]).status.success(), "{command}"));
    };
    in_slow_pod("add table busy; add chain busy input { type filter hook input priority 0; policy drop; }");

    // The retransmissions follow a second later, and so are spread over the time of the cleanup.
    let to = SocketAddr::from((host.ip, 30080));
    let mut pace = tokio::time::interval(Duration::from_millis(800) / CONNECTIONS);
    let mut connecting = Vec::new();
    for _ in 0..CONNECTIONS {
        pace.tick().await;
        connecting.push(lab.outside.spawn(move || TcpStream::connect_timeout(&to, Duration::from_secs(30)).unwrap()));
    }

    in_slow_pod("delete table busy");
    host.network.set_services(service_update(web(&healthy))).await.unwrap();

    let streams = futures::future::try_join_all(connecting).await.unwrap();
    let echo = |mut stream: TcpStream| {
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        stream.write_all(b"still here\n")?;
        read_greeting(&mut stream)?;
        read_greeting(&mut stream)
    };
    let errors: Vec<_> = streams.into_iter().filter_map(|stream| echo(stream).err()).collect();

    assert!(errors.is_empty(), "{} connections broke, such as with: {}", errors.len(), errors[0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_services_load_and_change() {
    let lab = Lab::new(1).await;
    let a = lab.pod(0, "a").await;
    let client = lab.pod(0, "client").await;
    tcp_server(&a.netns, "a", 8080);

    let services: Vec<_> = (0..1000u16)
        .map(|i| {
            let mut entry = service(&format!("s{i}"), &format!("10.96.{}.{}", 10 + i / 250, 1 + i % 250), &[&a]);
            entry.ports[0].node_port = (i < 500).then_some(30000 + i);
            entry.ports[0].endpoints.extend((0..i % 3).map(|n| endpoint(Ipv4Addr::new(10, 244, 1, 200), 9000 + n)));
            Arc::new(entry)
        })
        .collect();

    let start = std::time::Instant::now();
    lab.hosts[0].network.set_services(ServiceUpdate::All(services.clone())).await.unwrap();
    println!("1,000 services: {:?}", start.elapsed());
    assert_eq!(probe(&client.netns, "10.96.10.1:80").server, "a");
    assert_eq!(probe(&lab.outside, &format!("{}:30000", lab.hosts[0].ip)).server, "a");

    let mut changed = (*services[0]).clone();
    changed.cluster_ips = vec!["10.96.99.99".parse().unwrap()];
    let start = std::time::Instant::now();
    lab.hosts[0].network.set_services(service_update(changed)).await.unwrap();
    println!("one change: {:?}", start.elapsed());
    assert_eq!(probe(&client.netns, "10.96.99.99:80").server, "a");
    assert_eq!(probe(&client.netns, "10.96.13.1:80").server, "a");

    let start = std::time::Instant::now();
    lab.hosts[0].network.set_services(ServiceUpdate::All(Vec::new())).await.unwrap();
    println!("all gone: {:?}", start.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn nft_lists_the_table() {
    let lab = Lab::new(1).await;
    let a = lab.pod(0, "a").await;
    let b = lab.pod(0, "b").await;
    tcp_server(&a.netns, "a", 8080);

    let mut sticky = service("sticky", "10.96.1.1", &[&a, &b]);
    sticky.affinity = Affinity::ClientIp(10_800);
    sticky.ports[0].node_port = Some(30001);
    sticky.ports[0].endpoints.truncate(1);

    let mut outer = service("outer", "10.96.1.2", &[&a, &b]);
    outer.external_local = true;
    outer.external_ips = vec!["10.99.0.1".parse().unwrap()];

    let mut udp = service("udp", "10.96.1.3", &[]);
    udp.ports[0].protocol = Protocol::Udp;

    lab.serve(&[sticky, outer, udp]).await;
    assert_eq!(probe(&b.netns, "10.96.1.1:80").server, "a");
    assert_eq!(probe(&lab.outside, &format!("{}:30001", lab.hosts[0].ip)).server, "a");

    let listing = nft(&lab.hosts[0]);
    for part in ["10.96.1.1 . tcp . 80 : goto lb-aff10800-1", "10.96.1.3 . udp . 80", "random mod 2"] {
        assert!(listing.contains(part), "no {part:?} in\n{listing}");
    }
    assert!(!listing.contains("invalid type"), "{listing}");
}

#[tokio::test(flavor = "multi_thread")]
async fn resizing_a_service_leaks_no_chains() {
    let lab = Lab::new(1).await;
    let a = lab.pod(0, "a").await;
    let client = lab.pod(0, "client").await;
    tcp_server(&a.netns, "a", 8080);
    let host = &lab.hosts[0];
    lab.serve(&[service("web", "10.96.1.1", &[&a])]).await;

    for size in (1..300u16).chain([0]) {
        let mut web = service("web", "10.96.1.1", &[&a]);
        web.affinity = Affinity::ClientIp(u32::from(size % 7));
        web.ports[0].endpoints.extend((0..size).map(|n| endpoint(Ipv4Addr::new(10, 244, 1, 250), 9000 + n)));
        host.network.set_services(service_update(web)).await.unwrap();
    }

    assert_eq!(probe(&client.netns, "10.96.1.1:80").server, "a");
    let listing = nft(host);
    assert!(listing.matches("chain lb").count() < 150, "{}", listing.matches("chain lb").count());

    host.network.verify().await.unwrap();
    assert_eq!(probe(&client.netns, "10.96.1.1:80").server, "a");
}
