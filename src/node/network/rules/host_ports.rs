//! Host ports, modelled as single-pod Services. They use the same maps as node ports, and preserve an external client's
//! address like `externalTrafficPolicy: Local`.

use crate::interface::{Affinity, Endpoint, HostPort, IpFamily, ServiceEntry, ServicePort};
use std::sync::Arc;

/// Builds the Service entries, with names that no real Service can have.
pub fn entries(ports: &[HostPort]) -> Vec<Arc<ServiceEntry>> {
    ports.iter().map(|port| Arc::new(entry(port))).collect()
}

fn entry(host: &HostPort) -> ServiceEntry {
    let HostPort { uid, protocol, port, address, to } = host;
    let host_ip = address.map(|address| address.to_string()).unwrap_or_default();

    ServiceEntry {
        namespace: String::new(),
        name: format!("{uid}/{protocol:?}/{host_ip}/{port}/{}", IpFamily::of(to.ip())),
        cluster_ips: Vec::new(),
        external_ips: address.iter().copied().collect(),
        balanced_ips: Vec::new(),
        sources: Vec::new(),
        external_name: None,
        affinity: Affinity::None,
        internal_local: false,
        external_local: true,
        publish_not_ready: false,
        grown: false,
        foreign: false,
        ports: vec![ServicePort {
            name: String::new(),
            protocol: *protocol,
            port: *port,
            node_port: address.is_none().then_some(*port),
            endpoints: vec![Endpoint {
                ip: to.ip(),
                port: to.port(),
                local: true,
                far: false,
                hostname: None,
                ready: true,
                serving: true,
                terminating: false,
            }],
        }],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interface::Protocol;
    use crate::rules::model::{Frontend, LOCAL_BASE, Ruleset, Slot, Target};
    use crate::rules::render::render_service;

    fn rules(ports: &[HostPort]) -> Ruleset {
        let mut all = Ruleset::default();
        for entry in entries(ports) {
            all.merge(&render_service(&entry, IpFamily::V4, None));
        }
        all
    }

    fn port(port: u16, address: Option<&str>, protocol: Protocol) -> HostPort {
        let address = address.map(|address| address.parse().unwrap());
        HostPort { uid: "u".to_owned(), protocol, port, address, to: "10.244.1.7:80".parse().unwrap() }
    }

    fn describe(rules: &Ruleset) -> Vec<String> {
        let target = |target: &Target| match target {
            Target::Balance(balancer) => balancer.chain_name(),
            other => format!("{other:?}"),
        };
        let frontend = |frontend: &Frontend| {
            let address = frontend.address.map_or("*".to_owned(), |address| address.to_string());
            format!("{address} {:?} {}", frontend.protocol, frontend.port)
        };

        let targets = rules
            .targets
            .iter()
            .map(|((slot_frontend, side), to)| format!("{} {side:?}: {}", frontend(slot_frontend), target(to)));
        let slots = rules.slots.iter().map(|(Slot { frontend: slot_frontend, index }, to)| {
            let index = if *index >= LOCAL_BASE { format!("local {}", index - LOCAL_BASE) } else { index.to_string() };
            format!("{} {index} -> {to}", frontend(slot_frontend))
        });

        targets.chain(slots).chain(rules.members.iter().map(|member| format!("{member:?}"))).collect()
    }

    #[test]
    fn a_host_port_leads_to_its_pod_from_everywhere() {
        assert_eq!(
            describe(&rules(&[port(8080, None, Protocol::Tcp)])),
            [
                "* Tcp 8080 Inside: np-ext-1",
                "* Tcp 8080 Outside: np-local-1",
                "* Tcp 8080 0 -> 10.244.1.7:80",
                "* Tcp 8080 local 0 -> 10.244.1.7:80",
                "Hairpin(10.244.1.7)",
            ]
        );
    }

    #[test]
    fn host_ip_is_the_only_frontend() {
        let both = [port(53, Some("10.89.0.21"), Protocol::Udp), port(53, Some("fd00::1"), Protocol::Tcp)];
        assert_eq!(
            describe(&rules(&both)),
            [
                "10.89.0.21 Udp 53 Inside: lb-ext-1",
                "10.89.0.21 Udp 53 Outside: lb-local-1",
                "10.89.0.21 Udp 53 0 -> 10.244.1.7:80",
                "10.89.0.21 Udp 53 local 0 -> 10.244.1.7:80",
                "Hairpin(10.244.1.7)",
            ],
            "the other family has a table of its own"
        );

        let names: std::collections::BTreeSet<_> = entries(&both).iter().map(|entry| entry.key()).collect();
        assert_eq!(names.len(), 2);
    }
}
