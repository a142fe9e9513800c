use crate::interface::{Affinity, Endpoint, IpFamily, Protocol, ServiceEntry, ServicePort, ServiceUpdate};
use crate::rules::diff::{Change, diff};
use crate::rules::model::{Balancer, Frontend, Ruleset, Slot, SourceRanges, Target};
use crate::rules::render::render_service;
use crate::rules::service_map::ServiceMap;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

/// A model of the kernel's maps. Panics on a change that the kernel would reject.
#[derive(Debug, Clone, Default, PartialEq)]
struct FakeKernel {
    rules: Ruleset,
    chains: BTreeSet<Balancer>,
    guard_chains: BTreeSet<(Frontend, SourceRanges)>,
}

impl FakeKernel {
    fn apply(&mut self, change: &Change) {
        let rules = &mut self.rules;
        match change.clone() {
            Change::Chain(balancer) => {
                assert!(self.chains.insert(balancer), "chain exists");
            }
            Change::AddSlot(slot, to) => {
                assert_eq!(rules.slots.insert(slot, to), None, "slot exists")
            }
            Change::DeleteSlot(slot) => {
                assert!(rules.slots.remove(&slot).is_some(), "no such slot")
            }
            Change::AddChoice(slot, to) => {
                assert_eq!(rules.choices.insert(slot, to), None, "choice exists")
            }
            Change::DeleteChoice(slot) => {
                assert!(rules.choices.remove(&slot).is_some(), "no such choice")
            }
            Change::AddTarget(frontend, side, target) => {
                if let Target::Balance(balancer) = target {
                    assert!(self.chains.contains(&balancer), "no such chain");
                }
                assert_eq!(rules.targets.insert((frontend, side), target), None, "target exists");
            }
            Change::DeleteTarget(frontend, side, target) => {
                assert_eq!(rules.targets.remove(&(frontend, side)), Some(target), "no such target");
            }
            Change::AddPin(frontend, to) => assert!(rules.pins.insert((frontend, to)), "pin exists"),
            Change::DeletePin(frontend, to) => assert!(rules.pins.remove(&(frontend, to)), "no such pin"),
            Change::GuardChain(frontend, sources) => {
                assert!(self.guard_chains.insert((frontend, sources)), "chain exists")
            }
            Change::AddGuard(frontend, sources) => {
                assert_eq!(rules.source_ranges.insert(frontend, sources), None, "guard exists")
            }
            Change::DeleteGuard(frontend, sources) => {
                assert!(self.guard_chains.remove(&(frontend, sources.clone())), "no such chain");
                assert_eq!(rules.source_ranges.remove(&frontend), Some(sources), "no such guard")
            }
            Change::AddMember(member) => assert!(rules.members.insert(member), "member exists"),
            Change::DeleteMember(member) => assert!(rules.members.remove(&member), "no such member"),
        }
    }

    /// Asserts that a packet that looked up its target here finds an endpoint in `later`, whichever index it picks.
    fn assert_slots_exist_in(&self, later: &Self) {
        for ((frontend, _), target) in &self.rules.targets {
            let Target::Balance(balancer) = target else {
                continue;
            };
            for index in balancer.base_index()..balancer.base_index() + balancer.count {
                let slot = Slot { frontend: *frontend, index };
                let to = later.rules.slots.get(&slot);
                assert!(to.is_some(), "{} chose {index} of {frontend:?}, which is gone", balancer.chain_name());
            }
        }
    }

    /// Asserts that a packet that entered the table in `earlier` finds the rules of every chain that these maps lead to.
    fn assert_chains_exist_in(&self, earlier: &Self) {
        assert!(self.rules.balancers().is_subset(&earlier.chains), "a balancer is still empty");

        for (frontend, sources) in &self.rules.source_ranges {
            assert!(earlier.guard_chains.contains(&(*frontend, sources.clone())), "a guard is still empty");
        }
    }

    /// Asserts that every endpoint that affinity can choose is also pinned.
    fn assert_affinity_consistent(&self) {
        for ((frontend, _), target) in &self.rules.targets {
            let Target::Balance(balancer) = target else {
                continue;
            };
            for index in
                (balancer.base_index()..balancer.base_index() + balancer.count).filter(|_| balancer.affinity.is_some())
            {
                let choice = self.rules.choices.get(&Slot { frontend: *frontend, index });
                assert!(choice.is_some_and(|c| self.rules.pins.contains(&(*frontend, *c))), "{frontend:?} {index}");
            }
        }
    }
}

fn endpoints() -> impl Strategy<Value = Vec<Endpoint>> {
    let endpoint = (1u8..8, any::<bool>(), prop::bool::weighted(0.9)).prop_map(|(last, local, ready)| Endpoint {
        serving: true,
        terminating: !ready && last % 2 == 0,
        ip: Ipv4Addr::new(10, 244, 0, last).into(),
        port: 8080,
        local,
        far: false,
        hostname: None,
        ready,
    });
    prop::collection::vec(endpoint, 0..6)
}

fn entry(name: u8) -> impl Strategy<Value = ServiceEntry> {
    let policy = (any::<bool>(), any::<bool>(), prop::option::of(1u32..3));
    // External addresses and node ports collide between services on purpose.
    (endpoints(), policy, prop::option::of(0u16..3), prop::option::of(1u8..3), 0usize..2).prop_map(
        move |(endpoints, (internal_local, external_local, affinity), node_port, external, udp)| ServiceEntry {
            namespace: "default".to_owned(),
            name: format!("s{name}"),
            cluster_ips: vec![Ipv4Addr::new(10, 96, 0, 100 + name).into()],
            external_ips: external.map(|last| Ipv4Addr::new(10, 99, 0, last).into()).into_iter().collect(),
            balanced_ips: external.map(|last| Ipv4Addr::new(10, 98, 0, last).into()).into_iter().collect(),
            sources: node_port.map(|last| format!("198.51.{last}.0/24").parse().unwrap()).into_iter().collect(),
            external_name: None,
            affinity: affinity.map_or(Affinity::None, Affinity::ClientIp),
            internal_local,
            external_local,
            publish_not_ready: false,
            grown: false,
            foreign: false,
            ports: vec![ServicePort {
                name: String::new(),
                protocol: [Protocol::Tcp, Protocol::Udp][udp],
                port: 80,
                node_port: node_port.map(|p| 30000 + p),
                endpoints,
            }],
        },
    )
}

fn services() -> impl Strategy<Value = Vec<Arc<ServiceEntry>>> {
    prop::collection::vec(prop::option::of(0u8..1), 5).prop_flat_map(|presence| {
        let present: Vec<_> = presence.iter().zip(0u8..).filter(|(t, _)| t.is_some()).map(|(_, i)| entry(i)).collect();
        present.prop_map(|all| all.into_iter().map(Arc::new).collect())
    })
}

fn incremental_update(old: &[Arc<ServiceEntry>], new: &[Arc<ServiceEntry>]) -> ServiceUpdate {
    let gone = old.iter().filter(|s| !new.iter().any(|n| n.key() == s.key())).map(|s| (s.key(), None));
    let changed = new.iter().filter(|s| !old.contains(s)).map(|s| (s.key(), Some(Arc::clone(s))));
    ServiceUpdate::Changed(gone.chain(changed).collect())
}

fn rules_of_frontend(rules: &Ruleset, frontend: Frontend) -> Ruleset {
    let mut part = rules.clone();
    part.retain_frontends(|other| *other == frontend);
    part.members.clear();
    part
}

/// Renders all Services from scratch. A contested frontend stays with its first owner, which depends on the order of
/// updates, so a claim that matches `current` takes precedence.
fn rebuild(services: &[Arc<ServiceEntry>], current: &Ruleset) -> Ruleset {
    let mut all = Ruleset::default();
    let mut claims: BTreeMap<Frontend, Vec<Ruleset>> = BTreeMap::new();

    for service in services {
        let rules = render_service(service, IpFamily::V4, None);
        all.members.extend(rules.members.iter().copied());
        for frontend in rules.frontends() {
            claims.entry(frontend).or_default().push(rules_of_frontend(&rules, frontend));
        }
    }

    for (frontend, candidates) in claims {
        let programmed = rules_of_frontend(current, frontend);
        all.merge(if candidates.contains(&programmed) { &programmed } else { &candidates[0] });
    }

    all
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn no_packet_is_lost_between_rule_sets(states in prop::collection::vec((services(), any::<bool>()), 1..8)) {
        let mut service_map = ServiceMap::new(IpFamily::V4, Some(Ipv4Addr::new(10, 96, 0, 10).into()));
        let mut kernel = FakeKernel::default();
        let mut before: Vec<Arc<ServiceEntry>> = Vec::new();

        for (services, incremental) in states {
            let update = if incremental { incremental_update(&before, &services) } else { ServiceUpdate::All(services.clone()) };
            let change_set = service_map.update(update);
            let transactions = diff(&change_set.old, &change_set.new, &kernel.chains);
            prop_assert!(transactions.len() <= 3);

            for transaction in transactions {
                let mut next = kernel.clone();
                transaction.iter().for_each(|change| next.apply(change));
                next.assert_slots_exist_in(&next);
                kernel.assert_slots_exist_in(&next);
                next.assert_chains_exist_in(&kernel);
                next.assert_affinity_consistent();
                kernel = next;
            }

            prop_assert_eq!(&kernel.rules, &service_map.snapshot());
            prop_assert_eq!(&kernel.rules, &rebuild(&services, &kernel.rules));
            before = services;
        }
    }
}

#[test]
fn nothing_changes_without_a_difference() {
    let rules = Ruleset::default();
    assert!(diff(&rules, &rules, &BTreeSet::new()).is_empty());
}
