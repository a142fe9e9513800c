//! The DNS resolver, queried over UDP and TCP from pods and hosts.

use crate::lab::{Lab, Netns, OUTSIDE, external_dns_config, service, service_update};
use crate::traffic::IO_TIMEOUT;
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use raftsman_network::interface::Network;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

pub fn encode_query(name: &str, kind: RecordType) -> Vec<u8> {
    let mut message = Message::new(77, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    message.to_vec().unwrap()
}

pub fn try_query_udp(from: &Netns, name: &str, kind: RecordType) -> std::io::Result<Message> {
    let packet = encode_query(name, kind);
    from.run(move || {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        // A stub resolver's default timeout.
        socket.set_read_timeout(Some(Duration::from_secs(5)))?;
        socket.connect("10.96.0.10:53")?;
        socket.send(&packet)?;
        let mut buffer = [0; 4096];
        let length = socket.recv(&mut buffer)?;
        Ok(Message::from_vec(&buffer[..length]).unwrap())
    })
}

pub fn query_udp(from: &Netns, name: &str, kind: RecordType) -> Message {
    try_query_udp(from, name, kind).unwrap_or_else(|error| panic!("{name}: {error}"))
}

pub fn query_tcp(from: &Netns, name: &str, kind: RecordType) -> Message {
    let packet = encode_query(name, kind);
    from.run(move || {
        let mut stream = TcpStream::connect("10.96.0.10:53").unwrap();
        stream.set_read_timeout(Some(IO_TIMEOUT)).unwrap();
        stream.write_all(&(packet.len() as u16).to_be_bytes()).unwrap();
        stream.write_all(&packet).unwrap();

        let mut length = [0; 2];
        stream.read_exact(&mut length).unwrap();
        let mut buffer = vec![0; usize::from(u16::from_be_bytes(length))];
        stream.read_exact(&mut buffer).unwrap();
        Message::from_vec(&buffer).unwrap()
    })
}

pub fn addresses(message: &Message) -> Vec<String> {
    let mut ips: Vec<String> = message
        .answers
        .iter()
        .filter_map(|record| if let RData::A(a) = &record.data { Some(a.0.to_string()) } else { None })
        .collect();
    ips.sort();
    ips
}

pub fn addresses6(message: &Message) -> Vec<String> {
    let aaaa = |data: &RData| if let RData::AAAA(aaaa) = data { Some(aaaa.0.to_string()) } else { None };
    message.answers.iter().filter_map(|record| aaaa(&record.data)).collect()
}

/// Spawns an upstream name server that returns one address for every name. Returns its query counter.
pub fn spawn_upstream(netns: &Netns) -> Arc<AtomicUsize> {
    let query_count = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&query_count);
    let socket = netns.run(|| UdpSocket::bind((OUTSIDE, 53)).unwrap());

    std::thread::spawn(move || {
        let mut buffer = [0; 1500];
        while let Ok((length, client)) = socket.recv_from(&mut buffer) {
            let Ok(request) = Message::from_vec(&buffer[..length]) else {
                continue;
            };

            let mut response = Message::new(request.metadata.id, MessageType::Response, OpCode::Query);
            response.add_queries(request.queries.clone());
            let name = request.queries[0].name().clone();
            let data = RData::A(hickory_proto::rr::rdata::A(Ipv4Addr::new(198, 51, 100, 7)));
            response.add_answer(hickory_proto::rr::Record::from_rdata(name, 60, data));

            count.fetch_add(1, Ordering::Relaxed);
            let _ = socket.send_to(&response.to_vec().unwrap(), client);
        }
    });

    query_count
}

#[tokio::test(flavor = "multi_thread")]
async fn resolves_names_for_pods_and_hosts() {
    let lab = Lab::new(2).await;
    spawn_upstream(&lab.outside);
    let a = lab.pod(0, "a").await;
    let b = lab.pod(1, "b").await;

    let mut headless = service("db", "10.96.1.1", &[&a, &b]);
    headless.cluster_ips.clear();
    headless.ports[0].endpoints[0].hostname = Some("db-0".to_owned());
    let mut alias = service("out", "10.96.1.9", &[]);
    alias.cluster_ips.clear();
    alias.external_name = Some("www.example.org".to_owned());
    lab.serve(&[service("web", "10.96.1.2", &[&a]), headless, alias]).await;

    let host = &lab.hosts[1];
    for from in [&a.netns, &b.netns, &lab.hosts[0].netns] {
        assert_eq!(addresses(&query_udp(from, "web.default.svc.cluster.local.", RecordType::A)), ["10.96.1.2"]);
        assert_eq!(addresses(&query_tcp(from, "web.default.svc.cluster.local.", RecordType::A)), ["10.96.1.2"]);
        assert_eq!(addresses(&query_udp(from, "www.example.org.", RecordType::A)), ["198.51.100.7"]);
    }

    let both = query_udp(&a.netns, "DB.default.svc.cluster.local.", RecordType::A);
    let mut expected = vec![a.ip.to_string(), b.ip.to_string()];
    expected.sort();
    assert_eq!(addresses(&both), expected);

    let named = query_udp(&a.netns, "db-0.db.default.svc.cluster.local.", RecordType::A);
    assert_eq!(addresses(&named), [a.ip.to_string()]);

    let missing = query_udp(&a.netns, "nothing.default.svc.cluster.local.", RecordType::A);
    assert_eq!(missing.metadata.response_code, ResponseCode::NXDomain);
    assert_eq!(missing.authorities.len(), 1);

    let chased = query_udp(&a.netns, "out.default.svc.cluster.local.", RecordType::A);
    assert_eq!(chased.answers.len(), 2);
    assert_eq!(addresses(&chased), ["198.51.100.7"]);

    // One service changes; the resolver follows.
    host.network.set_services(service_update(service("web", "10.96.7.7", &[]))).await.unwrap();
    assert_eq!(addresses(&query_udp(&b.netns, "web.default.svc.cluster.local.", RecordType::A)), ["10.96.7.7"]);
    assert_eq!(addresses(&query_udp(&b.netns, "db.default.svc.cluster.local.", RecordType::A)).len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_a_burst_of_queries() {
    let lab = Lab::new(1).await;
    let a = lab.pod(0, "a").await;
    lab.serve(&[service("web", "10.96.1.2", &[&a])]).await;

    let clients: Vec<_> = (0..8)
        .map(|_| {
            a.netns.spawn(|| {
                let packet = encode_query("web.default.svc.cluster.local.", RecordType::A);
                let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
                socket.set_read_timeout(Some(IO_TIMEOUT)).unwrap();
                socket.connect("10.96.0.10:53").unwrap();

                let mut buffer = [0; 512];
                for _ in 0..250 {
                    socket.send(&packet).unwrap();
                    socket.recv(&mut buffer).unwrap();
                }
            })
        })
        .collect();

    for client in clients {
        client.await.unwrap();
    }
}

/// Spawns an upstream name server whose responses do not fit in a datagram.
fn spawn_truncating_upstream(netns: &Netns) {
    let (udp, tcp) = netns.run(|| {
        let udp = UdpSocket::bind((OUTSIDE, 53)).unwrap();
        (udp, std::net::TcpListener::bind((OUTSIDE, 53)).unwrap())
    });

    let reply = |request: &Message, count: u8| {
        let mut response = Message::new(request.metadata.id, MessageType::Response, OpCode::Query);
        response.add_queries(request.queries.clone());
        response.metadata.truncation = count == 0;
        for last in 0..count {
            let data = RData::A(hickory_proto::rr::rdata::A(Ipv4Addr::new(198, 51, 100, last)));
            let name = request.queries[0].name().clone();
            response.add_answer(hickory_proto::rr::Record::from_rdata(name, 60, data));
        }
        response.to_vec().unwrap()
    };

    std::thread::spawn(move || {
        let mut buffer = [0; 1500];
        while let Ok((length, client)) = udp.recv_from(&mut buffer) {
            let request = Message::from_vec(&buffer[..length]).unwrap();
            let _ = udp.send_to(&reply(&request, 0), client);
        }
    });

    std::thread::spawn(move || {
        for stream in tcp.incoming() {
            let mut stream = stream.unwrap();
            let mut length = [0; 2];
            stream.read_exact(&mut length).unwrap();
            let mut buffer = vec![0; usize::from(u16::from_be_bytes(length))];
            stream.read_exact(&mut buffer).unwrap();

            let bytes = reply(&Message::from_vec(&buffer).unwrap(), 200);
            let _ = stream.write_all(&(bytes.len() as u16).to_be_bytes());
            let _ = stream.write_all(&bytes);
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_upstream_over_tcp_and_fails_over() {
    let lab = Lab::new(1).await;
    let a = lab.pod(0, "a").await;
    spawn_truncating_upstream(&lab.outside);

    let mut node = lab.hosts[0].node();
    // Nothing listens on the first; the second is the resolver itself and would loop.
    node.external_dns = external_dns_config(&["10.89.0.1:5353", "10.96.0.10:53", "10.89.0.1:53"]);
    lab.hosts[0].network.configure(&node).await.unwrap();

    let mut alias = service("out", "10.96.1.9", &[]);
    alias.cluster_ips.clear();
    alias.external_name = Some("many.example.org".to_owned());
    lab.serve(&[alias]).await;

    let short = query_udp(&a.netns, "many.example.org.", RecordType::A);
    assert!(short.metadata.truncation && !short.answers.is_empty(), "as many as fit");
    let full = query_tcp(&a.netns, "many.example.org.", RecordType::A);
    assert_eq!(full.answers.len(), 200);
    let chased = query_tcp(&a.netns, "out.default.svc.cluster.local.", RecordType::A);
    assert_eq!(chased.answers.len(), 201);

    node.external_dns.upstreams.truncate(1);
    lab.hosts[0].network.configure(&node).await.unwrap();
    let failed = query_udp(&a.netns, "many.example.org.", RecordType::A);
    assert_eq!(failed.metadata.response_code, ResponseCode::ServFail);
}
