//! Builds the list of connectivity probes for `raftsman check`, with troubleshooting advice for each topic. Pure.

use raftsman_api::backend::Reachability;
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

/// A node considered for the check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Node {
    pub name: String,
    /// Why the node is skipped, if it is.
    pub problem: Option<String>,
    /// How the node reaches pods on other nodes.
    pub reach: Reachability,
}

#[derive(Debug, Clone, PartialEq, Eq)]
/// Addresses of the pods and the Service created for the check.
pub(super) struct FixtureEndpoints {
    /// Server pod IP by node name.
    pub servers: BTreeMap<String, String>,
    /// Cluster IP of the Service that selects all server pods.
    pub service: String,
    /// Name of that Service, relative to its namespace.
    pub name: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
/// Probe targets other than the check's own pods.
pub(super) struct ExtraTargets {
    /// The control plane's virtual IP, if there is one.
    pub vip: Option<SocketAddr>,
    pub egress: Egress,
}

#[derive(Debug, Clone, PartialEq, Eq)]
/// Target of the egress probe, outside the cluster.
pub(super) enum Egress {
    /// Skip the egress probe.
    None,
    To(String, u16),
}

impl FromStr for Egress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "none" {
            return Ok(Self::None);
        }
        let parts = text.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        // The host is interpolated into a shell command.
        let is_shell_safe = |host: &str| host.chars().all(|c| c.is_ascii_alphanumeric() || ".-:".contains(c));
        match parts {
            Some((host, port)) if !host.is_empty() && is_shell_safe(host) => Ok(Self::To(host.to_owned(), port)),
            _ => Err(format!("{text:?} is neither HOST:PORT nor \"none\"")),
        }
    }
}

/// Category of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    /// A pod reaches another on its node.
    SameNode,
    /// A pod reaches one on another node.
    CrossNode,
    /// Full-size packets reach a pod on another node (MTU check).
    CrossNodeLarge,
    /// A pod reaches a Service by its address.
    Service,
    /// A pod reaches a Service by its name.
    Dns,
    /// A pod reaches the API.
    Api,
    /// The member list, which names the leader and the virtual IP, is readable.
    Members,
    /// The control plane's virtual IP routes to the leader.
    Vip,
    /// A pod reaches a host outside the cluster.
    Egress,
}

impl Topic {
    /// Troubleshooting advice for a failed probe.
    pub(super) fn advice(self) -> &'static str {
        match self {
            Self::SameNode => {
                "Check whether the node filters forwarded packets: in `nft list ruleset`, a firewall chain on the forward hook with policy drop must accept the pod CIDR. See also the agent's log."
            }
            Self::CrossNode => "The link between the nodes of each listed pair fails; other pairs work.",
            Self::CrossNodeLarge => {
                "Small packets pass and large ones do not: a switch, tunnel or host between those nodes has a lower MTU than their interfaces. Set the path MTU on the interfaces of all hosts (`ip link set IF mtu N`); the pod MTU follows within 30 seconds."
            }
            Self::Service => {
                "If pods on other nodes are reachable, the node's Service rules are at fault: `nft list table ip raftsman` on the node must show the address, and the agent's log reports rules that it failed to program."
            }
            Self::Dns => {
                "If the Service's address works, the node's DNS server is at fault: check whether another process is bound to its address on port 53, or a firewall drops UDP from pods to their node. See `raftsman exec POD -- cat /etc/resolv.conf`."
            }
            Self::Api => {
                "Pods reach the masters through the kubernetes Service: `raftsman get endpoints kubernetes` must list the live masters, and masters must accept packets from nodes on the API port."
            }
            Self::Members => {
                "The virtual address was not checked, because it is read from the member list. That requires the verb get on the path /raftsman/v1/members (a ClusterRole's nonResourceURLs), or the admin kubeconfig; if no master responded, run `raftsman status`."
            }
            Self::Vip => {
                "The leader holds the control plane's virtual address: `raftsman members list` shows the leader, and `ip address` on it must show the address. Check that the network accepts gratuitous ARP when the address moves (ARP inspection on switches, clouds) and that no other host uses it. The address only works within the masters' layer 2 network."
            }
            Self::Egress => {
                "If the node itself reaches the target, packets are leaving with pod addresses: check the node's masquerade rule (`nft list table ip raftsman`). Also check that the address given to --egress accepts connections."
            }
        }
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SameNode => "pod to pod, same node",
            Self::CrossNode => "pod to pod, across nodes",
            Self::CrossNodeLarge => "large packets, across nodes",
            Self::Service => "Service by address",
            Self::Dns => "Service by name (DNS)",
            Self::Api => "pod to API",
            Self::Members => "master member list",
            Self::Vip => "control plane's virtual address",
            Self::Egress => "pod egress",
        })
    }
}

/// A single connectivity test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Probe {
    pub topic: Topic,
    pub from: String,
    /// Display name of the target.
    pub to: String,
    /// Shell command to run in the client pod on node `from`.
    pub command: String,
    /// Expected prefix of the command's output.
    pub expect: String,
}

/// Result of a probe, with the reason for a failure.
pub(super) type Outcome = Result<(), String>;

pub(super) fn server_pod_name(node: &str) -> String {
    format!("server-{node}")
}

pub(super) fn client_pod_name(node: &str) -> String {
    format!("client-{node}")
}

/// Each node probes at most this many other nodes: a full mesh in a small cluster, linear growth in a large one.
const MAX_PEERS_PER_NODE: usize = 9;
/// Size of the file that server pods serve at `/large`.
pub(super) const LARGE_PAYLOAD_BYTES: usize = 100_000;

pub(super) fn plan(endpoints: &FixtureEndpoints, extra: &ExtraTargets) -> Vec<Probe> {
    let nodes: Vec<&String> = endpoints.servers.keys().collect();
    let mut probes = Vec::new();
    for (index, node) in nodes.iter().enumerate() {
        let mut add = |topic, to: String, command: String, expect: &str| {
            probes.push(Probe { topic, from: (*node).clone(), to, command, expect: expect.to_owned() });
        };

        add(Topic::SameNode, server_pod_name(node), fetch_command(&endpoints.servers[*node]), &server_pod_name(node));
        for peer in nodes.iter().cycle().skip(index + 1).take(MAX_PEERS_PER_NODE.min(nodes.len() - 1)) {
            let address = &endpoints.servers[*peer];
            add(Topic::CrossNode, server_pod_name(peer), fetch_command(address), &server_pod_name(peer));
            add(Topic::CrossNodeLarge, server_pod_name(peer), fetch_large_command(address), "all");
        }

        add(Topic::Service, endpoints.service.clone(), fetch_command(&endpoints.service), "server-");
        add(Topic::Dns, endpoints.name.clone(), fetch_command(&endpoints.name), "server-");
        let api = connect_command("$KUBERNETES_SERVICE_HOST", "$KUBERNETES_SERVICE_PORT");
        add(Topic::Api, "kubernetes.default".to_owned(), api, "reached");

        if let Some(vip) = extra.vip {
            add(
                Topic::Vip,
                vip.to_string(),
                connect_command(&vip.ip().to_string(), &vip.port().to_string()),
                "reached",
            );
        }
        if let Egress::To(host, port) = &extra.egress {
            add(Topic::Egress, format!("{host}:{port}"), connect_command(host, &port.to_string()), "reached");
        }
    }

    probes.sort_by_key(|probe| probe.topic);
    probes
}

fn fetch_command(host: &str) -> String {
    // Use `timeout`: Debian's static busybox crashes on `wget -T`.
    format!("timeout 4 wget -qO- http://{host}:8080/ 2>&1 || echo no response, exit code $?")
}

fn fetch_large_command(host: &str) -> String {
    let fetch = format!("timeout 4 wget -qO- http://{host}:8080/large 2>/dev/null");
    format!(
        "n=$({fetch} | wc -c); [ $n = {LARGE_PAYLOAD_BYTES} ] && echo all || echo $n of {LARGE_PAYLOAD_BYTES} bytes received"
    )
}

fn connect_command(host: &str, port: &str) -> String {
    format!("nc -w 4 {host} {port} </dev/null >/dev/null && echo reached || echo no connection")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(nodes: &[&str]) -> FixtureEndpoints {
        let servers =
            nodes.iter().zip(2..).map(|(node, subnet)| ((*node).to_owned(), format!("10.1.{subnet}.2"))).collect();
        FixtureEndpoints { servers, service: "10.96.0.7".to_owned(), name: "check".to_owned() }
    }

    fn pairs(probes: &[Probe], topic: Topic) -> Vec<(&str, &str)> {
        probes
            .iter()
            .filter(|probe| probe.topic == topic)
            .map(|probe| (probe.from.as_str(), probe.to.as_str()))
            .collect()
    }

    #[test]
    fn plans_every_topic_for_every_node() {
        let vip = Some("10.0.0.9:6443".parse().unwrap());
        let egress = Egress::To("example.org".to_owned(), 80);
        let probes = plan(&endpoints(&["a", "b", "c"]), &ExtraTargets { vip, egress });

        assert_eq!(pairs(&probes, Topic::SameNode), [("a", "server-a"), ("b", "server-b"), ("c", "server-c")]);
        for topic in [Topic::CrossNode, Topic::CrossNodeLarge] {
            let [a, b, c] = ["server-a", "server-b", "server-c"];
            assert_eq!(pairs(&probes, topic), [("a", b), ("a", c), ("b", c), ("b", a), ("c", a), ("c", b)]);
        }
        for topic in [Topic::Service, Topic::Dns, Topic::Api, Topic::Vip, Topic::Egress] {
            assert_eq!(pairs(&probes, topic).len(), 3, "{topic}");
        }

        let across = probes.iter().find(|probe| probe.topic == Topic::CrossNode).unwrap();
        assert!(across.command.contains("http://10.1.3.2:8080/") && across.expect == "server-b");
    }

    #[test]
    fn limits_peers_in_large_cluster() {
        let names: Vec<String> = (10..60).map(|n| format!("n{n}")).collect();
        let probes = plan(
            &endpoints(&names.iter().map(String::as_str).collect::<Vec<_>>()),
            &ExtraTargets { vip: None, egress: Egress::None },
        );
        assert_eq!(pairs(&probes, Topic::CrossNode).len(), 50 * MAX_PEERS_PER_NODE);
    }

    #[test]
    fn single_node_has_no_cross_node_probes() {
        let probes = plan(&endpoints(&["a"]), &ExtraTargets { vip: None, egress: Egress::None });
        let none = |topic| pairs(&probes, topic).is_empty();
        assert!(none(Topic::CrossNode) && none(Topic::Vip) && none(Topic::Egress));
        assert_eq!(probes.len(), 4);
    }

    #[test]
    fn egress_is_a_host_and_a_port() {
        assert_eq!("none".parse(), Ok(Egress::None));
        assert_eq!("a.b:80".parse(), Ok(Egress::To("a.b".to_owned(), 80)));
        for bad in ["", "a", ":80", "a:x", "a:70000", "$(reboot):80", "a b:1"] {
            assert!(bad.parse::<Egress>().is_err(), "{bad}");
        }
    }
}
