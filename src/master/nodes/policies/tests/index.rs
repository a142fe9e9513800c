//! Checks the rules that nodes derive from the index's updates against a reference evaluation of the objects.

use crate::policies::facts::PodFacts;
use crate::policies::index::Index;
use crate::policies::translate::translate;
use crate::policies::update::{PolicyUpdate, PolicyUpdates};
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use raftsman_api::isolation::{
    ADDRESSES, AddressSetChunk, AllowRule, CompiledPolicy, Isolation, POLICIES, Peer, Port, Ports, Protocol,
};
use raftsman_apimachinery::selector::Selector;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A deterministic pseudo-random number generator.
pub(super) struct TestRng(pub u64);

impl TestRng {
    pub fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % end
    }

    pub fn choose<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }
}

const NAMESPACES: [&str; 3] = ["x", "y", "z"];
const NODES: [&str; 2] = ["n1", "n2"];
const PORTS: [(Protocol, u16); 5] =
    [(Protocol::Tcp, 80), (Protocol::Tcp, 81), (Protocol::Tcp, 8080), (Protocol::Udp, 80), (Protocol::Sctp, 7)];

type Key = (String, String);

#[derive(Debug, Default)]
struct Objects {
    namespaces: BTreeMap<String, BTreeMap<String, String>>,
    pods: BTreeMap<Key, PodFacts>,
    policies: BTreeMap<Key, NetworkPolicy>,
}

fn selects(selector: &LabelSelector, labels: &BTreeMap<String, String>) -> bool {
    Selector::from_label_selector(selector).unwrap().matches(|key| labels.get(key).map(String::as_str))
}

fn labels(pod: &PodFacts) -> BTreeMap<String, String> {
    pod.labels.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

impl Objects {
    /// Whether the pod's policies allow this connection. `other` is the peer's address and `to` the destination pod.
    fn allows(&self, ingress: bool, pod: &Key, other: IpAddr, to: Option<&PodFacts>, port: (Protocol, u16)) -> bool {
        let facts = &self.pods[pod];
        let mut isolated = false;
        for ((namespace, _), policy) in self.policies.iter().filter(|((namespace, _), _)| *namespace == pod.0) {
            let spec = policy.spec.as_ref().unwrap();
            let kind = if ingress { "Ingress" } else { "Egress" };
            let applies = spec.policy_types.iter().flatten().any(|given| given == kind);
            if !applies || !selects(spec.pod_selector.as_ref().unwrap(), &labels(facts)) {
                continue;
            }
            isolated = true;

            let matches_rule = |peers: &Option<Vec<NetworkPolicyPeer>>, ports: &Option<Vec<NetworkPolicyPort>>| {
                let peers = peers.as_deref().unwrap_or_default();
                let ports = ports.as_deref().unwrap_or_default();
                (peers.is_empty() || peers.iter().any(|peer| self.is_peer(namespace, peer, other)))
                    && (ports.is_empty() || ports.iter().any(|wanted| is_port(wanted, to, port)))
            };

            let ingress_fits = || spec.ingress.iter().flatten().any(|rule| matches_rule(&rule.from, &rule.ports));
            let egress_fits = || spec.egress.iter().flatten().any(|rule| matches_rule(&rule.to, &rule.ports));
            let allowed = if ingress { ingress_fits() } else { egress_fits() };
            if allowed {
                return true;
            }
        }

        !isolated
    }

    fn is_peer(&self, own: &str, peer: &NetworkPolicyPeer, ip: IpAddr) -> bool {
        if let Some(block) = &peer.ip_block {
            let within = |net: &String| net.parse::<ipnet::IpNet>().unwrap().contains(&ip);
            return within(&block.cidr) && !block.except.iter().flatten().any(within);
        }
        self.pods.iter().filter(|(_, pod)| pod.addresses.contains(&ip)).any(|((namespace, _), pod)| {
            let ns = match &peer.namespace_selector {
                Some(selector) => self.namespaces.get(namespace).is_some_and(|labels| selects(selector, labels)),
                None => namespace == own,
            };
            ns && peer.pod_selector.as_ref().is_none_or(|selector| selects(selector, &labels(pod)))
        })
    }
}

fn is_port(wanted: &NetworkPolicyPort, to: Option<&PodFacts>, (protocol, port): (Protocol, u16)) -> bool {
    Protocol::from_name(wanted.protocol.as_deref()) == Some(protocol)
        && match &wanted.port {
            None => true,
            Some(IntOrString::Int(first)) => (*first..=wanted.end_port.unwrap_or(*first)).contains(&i32::from(port)),
            Some(IntOrString::String(name)) => to.is_some_and(|to| to.ports.contains(&(name.clone(), protocol, port))),
        }
}

/// A node's copy of the updates that it has received.
#[derive(Default)]
struct Node(BTreeMap<(&'static str, String, String), Vec<u8>>);

impl Node {
    fn apply(&mut self, updates: PolicyUpdates) {
        for PolicyUpdate { resource, namespace, name, json } in updates.puts.into_iter().chain(updates.deletes) {
            let key = (resource, namespace, name);
            match json.is_empty() {
                true => assert!(self.0.remove(&key).is_some(), "{key:?} was deleted but never sent"),
                false => {
                    self.0.insert(key, json.to_vec());
                }
            }
        }
    }

    fn isolation(&self, namespace: &str, pod: &PodFacts) -> Isolation {
        let policies = self.0.iter().filter(|((resource, ns, _), _)| *resource == POLICIES && ns == namespace);
        let rules: Vec<CompiledPolicy> = policies.map(|(_, json)| serde_json::from_slice(json).unwrap()).collect();
        let labels = labels(pod);
        Isolation::from_policies(|key| labels.get(key).map(String::as_str), &pod.ports, &rules)
    }

    fn sets(&self) -> BTreeMap<String, AddressSetChunk> {
        let mut sets: BTreeMap<String, AddressSetChunk> = BTreeMap::new();
        for json in self.0.iter().filter(|((resource, ..), _)| *resource == ADDRESSES).map(|(_, json)| json) {
            let chunk: AddressSetChunk = serde_json::from_slice(json).unwrap();
            let set = sets.entry(chunk.set).or_default();
            set.pods.extend(chunk.pods);
            set.endpoints.extend(chunk.endpoints);
        }
        sets
    }
}

fn passes(
    allowed: &Option<Vec<AllowRule>>,
    sets: &BTreeMap<String, AddressSetChunk>,
    (other, to): (IpAddr, IpAddr),
    (protocol, port): (Protocol, u16),
) -> bool {
    let peer = |peer: &Peer| match peer {
        Peer::Pods(set) => sets[set].pods.contains(&other),
        Peer::Block { cidr, except } => cidr.contains(&other) && !except.iter().any(|hole| hole.contains(&other)),
    };

    let ports = |ports: &Ports| {
        match ports {
        Ports::All => true,
        Ports::Any(any) => any.iter().any(
            |entry| matches!(entry, Port::Range(proto, first, last) if *proto == protocol && (*first..=*last).contains(&port)),
        ),
        Ports::Endpoints(set) => sets[set].endpoints.contains(&(to, protocol, port)),
    }
    };

    let matches_rule =
        |allows: &AllowRule| (allows.peers.is_empty() || allows.peers.iter().any(peer)) && ports(&allows.ports);
    allowed.as_ref().is_none_or(|allowed| allowed.iter().any(matches_rule))
}

fn selector(rng: &mut TestRng) -> Value {
    rng.choose(&[
        json!({}),
        json!({ "matchLabels": { "app": "a" } }),
        json!({ "matchLabels": { "app": "b" } }),
        json!({ "matchExpressions": [{ "key": "app", "operator": "NotIn", "values": ["a"] }] }),
        json!({ "matchExpressions": [{ "key": "app", "operator": "In", "values": ["a", "c"] }, { "key": "old", "operator": "DoesNotExist" }] }),
    ])
}

pub(super) fn policy(rng: &mut TestRng) -> NetworkPolicy {
    let rules = |rng: &mut TestRng, side: &str| {
        let rule = |rng: &mut TestRng| {
            let peer = |rng: &mut TestRng| match rng.below(5) {
                0 => json!({ "podSelector": selector(rng) }),
                1 => json!({ "namespaceSelector": selector(rng) }),
                2 => json!({ "namespaceSelector": selector(rng), "podSelector": selector(rng) }),
                3 => json!({ "ipBlock": { "cidr": "10.244.0.0/16", "except": ["10.244.1.0/30"] } }),
                _ => json!({ "ipBlock": { "cidr": rng.choose(&["192.0.2.0/24", "10.244.1.0/24"]) } }),
            };

            let port = |rng: &mut TestRng| {
                rng.choose(&[
                    json!({ "port": 80 }),
                    json!({ "port": 80, "endPort": 81 }),
                    json!({ "protocol": "UDP" }),
                    json!({ "port": "http" }),
                    json!({ "port": "http", "protocol": "UDP" }),
                    json!({ "port": 7, "protocol": "SCTP" }),
                ])
            };

            let peers: Vec<Value> = (0..rng.below(3)).map(|_| peer(rng)).collect();
            let ports: Vec<Value> = (0..rng.below(3)).map(|_| port(rng)).collect();
            json!({ side: peers, "ports": ports })
        };
        (0..rng.below(3)).map(|_| rule(rng)).collect::<Vec<Value>>()
    };

    let types = rng.choose(&[json!(["Ingress"]), json!(["Egress"]), json!(["Ingress", "Egress"])]);
    let spec = json!({
        "podSelector": selector(rng), "policyTypes": types, "ingress": rules(rng, "from"), "egress": rules(rng, "to"),
    });
    serde_json::from_value(json!({ "metadata": {}, "spec": spec })).unwrap()
}

fn sorted(labels: &BTreeMap<String, String>) -> Vec<(Arc<str>, Arc<str>)> {
    labels.iter().map(|(key, value)| (key.as_str().into(), value.as_str().into())).collect()
}

pub(super) fn random_labels(rng: &mut TestRng) -> BTreeMap<String, String> {
    let pairs = rng.choose(&[vec![], vec![("app", "a")], vec![("app", "b"), ("old", "1")], vec![("app", "c")]]);
    pairs.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// Makes one random change to both the objects and the index.
fn change(rng: &mut TestRng, objects: &mut Objects, index: &mut Index) -> String {
    let namespace = rng.choose(&NAMESPACES).to_owned();
    match rng.below(9) {
        0 => {
            let labels = random_labels(rng);
            index.set_namespace(&namespace, Some(sorted(&labels)));

            let text = format!("namespace {namespace}: {labels:?}");
            objects.namespaces.insert(namespace, labels);
            text
        }
        1..4 => {
            let key = (namespace, format!("np{}", rng.below(2)));
            let policy = (rng.below(4) > 0).then(|| policy(rng));
            let translated = policy.as_ref().map(|policy| translate(&key.0.as_str().into(), policy));
            assert!(translated.iter().all(|translated| translated.problems.is_empty()));
            index.set_policy(&key.0, &key.1, translated);

            let text = format!("policy {key:?}: {policy:?}");
            match policy {
                Some(policy) => {
                    objects.policies.insert(key, policy);
                }
                None => {
                    objects.policies.remove(&key);
                }
            }
            text
        }
        _ => {
            let number = rng.below(3);
            let key = (namespace.clone(), format!("p{number}"));
            // The address follows from the pod's name, so a pod in another namespace may share it for a while.
            let ip = IpAddr::from([10, 244, 1, u8::try_from(number * 3 + rng.below(2)).unwrap()]);
            let port = rng.choose(&[80, 8080]);

            let pod = (rng.below(5) > 0).then(|| PodFacts {
                node: rng.choose(&NODES).to_owned(),
                labels: sorted(&random_labels(rng)),
                addresses: (rng.below(6) > 0).then_some(ip).into_iter().collect(),
                ports: vec![("http".to_owned(), Protocol::Tcp, port)],
            });
            index.set_pod(&key.0, &key.1, pod.clone());

            let text = format!("pod {key:?}: {pod:?}");
            match pod {
                Some(pod) => {
                    objects.pods.insert(key, pod);
                }
                None => {
                    objects.pods.remove(&key);
                }
            }
            text
        }
    }
}

/// Fails at the first connection on which the nodes and the reference disagree.
fn compare(objects: &Objects, nodes: &[Node; 2], seed: u64, steps: &[String]) {
    let sets = nodes.each_ref().map(Node::sets);
    let outside: IpAddr = "192.0.2.1".parse().unwrap();
    let ends: BTreeSet<IpAddr> = objects.pods.values().flat_map(|pod| pod.addresses.clone()).chain([outside]).collect();

    for (key, pod) in &objects.pods {
        let at = usize::from(pod.node == NODES[1]);
        let isolation = nodes[at].isolation(&key.0, pod);
        for own in &pod.addresses {
            for (other, port) in ends.iter().flat_map(|other| PORTS.map(|port| (*other, port))) {
                let actual = passes(&isolation.ingress, &sets[at], (other, *own), port);
                let expected = objects.allows(true, key, other, Some(pod), port);
                assert_eq!(actual, expected, "seed {seed}: {other} to {key:?} {port:?} after {steps:#?}");

                // Skip shared addresses: both pods would have to agree on their named ports.
                let all: Vec<&PodFacts> = objects.pods.values().filter(|pod| pod.addresses.contains(&other)).collect();
                if all.len() < 2 {
                    let actual = passes(&isolation.egress, &sets[at], (other, other), port);
                    let expected = objects.allows(false, key, other, all.first().copied(), port);
                    assert_eq!(actual, expected, "seed {seed}: {key:?} to {other} {port:?} after {steps:#?}");
                }
            }
        }
    }
}

#[test]
fn node_rules_match_objects_after_every_change() {
    for seed in 0..60 {
        let mut rng = TestRng(seed);
        let mut objects = Objects::default();
        let mut index = Index::default();
        let mut nodes: [Node; 2] = Default::default();

        for namespace in NAMESPACES {
            index.set_namespace(namespace, Some(Vec::new()));
            objects.namespaces.insert(namespace.to_owned(), BTreeMap::new());
        }

        index.join(0, NODES[0]);
        let mut steps = Vec::new();
        for step in 0..25 {
            if step == 12 {
                // A node that joins late receives the full state.
                index.join(1, NODES[1]);
            }
            steps.push(change(&mut rng, &mut objects, &mut index));
            nodes[0].apply(index.take_updates(0));
            if step >= 12 {
                nodes[1].apply(index.take_updates(1));
                compare(&objects, &nodes, seed, &steps);
            }
        }

        // Deleted objects leave nothing in the index.
        for namespace in NAMESPACES {
            index.set_namespace(namespace, None);
            (0..2).for_each(|number| index.set_policy(namespace, &format!("np{number}"), None));
            (0..3).for_each(|number| index.set_pod(namespace, &format!("p{number}"), None));
        }
        (0..).zip(&mut nodes).for_each(|(id, node)| node.apply(index.take_updates(id)));
        assert!(nodes.iter().all(|node| node.0.is_empty()), "seed {seed}: after {steps:#?}");

        (0..2).for_each(|id| index.leave(id));
        index.take_woken();
        assert_eq!(format!("{index:?}"), format!("{:?}", Index::default()), "seed {seed}");
    }
}

#[test]
fn one_pod_change_sends_small_chunks_to_affected_nodes() {
    let mut index = Index::default();
    let pod = |n: u32| PodFacts {
        node: format!("n{}", n % 50),
        labels: sorted(&BTreeMap::from([("app".to_owned(), format!("a{}", n / 100 % 10))])),
        addresses: vec![IpAddr::from((0x0af4_0000 + n).to_be_bytes())],
        ports: Vec::new(),
    };
    let ns = |n: u32| format!("s{}", n % 10);

    for n in 0..5000 {
        index.set_namespace(&ns(n), Some(Vec::new()));
        index.set_pod(&ns(n), &format!("p{n}"), Some(pod(n)));
    }

    for n in 0..1000 {
        let peers = match n % 20 {
            0 => json!([{ "namespaceSelector": {} }]),
            _ => json!([{ "podSelector": { "matchLabels": { "app": format!("a{}", n / 10 % 10) } } }]),
        };
        let spec = json!({ "podSelector": {}, "policyTypes": ["Ingress"], "ingress": [{ "from": peers }] });
        let policy = serde_json::from_value(json!({ "metadata": {}, "spec": spec })).unwrap();
        index.set_policy(&ns(n), &format!("np{n}"), Some(translate(&ns(n).as_str().into(), &policy)));
    }

    for node in 0..50 {
        index.join(node, &format!("n{node}"));
        index.take_updates(node);
    }
    index.take_woken();

    // A status-only change.
    index.set_pod(&ns(7), "p7", Some(pod(7)));
    assert!(index.take_woken().is_empty());

    // A new address is sent to nodes with pods in its namespace, and to all nodes with policies that select all pods.
    index.set_pod(&ns(7), "p7", Some(PodFacts { addresses: vec!["10.245.0.1".parse().unwrap()], ..pod(7) }));
    let woken = index.take_woken();
    let puts: Vec<PolicyUpdate> = woken.iter().flat_map(|id| index.take_updates(*id).puts).collect();
    assert!(!woken.is_empty() && puts.len() <= 4 * woken.len(), "{} for {}", puts.len(), woken.len());
    assert!(puts.iter().all(|puts| puts.json.len() < 6000));

    let mut fastest = Duration::MAX;
    for last in 2..30 {
        let addresses = vec![IpAddr::from([10, 245, 0, last])];
        let start = Instant::now();
        index.set_pod(&ns(7), "p7", Some(PodFacts { addresses, ..pod(7) }));
        index.take_woken().iter().for_each(|id| drop(index.take_updates(*id)));
        fastest = fastest.min(start.elapsed());
    }
    println!("one address change among 5,000 pods and 1,000 policies, sent to {} nodes: {fastest:?}", woken.len());
    assert!(fastest < Duration::from_millis(50), "{fastest:?}: the cost is not proportional to the change");

    index.set_pod(&ns(7), "p7", Some(PodFacts { addresses: vec!["10.245.0.1".parse().unwrap()], ..pod(7) }));
    index.take_woken();

    // Add a label that no policy selects on.
    let mut labelled = PodFacts { addresses: vec!["10.245.0.1".parse().unwrap()], ..pod(7) };
    labelled.labels.push(("z".into(), "1".into()));
    index.set_pod(&ns(7), "p7", Some(labelled));
    assert!(index.take_woken().is_empty());
}
