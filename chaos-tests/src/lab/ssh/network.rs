//! The kinds of network that can connect three machines.

use super::{Forwarding, SshLab};
use crate::cluster::Cluster;
use anyhow::Result;
use std::time::Duration;

pub const M1: u8 = 11;
pub const M2: u8 = 12;
pub const M3: u8 = 13;
pub const MACHINES: [u8; 3] = [M1, M2, M3];

/// A deprecated range (RFC 7526), because raftsman treats the documentation ranges as private. The lab has no uplink.
pub const PUBLIC_PREFIX: &str = "192.88.99";

const DEVICE_TIMEOUT: Duration = Duration::from_secs(30);

const ROUTER: &str = "sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.{all,default}.rp_filter=0
    nft 'add table ip router; add chain ip router transit { type filter hook forward priority 0; }'";

/// Table 100 has the routes with the small MTU. Only forwarded packets use it.
const SMALL_MTU: &str = "for link in m1 m2 m3; do ip rule add iif $link table 100; done
    nft 'add chain ip router own { type filter hook output priority 0; }'
    nft 'add rule ip router own ip protocol icmp drop; add rule ip router transit ip protocol icmp drop'";

/// Table 100 leads into the delay line, which returns each packet to the router.
const TWO_SITES: &str = "ip route add default dev wan table 100
    ip rule add iif m3 table 100
    ip rule add iif m1 to 192.0.2.13 table 100
    ip rule add iif m2 to 192.0.2.13 table 100";

const PROVIDER: &str = "sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.{all,bridge}.send_redirects=0";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Network {
    /// One switch.
    Layer2,
    /// Each machine has a /32 address and its own link to a router that drops foreign source addresses. Further rules
    /// can go into the workstation's nftables chain `ip router transit`.
    Routed,
    /// Routed, with a path MTU of 1400. The machines' interfaces keep 1500, and no ICMP message tells them.
    SmallMtu,
    /// Routed, with m3 at a round trip of 30 ms from the others.
    TwoSites,
    /// One switch, and a routed public address for each machine, which ends with its number.
    Provider,
}

impl SshLab {
    /// Starts the machines m1 to m3 on `network`. A plain `ssh` reaches them, so a cluster file needs no SSH settings.
    pub fn on_network(c: &Cluster, network: Network) -> Result<Self> {
        let mut lab = Self::new(c)?;
        lab.network = network;
        lab.set_ssh_defaults()?;
        lab.configure_router()?;

        for (name, number) in [("m1", M1), ("m2", M2), ("m3", M3)] {
            lab.start(name, number, Forwarding::Allowed)?;
            lab.trust(number)?;
            lab.connect(number)?;
        }
        Ok(lab)
    }

    fn configure_router(&mut self) -> Result<()> {
        let scripts: &[&str] = match self.network {
            Network::Layer2 => &[],
            Network::Routed => &[ROUTER],
            Network::SmallMtu => &[ROUTER, SMALL_MTU],
            Network::TwoSites => {
                self.delay_line = Some(self.command("exec raftsman-delay wan 15").spawn()?);
                self.wait_for_success("ip link set wan mtu 1500 up", DEVICE_TIMEOUT)?;
                &[ROUTER, TWO_SITES]
            }
            Network::Provider => &[PROVIDER],
        };

        scripts.iter().try_for_each(|script| self.shell(script).map(drop))
    }

    /// Connects a machine that has just booted, and is therefore on the switch, to the lab's network.
    pub(super) fn connect(&mut self, number: u8) -> Result<()> {
        let link = self.machine(number)?.name;

        match self.network {
            Network::Layer2 => Ok(()),
            Network::Routed | Network::TwoSites => self.move_to_router(link, number),
            Network::SmallMtu => {
                self.move_to_router(link, number)?;
                self.shell(&format!("ip route add 192.0.2.{number}/32 dev {link} mtu lock 1400 table 100")).map(drop)
            }
            Network::Provider => self.assign_public_address(number),
        }
    }

    fn move_to_router(&self, link: &str, number: u8) -> Result<()> {
        let address = format!("192.0.2.{number}");

        let on_machine = format!(
            "set -e
            ip address add {address}/32 dev eth0
            ip address delete {address}/24 dev eth0
            ip address delete 10.0.0.{number}/24 dev eth0
            ip route replace default via 192.0.2.254 dev eth0 onlink"
        );
        self.on(number, &on_machine)?;

        let on_router = format!(
            "ip link set {link} nomaster
            ip route add {address}/32 dev {link} src 192.0.2.254
            nft 'add rule ip router transit iifname {link} ip saddr != {address} drop'"
        );
        self.shell(&on_router).map(drop)
    }

    fn assign_public_address(&self, number: u8) -> Result<()> {
        let address = format!("{PUBLIC_PREFIX}.{number}");

        self.on(number, &format!("ip address add {address}/32 dev eth0"))?;
        self.on(number, &format!("ip route add {PUBLIC_PREFIX}.0/24 via 192.0.2.254 src {address}"))?;

        self.shell(&format!("ip route replace {address} via 192.0.2.{number}"))?;
        self.trust_address(&address)
    }
}
