//! Addresses of load balancers: carried by one host, then by another, and for nothing but their Service.

use crate::lab::{Host, Lab, Pod, endpoint, service};
use crate::traffic::{ask, connect, greeting, tcp_server, try_ask};
use futures::StreamExt as _;
use raftsman_network::LinkAddresses;
use raftsman_network::border::{Network, ServiceEntry, SharedAddresses, TcpConnection, Tracked};
use raftsman_runtime::{ask_link, send_frame};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

/// Longer than any of these tests.
const LIFETIME: Duration = Duration::from_secs(600);

fn ips() -> [IpAddr; 2] {
    ["10.89.0.200", "fd00:89::200"].map(|ip| ip.parse().unwrap())
}

fn balanced(pod: &Pod) -> ServiceEntry {
    let mut web = service("web", "10.96.1.1", &[pod]);
    web.cluster_ips.push("fd00:96::11".parse().unwrap());
    web.ports[0].endpoints.push(endpoint(pod.ip6.unwrap(), 8080));
    web.balanced_ips = ips().to_vec();
    web
}

/// What an agent on a host does with addresses.
fn on<T: Send + 'static>(host: &Host, work: impl AsyncFnOnce(LinkAddresses) -> T + Send + 'static) -> T {
    let own = vec![IpAddr::V4(host.ip), IpAddr::V6(host.ip6.unwrap())];
    host.netns.run(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async { work(LinkAddresses::new(own, send_frame, ask_link).await.unwrap()).await })
    })
}

fn take(host: &Host) {
    on(host, async |addresses: LinkAddresses| {
        for ip in ips() {
            addresses.hold(ip, LIFETIME).await.unwrap();
            addresses.announce(ip).await.unwrap();
        }
    });
}

fn elsewhere(host: &Host) -> Vec<IpAddr> {
    on(host, async |addresses: LinkAddresses| addresses.elsewhere(&ips()).await.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_is_where_it_was_announced_last() {
    let lab = Lab::dual(2).await;
    let pod = lab.pod(0, "a").await;
    tcp_server(&pod.netns, "a", 8080);
    lab.serve(&[balanced(&pod)]).await;
    let by = |host: &Host| [host.ip.to_string(), host.ip6.unwrap().to_string()];
    let seen = || ["10.89.0.200:80", "[fd00:89::200]:80"].map(|to| ask(&lab.outside, to).client);
    assert_eq!(elsewhere(&lab.hosts[1]), [] as [IpAddr; 0]);
    take(&lab.hosts[0]);
    assert_eq!(seen(), by(&lab.hosts[0]));
    assert_eq!(elsewhere(&lab.hosts[1]), ips());
    assert_eq!(elsewhere(&lab.hosts[0]), [] as [IpAddr; 0], "one does not hear oneself");
    // The agent of the first is dead, and its kernel still has them.
    take(&lab.hosts[1]);
    assert_eq!(seen(), by(&lab.hosts[1]));
    assert_eq!(elsewhere(&lab.hosts[0]), ips());
    on(&lab.hosts[1], async |addresses: LinkAddresses| {
        for ip in ips() {
            addresses.release(ip).await.unwrap();
        }
    });
    assert_eq!(elsewhere(&lab.hosts[0]), [] as [IpAddr; 0]);
}

/// A client of each family that was greeted, and has nothing to send.
fn waiting() -> [TcpStream; 2] {
    ips().map(|ip| {
        let mut stream = connect(SocketAddr::new(ip, 80)).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        greeting(&mut stream).unwrap();
        stream
    })
}

fn ends(streams: &[TcpStream; 2]) -> Vec<TcpConnection> {
    let ends = |one: &TcpStream| TcpConnection { client: one.local_addr().unwrap(), server: one.peer_addr().unwrap() };
    streams.iter().map(ends).collect()
}

fn assert_reset(streams: [TcpStream; 2]) {
    for mut stream in streams {
        assert_eq!(stream.read(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset), "{stream:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_a_former_carrier_are_reset_by_whoever_tickles_them_and_no_others() {
    let lab = Lab::dual(3).await;
    let pod = lab.pod(0, "a").await;
    tcp_server(&pod.netns, "a", 8080);
    lab.serve(&[balanced(&pod)]).await;
    take(&lab.hosts[0]);
    let [by_successor, by_third] = [(); 2].map(|()| lab.outside.run(waiting));
    take(&lab.hosts[1]);
    let living = lab.outside.run(waiting);
    for (host, lost) in [(1, by_successor), (2, by_third)] {
        let all = [ends(&lost), ends(&living)].concat();
        on(&lab.hosts[host], async |addresses: LinkAddresses| addresses.tickle(all).await.unwrap());
        assert_reset(lost);
    }
    for mut stream in living {
        stream.write_all(b"still there\n").unwrap();
        assert_eq!(greeting(&mut stream).unwrap().server, "still");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_carrier_knows_its_clients_and_forgets_those_of_pods_that_are_lost() {
    let lab = Lab::dual(2).await;
    let pod = lab.pod(1, "a").await;
    tcp_server(&pod.netns, "a", 8080);
    lab.serve(&[balanced(&pod)]).await;
    take(&lab.hosts[0]);
    let early = lab.outside.run(waiting);
    let mut known = ends(&early);
    let outside = std::fs::File::open(lab.outside.path()).unwrap();
    on(&lab.hosts[0], async move |addresses: LinkAddresses| {
        let mut changes = addresses.connections(&ips()).await.unwrap().flat_map(futures::stream::iter);
        let mut expect = async |wanted: &[TcpConnection], what: fn(TcpConnection) -> Tracked| {
            let told = changes.by_ref().take(wanted.len()).collect::<Vec<_>>();
            let told = tokio::time::timeout(Duration::from_secs(30), told).await.unwrap();
            assert!(wanted.iter().all(|one| told.contains(&what(*one))), "{told:?}, not {wanted:?}");
        };
        expect(&known, Tracked::Established).await;
        let from_outside = move || {
            nix::sched::setns(outside, nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
            waiting()
        };
        let later = std::thread::spawn(from_outside).join().unwrap();
        let closed = ends(&later);
        expect(&closed, Tracked::Established).await;
        drop(later);
        expect(&closed, Tracked::Ended).await;

        let others = ["10.244.9.0/24", "fd00:244:9::/64"].map(|range| range.parse().unwrap());
        assert_eq!(addresses.forget(&ips(), &others).await.unwrap(), []);
        let pods = ["10.244.2.0/24", "fd00:244:2::/64"].map(|range| range.parse().unwrap());
        let mut lost = addresses.forget(&ips(), &pods).await.unwrap();
        lost.sort_unstable();
        known.sort_unstable();
        assert_eq!(lost, known);
        addresses.tickle(lost).await.unwrap();
    });
    assert_reset(early);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_service_and_its_clients_are_at_the_address() {
    let lab = Lab::dual(1).await;
    let (pod, host) = (lab.pod(0, "a").await, &lab.hosts[0]);
    tcp_server(&pod.netns, "a", 8080);
    tcp_server(&host.netns, "host", 9000);
    let mut web = balanced(&pod);
    host.serve(&[web.clone()]).await;
    take(host);
    assert_eq!(ask(&lab.outside, &format!("{}:9000", host.ip)).server, "host");
    for to in ["10.89.0.200:9000", "[fd00:89::200]:9000"] {
        let error = try_ask(&lab.outside, to).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused, "{to}: {error}");
    }
    for (sources, let_in) in [("10.89.0.0/24", true), ("198.51.100.0/24", false), ("10.89.0.1/32", true)] {
        web.sources = vec![sources.parse().unwrap(), "192.0.2.0/24".parse().unwrap()];
        host.network.set_services(crate::lab::change(crate::lab::local(&web, 1))).await.unwrap();
        assert_eq!(try_ask(&lab.outside, "10.89.0.200:80").is_ok(), let_in, "{sources}");
        assert_eq!(ask(&lab.outside, "[fd00:89::200]:80").server, "a", "of that family none are named");
        assert_eq!(ask(&host.netns, "10.96.1.1:80").server, "a");
        host.network.verify().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_of_a_later_range_is_reached_and_refuses_as_others_do() {
    let lab = Lab::new(2).await;
    let pods = [lab.pod(0, "a").await, lab.pod(1, "b").await];
    tcp_server(&pods[0].netns, "a", 8080);
    let mut web = service("web", "10.97.1.1", &[&pods[0]]);
    web.grown = true;
    lab.serve(&[web]).await;
    for from in [&pods[0].netns, &pods[1].netns, &lab.hosts[0].netns, &lab.hosts[1].netns] {
        assert_eq!(ask(from, "10.97.1.1:80").server, "a");
        assert_eq!(try_ask(from, "10.97.1.1:81").unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
    }
}
