use crate::interface::policy::{AllowRule, Isolation, Peer, Ports};
use crate::interface::{IpFamily, Protocol};
use crate::policy::model::{AllowMatch, Chain, Direction, Lookup};
use crate::policy::render::render;

fn pods(set: &str) -> Peer {
    Peer::Pods(set.to_owned())
}

fn block(cidr: &str, except: &[&str]) -> Peer {
    Peer::Block { cidr: cidr.parse().unwrap(), except: except.iter().map(|net| net.parse().unwrap()).collect() }
}

fn ingress(allowed: Vec<AllowRule>) -> Vec<AllowMatch> {
    let isolation = Isolation { tenant: None, ingress: Some(allowed), egress: None };
    let [Chain { direction: Direction::Ingress, allows }] = &render(&isolation, IpFamily::V4)[..] else {
        unreachable!("one direction");
    };
    allows.clone()
}

#[test]
fn unisolated_has_no_chain_and_deny_all_an_empty_one() {
    assert_eq!(render(&Isolation::default(), IpFamily::V4), []);
    assert_eq!(ingress(Vec::new()), []);
}

#[test]
fn peers_and_ports_are_looked_up_in_sets() {
    let ports = Ports::Any(vec![
        (Protocol::Tcp, 80, 80),
        (Protocol::Tcp, 443, 450),
        (Protocol::Tcp, 81, 90),
        (Protocol::Udp, 0, u16::MAX),
        (Protocol::Sctp, 9, 8),
    ]);
    let peers =
        vec![pods("s1"), block("10.0.0.0/30", &["10.0.0.1/32"]), block("10.0.0.4/30", &[]), block("fd00::/8", &[])];

    let blocks = Some(Lookup::Blocks(vec![(0x0a00_0000, 0x0a00_0000), (0x0a00_0002, 0x0a00_0007)]));
    let s1 = Some(Lookup::Pods("s1".to_owned()));
    let tcp = (Some(Protocol::Tcp), Some(Lookup::Ports(vec![(80, 90), (443, 450)])));
    let udp = (Some(Protocol::Udp), None);
    let pass = |peer: &Option<Lookup>, (protocol, port): &(Option<Protocol>, Option<Lookup>)| AllowMatch {
        peer: peer.clone(),
        protocol: *protocol,
        port: port.clone(),
    };
    let mut expected = vec![pass(&s1, &tcp), pass(&s1, &udp), pass(&blocks, &tcp), pass(&blocks, &udp)];
    expected.sort();

    assert_eq!(ingress(vec![AllowRule { peers, ports }]), expected);
}

#[test]
fn blocks_of_the_other_family_let_nothing_pass() {
    assert_eq!(ingress(vec![AllowRule { peers: vec![block("fd00::/8", &[])], ports: Ports::All }]), []);
    let allowed = vec![AllowRule { peers: vec![block("10.0.0.0/8", &["10.0.0.0/8"])], ports: Ports::All }];
    assert_eq!(ingress(allowed), []);
}

#[test]
fn one_policy_that_allows_everything_is_enough() {
    let one = AllowRule { peers: vec![pods("s1")], ports: Ports::All };
    let all = AllowRule { peers: Vec::new(), ports: Ports::All };
    assert_eq!(ingress(vec![one, all]), [AllowMatch::default()]);
}
