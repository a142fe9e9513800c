//! Translates a NetworkPolicy into the form that is sent to nodes.

use super::selection::{Scope, Selection};
use ipnet::IpNet;
use k8s_openapi::api::networking::v1::{IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use raftsman_api::isolation::{AllowRule, Peer, Policy, Port, Ports, Protocol};
use raftsman_apimachinery::selector::Selector;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A policy, and the selections whose address sets it references.
#[derive(Debug, Default, PartialEq)]
pub struct TranslatedPolicy {
    /// The form that is sent to nodes.
    pub policy: Policy,
    /// Selections by address set name.
    pub selections: BTreeMap<Arc<str>, Selection>,
    /// Errors for the invalid parts, which allow nothing.
    pub problems: Vec<String>,
}

pub fn translate(namespace: &Arc<str>, object: &NetworkPolicy) -> TranslatedPolicy {
    let mut out = TranslatedPolicy::default();
    let spec = object.spec.clone().unwrap_or_default();

    let pods = spec.pod_selector.unwrap_or_default();
    match Selector::from_label_selector(&pods) {
        Ok(_) => out.policy.pods = pods,
        Err(error) => {
            out.problems.push(format!("spec.podSelector: {error}: the policy applies to all pods in the namespace"))
        }
    }

    let types = spec.policy_types.unwrap_or_default();
    let given = |name: &str| types.iter().any(|given| given == name);
    let egress = spec.egress.unwrap_or_default();

    if types.is_empty() || given("Ingress") {
        let mut allowed = Vec::new();
        for rule in spec.ingress.iter().flatten() {
            let peers = rule.from.as_deref().unwrap_or_default();
            let ports = rule.ports.as_deref().unwrap_or_default();
            let Some(peers) = out.parse_peers(namespace, peers) else { continue };
            out.add_port_rule(&peers, ports, Direction::Ingress, &mut allowed);
        }
        out.policy.ingress = Some(allowed);
    }

    if given("Egress") || (types.is_empty() && !egress.is_empty()) {
        let mut allowed = Vec::new();
        for rule in &egress {
            let peers = rule.to.as_deref().unwrap_or_default();
            let ports = rule.ports.as_deref().unwrap_or_default();
            let Some(peers) = out.parse_peers(namespace, peers) else { continue };
            out.add_port_rule(&peers, ports, Direction::Egress, &mut allowed);
            out.add_named_port_rules(&peers, ports, &mut allowed);
        }
        out.policy.egress = Some(allowed);
    }

    out
}

/// The peers of a rule. If both lists are empty, any peer matches.
#[derive(Default)]
struct Peers {
    selections: Vec<Selection>,
    blocks: Vec<Peer>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Ingress,
    Egress,
}

enum RulePort {
    Range(Protocol, u16, u16),
    Named(Protocol, String),
}

fn parse_port(port: &NetworkPolicyPort) -> Option<RulePort> {
    let protocol = Protocol::from_name(port.protocol.as_deref())?;
    match &port.port {
        None => Some(RulePort::Range(protocol, 0, u16::MAX)),
        Some(IntOrString::String(name)) => Some(RulePort::Named(protocol, name.clone())),
        Some(IntOrString::Int(first)) => {
            let last = port.end_port.unwrap_or(*first);
            Some(RulePort::Range(protocol, u16::try_from(*first).ok()?, u16::try_from(last).ok()?))
        }
    }
}

impl TranslatedPolicy {
    /// Returns `None` if the rule has peers but none of them is valid.
    fn parse_peers(&mut self, namespace: &Arc<str>, peers: &[NetworkPolicyPeer]) -> Option<Peers> {
        let mut parsed = Peers::default();
        for peer in peers {
            let read = match &peer.ip_block {
                Some(block) => parse_block(block).map(|block| parsed.blocks.push(block)),
                None => parse_selection(namespace, peer).map(|selection| parsed.selections.push(selection)),
            };
            self.problems.extend(read.err());
        }
        (peers.is_empty() || !parsed.selections.is_empty() || !parsed.blocks.is_empty()).then_some(parsed)
    }

    fn register_set(&mut self, selection: Selection) -> String {
        let name = selection.name();
        self.selections.insert(name.clone(), selection);
        name.to_string()
    }

    /// Adds the rule for numeric ports. For ingress it includes named ports, which refer to the selected pod's own
    /// ports.
    fn add_port_rule(
        &mut self,
        peers: &Peers,
        ports: &[NetworkPolicyPort],
        direction: Direction,
        allowed: &mut Vec<AllowRule>,
    ) {
        let mut numbers = Vec::new();
        for port in ports {
            match parse_port(port) {
                Some(RulePort::Range(protocol, first, last)) => numbers.push(Port::Range(protocol, first, last)),
                Some(RulePort::Named(protocol, name)) if direction == Direction::Ingress => {
                    numbers.push(Port::Named(protocol, name))
                }
                Some(RulePort::Named(..)) => {}
                None => self.problems.push(format!("invalid port: {port:?}")),
            }
        }

        if numbers.is_empty() && !ports.is_empty() {
            return;
        }

        let mut all = peers.blocks.clone();
        all.extend(peers.selections.iter().map(|selection| Peer::Pods(self.register_set(selection.clone()))));
        let ports = if numbers.is_empty() { Ports::All } else { Ports::Any(numbers) };
        allowed.push(AllowRule { peers: all, ports });
    }

    /// Adds egress rules for named ports, which refer to the destination pods: each may map a name to a different
    /// number.
    fn add_named_port_rules(&mut self, peers: &Peers, ports: &[NetworkPolicyPort], allowed: &mut Vec<AllowRule>) {
        for port in ports {
            let Some(RulePort::Named(protocol, name)) = parse_port(port) else { continue };
            let port = (protocol, name);

            for selection in &peers.selections {
                let set = self.register_set(Selection { port: Some(port.clone()), ..selection.clone() });
                allowed.push(AllowRule { peers: Vec::new(), ports: Ports::Endpoints(set) });
            }

            if !peers.blocks.is_empty() || peers.selections.is_empty() {
                let set = self.register_set(Selection::anywhere(port));
                allowed.push(AllowRule { peers: peers.blocks.clone(), ports: Ports::Endpoints(set) });
            }
        }
    }
}

fn parse_selection(namespace: &Arc<str>, peer: &NetworkPolicyPeer) -> Result<Selection, String> {
    let read = |selector: &LabelSelector| Selector::from_label_selector(selector).map_err(|error| error.to_string());
    let scope = match &peer.namespace_selector {
        Some(selector) => Scope::Labelled(read(selector)?),
        None if peer.pod_selector.is_some() => Scope::One(namespace.clone()),
        None => return Err("a peer is empty".to_owned()),
    };
    let pods = peer.pod_selector.as_ref().map(read).transpose()?.unwrap_or_default();
    Ok(Selection { scope, pods, port: None })
}

fn parse_block(block: &IPBlock) -> Result<Peer, String> {
    let read = |text: &String| text.parse::<IpNet>().map_err(|_| format!("{text:?} is not a valid CIDR"));
    let except: Result<Vec<IpNet>, String> = block.except.iter().flatten().map(read).collect();
    Ok(Peer::Block { cidr: read(&block.cidr)?, except: except? })
}
