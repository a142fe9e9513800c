//! Computes incremental network policy updates for this node's pods, in the network crate's types.

use super::restrictions::label;
use super::{Name, ObjectCache, Restrictions};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_api::isolation as contract;
use raftsman_network::interface::policy::{AddressSet, AllowRule, Isolation, Peer, PolicyUpdate, Ports, SetMember};
use raftsman_network::interface::{IpFamily, Protocol};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Bounds the nftables rules and set elements of a tenant's pod, in each direction.
const MAX_TENANT_ENTRIES: usize = 1000;

/// Tracks the policy state that was last sent to the network.
#[derive(Default)]
pub struct PolicyTracker {
    /// If false, the next update is a full one.
    pub is_synced: bool,
    /// Each pod's UID and last sent isolation, by name.
    pods: BTreeMap<Name, (String, Arc<Isolation>)>,
    /// The pod ranges of all clusters of the federation.
    pod_cidrs: Vec<IpNet>,
    /// The pods whose rules were truncated, each with a message for its owner. The caller takes them.
    pub warnings: Vec<(Arc<Pod>, String)>,
}

impl PolicyTracker {
    /// Sets the ranges outside which any client may connect to a tenant's pods.
    pub fn set_pod_cidrs(&mut self, pod_cidrs: Vec<IpNet>) {
        self.is_synced &= self.pod_cidrs == pod_cidrs;
        self.pod_cidrs = pod_cidrs;
    }

    /// The isolation by the pod's policies and, for a tenant, by its defaults and limits.
    fn pod_isolation(&mut self, cache: &ObjectCache, name: &Name, pod: &Arc<Pod>) -> Isolation {
        let Restrictions { ingress, egress, tenant_ingress, .. } = cache.restrictions_of(name, pod);
        let mut isolation =
            Isolation { ingress: ingress.map(convert_rules), egress: egress.map(convert_rules), tenant: None };

        let Some(default_ingress) = tenant_ingress else { return isolation };
        isolation.tenant = Some(name.0.clone());

        for rules in [&mut isolation.ingress, &mut isolation.egress].into_iter().flatten() {
            let ignored = truncate(rules);
            if ignored > 0 {
                let message = format!(
                    "{ignored} NetworkPolicy rules allow nothing: a tenant's pod may have {MAX_TENANT_ENTRIES} peers and \
                     ports in each direction. Use fewer."
                );
                self.warnings.push((Arc::clone(pod), message));
            }
        }

        isolation.ingress.get_or_insert_with(|| {
            let non_pods = IpFamily::BOTH.map(|family| Peer::Block {
                cidr: IpNet::new_assert(family.unspecified(), 0),
                except: self.pod_cidrs.iter().copied().filter(|cidr| IpFamily::of_cidr(*cidr) == family).collect(),
            });
            let from_outside = AllowRule { peers: non_pods.into(), ports: Ports::All };

            default_ingress.into_iter().map(convert_rule).chain([from_outside]).collect()
        });

        isolation
    }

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
                    changed.rules(namespace).any(|policy| policy.default_ingress().is_some())
                        || contract::Isolation::from_policies(|key| label(pod, key), &[], changed.rules(namespace))
                            != contract::Isolation::default()
                });
                pods.extend(affected.map(|(name, _)| name.clone()));
            }
        }

        for name in pods {
            let current = cache
                .pod(&name)
                .and_then(|pod| Some((pod.metadata.uid.clone()?, self.pod_isolation(&cache, &name, pod))));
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
                None => {
                    self.pods.remove(&name);
                }
            }
        }

        update
    }
}

/// Removes the rules beyond [`MAX_TENANT_ENTRIES`], and returns their number.
fn truncate(rules: &mut Vec<AllowRule>) -> usize {
    let original_count = rules.len();
    let mut entries = 0;

    rules.retain(|rule| {
        let peer_entries = |peer: &Peer| if let Peer::Block { except, .. } = peer { 1 + except.len() } else { 1 };
        entries += rule.peers.iter().map(peer_entries).sum::<usize>();
        entries += if let Ports::Any(ports) = &rule.ports { ports.len() } else { 1 };

        entries <= MAX_TENANT_ENTRIES
    });

    original_count - rules.len()
}

fn protocol(protocol: contract::Protocol) -> Protocol {
    match protocol {
        contract::Protocol::Tcp => Protocol::Tcp,
        contract::Protocol::Udp => Protocol::Udp,
        contract::Protocol::Sctp => Protocol::Sctp,
    }
}

fn convert_rules(rules: Vec<contract::AllowRule>) -> Vec<AllowRule> {
    rules.into_iter().map(convert_rule).collect()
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
