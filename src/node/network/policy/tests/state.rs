use crate::interface::IpFamily;
use crate::interface::policy::{AddressSet, AllowRule, Isolation, Peer, PolicyUpdate, Ports, SetMember};
use crate::policy::model::{Change, Direction, Lookup, StagedChanges};
use crate::policy::state::PolicyState;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

fn ip(last: u8) -> IpAddr {
    IpAddr::from([10, 244, 0, last])
}

fn slice(set: &str, last_octets: &[u8]) -> Option<Arc<AddressSet>> {
    let members = last_octets.iter().map(|last| SetMember { ip: ip(*last), port: None }).collect();
    Some(Arc::new(AddressSet { set: set.to_owned(), members }))
}

/// Isolation that allows ingress only from the pods of these sets.
fn allow_from(sets: &[&str]) -> Option<Arc<Isolation>> {
    let peers = sets.iter().map(|set| Peer::Pods((*set).to_owned()));
    let allowed = peers.map(|peer| AllowRule { peers: vec![peer], ports: Ports::All }).collect();
    Some(Arc::new(Isolation { tenant: None, ingress: Some(allowed), egress: None }))
}

fn addresses(entries: Vec<(&str, Option<Arc<AddressSet>>)>) -> PolicyUpdate {
    let addresses = entries.into_iter().map(|(name, slice)| (name.to_owned(), slice)).collect();
    PolicyUpdate { addresses, ..PolicyUpdate::default() }
}

fn pods(entries: Vec<(&str, Option<Arc<Isolation>>)>) -> PolicyUpdate {
    let pods = entries.into_iter().map(|(uid, isolation)| (uid.to_owned(), isolation)).collect();
    PolicyUpdate { pods, ..PolicyUpdate::default() }
}

/// A model of the kernel's table. Panics on a change that the kernel would reject.
#[derive(Debug, Default, Clone, PartialEq)]
struct FakeKernel {
    sets: BTreeMap<u32, (Lookup, BTreeSet<SetMember>)>,
    chains: BTreeMap<u32, Vec<u32>>,
    selves: BTreeSet<IpAddr>,
    bindings: BTreeMap<(Direction, IpAddr), u32>,
}

impl FakeKernel {
    fn apply(&mut self, step: &StagedChanges) {
        for change in step.prepare.iter().chain(&step.switch).chain(&step.cleanup) {
            match change.clone() {
                Change::AddSet(number, lookup, members) => {
                    assert!(self.sets.insert(number, (lookup, members.into_iter().collect())).is_none());
                }
                Change::DeleteSet(number, _) => {
                    assert!(self.chains.values().all(|sets| !sets.contains(&number)), "the set is still referenced");
                    assert!(self.sets.remove(&number).is_some());
                }
                Change::AddKey(number, member) => assert!(self.sets.get_mut(&number).unwrap().1.insert(member)),
                Change::DeleteKey(number, member) => assert!(self.sets.get_mut(&number).unwrap().1.remove(&member)),
                Change::AddChain(number, _, sets) => {
                    assert!(sets.iter().all(|set| self.sets.contains_key(set)));
                    assert!(self.chains.insert(number, sets).is_none());
                }
                Change::DeleteChain(number, _) => {
                    assert!(self.bindings.values().all(|chain| *chain != number), "the chain is still referenced");
                    assert!(self.chains.remove(&number).is_some());
                }
                Change::AddSelf(ip) => assert!(self.selves.insert(ip)),
                Change::DeleteSelf(ip) => assert!(self.selves.remove(&ip)),
                Change::AddBinding(direction, ip, chain) => {
                    assert!(self.chains.contains_key(&chain));
                    assert!(self.bindings.insert((direction, ip), chain).is_none());
                }
                Change::DeleteBinding(direction, ip) => assert!(self.bindings.remove(&(direction, ip)).is_some()),
            }
        }
    }
}

#[test]
fn one_address_is_one_element() {
    let mut state = PolicyState::new(IpFamily::V4);
    state.update(&addresses(vec![("s-0", slice("s", &[1, 2])), ("s-1", slice("s", &[3]))]));
    assert_eq!(state.attach("a", &[ip(9)]), StagedChanges::default(), "the pod is not isolated yet");

    let step = state.update(&pods(vec![("a", allow_from(&["s"])), ("b", allow_from(&["s"]))]));
    assert_eq!((step.prepare.len(), step.switch.len(), step.cleanup.len()), (3, 1, 0), "{step:?}");

    // Isolation known before the attach applies with it, and reuses the existing chain.
    let step = state.attach("b", &[ip(8), "fd00::8".parse().unwrap()]);
    assert_eq!((&step.prepare[..], step.switch.len()), (&[Change::AddSelf(ip(8))][..], 1));

    let step = state.update(&addresses(vec![("s-1", slice("s", &[3, 4]))]));
    assert_eq!(step.prepare, [Change::AddKey(1, SetMember { ip: ip(4), port: None })]);
    assert!(step.switch.is_empty() && step.cleanup.is_empty());

    // The same members in different slices change nothing.
    let step = state.update(&addresses(vec![("s-0", None), ("s-1", None), ("all", slice("s", &[1, 2, 3, 4]))]));
    assert_eq!(step, StagedChanges::default());
}

#[test]
fn isolation_stays_until_detach() {
    let mut state = PolicyState::new(IpFamily::V4);
    state.attach("a", &[ip(1)]);
    state.update(&pods(vec![("a", allow_from(&[]))]));
    assert_eq!(state.update(&PolicyUpdate { is_full: true, ..PolicyUpdate::default() }), StagedChanges::default());
    assert!(!state.is_unisolated());
    let step = state.detach("a");
    assert!(state.is_unisolated() && step.switch == [Change::DeleteBinding(Direction::Ingress, ip(1))]);
    assert_eq!(state.snapshot(), StagedChanges::default());
}

#[test]
fn denies_previously_isolated_pods_with_unknown_policies() {
    let mut state = PolicyState::new(IpFamily::V4);
    state.attach("a", &[ip(1)]);
    state.attach("b", &[ip(2)]);
    state.update(&pods(vec![("b", Some(Arc::default()))]));
    state.deny_unknown_pods(&[(Direction::Egress, ip(1)), (Direction::Egress, ip(2))]);
    assert_eq!(state.snapshot().switch, [Change::AddBinding(Direction::Egress, ip(1), 1)]);
}

#[derive(Debug, Clone)]
enum Event {
    Slice(u8, Option<(u8, Vec<u8>)>),
    Pod(u8, Option<Vec<u8>>),
    Attach(u8),
    Detach(u8),
}

fn event() -> impl Strategy<Value = Event> {
    let small_vec = || prop::collection::vec(0..4_u8, 0..3);
    prop_oneof![
        (0..5_u8, prop::option::of((0..3_u8, small_vec()))).prop_map(|(slice, entries)| Event::Slice(slice, entries)),
        (0..3_u8, prop::option::of(small_vec())).prop_map(|(pod, sets)| Event::Pod(pod, sets)),
        (0..3_u8).prop_map(Event::Attach),
        (0..3_u8).prop_map(Event::Detach),
    ]
}

proptest! {
    #[test]
    fn incremental_changes_match_full_rebuild(events in prop::collection::vec(event(), 1..40)) {
        let mut state = PolicyState::new(IpFamily::V4);
        let mut kernel = FakeKernel::default();
        let names = ["s0", "s1", "s2", "s3"];

        for event in events {
            let step = match event {
                Event::Slice(name, entries) => {
                    // A slice always belongs to the same set.
                    let set = names[usize::from(name % 3)];
                    let mut last_octets = entries.map(|(_, last_octets)| last_octets);
                    if let Some(last_octets) = &mut last_octets {
                        last_octets.sort_unstable();
                        last_octets.dedup();
                    }
                    state.update(&addresses(vec![(&format!("p{name}"), last_octets.and_then(|last_octets| slice(set, &last_octets)))]))
                }
                Event::Pod(pod, sets) => {
                    let sets = sets.map(|sets| sets.into_iter().map(|set| names[usize::from(set)]).collect::<Vec<_>>());
                    state.update(&pods(vec![(&format!("u{pod}"), sets.and_then(|sets| allow_from(&sets)))]))
                }
                Event::Attach(pod) => state.attach(&format!("u{pod}"), &[ip(100 + pod)]),
                Event::Detach(pod) => state.detach(&format!("u{pod}")),
            };
            kernel.apply(&step);

            let mut rebuilt = FakeKernel::default();
            rebuilt.apply(&state.snapshot());
            prop_assert_eq!(&kernel, &rebuilt);
        }
    }
}
