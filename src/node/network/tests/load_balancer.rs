//! Load balancer IPs: failover between hosts, and exposure of nothing but their Service.

use crate::lab::{Host, Lab, Pod, endpoint, service};
use crate::traffic::{connect, probe, read_greeting, tcp_server, try_probe};
use futures::StreamExt as _;
use raftsman_network::LoadBalancerVips;
use raftsman_network::interface::{ConnectionEvent, Network, ServiceEntry, SharedAddresses, TcpConnection};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

/// Longer than any of these tests.
const LIFETIME: Duration = Duration::from_secs(600);

fn ips() -> [IpAddr; 2] {
    ["10.89.0.200", "fd00:89::200"].map(|ip| ip.parse().unwrap())
}

fn load_balancer_service(pod: &Pod) -> ServiceEntry {
    let mut web = service("web", "10.96.1.1", &[pod]);
    web.cluster_ips.push("fd00:96::11".parse().unwrap());
    web.ports[0].endpoints.push(endpoint(pod.ip6.unwrap(), 8080));
    web.balanced_ips = ips().to_vec();
    web
}

/// Runs `work` with the host's `LoadBalancerVips`, as its agent would.
fn with_addresses<T: Send + 'static>(host: &Host, work: impl AsyncFnOnce(LoadBalancerVips) -> T + Send + 'static) -> T {
    let own = vec![IpAddr::V4(host.ip), IpAddr::V6(host.ip6.unwrap())];
    host.netns.run(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async { work(LoadBalancerVips::new(own).await.unwrap()).await })
    })
}

fn hold_and_announce(host: &Host) {
    with_addresses(host, async |addresses: LoadBalancerVips| {
        for ip in ips() {
            addresses.hold(ip, LIFETIME).await.unwrap();
            addresses.announce(ip).await.unwrap();
        }
    });
}

fn find_conflicts(host: &Host) -> Vec<IpAddr> {
    with_addresses(host, async |addresses: LoadBalancerVips| addresses.find_conflicts(&ips()).await.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn last_announcer_receives_traffic() {
    let lab = Lab::dual(2).await;
    let pod = lab.pod(0, "a").await;
    tcp_server(&pod.netns, "a", 8080);
    lab.serve(&[load_balancer_service(&pod)]).await;

    let host_ips = |host: &Host| [host.ip.to_string(), host.ip6.unwrap().to_string()];
    let client_ips = || ["10.89.0.200:80", "[fd00:89::200]:80"].map(|to| probe(&lab.outside, to).client);
    assert_eq!(find_conflicts(&lab.hosts[1]), [] as [IpAddr; 0]);

    hold_and_announce(&lab.hosts[0]);
    assert_eq!(client_ips(), host_ips(&lab.hosts[0]));
    assert_eq!(find_conflicts(&lab.hosts[1]), ips());
    assert_eq!(find_conflicts(&lab.hosts[0]), [] as [IpAddr; 0], "a host does not conflict with itself");

    // The first host's agent is dead, but its kernel still has the addresses.
    hold_and_announce(&lab.hosts[1]);
    assert_eq!(client_ips(), host_ips(&lab.hosts[1]));
    assert_eq!(find_conflicts(&lab.hosts[0]), ips());

    with_addresses(&lab.hosts[1], async |addresses: LoadBalancerVips| {
        for ip in ips() {
            addresses.release(ip).await.unwrap();
        }
    });
    assert_eq!(find_conflicts(&lab.hosts[0]), [] as [IpAddr; 0]);
}

/// Opens one idle connection per IP family, after reading the greeting.
fn idle_clients() -> [TcpStream; 2] {
    ips().map(|ip| {
        let mut stream = connect(SocketAddr::new(ip, 80)).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        read_greeting(&mut stream).unwrap();
        stream
    })
}

fn connections_of(streams: &[TcpStream; 2]) -> Vec<TcpConnection> {
    let connections_of = |connection: &TcpStream| TcpConnection {
        client: connection.local_addr().unwrap(),
        server: connection.peer_addr().unwrap(),
    };
    streams.iter().map(connections_of).collect()
}

fn assert_reset(streams: [TcpStream; 2]) {
    for mut stream in streams {
        assert_eq!(stream.read(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset), "{stream:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tickle_from_any_host_resets_only_clients_of_previous_announcer() {
    let lab = Lab::dual(3).await;
    let pod = lab.pod(0, "a").await;
    tcp_server(&pod.netns, "a", 8080);
    lab.serve(&[load_balancer_service(&pod)]).await;

    hold_and_announce(&lab.hosts[0]);
    let [by_successor, by_third] = [(); 2].map(|()| lab.outside.run(idle_clients));
    hold_and_announce(&lab.hosts[1]);
    let live = lab.outside.run(idle_clients);

    for (host, lost) in [(1, by_successor), (2, by_third)] {
        let all = [connections_of(&lost), connections_of(&live)].concat();
        with_addresses(&lab.hosts[host], async |addresses: LoadBalancerVips| addresses.tickle(all).await.unwrap());
        assert_reset(lost);
    }

    for mut stream in live {
        stream.write_all(b"still there\n").unwrap();
        assert_eq!(read_greeting(&mut stream).unwrap().server, "still");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn announcer_tracks_connections_and_flushes_those_of_lost_pods() {
    let lab = Lab::dual(2).await;
    let pod = lab.pod(1, "a").await;
    tcp_server(&pod.netns, "a", 8080);
    lab.serve(&[load_balancer_service(&pod)]).await;
    hold_and_announce(&lab.hosts[0]);

    let early = lab.outside.run(idle_clients);
    let mut known = connections_of(&early);
    let outside = std::fs::File::open(lab.outside.path()).unwrap();

    with_addresses(&lab.hosts[0], async move |addresses: LoadBalancerVips| {
        let mut changes = addresses.connections(&ips()).await.unwrap().flat_map(futures::stream::iter);
        let mut expect = async |expected: &[TcpConnection], to_event: fn(TcpConnection) -> ConnectionEvent| {
            let events = changes.by_ref().take(expected.len()).collect::<Vec<_>>();
            let events = tokio::time::timeout(Duration::from_secs(30), events).await.unwrap();
            assert!(
                expected.iter().all(|connection| events.contains(&to_event(*connection))),
                "{events:?}, not {expected:?}"
            );
        };
        expect(&known, ConnectionEvent::Established).await;

        let from_outside = move || {
            nix::sched::setns(outside, nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
            idle_clients()
        };
        let later = std::thread::spawn(from_outside).join().unwrap();
        let closed = connections_of(&later);
        expect(&closed, ConnectionEvent::Established).await;
        drop(later);
        expect(&closed, ConnectionEvent::Closed).await;

        let others = ["10.244.9.0/24", "fd00:244:9::/64"].map(|range| range.parse().unwrap());
        assert_eq!(addresses.flush_connections(&ips(), &others).await.unwrap(), []);
        let pods = ["10.244.2.0/24", "fd00:244:2::/64"].map(|range| range.parse().unwrap());
        let mut lost = addresses.flush_connections(&ips(), &pods).await.unwrap();
        lost.sort_unstable();
        known.sort_unstable();
        assert_eq!(lost, known);
        addresses.tickle(lost).await.unwrap();
    });

    assert_reset(early);
}

#[tokio::test(flavor = "multi_thread")]
async fn exposes_only_service_ports_to_allowed_sources() {
    let lab = Lab::dual(1).await;
    let pod = lab.pod(0, "a").await;
    let host = &lab.hosts[0];
    tcp_server(&pod.netns, "a", 8080);
    tcp_server(&host.netns, "host", 9000);
    let mut web = load_balancer_service(&pod);
    host.serve(&[web.clone()]).await;
    hold_and_announce(host);

    assert_eq!(probe(&lab.outside, &format!("{}:9000", host.ip)).server, "host");
    for to in ["10.89.0.200:9000", "[fd00:89::200]:9000"] {
        let error = try_probe(&lab.outside, to).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused, "{to}: {error}");
    }

    for (sources, allowed) in [("10.89.0.0/24", true), ("198.51.100.0/24", false), ("10.89.0.1/32", true)] {
        web.sources = vec![sources.parse().unwrap(), "192.0.2.0/24".parse().unwrap()];
        host.network.set_services(crate::lab::service_update(crate::lab::with_local_endpoints(&web, 1))).await.unwrap();
        assert_eq!(try_probe(&lab.outside, "10.89.0.200:80").is_ok(), allowed, "{sources}");
        assert_eq!(probe(&lab.outside, "[fd00:89::200]:80").server, "a", "no source range is set for IPv6");
        assert_eq!(probe(&host.netns, "10.96.1.1:80").server, "a");
        host.network.verify().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn additional_service_cidr_is_reachable_and_rejects_unknown_ports() {
    let lab = Lab::new(2).await;
    let pods = [lab.pod(0, "a").await, lab.pod(1, "b").await];
    tcp_server(&pods[0].netns, "a", 8080);
    let mut web = service("web", "10.97.1.1", &[&pods[0]]);
    web.grown = true;
    lab.serve(&[web]).await;
    for from in [&pods[0].netns, &pods[1].netns, &lab.hosts[0].netns, &lab.hosts[1].netns] {
        assert_eq!(probe(from, "10.97.1.1:80").server, "a");
        assert_eq!(try_probe(from, "10.97.1.1:81").unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
    }
}
