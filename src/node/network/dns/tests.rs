use crate::dns::cache::QueryKey;
use crate::dns::lookup::{Resolution, resolve};
use crate::dns::table::Table;
use crate::dns::wire::{MAX_UDP_PAYLOAD, Reply, Transport, handle, parse_response};
use crate::interface::{Affinity, Endpoint, Protocol, ServiceEntry, ServiceKey, ServicePort, ServiceUpdate};
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use proptest::prelude::*;
use std::net::Ipv4Addr;
use std::sync::Arc;

fn entry(name: &str, ips: &[&str]) -> ServiceEntry {
    ServiceEntry {
        namespace: "shop".to_owned(),
        name: name.to_owned(),
        cluster_ips: ips.iter().map(|ip| ip.parse().unwrap()).collect(),
        external_ips: Vec::new(),
        balanced_ips: Vec::new(),
        sources: Vec::new(),
        external_name: None,
        affinity: Affinity::None,
        internal_local: false,
        external_local: false,
        publish_not_ready: false,
        grown: false,
        foreign: false,
        ports: vec![ServicePort {
            name: "sql".to_owned(),
            protocol: Protocol::Tcp,
            port: 3306,
            node_port: None,
            endpoints: Vec::new(),
        }],
    }
}

fn endpoint(last: u8, hostname: Option<&str>, ready: bool) -> Endpoint {
    let ip = Ipv4Addr::new(10, 244, 1, last).into();
    Endpoint {
        ip,
        port: 33060,
        local: false,
        far: false,
        hostname: hostname.map(str::to_owned),
        ready,
        serving: ready,
        terminating: false,
    }
}

fn table() -> Table {
    let mut headless = entry("db", &[]);
    headless.ports[0].endpoints =
        vec![endpoint(2, Some("db-0"), true), endpoint(3, None, true), endpoint(4, Some("db-2"), false)];
    let mut early = headless.clone();
    early.name = "early".to_owned();
    early.publish_not_ready = true;

    let mut external = entry("outside", &[]);
    external.external_name = Some("www.example.org".to_owned());
    let mut alias = entry("alias", &[]);
    alias.external_name = Some("web.shop.svc.cluster.local".to_owned());
    let mut cyclic = entry("circle", &[]);
    cyclic.external_name = Some("circle.shop.svc.cluster.local".to_owned());

    let mut large = entry("large", &[]);
    large.ports[0].endpoints = (1..=200).map(|last| endpoint(last, None, true)).collect();
    let mut portless = entry("portless", &[]);
    portless.ports[0] = ServicePort { name: String::new(), port: 0, ..portless.ports[0].clone() };
    portless.ports[0].endpoints = vec![Endpoint { port: 0, ..endpoint(5, None, true) }];

    let dual = entry("dual", &["10.96.1.2", "fd00:96::2"]);
    let mut web = entry("web", &["10.96.1.1"]);
    web.ports[0].endpoints = vec![endpoint(6, Some("web-0"), true), endpoint(7, Some("web-1"), false)];

    let all = [web, headless, early, external, alias, cyclic, large, portless, dual];
    let mut table = Table::default();
    let ranges = ["10.96.0.0/16", "10.244.0.0/16", "fd00:96::/112"].map(|range| range.parse().unwrap()).to_vec();
    let hosts = [("DB.corp.example".to_owned(), vec!["192.0.2.7".parse().unwrap(), "2001:db8::7".parse().unwrap()])];
    table.configure("Cluster.Local.", "10.96.0.10".parse().unwrap(), ranges, &hosts.into());
    table.update(ServiceUpdate::All(all.map(Arc::new).to_vec()));
    table
}

/// Formats the resolution as one line: the code, then the records.
fn summarize(table: &Table, name: &str, kind: RecordType) -> String {
    match resolve(table, &Name::from_ascii(name).unwrap(), kind) {
        Resolution::Forward { records, .. } if records.is_empty() => "forward".to_owned(),
        Resolution::Forward { records, target } => format!("{} then {target}", records.len()),
        Resolution::Local { code, records, soa, .. } => {
            assert_eq!(soa.is_some(), records.is_empty());
            let mut data: Vec<String> = records.iter().map(|r| r.data.to_string()).collect();
            data.insert(0, format!("{code:?}"));
            data.join(" ")
        }
    }
}

#[test]
fn resolves_names_from_specification() {
    use RecordType::{A, AAAA, ANY, CNAME, NS, PTR, SRV, TXT};
    let table = table();

    for (name, kind, expected) in [
        ("web.shop.svc.cluster.local.", A, "NoError 10.96.1.1"),
        ("WEB.Shop.SVC.cluster.LOCAL.", A, "NoError 10.96.1.1"),
        ("web.shop.svc.cluster.local.", ANY, "NoError 10.96.1.1"),
        ("web.shop.svc.cluster.local.", AAAA, "NoError"),
        ("web.shop.svc.cluster.local.", TXT, "NoError"),
        ("db.shop.svc.cluster.local.", A, "NoError 10.244.1.2 10.244.1.3"),
        ("early.shop.svc.cluster.local.", A, "NoError 10.244.1.2 10.244.1.3 10.244.1.4"),
        ("db-0.db.shop.svc.cluster.local.", A, "NoError 10.244.1.2"),
        ("10-244-1-3.db.shop.svc.cluster.local.", A, "NoError 10.244.1.3"),
        ("db-2.db.shop.svc.cluster.local.", A, "NXDomain"),
        ("x.web.shop.svc.cluster.local.", A, "NXDomain"),
        ("web-0.web.shop.svc.cluster.local.", A, "NoError 10.244.1.6"),
        ("web-1.web.shop.svc.cluster.local.", A, "NXDomain"),
        ("_sql._tcp.web.shop.svc.cluster.local.", SRV, "NoError 0 100 3306 web.shop.svc.cluster.local."),
        (
            "_sql._tcp.db.shop.svc.cluster.local.",
            SRV,
            "NoError 0 100 33060 10-244-1-3.db.shop.svc.cluster.local. 0 100 33060 db-0.db.shop.svc.cluster.local.",
        ),
        ("_sql._udp.web.shop.svc.cluster.local.", SRV, "NXDomain"),
        ("_tcp.web.shop.svc.cluster.local.", SRV, "NoError"),
        ("web.shop.svc.cluster.local.", SRV, "NoError 0 100 3306 web.shop.svc.cluster.local."),
        (
            "db.shop.svc.cluster.local.",
            SRV,
            "NoError 0 100 33060 10-244-1-3.db.shop.svc.cluster.local. 0 100 33060 db-0.db.shop.svc.cluster.local.",
        ),
        ("portless.shop.svc.cluster.local.", A, "NoError 10.244.1.5"),
        ("portless.shop.svc.cluster.local.", SRV, "NoError"),
        ("dual.shop.svc.cluster.local.", A, "NoError 10.96.1.2"),
        ("dual.shop.svc.cluster.local.", AAAA, "NoError fd00:96::2"),
        (
            "2.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.6.9.0.0.0.0.d.f.ip6.arpa.",
            PTR,
            "NoError dual.shop.svc.cluster.local.",
        ),
        ("outside.shop.svc.cluster.local.", A, "1 then www.example.org."),
        ("outside.shop.svc.cluster.local.", CNAME, "NoError www.example.org."),
        ("alias.shop.svc.cluster.local.", A, "NoError web.shop.svc.cluster.local. 10.96.1.1"),
        ("circle.shop.svc.cluster.local.", A, "ServFail"),
        ("1-2-3-4.shop.pod.cluster.local.", A, "NoError 1.2.3.4"),
        ("fd00--7.shop.pod.cluster.local.", AAAA, "NoError fd00::7"),
        ("1-2-3-4.nowhere.pod.cluster.local.", A, "NXDomain"),
        ("10-244-7-7.serviceless.pod.cluster.local.", A, "NoError 10.244.7.7"),
        ("1-2-3.shop.pod.cluster.local.", A, "NXDomain"),
        ("shop.svc.cluster.local.", A, "NoError"),
        ("svc.cluster.local.", A, "NoError"),
        ("none.shop.svc.cluster.local.", A, "NXDomain"),
        ("a.b.c.d.e.cluster.local.", A, "NXDomain"),
        // Search path expansions are answered locally, without an upstream query.
        ("www.example.org.shop.svc.cluster.local.", A, "NXDomain"),
        ("www.example.org.svc.cluster.local.", A, "NXDomain"),
        ("www.example.org.cluster.local.", A, "NXDomain"),
        ("cluster.local.", NS, "NoError ns.dns.cluster.local."),
        ("ns.dns.cluster.local.", A, "NoError 10.96.0.10"),
        ("db.CORP.example.", A, "NoError 192.0.2.7"),
        ("db.corp.example.", AAAA, "NoError 2001:db8::7"),
        ("db.corp.example.", TXT, "NoError"),
        ("7.2.0.192.in-addr.arpa.", PTR, "NoError db.corp.example."),
        ("other.corp.example.", A, "forward"),
        ("dns-version.cluster.local.", TXT, "NoError 1.1.0"),
        ("1.1.96.10.in-addr.arpa.", PTR, "NoError web.shop.svc.cluster.local."),
        ("9.9.96.10.in-addr.arpa.", PTR, "NXDomain"),
        ("8.8.8.8.in-addr.arpa.", PTR, "forward"),
        ("96.10.in-addr.arpa.", PTR, "NXDomain"),
        ("www.example.org.", A, "forward"),
        (".", NS, "forward"),
        ("local.", A, "forward"),
    ] {
        assert_eq!(summarize(&table, name, kind), expected, "{name} {kind}");
    }

    let reverse = summarize(&table, "2.1.244.10.in-addr.arpa.", PTR);
    assert!(reverse.contains("db-0.db.shop.svc.cluster.local."), "{reverse}");
}

#[test]
fn headless_service_without_ready_endpoints_does_not_exist() {
    let mut service = entry("db", &[]);
    service.ports[0].endpoints = vec![endpoint(2, None, false)];
    let mut table = table();
    table.update(ServiceUpdate::All(vec![Arc::new(service)]));

    assert_eq!(summarize(&table, "db.shop.svc.cluster.local.", RecordType::A), "NXDomain");
    assert_eq!(summarize(&table, "_sql._tcp.db.shop.svc.cluster.local.", RecordType::SRV), "NXDomain");
}

#[test]
fn applies_incremental_updates() {
    let mut table = table();
    let web = entry("web", &["10.96.1.9"]);
    let key = |name: &str| ("shop".to_owned(), name.to_owned());
    table.update(ServiceUpdate::Changed(vec![(key("web"), Some(Arc::new(web))), (key("db"), None)]));
    assert_eq!(summarize(&table, "web.shop.svc.cluster.local.", RecordType::A), "NoError 10.96.1.9");
    assert_eq!(summarize(&table, "db.shop.svc.cluster.local.", RecordType::A), "NXDomain");
    assert_eq!(summarize(&table, "early.shop.svc.cluster.local.", RecordType::A).split(' ').count(), 4);
    assert_eq!(summarize(&table, "1.1.96.10.in-addr.arpa.", RecordType::PTR), "NXDomain");
    table.update(ServiceUpdate::All(Vec::new()));
    assert_eq!(summarize(&table, "shop.svc.cluster.local.", RecordType::A), "NXDomain");
}

fn query(name: &str, payload: Option<u16>, transport: Transport) -> Message {
    let mut request = Message::new(4711, MessageType::Query, OpCode::Query);
    request.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
    if let Some(payload) = payload {
        let mut edns = Edns::new();
        edns.set_max_payload(payload);
        request.set_edns(edns);
    }

    let Reply::Send(bytes) = handle(&request.to_vec().unwrap(), &table(), transport) else { panic!("no response") };
    if transport == Transport::Udp {
        assert!(bytes.len() <= usize::from(payload.unwrap_or(512).clamp(512, MAX_UDP_PAYLOAD)));
    }
    Message::from_vec(&bytes).unwrap()
}

#[test]
fn truncates_long_responses_only_over_udp() {
    let name = "large.shop.svc.cluster.local.";
    for (payload, fit) in [(None, 25), (Some(100), 25), (Some(512), 25), (Some(1232), 70), (Some(65535), 70)] {
        let short = query(name, payload, Transport::Udp);
        assert!(short.metadata.truncation);
        assert!(short.answers.len() >= fit, "{payload:?}: {}", short.answers.len());
        assert_eq!(short.edns.is_some(), payload.is_some());
    }

    let full = query(name, None, Transport::Tcp);
    assert!(!full.metadata.truncation);
    assert_eq!(full.answers.len(), 200);

    let small = query("db.shop.svc.cluster.local.", None, Transport::Udp);
    assert_eq!((small.metadata.id, small.metadata.authoritative, small.answers.len()), (4711, true, 2));
    assert!(small.answers.iter().all(|record| record.ttl == 5));
}

#[test]
fn preserves_case_of_query_name() {
    let name = |text: &str| Name::from_ascii(text).unwrap();
    let mut request = Message::new(7, MessageType::Query, OpCode::Query);
    request.add_query(Query::query(name("wWw.ExAmPle.oRg."), RecordType::A));
    let Reply::Forward(pending) = handle(&request.to_vec().unwrap(), &table(), Transport::Udp) else {
        panic!("no question")
    };

    // The response cached for another client's query.
    let mut cached = Message::new(1, MessageType::Response, OpCode::Query);
    let address = RData::A(hickory_proto::rr::rdata::A::new(192, 0, 2, 1));
    cached.add_answer(Record::from_rdata(name("www.example.org."), 60, address));

    let response = Message::from_vec(&pending.finish(Some(cached))).unwrap();
    assert!(response.queries[0].name().eq_case(request.queries[0].name()));
    assert!(response.answers[0].name.eq_case(request.queries[0].name()));
}

#[test]
fn forwarded_addresses_take_turns_behind_their_alias() {
    let name = |text: &str| Name::from_ascii(text).unwrap();
    let alias = RData::CNAME(hickory_proto::rr::rdata::CNAME(name("cdn.example.org.")));
    let addresses = [0, 1, 2].map(|last| RData::A(hickory_proto::rr::rdata::A::new(192, 0, 2, last)));

    let mut cached = Message::new(1, MessageType::Response, OpCode::Query);
    cached.add_answer(Record::from_rdata(name("www.example.org."), 60, alias.clone()));
    cached.add_answers(addresses.clone().map(|address| Record::from_rdata(name("cdn.example.org."), 60, address)));

    for (id, first) in (0..).zip(&addresses) {
        let mut request = Message::new(id, MessageType::Query, OpCode::Query);
        request.add_query(Query::query(name("www.example.org."), RecordType::A));
        let Reply::Forward(pending) = handle(&request.to_vec().unwrap(), &table(), Transport::Udp) else {
            panic!("no question")
        };

        let answers = Message::from_vec(&pending.finish(Some(cached.clone()))).unwrap().answers;
        assert_eq!((&answers[0].data, &answers[1].data, answers.len()), (&alias, first, 4));
    }
}

#[test]
fn accepts_only_matching_upstream_responses() {
    let query_for = |name: &str| Query::query(Name::from_ascii(name).unwrap(), RecordType::A);
    let key = QueryKey { query: query_for("www.example.org."), dnssec_ok: false, checking_disabled: false };
    let is_accepted = |id: u16, question: Option<&str>, code: ResponseCode| {
        let mut message = Message::new(id, MessageType::Response, OpCode::Query);
        message.add_queries(question.map(query_for));
        message.metadata.response_code = code;
        parse_response(&key, 7, &message.to_vec().unwrap()).is_some()
    };

    assert!(is_accepted(7, Some("www.example.org."), ResponseCode::NoError));
    assert!(!is_accepted(8, Some("www.example.org."), ResponseCode::NoError));
    assert!(!is_accepted(7, Some("other.example.org."), ResponseCode::NoError));
    assert!(is_accepted(7, None, ResponseCode::FormErr), "FORMERR may omit the question");
    assert!(!is_accepted(7, None, ResponseCode::NoError));
    assert!(!is_accepted(7, None, ResponseCode::NXDomain));
}

#[test]
fn rejects_malformed_and_unsupported_queries() {
    let code = |packet: &[u8]| match handle(packet, &table(), Transport::Udp) {
        Reply::Send(bytes) => Message::from_vec(&bytes).unwrap().metadata.response_code,
        other => panic!("{other:?}"),
    };

    let mut update = Message::new(1, MessageType::Query, OpCode::Update);
    update.add_query(Query::query(Name::from_ascii("web.shop.svc.cluster.local.").unwrap(), RecordType::A));
    assert_eq!(code(&update.to_vec().unwrap()), ResponseCode::NotImp);
    assert_eq!(code(&Message::new(1, MessageType::Query, OpCode::Query).to_vec().unwrap()), ResponseCode::FormErr);
    assert_eq!(code(&[0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 200]), ResponseCode::FormErr);

    let response = Message::new(1, MessageType::Response, OpCode::Query).to_vec().unwrap();
    assert_eq!(handle(&response, &table(), Transport::Udp), Reply::Ignore);
    assert_eq!(handle(&[1, 2, 3], &table(), Transport::Udp), Reply::Ignore);
}

proptest! {
    #[test]
    fn any_packet_is_handled(packet in prop::collection::vec(any::<u8>(), 0..300)) {
        handle(&packet, &table(), Transport::Udp);
    }

    #[test]
    fn handles_corrupted_query(flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..6)) {
        let mut request = Message::new(7, MessageType::Query, OpCode::Query);
        request.add_query(Query::query(Name::from_ascii("db.shop.svc.cluster.local.").unwrap(), RecordType::A));
        request.set_edns(Edns::new());

        let mut packet = request.to_vec().unwrap();
        for (at, value) in flips {
            let at = at.index(packet.len());
            packet[at] = value;
        }

        if let Reply::Send(bytes) = handle(&packet, &table(), Transport::Udp) {
            prop_assert!(bytes.len() >= 12 && bytes.len() <= 1232);
            prop_assert_eq!(&bytes[..2], &packet[..2]);
        }
    }
}

/// The Services of [`table`], and imports of `web`, `db` and `remote`.
fn table_with_imports() -> Table {
    let import = |name: &str, ips: &[&str]| entry(&raftsman_api::clusterset::derived_name(name), ips);

    let mut headless = import("db", &[]);
    headless.ports[0].endpoints = vec![
        endpoint(2, Some("db-0.east"), true),
        endpoint(212, Some("db-0.west"), true),
        endpoint(213, Some("db-1.west"), false),
    ];

    let mut web = import("web", &["10.96.2.1", "fd00:96::21"]);
    web.ports.push(ServicePort { name: "udp".to_owned(), protocol: Protocol::Udp, ..web.ports[0].clone() });
    let mut unready = import("unready", &[]);
    unready.ports[0].endpoints = vec![endpoint(214, None, false)];

    let all = [web, import("remote", &["10.96.2.2"]), headless, unready];
    let mut table = table();
    table.update(ServiceUpdate::Changed(all.map(|service| (service.key(), Some(Arc::new(service)))).to_vec()));
    table
}

#[test]
fn resolves_clusterset_names() {
    use RecordType::{A, AAAA, PTR, SRV, TXT};
    let table = table_with_imports();
    let hosts = "NoError 0 100 33060 db-0.east.db.shop.svc.clusterset.local. \
                 0 100 33060 db-0.west.db.shop.svc.clusterset.local.";

    for (name, kind, expected) in [
        ("dns-version.clusterset.local.", TXT, "NoError 1.0.0"),
        ("Web.shop.svc.ClusterSet.local.", A, "NoError 10.96.2.1"),
        ("web.shop.svc.clusterset.local.", AAAA, "NoError fd00:96::21"),
        ("web.shop.svc.clusterset.local.", SRV, "NoError 0 100 3306 web.shop.svc.clusterset.local."),
        ("_sql._tcp.web.shop.svc.clusterset.local.", SRV, "NoError 0 100 3306 web.shop.svc.clusterset.local."),
        ("db.shop.svc.clusterset.local.", A, "NoError 10.244.1.2 10.244.1.212"),
        ("db.shop.svc.clusterset.local.", SRV, hosts),
        ("_sql._tcp.db.shop.svc.clusterset.local.", SRV, hosts),
        ("db-0.west.db.shop.svc.clusterset.local.", A, "NoError 10.244.1.212"),
        ("db-1.west.db.shop.svc.clusterset.local.", A, "NXDomain"),
        ("db-0.db.shop.svc.clusterset.local.", A, "NXDomain"),
        ("unready.shop.svc.clusterset.local.", A, "NXDomain"),
        // A single cluster cannot be addressed.
        ("west.db.shop.svc.clusterset.local.", A, "NXDomain"),
        ("west.web.shop.svc.clusterset.local.", A, "NXDomain"),
        // Not exported.
        ("dual.shop.svc.clusterset.local.", A, "NXDomain"),
        ("10-244-1-2.shop.pod.clusterset.local.", A, "NXDomain"),
        // The cluster's own zone is unchanged.
        ("web.shop.svc.cluster.local.", A, "NoError 10.96.1.1"),
        ("remote.shop.svc.cluster.local.", A, "NXDomain"),
        ("212.1.244.10.in-addr.arpa.", PTR, "NXDomain"),
    ] {
        assert_eq!(summarize(&table, name, kind), expected, "{name} {kind}");
    }

    let missing = resolve(&table, &Name::from_ascii("x.shop.svc.clusterset.local.").unwrap(), A);
    let Resolution::Local { soa: Some(soa), .. } = missing else { panic!("{missing:?}") };
    assert_eq!(soa.name.to_string(), "clusterset.local.");
}

#[test]
fn forwards_clusterset_names_without_imports_or_with_a_stub_domain() {
    let query = |table: &Table| summarize(table, "web.shop.svc.clusterset.local.", RecordType::A);
    assert_eq!(query(&table()), "forward");
    let mut table = table_with_imports();
    table.set_stub_domains(["ClusterSet.local."].into_iter());
    assert_eq!(query(&table), "forward");
    table.set_stub_domains(["corp.example"].into_iter());
    assert_eq!(query(&table), "NoError 10.96.2.1");
    let key = |name: &str| ("shop".to_owned(), raftsman_api::clusterset::derived_name(name));
    table.update(ServiceUpdate::Changed(["web", "db", "remote", "unready"].map(|name| (key(name), None)).to_vec()));
    assert_eq!(query(&table), "forward");
}

#[test]
fn pods_behind_a_cluster_ip_have_ptr_records() {
    let mut service = entry("api", &["10.96.1.3"]);
    service.ports[0].endpoints = vec![endpoint(9, None, true), endpoint(220, None, true), endpoint(221, None, false)];
    let key = service.key();
    let mut table = table();
    let reverse =
        |table: &Table, last: u8| summarize(table, &format!("{last}.1.244.10.in-addr.arpa."), RecordType::PTR);

    table.update(ServiceUpdate::Changed(vec![(key.clone(), Some(Arc::new(service)))]));
    assert_eq!(reverse(&table, 220), "NoError 10-244-1-220.api.shop.svc.cluster.local.");
    assert_eq!(reverse(&table, 221), "NXDomain");
    assert_eq!(reverse(&table, 9), "NoError 10-244-1-9.large.shop.svc.cluster.local.", "a headless Service wins");

    table.update(ServiceUpdate::Changed(vec![(key, None)]));
    assert_eq!(reverse(&table, 220), "NXDomain");
}

/// As in CoreDNS, even for a port that the Service declares.
#[test]
fn external_name_service_has_no_port_names() {
    assert_eq!(summarize(&table(), "_sql._tcp.outside.shop.svc.cluster.local.", RecordType::SRV), "NXDomain");
}

/// Everything that lookups read of the Services.
fn contents(table: &Table, keys: &[ServiceKey]) -> String {
    let ips = (0..3).flat_map(|last| [Ipv4Addr::new(10, 96, 1, last), Ipv4Addr::new(10, 244, 1, last)]);
    let owners: Vec<Vec<&ServiceEntry>> = ips.map(|ip| table.owners(ip.into()).collect()).collect();
    let services: Vec<_> =
        keys.iter().map(|key| (table.has_namespace(&key.0), table.service(&key.0, &key.1))).collect();

    format!("{} {services:?} {owners:?}", table.serves_clusterset())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
    #[test]
    fn following_changes_gives_the_table_of_a_rebuild(
        steps in prop::collection::vec((0..6_u8, 0..4_usize, 0..3_u8, 0..3_u8), 1..40),
    ) {
        let import = raftsman_api::clusterset::derived_name("web");
        let keys = [("shop", "web"), ("shop", "db"), ("blog", "web"), ("blog", import.as_str())]
            .map(|(namespace, name)| (namespace.to_owned(), name.to_owned()));
        let mut services: [Option<Arc<ServiceEntry>>; 4] = Default::default();
        let mut followed = Table::default();

        for (operation, number, cluster_ip, pod_ip) in steps {
            let key = keys[number].clone();
            let mut service = ServiceEntry { namespace: key.0.clone(), ..entry(&key.1, &[]) };
            service.cluster_ips.extend((cluster_ip > 0).then_some(std::net::IpAddr::from([10, 96, 1, cluster_ip])));
            service.external_name = (operation == 3).then(|| "example.com".to_owned());
            service.ports[0].endpoints = vec![endpoint(0, None, true), endpoint(pod_ip, None, true)];
            services[number] = (operation > 1).then(|| Arc::new(service));

            let all = ServiceUpdate::All(services.iter().flatten().cloned().collect());
            let changed = ServiceUpdate::Changed(vec![(key, services[number].clone())]);
            followed.update(if operation == 0 { all.clone() } else { changed });

            let mut rebuilt = Table::default();
            rebuilt.update(all);
            prop_assert_eq!(contents(&followed, &keys), contents(&rebuilt, &keys));
        }
    }
}
