//! Connectivity matrix: compares what the policies allow with the rules that two simulated nodes build from this
//! master's updates.

use super::index::{TestRng, policy, random_labels};
use crate::policies::Policies;
use crate::policies::update::{PolicyUpdate, PolicyUpdates};
use bytes::Bytes;
use ipnet::IpNet;
use parking_lot::RwLock;
use raftsman_network::interface::Protocol;
use raftsman_network::{Connection, PolicySimulator};
use raftsman_node_objects::cache::{ObjectCache, PolicyTracker};
use raftsman_state::{Body, Key, Meta, Op, Resource, State, Txn};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

const NAMESPACES: [&str; 3] = ["x", "y", "z"];
const NODES: [&str; 2] = ["n1", "n2"];
const POLICIES: &str = "networking.k8s.io/networkpolicies";
const PORTS: [(Protocol, &str, u16); 6] = [
    (Protocol::Tcp, "TCP", 80),
    (Protocol::Tcp, "TCP", 81),
    (Protocol::Tcp, "TCP", 8080),
    (Protocol::Udp, "UDP", 80),
    (Protocol::Udp, "UDP", 8080),
    (Protocol::Sctp, "SCTP", 7),
];

/// Objects by resource, namespace and name.
type Objects = BTreeMap<(&'static str, String, String), Value>;

/// Reference implementation: a literal reading of the NetworkPolicy API documentation.
mod reference {
    use super::*;

    fn has(labels: &Value, key: &Value, value: &Value) -> bool {
        labels.get(key.as_str().unwrap()) == Some(value)
    }

    /// "The result of matchLabels and matchExpressions are ANDed. An empty label selector matches all objects."
    pub fn selects(selector: &Value, labels: &Value) -> bool {
        let mut pairs = selector["matchLabels"].as_object().into_iter().flatten();
        let mut expressions = selector["matchExpressions"].as_array().into_iter().flatten();
        let values = |expression: &Value| expression["values"].as_array().cloned().unwrap_or_default();
        pairs.all(|(key, value)| labels.get(key) == Some(value))
            && expressions.all(|expression| match expression["operator"].as_str().unwrap() {
                "In" => values(expression).iter().any(|value| has(labels, &expression["key"], value)),
                "NotIn" => !values(expression).iter().any(|value| has(labels, &expression["key"], value)),
                "Exists" => labels.get(expression["key"].as_str().unwrap()).is_some(),
                "DoesNotExist" => labels.get(expression["key"].as_str().unwrap()).is_none(),
                other => unreachable!("{other}"),
            })
    }

    /// "podSelector: if namespaceSelector is not set, the pods in the policy's own namespace."
    fn is_peer(objects: &Objects, own: &str, peer: &Value, pod: &Value) -> bool {
        if let Some(block) = peer.get("ipBlock") {
            let ip: IpAddr = pod["status"]["podIP"].as_str().unwrap().parse().unwrap();
            let within = |net: &Value| net.as_str().unwrap().parse::<IpNet>().unwrap().contains(&ip);
            return within(&block["cidr"]) && !block["except"].as_array().into_iter().flatten().any(within);
        }

        let namespace = pod["metadata"]["namespace"].as_str().unwrap();
        let ns = match peer.get("namespaceSelector") {
            Some(selector) => {
                let ns = &objects[&("namespaces", String::new(), namespace.to_owned())];
                selects(selector, &ns["metadata"]["labels"])
            }
            None => own == namespace,
        };

        ns && peer.get("podSelector").is_none_or(|selector| selects(selector, &pod["metadata"]["labels"]))
    }

    /// "port: a numerical or named port on a pod. If this field is not provided, this matches all port names and numbers."
    fn is_port(wanted: &Value, to: &Value, protocol: &str, port: u16) -> bool {
        let number = i64::from(port);
        wanted["protocol"].as_str().unwrap_or("TCP") == protocol
            && match &wanted["port"] {
                Value::Null => true,
                Value::String(name) => {
                    to["spec"]["containers"][0]["ports"].as_array().unwrap().iter().any(|own| {
                        own["name"] == **name && own["protocol"] == protocol && own["containerPort"] == number
                    })
                }
                first => {
                    let first = first.as_i64().unwrap();
                    (first..=wanted["endPort"].as_i64().unwrap_or(first)).contains(&number)
                }
            }
    }

    /// "A pod is isolated if there is any policy that selects it and has that direction in its policyTypes; then only those
    /// connections are allowed that some such policy allows."
    fn direction_allows(
        objects: &Objects,
        ingress: bool,
        (from, to): (&Value, &Value),
        protocol: &str,
        port: u16,
    ) -> bool {
        let (own, other) = if ingress { (to, from) } else { (from, to) };
        let (kind, rules, peers) = if ingress { ("Ingress", "ingress", "from") } else { ("Egress", "egress", "to") };

        let namespace = own["metadata"]["namespace"].as_str().unwrap();
        let in_namespace =
            objects.iter().filter(|((resource, value, _), _)| *resource == POLICIES && value == namespace);
        let isolating = in_namespace.map(|(_, policy)| &policy["spec"]).filter(|spec| {
            selects(&spec["podSelector"], &own["metadata"]["labels"])
                && spec["policyTypes"].as_array().unwrap().iter().any(|value| value == kind)
        });
        let isolating: Vec<&Value> = isolating.collect();

        let any = |list: &Value, matches_rule: &dyn Fn(&Value) -> bool| {
            list.as_array().is_none_or(|list| list.is_empty() || list.iter().any(matches_rule))
        };
        let matches_rule = |rule: &Value| {
            any(&rule[peers], &|peer| is_peer(objects, namespace, peer, other))
                && any(&rule["ports"], &|wanted| is_port(wanted, to, protocol, port))
        };

        isolating.is_empty()
            || isolating.iter().any(|spec| spec[rules].as_array().into_iter().flatten().any(matches_rule))
    }

    /// "For a connection to be allowed, both the egress policy on the source pod and the ingress policy on the destination pod need
    /// to allow it." A pod cannot block access to itself.
    pub fn allows(objects: &Objects, from: &Value, to: &Value, protocol: &str, port: u16) -> bool {
        from["metadata"]["uid"] == to["metadata"]["uid"]
            || [true, false].into_iter().all(|ingress| direction_allows(objects, ingress, (from, to), protocol, port))
    }
}

/// Simulates a node's agent and kernel.
struct Node {
    cache: RwLock<ObjectCache>,
    tracker: PolicyTracker,
    rules: PolicySimulator,
    /// Addresses of the pods that have an interface, by UID.
    attached: BTreeMap<String, IpAddr>,
}

impl Node {
    fn new() -> Self {
        let (cache, tracker, attached) = Default::default();
        Self { cache, tracker, rules: PolicySimulator::new().unwrap(), attached }
    }

    /// Applies updates in the agent's order: a pod is isolated before it is attached.
    fn apply(
        &mut self,
        node: &str,
        updates: PolicyUpdates,
        objects: &Objects,
        changed: &(&'static str, String, String),
    ) {
        let apply_put = |PolicyUpdate { resource, namespace, name, json }: PolicyUpdate| {
            let name = (namespace, name);
            match json.is_empty() {
                true => {
                    self.cache.write().delete(resource, &name);
                }
                false => {
                    self.cache.write().put(resource, &name, &json).unwrap();
                }
            }
        };
        updates.puts.into_iter().for_each(apply_put);

        let own = |pod: &&Value| pod["spec"]["nodeName"] == node;
        let (resource, namespace, name) = changed;
        if *resource == "pods" {
            let name = (namespace.clone(), name.clone());
            match objects.get(changed).filter(own) {
                Some(pod) => {
                    self.cache.write().put("pods", &name, pod.to_string().as_bytes()).unwrap();
                }
                None => {
                    self.cache.write().delete("pods", &name);
                }
            }
        }

        for PolicyUpdate { resource, namespace, name, .. } in updates.deletes {
            self.cache.write().delete(resource, &(namespace, name));
        }

        let update = self.tracker.update(&self.cache);
        if !update.is_empty() {
            self.rules.update(&update).unwrap();
            self.tracker.is_synced = true;
        }

        let pods = objects.iter().filter(|((resource, ..), _)| *resource == "pods").map(|(_, pod)| pod).filter(own);
        let now: BTreeMap<String, IpAddr> =
            pods.map(|pod| (text(&pod["metadata"]["uid"]), text(&pod["status"]["podIP"]).parse().unwrap())).collect();

        for uid in self.attached.keys().filter(|uid| !now.contains_key(*uid)) {
            self.rules.detach(uid).unwrap();
        }
        for (uid, ip) in now.iter().filter(|(uid, _)| !self.attached.contains_key(*uid)) {
            self.rules.attach(uid, &[*ip]).unwrap();
        }
        self.attached = now;
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

/// Objects, a master's index of them, and two nodes.
struct Cluster {
    objects: Objects,
    state: State,
    policies: Policies,
    nodes: [Node; 2],
    pods_created: usize,
}

impl Cluster {
    fn new() -> Self {
        let mut policies = Policies::default();
        NODES.iter().zip(0..).for_each(|(node, id)| policies.join(id, node));
        let nodes = [Node::new(), Node::new()];
        Self { objects: Objects::new(), state: State::default(), policies, nodes, pods_created: 0 }
    }

    fn set(&mut self, at: (&'static str, String, String), object: Option<Value>) {
        let key = Key::new(&Resource::from(at.0), &at.1, &at.2);
        let op = match &object {
            Some(object) => {
                let labels = object["metadata"]["labels"].as_object().into_iter().flatten();
                let labels = labels.map(|(key, value)| (key.as_str().into(), value.as_str().unwrap().into())).collect();
                let uid = object["metadata"]["uid"].as_str().unwrap_or("u").into();
                let body = Body::plain(Bytes::from(object.to_string()));
                Op::Put { key, meta: Arc::new(Meta { uid, labels, ..Meta::default() }), body }
            }
            None => Op::Delete { key },
        };
        self.state.apply(1, &Txn { compares: Vec::new(), ops: vec![op], origin: None });

        match object {
            Some(object) => {
                self.objects.insert(at.clone(), object);
            }
            None => {
                self.objects.remove(&at);
            }
        }

        let view = self.state.view();
        for ((id, name), node) in (0..).zip(NODES).zip(&mut self.nodes) {
            node.apply(name, self.policies.take_updates(id, &view), &self.objects, &at);
        }
    }

    /// Makes one random change. Pod addresses are never reused.
    fn change(&mut self, rng: &mut TestRng) -> String {
        let namespace = rng.choose(&NAMESPACES).to_owned();
        let (at, object) = match rng.below(8) {
            0 => {
                let object = json!({ "metadata": { "name": namespace, "labels": random_labels(rng) } });
                (("namespaces", String::new(), namespace), Some(object))
            }
            1..4 => {
                let object = (rng.below(4) > 0).then(|| serde_json::to_value(policy(rng)).unwrap());
                ((POLICIES, namespace, format!("np{}", rng.below(2))), object)
            }
            _ => {
                let name = format!("p{}", rng.below(3));
                let at = ("pods", namespace, name);
                let entry = self.objects.get(&at).cloned();

                let object = match (entry, rng.below(4)) {
                    (Some(_), 0) => None,
                    // Change the pod's labels.
                    (Some(mut pod), _) => {
                        pod["metadata"]["labels"] = json!(random_labels(rng));
                        Some(pod)
                    }
                    (None, _) => Some(self.pod(rng, &at)),
                };
                (at, object)
            }
        };

        let step = format!("{at:?}: {}", object.as_ref().map(Value::to_string).unwrap_or_default());
        self.set(at, object);
        step
    }

    fn pod(&mut self, rng: &mut TestRng, (_, namespace, name): &(&'static str, String, String)) -> Value {
        self.pods_created += 1;
        let ports = json!([{ "name": "http", "protocol": "TCP", "containerPort": rng.choose(&[80, 8080]) }]);
        json!({
            "metadata": {
                "namespace": namespace, "name": name, "uid": format!("u{}", self.pods_created), "labels": random_labels(rng),
            },
            "spec": { "nodeName": rng.choose(&NODES), "containers": [{ "name": "c", "ports": ports }] },
            "status": { "podIP": format!("10.244.1.{}", self.pods_created) },
        })
    }

    /// Returns the first connection on which the rules and the reference disagree.
    fn find_mismatch(&self) -> Option<String> {
        let pods = || self.objects.iter().filter(|((resource, ..), _)| *resource == "pods").map(|(_, pod)| pod);
        let rules = |pod: &Value| &self.nodes[usize::from(pod["spec"]["nodeName"] == NODES[1])].rules;

        for (from, to) in pods().flat_map(|from| pods().map(move |to| (from, to))) {
            let ip = |pod: &Value| text(&pod["status"]["podIP"]).parse().unwrap();
            for (protocol, name, port) in PORTS {
                let connection = Connection { from: ip(from), to: ip(to), protocol, port };
                let passes = [from, to].into_iter().all(|end| rules(end).forwards(&connection).unwrap());
                let allowed = reference::allows(&self.objects, from, to, name, port);
                if passes != allowed {
                    let rules = if passes { "pass" } else { "are dropped" };
                    return Some(format!("{connection:?}: allowed is {allowed}, and packets {rules}"));
                }
            }
        }

        None
    }
}

#[test]
fn connectivity_matches_policies_after_every_change() {
    let mut with_policies = 0;
    for seed in 0..12 {
        let mut rng = TestRng(seed);
        let mut cluster = Cluster::new();
        let mut steps = Vec::new();

        for namespace in NAMESPACES {
            let object = json!({ "metadata": { "name": namespace } });
            cluster.set(("namespaces", String::new(), namespace.to_owned()), Some(object));
        }

        for _ in 0..30 {
            steps.push(cluster.change(&mut rng));
            let mismatch = cluster.find_mismatch();
            assert_eq!(mismatch, None, "seed {seed}, after {steps:#?}");
        }

        with_policies += usize::from(cluster.objects.keys().any(|(resource, ..)| *resource == POLICIES));
    }

    assert!(with_policies > 6, "most clusters must have had policies: {with_policies}");
}

#[test]
fn matrix_detects_stale_rules() {
    let mut cluster = Cluster::new();
    for namespace in NAMESPACES {
        let object = json!({ "metadata": { "name": namespace } });
        cluster.set(("namespaces", String::new(), namespace.to_owned()), Some(object));
    }

    let mut rng = TestRng(1);
    for name in ["p0", "p1", "p2"] {
        let at = ("pods", "x".to_owned(), name.to_owned());
        let mut pod = cluster.pod(&mut rng, &at);
        pod["metadata"]["labels"] = json!({ "app": name });
        cluster.set(at, Some(pod));
    }

    let from = json!([{ "from": [{ "podSelector": { "matchLabels": { "app": "p1" } } }], "ports": [{ "port": 80 }] }]);
    let spec =
        json!({ "podSelector": { "matchLabels": { "app": "p0" } }, "policyTypes": ["Ingress"], "ingress": from });
    let at = (POLICIES, "x".to_owned(), "np".to_owned());
    cluster.set(at.clone(), Some(json!({ "metadata": {}, "spec": spec })));
    assert_eq!(cluster.find_mismatch(), None);

    // Change the policy without updating the nodes: its port, its directions, its peer, the pods that it selects.
    let policy = cluster.objects[&at].clone();
    for (pointer, value) in [
        ("/spec/ingress/0/ports/0/port", json!(81)),
        ("/spec/policyTypes", json!(["Ingress", "Egress"])),
        ("/spec/ingress/0/from/0/podSelector", json!({ "matchLabels": { "app": "p2" } })),
        ("/spec/podSelector", json!({ "matchLabels": { "app": "p3" } })),
    ] {
        let mut other = policy.clone();
        *other.pointer_mut(pointer).expect("a field of the policy") = value;
        cluster.objects.insert(at.clone(), other);
        assert!(cluster.find_mismatch().is_some(), "{pointer}");
    }

    cluster.objects.insert(at, policy);
    assert_eq!(cluster.find_mismatch(), None);
}
