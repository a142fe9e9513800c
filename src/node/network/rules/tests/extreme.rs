//! Property tests with valid but extreme Services.

use crate::interface::{Affinity, Endpoint, IpFamily, Protocol, ServiceEntry, ServicePort, ServiceUpdate};
use crate::rules::diff::diff;
use crate::rules::encode::transaction;
use crate::rules::family_config::FamilyConfig;
use crate::rules::model::Ruleset;
use crate::rules::service_map::{RulesetChange, ServiceMap};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

fn port() -> impl Strategy<Value = u16> {
    prop_oneof![Just(1), Just(u16::MAX), Just(53), 1..=u16::MAX]
}

fn endpoint(number: u32, port: u16) -> Endpoint {
    let local = number.is_multiple_of(3);
    let ready = !number.is_multiple_of(5);
    let terminating = number.is_multiple_of(7);
    let ip = match number % 2 {
        0 => IpAddr::V4(Ipv4Addr::from(0x0af4_0000 + number)),
        _ => IpAddr::V6(Ipv6Addr::from((0xfd00_0244_u128 << 96) + u128::from(number))),
    };
    Endpoint { ip, port, local, far: false, hostname: None, ready, serving: ready || terminating, terminating }
}

prop_compose! {
    fn service(name: String)(
        ports in prop::collection::vec((port(), port(), prop::option::of(port()), 0usize..3), 0..3),
        size in prop_oneof![Just(0u32), Just(1), 0u32..20, 1000u32..1200],
        seconds in prop_oneof![Just(None), Just(Some(0)), Just(Some(1)), Just(Some(86_400)), Just(Some(u32::MAX))],
        last in any::<u8>(),
        policy in any::<(bool, bool, bool)>(),
    ) -> ServiceEntry {
        let protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
        let ips = [IpAddr::from([10, 96, 0, last]), IpAddr::from([0xfd00, 0x96, 0, 0, 0, 0, 0, u16::from(last)])];

        ServiceEntry {
            namespace: "extreme".to_owned(),
            name: name.clone(),
            cluster_ips: ips[usize::from(last % 2)..].to_vec(),
            external_ips: vec![IpAddr::from([255, 255, 255, 255]), IpAddr::from([0, 0, 0, 0])],
            balanced_ips: Vec::new(),
            sources: Vec::new(),
            external_name: None,
            affinity: seconds.map_or(Affinity::None, Affinity::ClientIp),
            internal_local: policy.0,
            external_local: policy.1,
            publish_not_ready: policy.2,
            grown: false,
            foreign: false,
            ports: ports.iter().map(|(port, target, node_port, protocol)| ServicePort {
                name: format!("p{port}"),
                protocol: protocols[*protocol],
                port: *port,
                node_port: *node_port,
                endpoints: (0..size).map(|number| endpoint(number, *target)).collect(),
            }).collect(),
        }
    }
}

fn size(rules: &Ruleset) -> usize {
    rules.targets.len() + rules.slots.len() + rules.choices.len() + rules.pins.len() + rules.members.len()
}

/// Counts the changes, and asserts that every encoded message fits the netlink size limit.
fn count_changes(step: &RulesetChange, family: IpFamily) -> usize {
    let node_ip = family.loopback();
    let net = ipnet::IpNet::new(node_ip, 8).unwrap();
    let config = FamilyConfig { family, node_ip, pod_cidr: net, cluster_cidr: net, service_cidr: net, resolver: None };
    let transactions = diff(&step.old, &step.new, &BTreeSet::new());
    for ops in transactions.iter().map(|changes| transaction(changes, &config)) {
        for message in ops.iter().flat_map(|op| op.messages("t")) {
            assert!(message.attrs.0.len() < 1 << 16, "the kernel would reject this message");
        }
    }
    transactions.iter().map(Vec::len).sum()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(6) })]

    #[test]
    fn change_count_is_bounded_by_rule_set_size(
        all in prop::collection::vec(any::<u8>(), 1..4).prop_flat_map(|names| {
            names.into_iter().enumerate().map(|(index, _)| service(format!("s{index}"))).collect::<Vec<_>>()
        }),
        new in service("s0".to_owned()),
    ) {
        for family in IpFamily::BOTH {
            let mut service_map = ServiceMap::new(family, None);
            service_map.update(ServiceUpdate::All(all.iter().cloned().map(Arc::new).collect()));

            let step = service_map.update(ServiceUpdate::Changed(vec![(new.key(), Some(Arc::new(new.clone())))]));
            let balancers = step.new.balancers().len();
            prop_assert!(count_changes(&step, family) <= 2 * (size(&step.old) + size(&step.new)) + balancers);

            let same = service_map.update(ServiceUpdate::Changed(vec![(new.key(), Some(Arc::new(new.clone())))]));
            prop_assert_eq!(same, RulesetChange::default(), "nothing changed, so nothing is done");

            service_map.update(ServiceUpdate::All(Vec::new()));
            prop_assert_eq!(service_map.snapshot(), Ruleset::default());
        }
    }
}
