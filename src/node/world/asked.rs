//! What network policies ask of this node's pods, in the terms of its network. Pure.

use super::{Name, World};
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_api::isolation as told;
use raftsman_network::border::Protocol;
use raftsman_network::border::policy::{Addresses, Allow, Isolation, Member, Peer, Policies, Ports};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What the network knows of it.
#[derive(Default)]
pub struct Asked {
    /// It knows everything but what has changed since.
    pub all: bool,
    /// Each pod by name: its uid, and what was said of it.
    pods: BTreeMap<Name, (String, Arc<Isolation>)>,
}

impl Asked {
    /// What the network is to be told now.
    pub fn news(&mut self, world: &RwLock<World>) -> Policies {
        // What changes from here on is looked at the next time, if not now.
        let mut changed = world.write().take_unsettled();
        let world = world.read();
        let mut news = Policies { all: !self.all, ..Policies::default() };
        let known = world.isolations().addresses();
        let mut pods: BTreeSet<Name> = std::mem::take(&mut changed.pods);
        if news.all {
            self.pods.clear();
            news.addresses.extend(known.iter().map(|(name, part)| (name.clone(), Some(Arc::new(addresses(part))))));
            pods.extend(world.pods().map(|(name, _)| name.clone()));
        } else {
            let part = |name: &String| known.get(name).map(|part| Arc::new(addresses(part)));
            news.addresses.extend(changed.addresses.iter().map(|name| (name.clone(), part(name))));
            if !changed.policies.is_empty() {
                let affected = world.pods().filter(|((namespace, _), pod)| {
                    told::Isolation::of(|key| label(pod, key), &[], changed.rules(namespace))
                        != told::Isolation::default()
                });
                pods.extend(affected.map(|(name, _)| name.clone()));
            }
        }
        for name in pods {
            let now = world.pod(&name).and_then(|pod| Some((pod.metadata.uid.clone()?, isolation(&world, &name, pod))));
            let before = self.pods.get(&name);
            if before.map(|(uid, isolation)| (uid, &**isolation))
                == now.as_ref().map(|(uid, isolation)| (uid, isolation))
            {
                continue;
            }
            if let Some((uid, _)) = before.filter(|(uid, _)| now.as_ref().is_none_or(|(new, _)| new != uid)) {
                news.pods.push((uid.clone(), None));
            }
            match now {
                Some((uid, isolation)) => {
                    let isolation = Arc::new(isolation);
                    news.pods.push((uid.clone(), Some(Arc::clone(&isolation))));
                    self.pods.insert(name, (uid, isolation));
                }
                None => drop(self.pods.remove(&name)),
            }
        }
        news
    }
}

fn label<'a>(pod: &'a Pod, key: &str) -> Option<&'a str> {
    pod.metadata.labels.as_ref()?.get(key).map(String::as_str)
}

fn isolation(world: &World, name: &Name, pod: &Pod) -> Isolation {
    let policies = world.isolations().policies(&name.0);
    let told::Isolation { ingress, egress } = told::Isolation::of(|key| label(pod, key), &named_ports(pod), policies);
    let all = |allowed: Option<Vec<told::Allow>>| allowed.map(|allowed| allowed.into_iter().map(allow).collect());
    Isolation { ingress: all(ingress), egress: all(egress) }
}

/// The ports that the pod's containers have names for.
fn named_ports(pod: &Pod) -> Vec<(String, told::Protocol, u16)> {
    let spec = pod.spec.iter();
    let containers = spec.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    let named = ports.filter_map(|port| {
        let protocol = told::Protocol::named(port.protocol.as_deref())?;
        Some((port.name.clone()?, protocol, u16::try_from(port.container_port).ok()?))
    });
    named.collect()
}

fn protocol(protocol: told::Protocol) -> Protocol {
    match protocol {
        told::Protocol::Tcp => Protocol::Tcp,
        told::Protocol::Udp => Protocol::Udp,
        told::Protocol::Sctp => Protocol::Sctp,
    }
}

fn allow(allow: told::Allow) -> Allow {
    let peer = |peer| match peer {
        told::Peer::Pods(set) => Peer::Pods(set),
        told::Peer::Block { cidr, except } => Peer::Block { cidr, except },
    };
    let range = |port| match port {
        told::Port::Range(of, first, last) => Some((protocol(of), first, last)),
        // They have become numbers.
        told::Port::Named(..) => None,
    };
    let ports = match allow.ports {
        told::Ports::All => Ports::All,
        told::Ports::Any(ports) => Ports::Any(ports.into_iter().filter_map(range).collect()),
        told::Ports::Endpoints(set) => Ports::Endpoints(set),
    };
    Allow { peers: allow.peers.into_iter().map(peer).collect(), ports }
}

fn addresses(part: &told::Addresses) -> Addresses {
    let pods = part.pods.iter().map(|ip| Member { ip: *ip, port: None });
    let endpoints = part.endpoints.iter().map(|(ip, of, port)| Member { ip: *ip, port: Some((protocol(*of), *port)) });
    Addresses { set: part.set.clone(), members: pods.chain(endpoints).collect() }
}
