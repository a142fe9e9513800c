//! Egress with real packets, in network namespaces that have no link to the machine's. Needs root.

use super::*;
use crate::plan::choose_ranges;
use ipnet::IpNet;
use nix::sched::{CloneFlags, setns, unshare};
use raftsman_network::nft::{FilterHook, Hook};
use std::collections::BTreeSet;
use std::fs::File;
use std::net::UdpSocket;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The source and destination of a datagram.
type Probe = (&'static str, &'static str);

const HOST_V4: &str = "10.89.0.21";
const HOST_V6: &str = "fd00:10:89::21";
const EXTERNAL: &[Probe] = &[(HOST_V4, "203.0.113.1"), (HOST_V6, "2001:db8::1")];
const OWN_RANGES: &[Probe] = &[
    (HOST_V4, "10.244.9.9"),
    (HOST_V4, "10.96.9.9"),
    (HOST_V6, "fd00:10:244:9::9"),
    (HOST_V6, "fd00:10:96::9"),
    ("10.244.1.1", "203.0.113.1"),
    ("fd00:10:244:1::1", "2001:db8::1"),
];
const PEER_RANGES: &[Probe] =
    &[(HOST_V4, "10.245.9.9"), (HOST_V4, "10.97.9.9"), (HOST_V6, "fd00:10:245:9::9"), (HOST_V6, "fd00:10:97::9")];

struct Namespace(File);

impl Namespace {
    fn new() -> Self {
        let creator = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            File::open("/proc/thread-self/ns/net").unwrap()
        });
        let namespace = Self(creator.join().unwrap());

        namespace.shell(
            "cd /proc/sys/net
             echo 0 | tee ipv4/ip_forward ipv4/conf/*/rp_filter ipv6/conf/*/accept_dad
             ip link set lo up",
        );
        namespace
    }

    fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }

    fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| {
            let worker = scope.spawn(|| {
                setns(&self.0, CloneFlags::CLONE_NEWNET).unwrap();
                work()
            });
            worker.join().unwrap()
        })
    }

    fn shell(&self, script: &str) -> String {
        let output = self.run(|| Command::new("sh").args(["-ec", script]).output().unwrap());
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}

/// A host of the cluster `web`, the machine, and the machine's router, which has the destination of every probe.
struct Network {
    host: Namespace,
    machine: Namespace,
    router: Namespace,
}

impl Network {
    fn new() -> Self {
        let host = Namespace::new();
        let machine = Namespace::new();
        let router = Namespace::new();

        machine.shell(&format!(
            "ip link add web-br up type veth peer name eth0 netns {}
             ip link add eth0 up type veth peer name eth0 netns {}
             ip address add 10.89.0.1/24 dev web-br
             ip address add fd00:10:89::1/64 dev web-br
             echo 1 | tee /proc/sys/net/ipv4/ip_forward /proc/sys/net/ipv6/conf/all/forwarding",
            host.path(),
            router.path()
        ));

        for (namespace, address, gateway) in [
            (&router, "203.0.113.1/24", "203.0.113.2"),
            (&router, "2001:db8::1/64", "2001:db8::2"),
            (&machine, "203.0.113.2/24", "203.0.113.1"),
            (&machine, "2001:db8::2/64", "2001:db8::1"),
            (&host, "10.89.0.21/24", "10.89.0.1"),
            (&host, "fd00:10:89::21/64", "fd00:10:89::1"),
        ] {
            namespace.shell(&format!(
                "ip link set eth0 up; ip address add {address} dev eth0; ip route add default via {gateway}"
            ));
        }

        for (source, destination) in OWN_RANGES.iter().chain(PEER_RANGES) {
            host.shell(&format!("ip address replace {source} dev lo"));
            router.shell(&format!("ip address replace {destination} dev lo"));
        }
        Self { host, machine, router }
    }

    /// Sends every probe, and checks that the router receives only those of `expected`.
    fn assert_forwards(&self, expected: &[&[Probe]]) {
        let receiver = self.router.run(|| UdpSocket::bind("[::]:0").unwrap());
        receiver.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let port = receiver.local_addr().unwrap().port();
        let payload = |(source, destination): Probe| format!("{source} to {destination}");

        // The external probes go last, so any other that is forwarded arrives before them.
        self.host.run(|| {
            for probe @ (source, destination) in [OWN_RANGES, PEER_RANGES, EXTERNAL].concat() {
                let sender = UdpSocket::bind((source, 0)).unwrap();
                sender.send_to(payload(probe).as_bytes(), (destination, port)).unwrap();
            }
        });

        let mut missing: BTreeSet<String> = expected.concat().into_iter().map(payload).collect();
        while !missing.is_empty() {
            let mut buffer = [0; 128];
            let length = receiver.recv(&mut buffer).unwrap_or_else(|error| panic!("missing {missing:?}: {error}"));
            let received = std::str::from_utf8(&buffer[..length]).unwrap();
            assert!(missing.remove(received), "the machine forwarded {received}");
        }
    }
}

fn plan(root: &Path, name: &str, used: &[IpNet]) -> LocalCluster {
    let ranges = choose_ranges(used).unwrap().with_ipv6(used).unwrap();
    LocalCluster::plan(name, &root.join(name), name, ranges, 1, 1).unwrap()
}

#[test]
fn pod_and_service_ranges_do_not_reach_the_uplink() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = plan(root.path(), "web", &[]);
    let peer = plan(root.path(), "web-2", &cluster.ranges());
    cluster_dir::write(&peer).unwrap();

    let egress = Egress { forwarding: IpForwarding::new(root.path().join("users")) };
    let network = Network::new();
    network.assert_forwards(&[OWN_RANGES, PEER_RANGES, EXTERNAL]);

    // The table of a cluster that was started without the filter.
    network.machine.shell(
        "nft add table raftsman-web
         nft 'add chain raftsman-web postrouting { type nat hook postrouting priority 100; }'",
    );
    network.machine.run(|| egress.open(&cluster).unwrap());
    network.assert_forwards(&[PEER_RANGES, EXTERNAL]);

    cluster.peer_subnets.push(peer.subnet);
    network.machine.run(|| egress.open(&cluster).unwrap());
    network.assert_forwards(&[EXTERNAL]);

    network.machine.run(|| egress.close("web").unwrap());
    assert_eq!(network.machine.shell("nft list tables"), "");
}

#[test]
fn each_namespace_restores_its_own_forwarding_setting() {
    let root = tempfile::tempdir().unwrap();
    let forwarding = IpForwarding::new(root.path().join("users"));

    let clusters = [("first", Namespace::new()), ("second", Namespace::new())];
    for (name, namespace) in &clusters {
        namespace.run(|| forwarding.acquire(name).unwrap());
    }

    for (name, namespace) in &clusters {
        let setting = || namespace.shell("cat /proc/sys/net/ipv4/ip_forward");
        assert_eq!(setting(), "1\n");

        namespace.run(|| forwarding.release(name).unwrap());
        assert_eq!(setting(), "0\n");
    }
}

#[test]
fn warns_about_dropping_firewall_and_names_bridge() {
    let cluster = plan(Path::new("/x"), "web", &[]);
    let machine = Namespace::new();
    let warning = || machine.run(|| Egress::default().firewall_warning(&cluster).unwrap());
    assert_eq!(warning(), None);

    let hook = FilterHook::Ip(Hook::Forward);
    let chain = Op::AddFilterChain { name: "routed".to_owned(), hook, policy: ChainPolicy::Drop };
    machine.run(|| commit(Family::Ip, "company", &[Op::AddUnmanagedTable, chain]).unwrap());

    let text = warning().unwrap();
    assert!(text.contains("chain routed of table ip company (policy drop)") && text.contains("web-br"), "{text}");
}
