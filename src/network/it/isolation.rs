//! Network policies: who reaches whom.

use crate::lab::{Lab, Netns, Pod, program, service};
use crate::life::nft;
use crate::traffic::{PATIENCE, ask, connect, greeting, tcp_server, try_ask, udp_ask, udp_client, udp_server};
use futures::future::join_all;
use raftsman_network::border::policy::{Addresses, Allow, Isolation, Member, Peer, Policies, Ports};
use raftsman_network::border::{Network, PodInterface, Protocol};
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

fn ips(pod: &Pod) -> Vec<IpAddr> {
    [Some(pod.ip.into()), pod.ip6.map(IpAddr::from)].into_iter().flatten().collect()
}

fn set(name: &str, pods: &[&Pod], port: Option<u16>) -> (String, Option<Arc<Addresses>>) {
    let port = port.map(|port| (Protocol::Tcp, port));
    let members = pods.iter().flat_map(|pod| ips(pod)).map(|ip| Member { ip, port }).collect();
    (format!("{name}-0"), Some(Arc::new(Addresses { set: name.to_owned(), members })))
}

fn isolated(pod: &Pod, isolation: &Isolation) -> (String, Option<Arc<Isolation>>) {
    (pod.uid.clone(), Some(Arc::new(isolation.clone())))
}

fn from(peers: Vec<Peer>, ports: Ports) -> Allow {
    Allow { peers, ports }
}

fn pods(set: &str) -> Peer {
    Peer::Pods(set.to_owned())
}

fn block(cidr: &str, except: &[&str]) -> Peer {
    Peer::Block { cidr: cidr.parse().unwrap(), except: except.iter().map(|net| net.parse().unwrap()).collect() }
}

fn tcp(first: u16, last: u16) -> Ports {
    Ports::Any(vec![(Protocol::Tcp, first, last)])
}

/// What is asked of some pods, and what their sets hold.
struct Asked {
    sets: Vec<(String, Option<Arc<Addresses>>)>,
    pods: Vec<(String, Isolation)>,
}

impl Asked {
    fn all(&self) -> Policies {
        let pods = self.pods.iter().map(|(uid, isolation)| (uid.clone(), Some(Arc::new(isolation.clone()))));
        Policies { all: true, addresses: self.sets.clone(), pods: pods.collect() }
    }

    fn holds(&self, set: &str, member: Member) -> bool {
        let parts = self.sets.iter().filter_map(|(_, part)| part.as_ref()).filter(|part| part.set == set);
        parts.flat_map(|part| &part.members).any(|known| *known == member)
    }

    /// Whether the policies of a pod let a TCP connection pass.
    fn allow(&self, uid: &str, ingress: bool, other: IpAddr, to: SocketAddr) -> bool {
        let Some((_, isolation)) = self.pods.iter().find(|(known, _)| known == uid) else { return true };
        let allowed = if ingress { &isolation.ingress } else { &isolation.egress };
        let peer = |peer: &Peer| match peer {
            Peer::Pods(set) => self.holds(set, Member { ip: other, port: None }),
            Peer::Block { cidr, except } => cidr.contains(&other) && !except.iter().any(|hole| hole.contains(&other)),
        };
        let port = |ports: &Ports| match ports {
            Ports::All => true,
            Ports::Any(any) => any
                .iter()
                .any(|(protocol, first, last)| *protocol == Protocol::Tcp && (*first..=*last).contains(&to.port())),
            Ports::Endpoints(set) => self.holds(set, Member { ip: to.ip(), port: Some((Protocol::Tcp, to.port())) }),
        };
        let fits = |allow: &Allow| (allow.peers.is_empty() || allow.peers.iter().any(peer)) && port(&allow.ports);
        allowed.as_ref().is_none_or(|allowed| allowed.iter().any(fits))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_are_made_where_the_policies_of_both_sides_let_them() {
    let lab = Lab::dual(2).await;
    let all = [lab.pod(0, "a").await, lab.pod(0, "b").await, lab.pod(1, "c").await, lab.pod(1, "d").await];
    let [a, b, c, d] = &all;
    for pod in &all {
        [8080, 8081].into_iter().for_each(|port| tcp_server(&pod.netns, "it", port));
    }
    let asked = Asked {
        sets: vec![set("clients", &[c], None), set("web", &[a, d], Some(8081))],
        pods: vec![
            // From c at any port, from everybody at 8081.
            (
                a.uid.clone(),
                Isolation {
                    ingress: Some(vec![from(vec![pods("clients")], Ports::All), from(Vec::new(), tcp(8081, 8081))]),
                    egress: None,
                },
            ),
            // To a named port, and to one node's pods of one family but for the first few.
            (
                b.uid.clone(),
                Isolation {
                    ingress: None,
                    egress: Some(vec![
                        from(Vec::new(), Ports::Endpoints("web".to_owned())),
                        from(vec![block("10.244.2.0/24", &["10.244.2.0/31"])], tcp(1, 8080)),
                    ]),
                },
            ),
            // Nothing comes, everything goes, but to the outside.
            (
                c.uid.clone(),
                Isolation {
                    ingress: Some(Vec::new()),
                    egress: Some(vec![from(
                        vec![block("10.244.0.0/16", &[]), block("fd00:244::/32", &[])],
                        Ports::All,
                    )]),
                },
            ),
        ],
    };
    for host in &lab.hosts {
        host.network.set_policies(asked.all()).await.unwrap();
    }
    // Who, and by which addresses it is seen.
    let mut clients: Vec<(&str, Vec<IpAddr>, &Netns)> =
        all.iter().map(|pod| (pod.uid.as_str(), ips(pod), &pod.netns)).collect();
    for host in &lab.hosts {
        clients.push(("host", vec![host.ip.into(), host.ip6.unwrap().into()], &host.netns));
    }
    let mut tried = Vec::new();
    for (index, server) in all.iter().enumerate() {
        for (to, port) in ips(server).into_iter().flat_map(|to| [(to, 8080), (to, 8081)]) {
            for (who, addresses, netns) in &clients {
                let by = *addresses.iter().find(|ip| ip.is_ipv4() == to.is_ipv4()).unwrap();
                let at = SocketAddr::new(to, port);
                let own_node = by == IpAddr::from(lab.hosts[index / 2].ip)
                    || Some(by) == lab.hosts[index / 2].ip6.map(IpAddr::from);
                let expected = own_node
                    || *who == server.uid
                    || (asked.allow(who, false, to, at) && asked.allow(&server.uid, true, by, at));
                let made = netns.start(move || connect(at).and_then(|mut stream| greeting(&mut stream)).is_ok());
                tried.push(async move { (format!("{who} ({by}) to {at}"), expected, made.await.unwrap()) });
            }
        }
    }
    let wrong: Vec<_> = join_all(tried).await.into_iter().filter(|(_, expected, made)| expected != made).collect();
    assert!(wrong.is_empty(), "connection, expected, made: {wrong:#?}");
    // A node's own way to its pods' names and back stays.
    assert!(try_ask(&lab.hosts[1].netns, &format!("{}:8080", c.ip)).is_ok());
    if let Some(rules) = nft(&lab.hosts[0]) {
        assert!(rules.contains("10.244.2.2-10.244.2.255") && rules.contains("1-8080"), "{rules}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_for_new_connections_and_services_are_judged_by_their_pods() {
    let lab = Lab::new(1).await;
    let (web, client) = (lab.pod(0, "web").await, lab.pod(0, "client").await);
    tcp_server(&web.netns, "web", 8080);
    udp_server(&web.netns, "web", 53);
    lab.serve(&[service("web", "10.96.1.1", &[&web])]).await;
    let network = &lab.hosts[0].network;
    network.set_policies(Policies { all: true, ..Policies::default() }).await.unwrap();
    let mut old = client.netns.run(|| connect("10.96.1.1:80".parse().unwrap()).unwrap());
    greeting(&mut old).unwrap();
    let to = |ports| Isolation { ingress: Some(vec![from(vec![pods("s")], ports)]), egress: None };
    let news = Policies { pods: vec![isolated(&web, &to(tcp(8080, 8080)))], ..Policies::default() };
    network.set_policies(news).await.unwrap();
    assert!(try_ask(&client.netns, "10.96.1.1:80").is_err());
    old.write_all(b"still here").unwrap();
    let mut answer = [0; 10];
    old.read_exact(&mut answer).unwrap();
    assert_eq!(&answer, b"still here", "it was made before");
    // The client is one of those who may: one element more.
    network
        .set_policies(Policies { addresses: vec![set("s", &[&client], None)], ..Policies::default() })
        .await
        .unwrap();
    assert_eq!(ask(&client.netns, "10.96.1.1:80").server, "web", "the pod's port counts, not the Service's");
    let udp = udp_client(&client.netns, &format!("{}:53", web.ip));
    assert!(udp_ask(&udp).is_err());
    let news =
        Policies { pods: vec![isolated(&web, &to(Ports::Any(vec![(Protocol::Udp, 53, 53)])))], ..Policies::default() };
    network.set_policies(news).await.unwrap();
    assert_eq!(udp_ask(&udp).unwrap(), "web");
    assert!(try_ask(&client.netns, "10.96.1.1:80").is_err());
    // A pod reaches itself, also by its Service.
    assert_eq!(ask(&web.netns, "10.96.1.1:80").server, "web");
    network
        .set_policies(Policies { pods: vec![isolated(&web, &Isolation::default())], ..Policies::default() })
        .await
        .unwrap();
    assert_eq!(ask(&client.netns, "10.96.1.1:80").server, "web");
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_opens_before_a_pod_is_attached_nor_when_the_agent_begins_again() {
    let mut lab = Lab::new(1).await;
    let client = lab.pod(0, "client").await;
    let closed = Isolation { ingress: Some(Vec::new()), egress: None };
    let known = |uid: &str| (uid.to_owned(), Some(Arc::new(closed.clone())));
    let all = Policies { all: true, pods: vec![known("uid-of-web"), known("uid-of-old")], ..Policies::default() };
    lab.hosts[0].network.set_policies(all.clone()).await.unwrap();
    assert!(
        nft(&lab.hosts[0]).is_none_or(|rules| !rules.contains("raftsman-policies")),
        "nobody is there to be isolated"
    );
    let (web, old) = (lab.pod(0, "web").await, lab.pod(0, "old").await);
    tcp_server(&web.netns, "web", 8080);
    tcp_server(&old.netns, "old", 8080);
    let reaches = |pod: &Pod| try_ask(&client.netns, &format!("{}:8080", pod.ip)).is_ok();
    assert!(!reaches(&web) && !reaches(&old));
    lab.hosts[0].restart().await;
    lab.hosts[0].network_ready().await;
    assert!(!reaches(&web), "an earlier process's rules stay");
    // Of one pod nobody knows any more how it is isolated.
    let all = Policies { pods: vec![known("uid-of-web")], ..all };
    lab.hosts[0].network.set_policies(all).await.unwrap();
    assert!(!reaches(&web) && !reaches(&old));
    // Somebody takes our rules away.
    lab.hosts[0].netns.run(|| {
        for table in ["raftsman-policies-a", "raftsman-policies-b"] {
            program("nft", &["delete", "table", "ip", table]);
        }
    });
    lab.hosts[0].network.verify().await.unwrap();
    assert!(!reaches(&web));
    // The next pod with this address is another one.
    let network = &lab.hosts[0].network;
    network.detach(&web.uid).await.unwrap();
    network.detach(&old.uid).await.unwrap();
    network.teardown().await.unwrap();
    assert!(nft(&lab.hosts[0]).is_none_or(|rules| !rules.contains("raftsman-policies")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_does_not_inherit_the_flows_of_its_address() {
    let lab = Lab::new(1).await;
    let (old, peer) = (lab.pod(0, "old").await, lab.pod(0, "peer").await);
    let network = &lab.hosts[0].network;
    let closed = Isolation { ingress: Some(Vec::new()), egress: Some(Vec::new()) };
    let pods = vec![("uid-of-new".to_owned(), Some(Arc::new(closed)))];
    network.set_policies(Policies { all: true, pods, ..Policies::default() }).await.unwrap();
    let to_peer = SocketAddr::from((peer.ip, 53));
    let client_in = |netns: &Netns| {
        let socket = netns.run(|| UdpSocket::bind("0.0.0.0:4000").unwrap());
        socket.connect(to_peer).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket
    };
    udp_server(&old.netns, "old", 53);
    udp_server(&peer.netns, "peer", 53);
    let inbound = udp_client(&peer.netns, &format!("{}:53", old.ip));
    assert_eq!(udp_ask(&inbound).unwrap(), "old");
    assert_eq!(udp_ask(&client_in(&old.netns)).unwrap(), "peer");

    network.detach(&old.uid).await.unwrap();
    let (new, ip) = (lab.bare("new"), IpAddr::from(old.ip));
    let interface = PodInterface { uid: "uid-of-new".to_owned(), netns: new.path().to_owned(), previous: vec![ip] };
    assert_eq!(network.attach(&interface).await.unwrap(), [ip]);
    udp_server(&new, "new", 53);
    assert!(udp_ask(&inbound).is_err(), "ingress is denied");
    assert!(udp_ask(&client_in(&new)).is_err(), "egress is denied");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_policies_about_thousands_of_pods_load_and_change() {
    let lab = Lab::new(1).await;
    let (web, client) = (lab.pod(0, "web").await, lab.pod(0, "client").await);
    tcp_server(&web.netns, "web", 8080);
    // Parts of a hundred: set 0 has all pods of a cluster of 5,000, the others a hundred each.
    let part = |set: usize, first: u32, more: Option<&Pod>| {
        let others = (first..first + 100).map(|n| IpAddr::from((0x0af5_0000 + n).to_be_bytes()));
        let members = others.chain(more.into_iter().flat_map(ips)).map(|ip| Member { ip, port: None }).collect();
        (format!("s{set}-{first}"), Some(Arc::new(Addresses { set: format!("s{set}"), members })))
    };
    let mut addresses: Vec<_> = (0..50).map(|n| part(0, n * 100, None)).collect();
    addresses.extend((1..50).map(|set| part(set, 0, None)));
    let allowed = (0..1000_u16).map(|n| from(vec![pods(&format!("s{}", n % 50))], tcp(8000 + n, 8000 + n)));
    let isolation = Isolation { ingress: Some(allowed.collect()), egress: None };
    let network = &lab.hosts[0].network;
    let begun = Instant::now();
    let all = Policies { all: true, addresses, pods: vec![isolated(&web, &isolation)] };
    network.set_policies(all).await.unwrap();
    println!("1,000 policies of one pod, 10,000 addresses: {:?}", begun.elapsed());
    let reaches = || try_ask(&client.netns, &format!("{}:8080", web.ip)).is_ok();
    assert!(!reaches());
    // Port 8080 is open to set 30.
    let mut least = Duration::MAX;
    for round in 0..20 {
        let more = (round % 2 == 1).then_some(&client);
        let news = Policies { addresses: vec![part(30, 0, more)], ..Policies::default() };
        let begun = Instant::now();
        network.set_policies(news).await.unwrap();
        least = least.min(begun.elapsed());
    }
    println!("one address more or less: {least:?}");
    assert!(reaches());
    assert!(least < Duration::from_millis(20), "{least:?}: it costs more than what has changed");
}
