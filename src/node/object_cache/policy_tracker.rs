//! Computes incremental network policy updates for this node's pods, in the network crate's types.

use super::{Name, ObjectCache};
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_api::isolation as contract;
use raftsman_network::interface::Protocol;
use raftsman_network::interface::policy::{AddressSet, AllowRule, Isolation, Peer, PolicyUpdate, Ports, SetMember};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Tracks the policy state that was last sent to the network.
#[derive(Default)]
pub struct PolicyTracker {
    /// If false, the next update is a full one.
    pub is_synced: bool,
    /// Each pod's UID and last sent isolation, by name.
    pods: BTreeMap<Name, (String, Arc<Isolation>)>,
}

impl PolicyTracker {
    /// Returns the changes since the last update.
    pub fn update(&mut self, cache: &RwLock<ObjectCache>) -> PolicyUpdate {
        // Changes after this point are picked up by the next call at the latest.
        let mut changed = cache.write().take_policy_changes();
        let cache = cache.read();
        let mut update = PolicyUpdate { is_full: !self.is_synced, ..PolicyUpdate::default() };
        let chunks = cache.network_policies().addresses();
        let mut pods: BTreeSet<Name> = std::mem::take(&mut changed.pods);
        if update.is_full {
            self.pods.clear();
            update
                .addresses
                .extend(chunks.iter().map(|(name, chunk)| (name.clone(), Some(Arc::new(address_set(chunk))))));
            pods.extend(cache.pods().map(|(name, _)| name.clone()));
        } else {
            let chunk = |name: &String| chunks.get(name).map(|chunk| Arc::new(address_set(chunk)));
            update.addresses.extend(changed.addresses.iter().map(|name| (name.clone(), chunk(name))));
            if !changed.policies.is_empty() {
                let affected = cache.pods().filter(|((namespace, _), pod)| {
                    contract::Isolation::from_policies(|key| label(pod, key), &[], changed.rules(namespace))
                        != contract::Isolation::default()
                });
                pods.extend(affected.map(|(name, _)| name.clone()));
            }
        }
        for name in pods {
            let current =
                cache.pod(&name).and_then(|pod| Some((pod.metadata.uid.clone()?, isolation(&cache, &name, pod))));
            let before = self.pods.get(&name);
            if before.map(|(uid, isolation)| (uid, &**isolation))
                == current.as_ref().map(|(uid, isolation)| (uid, isolation))
            {
                continue;
            }
            if let Some((uid, _)) = before.filter(|(uid, _)| current.as_ref().is_none_or(|(new, _)| new != uid)) {
                update.pods.push((uid.clone(), None));
            }
            match current {
                Some((uid, isolation)) => {
                    let isolation = Arc::new(isolation);
                    update.pods.push((uid.clone(), Some(Arc::clone(&isolation))));
                    self.pods.insert(name, (uid, isolation));
                }
                None => drop(self.pods.remove(&name)),
            }
        }
        update
    }
}

fn label<'a>(pod: &'a Pod, key: &str) -> Option<&'a str> {
    pod.metadata.labels.as_ref()?.get(key).map(String::as_str)
}

fn isolation(cache: &ObjectCache, name: &Name, pod: &Pod) -> Isolation {
    let policies = cache.network_policies().policies(&name.0);
    let contract::Isolation { ingress, egress } =
        contract::Isolation::from_policies(|key| label(pod, key), &named_ports(pod), policies);
    let all = |allowed: Option<Vec<contract::AllowRule>>| {
        allowed.map(|allowed| allowed.into_iter().map(convert_rule).collect())
    };
    Isolation { ingress: all(ingress), egress: all(egress) }
}

/// Returns the named ports of the pod's containers.
fn named_ports(pod: &Pod) -> Vec<(String, contract::Protocol, u16)> {
    let spec = pod.spec.iter();
    let containers = spec.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    let named = ports.filter_map(|port| {
        let protocol = contract::Protocol::from_name(port.protocol.as_deref())?;
        Some((port.name.clone()?, protocol, u16::try_from(port.container_port).ok()?))
    });
    named.collect()
}

fn protocol(protocol: contract::Protocol) -> Protocol {
    match protocol {
        contract::Protocol::Tcp => Protocol::Tcp,
        contract::Protocol::Udp => Protocol::Udp,
        contract::Protocol::Sctp => Protocol::Sctp,
    }
}

fn convert_rule(allow: contract::AllowRule) -> AllowRule {
    let peer = |peer| match peer {
        contract::Peer::Pods(set) => Peer::Pods(set),
        contract::Peer::Block { cidr, except } => Peer::Block { cidr, except },
    };
    let range = |port| match port {
        contract::Port::Range(proto, first, last) => Some((protocol(proto), first, last)),
        // Named ports have already been resolved to numbers.
        contract::Port::Named(..) => None,
    };
    let ports = match allow.ports {
        contract::Ports::All => Ports::All,
        contract::Ports::Any(ports) => Ports::Any(ports.into_iter().filter_map(range).collect()),
        contract::Ports::Endpoints(set) => Ports::Endpoints(set),
    };
    AllowRule { peers: allow.peers.into_iter().map(peer).collect(), ports }
}

fn address_set(chunk: &contract::AddressSetChunk) -> AddressSet {
    let pods = chunk.pods.iter().map(|ip| SetMember { ip: *ip, port: None });
    let endpoints =
        chunk.endpoints.iter().map(|(ip, proto, port)| SetMember { ip: *ip, port: Some((protocol(*proto), *port)) });
    AddressSet { set: chunk.set.clone(), members: pods.chain(endpoints).collect() }
}
