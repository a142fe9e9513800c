//! NetworkPolicies in the form that masters send to nodes. Masters resolve peer selectors into address sets; this
//! module computes the rules that apply to one pod.

use ipnet::IpNet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use raftsman_apimachinery::selector::{Selector, SelectorError};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Resource under which nodes receive [`Policy`] objects, keyed by the NetworkPolicy's namespace and name.
pub const POLICIES: &str = "raftsman.io/policies";
/// Resource under which nodes receive [`AddressSetChunk`].
pub const ADDRESSES: &str = "raftsman.io/addresses";
/// Name of the [`Policy`] that marks its namespace as a tenant. No NetworkPolicy can have this name.
pub const TENANT_POLICY: &str = "_tenant";

/// Transport protocol of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

impl Protocol {
    /// Parses the API's spelling. Defaults to TCP.
    pub fn from_name(name: Option<&str>) -> Option<Self> {
        match name {
            None | Some("" | "TCP") => Some(Self::Tcp),
            Some("UDP") => Some(Self::Udp),
            Some("SCTP") => Some(Self::Sctp),
            Some(_) => None,
        }
    }
}

/// A NetworkPolicy with its peer selectors replaced by address sets.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Policy {
    /// Selects the pods in the policy's namespace that it applies to.
    #[serde(default)]
    pub pods: LabelSelector,
    /// Allowed inbound traffic. `None`: the policy does not affect ingress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ingress: Option<Vec<AllowRule>>,
    /// Allowed outbound traffic. `None`: the policy does not affect egress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub egress: Option<Vec<AllowRule>>,
    /// In [`TENANT_POLICY`]: the pods that may connect to a pod without an ingress policy. This is not in `ingress`,
    /// where it would widen the tenant's own policies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_ingress: Option<Vec<AllowRule>>,
}

/// An ingress or egress rule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AllowRule {
    /// Allowed peers. Empty allows any peer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<Peer>,
    /// Allowed destination ports.
    #[serde(default)]
    pub ports: Ports,
}

/// The remote side of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Peer {
    /// The pods in the address set with this name.
    Pods(String),
    /// An `ipBlock`.
    Block {
        cidr: IpNet,
        /// Ranges excluded from `cidr`.
        #[serde(default)]
        except: Vec<IpNet>,
    },
}

/// Ports of a connection's destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Ports {
    /// Every port of every protocol.
    #[default]
    All,
    /// Any of these.
    Any(Vec<Port>),
    /// Named ports on the destination pods, resolved to addresses and ports in the set with this name.
    Endpoints(String),
}

/// A port or port range.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Port {
    /// An inclusive range.
    Range(Protocol, u16, u16),
    /// A named port of the selected pod itself.
    Named(Protocol, String),
}

/// Part of an address set. The set is the union of all chunks with its name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AddressSetChunk {
    /// Name of the set.
    pub set: String,
    /// Pod addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pods: Vec<IpAddr>,
    /// Resolved named ports of pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<(IpAddr, Protocol, u16)>,
}

/// A [`Policy`] with its selector parsed.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(try_from = "Policy")]
pub struct CompiledPolicy {
    selector: Selector,
    ingress: Option<Vec<AllowRule>>,
    egress: Option<Vec<AllowRule>>,
    default_ingress: Option<Vec<AllowRule>>,
}

impl CompiledPolicy {
    /// See [`Policy::default_ingress`].
    pub fn default_ingress(&self) -> Option<&[AllowRule]> {
        self.default_ingress.as_deref()
    }
}

impl TryFrom<Policy> for CompiledPolicy {
    type Error = SelectorError;

    fn try_from(policy: Policy) -> Result<Self, SelectorError> {
        let Policy { pods, ingress, egress, default_ingress } = policy;
        Ok(Self { selector: Selector::from_label_selector(&pods)?, ingress, egress, default_ingress })
    }
}

/// The combined rules for one pod. `None`: the pod is not isolated in that direction, and all traffic is allowed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Isolation {
    pub ingress: Option<Vec<AllowRule>>,
    pub egress: Option<Vec<AllowRule>>,
}

impl Isolation {
    /// Combines the policies of a namespace for a pod with these labels and named ports.
    pub fn from_policies<'a, 'b>(
        label: impl Fn(&str) -> Option<&'a str>,
        ports: &[(String, Protocol, u16)],
        policies: impl IntoIterator<Item = &'b CompiledPolicy>,
    ) -> Self {
        let mut isolation = Self::default();
        for policy in policies.into_iter().filter(|policy| policy.selector.matches(&label)) {
            let both = [(&mut isolation.ingress, &policy.ingress), (&mut isolation.egress, &policy.egress)];
            for (all, rules) in both {
                if let Some(rules) = rules {
                    let resolved = rules.iter().filter_map(|allow| allow.resolve_named_ports(ports));
                    all.get_or_insert_default().extend(resolved);
                }
            }
        }

        isolation
    }
}

impl AllowRule {
    /// Replaces port names with the pod's port numbers. `None` if no port remains.
    fn resolve_named_ports(&self, pod_ports: &[(String, Protocol, u16)]) -> Option<Self> {
        let Ports::Any(ports) = &self.ports else { return Some(self.clone()) };

        let mut numbers = Vec::new();
        for port in ports {
            match port {
                Port::Range(..) => numbers.push(port.clone()),
                Port::Named(protocol, name) => {
                    let matching = pod_ports
                        .iter()
                        .filter(|(port_name, port_protocol, _)| port_name == name && port_protocol == protocol);
                    numbers.extend(matching.map(|(_, _, number)| Port::Range(*protocol, *number, *number)));
                }
            }
        }

        (!numbers.is_empty()).then(|| Self { peers: self.peers.clone(), ports: Ports::Any(numbers) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn compile(policy: serde_json::Value) -> CompiledPolicy {
        serde_json::from_value(policy).unwrap()
    }

    #[test]
    fn combines_policies_and_resolves_named_ports() {
        let web = compile(json!({ "pods": { "matchLabels": { "app": "web" } }, "ingress": [
            { "peers": [{ "pods": "s1" }], "ports": { "any": [{ "named": ["TCP", "http"] }, { "range": ["UDP", 1, 9] }] } },
            { "ports": { "any": [{ "named": ["TCP", "admin"] }] } },
        ] }));
        let all = compile(
            json!({ "pods": {}, "egress": [], "ingress": [{ "peers": [{ "block": { "cidr": "10.0.0.0/8" } }] }] }),
        );
        let ports = [("http".to_owned(), Protocol::Tcp, 8080), ("admin".to_owned(), Protocol::Udp, 1)];
        let isolation = |app: &'static str, policies: &[&CompiledPolicy]| {
            Isolation::from_policies(|key| (key == "app").then_some(app), &ports, policies.iter().copied())
        };

        assert_eq!(isolation("db", &[&web]), Isolation::default());

        let both = isolation("web", &[&web, &all]);
        let numbers = Ports::Any(vec![Port::Range(Protocol::Tcp, 8080, 8080), Port::Range(Protocol::Udp, 1, 9)]);
        let block = Peer::Block { cidr: "10.0.0.0/8".parse().unwrap(), except: Vec::new() };
        assert_eq!(
            both.ingress.unwrap(),
            [
                AllowRule { peers: vec![Peer::Pods("s1".to_owned())], ports: numbers },
                AllowRule { peers: vec![block], ports: Ports::All },
            ],
            "a named port that the pod lacks allows nothing"
        );
        assert_eq!(both.egress, Some(Vec::new()), "all egress is denied");
        assert_eq!(isolation("db", &[&all]).egress, Some(Vec::new()));
    }

    #[test]
    fn rejects_invalid_selector() {
        let policy = json!({ "pods": { "matchExpressions": [{ "key": "a", "operator": "Near" }] }, "ingress": [] });
        assert!(serde_json::from_value::<CompiledPolicy>(policy).unwrap_err().to_string().contains("Near"));
    }
}
