//! Egress for the hosts: the machine forwards and masquerades their traffic, like a NAT router.
//!
//! Docker and ufw make iptables drop forwarded packets, even between hosts if bridges are filtered, so rules that
//! accept the cluster's bridge are added there. Other firewalls are left unchanged and reported.

use crate::plan::LocalCluster;
use anyhow::Context;
use ipnet::Ipv4Net;
use nix::fcntl::{Flock, FlockArg};
use raftsman_network::firewall::{ChainPolicy, Firewall, FirewallException};
use raftsman_network::interface::IpFamily;
use raftsman_network::nft::{BaseChain, Expr, Family, Header, Hook, MetaKey, NftError, NftSocket, Op, reg};
use std::fs::File;
use std::path::{Path, PathBuf};

const CHAIN: &str = "postrouting";
/// `NF_IP_PRI_NAT_SRC`.
const SRCNAT_PRIORITY: i32 = 100;
/// Maximum length of an interface name, including the NUL.
const IFNAMSIZ: usize = 16;

/// The machine's forwarding, NAT and firewall settings for local clusters.
#[derive(Debug, Clone)]
pub struct Egress {
    forwarding: IpForwarding,
}

impl Default for Egress {
    fn default() -> Self {
        let forwarding = IpForwarding {
            setting: PathBuf::from("/proc/sys/net/ipv4/ip_forward"),
            users: PathBuf::from("/run/raftsman.forward"),
        };
        Self { forwarding }
    }
}

impl Egress {
    /// Enables egress for a cluster's hosts.
    pub fn open(&self, cluster: &LocalCluster) -> anyhow::Result<()> {
        self.forwarding.acquire(&cluster.name)?;
        commit(&table(&cluster.name), &masquerade(cluster.subnet, &cluster.peer_subnets, &cluster.bridge_name()))
            .with_context(|| format!("nf_tables table {}: set up masquerading", table(&cluster.name)))?;
        let exceptions = [FirewallException::In(cluster.bridge_name()), FirewallException::Out(cluster.bridge_name())];
        Firewall::open()?.allow(&table(&cluster.name), &exceptions)?;
        Ok(())
    }

    /// A warning if the machine's firewall may drop the cluster's packets.
    pub fn firewall_warning(&self, cluster: &LocalCluster) -> anyhow::Result<Option<String>> {
        let mut firewall = Firewall::open()?;
        let allowed = firewall.has_rules(&table(&cluster.name))?;
        let dropping = firewall.forward_chains(|table| table.starts_with("raftsman"))?.into_iter().filter(|chain| {
            chain.forward_policy == Some(ChainPolicy::Drop)
                && !(allowed && IpFamily::BOTH.iter().any(|family| chain.is_iptables_filter(*family)))
        });
        let dropping: Vec<String> = dropping.map(|chain| chain.to_string()).collect();
        Ok((!dropping.is_empty()).then(|| {
            format!(
                "this machine's firewall drops forwarded packets: {}. If pods cannot reach other networks, allow forwarding to and from {}",
                dropping.join(", "),
                cluster.bridge_name()
            )
        }))
    }

    /// Whether egress is enabled for the cluster.
    pub fn is_open(&self, name: &str) -> bool {
        NftSocket::open().is_ok_and(|mut socket| socket.has_table(Family::Ip, &table(name)).unwrap_or(false))
    }

    /// Disables egress. On a kernel without nf_tables there is no table to remove.
    pub fn close(&self, name: &str) -> anyhow::Result<()> {
        let table = table(name);
        if self.is_open(name) {
            Firewall::open()?.revoke(&table)?;
            commit(&table, &[Op::DeleteTable]).with_context(|| format!("remove nf_tables table {table}"))?;
        }
        self.forwarding.release(name)
    }
}

fn table(name: &str) -> String {
    format!("raftsman-{name}")
}

fn commit(table: &str, ops: &[Op]) -> Result<(), NftError> {
    NftSocket::open()?.commit(Family::Ip, table, ops)
}

/// `ip saddr SUBNET ip daddr != PEER... oifname != BRIDGE masquerade`, in a table that replaces any existing one.
fn masquerade(subnet: Ipv4Net, peers: &[Ipv4Net], bridge: &str) -> Vec<Op> {
    let mut name = bridge.as_bytes().to_vec();
    name.resize(IFNAMSIZ, 0);
    let compare = |offset, range: Ipv4Net, equal| {
        [
            Expr::Payload { dreg: reg(0), header: Header::Network, offset, len: 4 },
            Expr::Bitwise { sreg: reg(0), dreg: reg(0), mask: range.netmask().octets().to_vec(), xor: vec![0; 4] },
            Expr::Cmp { sreg: reg(0), equal, data: range.network().octets().to_vec() },
        ]
    };
    let (source, destination) = (12, 16);
    let mut exprs = Vec::from(compare(source, subnet, true));
    exprs.extend(peers.iter().flat_map(|peer| compare(destination, *peer, false)));
    exprs.extend([
        Expr::Meta { dreg: reg(0), key: MetaKey::OutName },
        Expr::Cmp { sreg: reg(0), equal: false, data: name },
        Expr::MasqueradeKeepingPort,
    ]);
    let base = BaseChain { kind: "nat", hook: Hook::Postrouting, priority: SRCNAT_PRIORITY };
    vec![
        // Adding first lets the deletion succeed when there is no table.
        Op::AddUnmanagedTable,
        Op::DeleteTable,
        Op::AddUnmanagedTable,
        Op::AddChain { name: CHAIN.to_owned(), base: Some(base) },
        Op::AddRule { chain: CHAIN.to_owned(), exprs },
    ]
}

/// Reference count for `ip_forward`: if raftsman enabled it, the last cluster disables it.
#[derive(Debug, Clone)]
struct IpForwarding {
    setting: PathBuf,
    /// One file per cluster; the directory exists only if raftsman enabled the setting.
    users: PathBuf,
}

impl IpForwarding {
    fn acquire(&self, name: &str) -> anyhow::Result<()> {
        let _lock = self.lock()?;
        let context = || format!("turn on {}", self.setting.display());
        let is_enabled = std::fs::read_to_string(&self.setting).with_context(context)?.trim() != "0";
        if is_enabled && !self.users.exists() {
            return Ok(());
        }
        // Record the user first: a record without the setting is harmless.
        std::fs::create_dir_all(&self.users).with_context(context)?;
        File::create(self.users.join(name)).with_context(context)?;
        std::fs::write(&self.setting, "1").with_context(context)
    }

    fn release(&self, name: &str) -> anyhow::Result<()> {
        let _lock = self.lock()?;
        let context = || format!("turn off {}", self.setting.display());
        match std::fs::remove_file(self.users.join(name)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            result => result.with_context(context)?,
        }
        // Not empty: another cluster needs it.
        if std::fs::remove_dir(&self.users).is_ok() {
            std::fs::write(&self.setting, "0").with_context(context)?;
        }
        Ok(())
    }

    /// Serializes commands, across all clusters.
    fn lock(&self) -> anyhow::Result<Flock<File>> {
        let dir = self.users.parent().unwrap_or(Path::new("/"));
        let context = || format!("lock {}", dir.display());
        let file = File::open(dir).with_context(context)?;
        Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, errno)| errno).with_context(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_network::nft::FilterHook;

    fn setup(dir: &Path, before: &str) -> IpForwarding {
        let forwarding = IpForwarding { setting: dir.join("ip_forward"), users: dir.join("users") };
        std::fs::write(&forwarding.setting, before).unwrap();
        forwarding
    }

    #[test]
    fn last_cluster_restores_setting() {
        let dir = tempfile::tempdir().unwrap();
        let forwarding = setup(dir.path(), "0\n");
        let current = || std::fs::read_to_string(&forwarding.setting).unwrap();
        for name in ["a", "b", "a"] {
            forwarding.acquire(name).unwrap();
            assert_eq!(current(), "1");
        }
        forwarding.release("a").unwrap();
        forwarding.release("a").unwrap();
        assert_eq!(current(), "1", "b is up");
        forwarding.release("b").unwrap();
        assert_eq!(current(), "0");
        assert!(!forwarding.users.exists());
    }

    #[test]
    fn previously_enabled_setting_stays_enabled() {
        let dir = tempfile::tempdir().unwrap();
        let forwarding = setup(dir.path(), "1\n");
        forwarding.acquire("a").unwrap();
        forwarding.release("a").unwrap();
        assert_eq!(std::fs::read_to_string(&forwarding.setting).unwrap(), "1\n");
    }

    #[test]
    fn warns_about_dropping_firewall_and_names_bridge() {
        let ranges = crate::plan::choose_ranges(&[]).unwrap();
        let cluster = LocalCluster::plan("web", Path::new("/x"), "c", ranges, 1, 1).unwrap();
        let (before, after, bridge) = std::thread::spawn(move || {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
            let warning = || Egress::default().firewall_warning(&cluster).unwrap();
            let before = warning();
            let hook = FilterHook::Ip(Hook::Forward);
            let chain = Op::AddFilterChain { name: "routed".to_owned(), hook, policy: ChainPolicy::Drop };
            commit("company", &[Op::AddUnmanagedTable, chain]).unwrap();
            (before, warning(), cluster.bridge_name())
        })
        .join()
        .unwrap();
        assert_eq!(before, None);
        let after = after.unwrap();
        assert!(after.contains("chain routed of table ip company (policy drop)") && after.contains(&bridge), "{after}");
    }
}
