//! Evaluates a node's network policies without a kernel, for tests of this crate's callers.

use crate::interface::policy::PolicyUpdate;
use crate::interface::{IpFamily, Protocol};
use crate::nft::simulator::{Packet, TableSimulator};
use crate::policy::encode::{base_ops, transaction};
use crate::policy::model::StagedChanges;
use crate::policy::state::PolicyState;
use crate::rules::protocol_number;
use std::net::IpAddr;

/// One node's policy rules, as its kernel would hold them.
#[derive(Debug)]
pub struct PolicySimulator([Table; 2]);

#[derive(Debug)]
struct Table {
    family: IpFamily,
    state: PolicyState,
    kernel: TableSimulator,
}

/// A connection attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Connection {
    pub from: IpAddr,
    pub to: IpAddr,
    pub protocol: Protocol,
    /// Destination port.
    pub port: u16,
}

impl Table {
    fn new(family: IpFamily) -> Result<Self, String> {
        let mut kernel = TableSimulator::default();
        base_ops(family).iter().try_for_each(|op| kernel.apply(op))?;
        Ok(Self { family, state: PolicyState::new(family), kernel })
    }

    fn apply(&mut self, step: &StagedChanges) -> Result<(), String> {
        let stages = [&step.prepare, &step.switch, &step.cleanup];
        let mut ops = stages.into_iter().flat_map(|changes| transaction(changes, self.family));
        ops.try_for_each(|op| self.kernel.apply(&op))
    }
}

impl PolicySimulator {
    /// Creates a node without pods.
    ///
    /// # Errors
    /// The kernel would reject the rules.
    pub fn new() -> Result<Self, String> {
        Ok(Self([Table::new(IpFamily::V4)?, Table::new(IpFamily::V6)?]))
    }

    fn for_each_family(&mut self, step: impl Fn(&mut PolicyState) -> StagedChanges) -> Result<(), String> {
        self.0.iter_mut().try_for_each(|table| {
            let step = step(&mut table.state);
            table.apply(&step)
        })
    }

    /// Like [`crate::interface::Network::set_policies`].
    ///
    /// # Errors
    /// The kernel would reject the rules.
    pub fn update(&mut self, update: &PolicyUpdate) -> Result<(), String> {
        self.for_each_family(|state| state.update(update))
    }

    /// Records the pod's addresses.
    ///
    /// # Errors
    /// The kernel would reject the rules.
    pub fn attach(&mut self, uid: &str, ips: &[IpAddr]) -> Result<(), String> {
        self.for_each_family(|state| state.attach(uid, ips))
    }

    /// Removes the pod's addresses.
    ///
    /// # Errors
    /// The kernel would reject the rules.
    pub fn detach(&mut self, uid: &str) -> Result<(), String> {
        self.for_each_family(|state| state.detach(uid))
    }

    /// Whether this node forwards the connection's first packet.
    ///
    /// # Errors
    /// A rule uses an expression that the simulator does not support.
    pub fn forwards(&self, connection: &Connection) -> Result<bool, String> {
        let Connection { from, to, protocol, port } = *connection;
        let packet = Packet { from, to, protocol: protocol_number(protocol), port };
        let table = self.0.iter().find(|table| table.family == IpFamily::of(to));
        table.map_or(Ok(true), |table| table.kernel.forwards(&packet))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interface::policy::{AddressSet, AllowRule, Isolation, Peer, Ports, SetMember};
    use std::sync::Arc;

    #[test]
    fn drops_what_no_policy_allows() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let web = ip("10.244.1.2");
        let allowed = ip("10.244.2.2");
        let denied = ip("10.244.2.3");
        let mut simulator = PolicySimulator::new().unwrap();
        let passes = |simulator: &PolicySimulator, from, to, protocol, port| {
            simulator.forwards(&Connection { from, to, protocol, port }).unwrap()
        };

        simulator.attach("web", &[web]).unwrap();
        assert!(passes(&simulator, denied, web, Protocol::Tcp, 80), "no pod is isolated");

        let ports = Ports::Any(vec![(Protocol::Tcp, 80, 90), (Protocol::Sctp, 7, 7)]);
        let block =
            Peer::Block { cidr: "10.244.2.0/24".parse().unwrap(), except: vec!["10.244.2.3/32".parse().unwrap()] };
        let ingress = vec![
            AllowRule { peers: vec![Peer::Pods("friends".to_owned())], ports },
            AllowRule { peers: vec![block], ports: Ports::Any(vec![(Protocol::Udp, 53, 53)]) },
        ];
        let allowed_set =
            AddressSet { set: "friends".to_owned(), members: vec![SetMember { ip: allowed, port: None }] };
        let isolation = Isolation { tenant: None, ingress: Some(ingress), egress: Some(Vec::new()) };
        let update = PolicyUpdate {
            is_full: true,
            addresses: vec![("p".to_owned(), Some(Arc::new(allowed_set)))],
            pods: vec![("web".to_owned(), Some(Arc::new(isolation)))],
        };
        simulator.update(&update).unwrap();

        for (from, protocol, port, expected) in [
            (allowed, Protocol::Tcp, 80, true),
            (allowed, Protocol::Tcp, 90, true),
            (allowed, Protocol::Tcp, 91, false),
            (allowed, Protocol::Udp, 80, false),
            (allowed, Protocol::Sctp, 7, true),
            (allowed, Protocol::Udp, 53, true),
            (denied, Protocol::Udp, 53, false),
            (denied, Protocol::Tcp, 80, false),
            (web, Protocol::Tcp, 1, true),
        ] {
            assert_eq!(passes(&simulator, from, web, protocol, port), expected, "{from} {protocol:?} {port}");
        }
        assert!(
            !passes(&simulator, web, allowed, Protocol::Tcp, 80)
                && passes(&simulator, denied, allowed, Protocol::Tcp, 80)
        );

        simulator.detach("web").unwrap();
        assert!(passes(&simulator, denied, web, Protocol::Tcp, 80));
    }
}
