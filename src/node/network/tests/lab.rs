//! Test topology: one network namespace with a bridge, one per host and one per pod.

use futures::TryStreamExt;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use raftsman_api::backend::Reachability;
use raftsman_network::interface::{
    Affinity, Endpoint, ExternalDnsConfig, FamilyNetwork, Network, NodeNetwork, PeerNode, PeerUpdate, PodInterface,
    Protocol, ServiceEntry, ServicePort, ServiceUpdate,
};
use raftsman_network::{LinuxConfig, LinuxNetwork, ResolverLauncher};
use rtnetlink::{LinkBridge, LinkUnspec, LinkVeth};
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A namespace pinned to a file until this is dropped.
pub struct Netns(PathBuf);

impl Netns {
    pub fn new(dir: &Path, name: &str) -> Self {
        let path = dir.join(name);
        File::create(&path).unwrap();
        let target = path.clone();
        let pin = move || {
            unshare(CloneFlags::CLONE_NEWNET).expect("these tests need root");
            mount(Some("/proc/thread-self/ns/net"), &target, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
        };
        std::thread::spawn(pin).join().unwrap();
        Self(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Runs `work` on a thread inside the namespace, within the caller's runtime context.
    pub fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let path = self.0.clone();
        let runtime = tokio::runtime::Handle::current();
        let inside = move || {
            let _entered = runtime.enter();
            setns(File::open(path).unwrap(), CloneFlags::CLONE_NEWNET).unwrap();
            work()
        };
        let thread = std::thread::spawn(inside);
        tokio::task::block_in_place(|| thread.join()).unwrap()
    }

    /// Runs `work` in the background on a thread inside the namespace.
    pub fn spawn<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> tokio::task::JoinHandle<T> {
        let path = self.0.clone();
        let (sender, receiver) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || {
            setns(File::open(path).unwrap(), CloneFlags::CLONE_NEWNET).unwrap();
            let _ = sender.send(work());
        });
        tokio::spawn(async move { receiver.await.expect("the work panicked") })
    }

    pub fn handle(&self) -> rtnetlink::Handle {
        let (connection, handle, _) = self.run(|| rtnetlink::new_connection().unwrap());
        tokio::spawn(connection);
        handle
    }

    /// Lists the namespace's interface names, main-table routes and /32 addresses.
    pub async fn inventory(&self) -> Vec<String> {
        let handle = self.handle();
        let mut entries = Vec::new();

        let links: Vec<_> = handle.link().dump().execute().try_collect().await.unwrap();
        entries.extend(links.iter().flat_map(|l| &l.attributes).filter_map(|a| match a {
            rtnetlink::packet_route::link::LinkAttribute::IfName(name) => Some(format!("link {name}")),
            _ => None,
        }));

        let routes = handle.route().dump().match_family(rtnetlink::packet_route::AddressFamily::Inet).execute();
        let routes: Vec<_> = routes.try_collect().await.unwrap();
        entries.extend(routes.iter().filter(|r| r.header.table == 254).map(|r| format!("route {:?}", r.attributes)));

        let addresses: Vec<_> = handle.address().dump().execute().try_collect().await.unwrap();
        entries.extend(addresses.iter().filter(|a| a.header.prefix_len == 32).map(|a| format!("{:?}", a.attributes)));

        entries.sort();
        entries
    }
}

impl Drop for Netns {
    fn drop(&mut self) {
        umount2(&self.0, MntFlags::MNT_DETACH).ok();
        std::fs::remove_file(&self.0).ok();
    }
}

/// A node: its namespace and its network.
pub struct Host {
    pub ip: Ipv4Addr,
    /// Set in a dual-stack lab.
    pub ip6: Option<Ipv6Addr>,
    pub number: u8,
    pub netns: Netns,
    pub network: LinuxNetwork,
    /// Dropped after `network`, which would restart a resolver that stopped earlier.
    _resolver: ResolverGuard,
}

/// Stops the directory's resolver when dropped.
struct ResolverGuard(PathBuf);

impl Host {
    pub async fn restart(&mut self) {
        self.network = network(&self.netns).await;
    }

    pub fn resolver(&self) -> ResolverLauncher {
        resolver(&self.netns)
    }

    pub fn node(&self) -> NodeNetwork {
        let mut families = vec![FamilyNetwork {
            node_ip: IpAddr::V4(self.ip),
            pod_cidr: format!("10.244.{}.0/24", self.number).parse().unwrap(),
            cluster_cidr: "10.244.0.0/16".parse().unwrap(),
            service_cidr: "10.96.0.0/16".parse().unwrap(),
        }];
        families.extend(self.ip6.map(|ip| FamilyNetwork {
            node_ip: IpAddr::V6(ip),
            pod_cidr: format!("fd00:244:{}::/64", self.number).parse().unwrap(),
            cluster_cidr: "fd00:244::/32".parse().unwrap(),
            service_cidr: "fd00:96::/112".parse().unwrap(),
        }));

        NodeNetwork {
            families,
            dns_ip: "10.96.0.10".parse().unwrap(),
            dns_port: raftsman_network::interface::DnsPort::Mapped,
            cluster_domain: "cluster.local".to_owned(),
            external_dns: external_dns_config(&["10.89.0.1:53"]),
        }
    }

    pub async fn serve(&self, services: &[ServiceEntry]) {
        let services = services.iter().map(|s| Arc::new(with_local_endpoints(s, self.number))).collect();
        self.network.set_services(ServiceUpdate::All(services)).await.unwrap();
    }
}

impl Drop for ResolverGuard {
    fn drop(&mut self) {
        raftsman_network::end_resolver(&self.0).ok();
    }
}

pub fn resolver(netns: &Netns) -> ResolverLauncher {
    ResolverLauncher {
        program: env!("CARGO_BIN_EXE_raftsman-test-resolver").into(),
        arguments: Vec::new(),
        directory: netns.path().with_extension("names"),
    }
}

async fn network(netns: &Netns) -> LinuxNetwork {
    let key_file = Some(netns.path().with_extension("key"));
    let config = LinuxConfig { resolver: resolver(netns), key_file, ..LinuxConfig::default() };
    LinuxNetwork::new(LinuxConfig { netns: Some(netns.path().to_owned()), ..config }).await.unwrap()
}

/// Builds a configuration with these upstream servers.
pub fn external_dns_config(upstreams: &[&str]) -> ExternalDnsConfig {
    let upstreams = upstreams.iter().map(|server| server.parse().unwrap()).collect();
    ExternalDnsConfig { upstreams, ..ExternalDnsConfig::default() }
}

/// Builds an incremental update of one Service.
pub fn service_update(service: ServiceEntry) -> ServiceUpdate {
    ServiceUpdate::Changed(vec![(service.key(), Some(Arc::new(service)))])
}

/// A pod: a namespace with an address.
pub struct Pod {
    pub ip: Ipv4Addr,
    /// Set in a dual-stack lab.
    pub ip6: Option<Ipv6Addr>,
    pub uid: String,
    pub netns: Netns,
}

impl Pod {
    pub fn interface(&self) -> PodInterface {
        PodInterface { uid: self.uid.clone(), netns: self.netns.path().to_owned(), previous: Vec::new() }
    }
}

pub struct Lab {
    pub hosts: Vec<Host>,
    /// The namespace with the bridge. It is not part of the cluster.
    pub outside: Netns,
    /// Hosts and pods also have IPv6 addresses.
    dual: bool,
    dir: tempfile::TempDir,
}

pub const OUTSIDE: Ipv4Addr = Ipv4Addr::new(10, 89, 0, 1);
pub const OUTSIDE6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x89, 0, 0, 0, 0, 0, 1);

impl Lab {
    /// Creates configured IPv4 hosts, each with routes to the others.
    pub async fn new(hosts: u8) -> Self {
        Self::with(hosts, false).await
    }

    /// Like [`Lab::new`], but dual-stack.
    pub async fn dual(hosts: u8) -> Self {
        Self::with(hosts, true).await
    }

    async fn with(hosts: u8, dual: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let outside = Netns::new(dir.path(), "outside");
        let handle = outside.handle();
        handle.link().add(LinkBridge::new("br0").up().build()).execute().await.unwrap();
        up(&handle, "lo", &[]).await;
        up(&handle, "br0", &addresses(OUTSIDE, dual.then_some(OUTSIDE6))).await;

        let mut lab = Self { hosts: Vec::new(), outside, dual, dir };
        for number in 1..=hosts {
            let host = lab.host(number).await;
            host.network.configure(&host.node()).await.unwrap();
            lab.hosts.push(host);
        }

        let peers = lab.peers();
        for host in &lab.hosts {
            host.network.set_peers(PeerUpdate::All(peers.clone())).await.unwrap();
        }

        lab
    }

    pub fn peers(&self) -> Vec<PeerNode> {
        let peer = |host: &Host| PeerNode {
            name: format!("n{}", host.number),
            ips: host.node().families.iter().map(|family| family.node_ip).collect(),
            pod_cidrs: host.node().families.iter().map(|family| family.pod_cidr).collect(),
            reach: Reachability::host_gw_only(),
            across_nat: false,
        };
        self.hosts.iter().map(peer).collect()
    }

    pub async fn host(&self, number: u8) -> Host {
        let netns = Netns::new(self.dir.path(), &format!("n{number}"));
        // Disable duplicate address detection, which blocks neighbour discovery for a second or two.
        netns.run(|| std::fs::write("/proc/sys/net/ipv6/conf/default/dad_transmits", "0").unwrap());
        let ip = Ipv4Addr::new(10, 89, 0, 20 + number);
        let ip6 = self.dual.then_some(Ipv6Addr::new(0xfd00, 0x89, 0, 0, 0, 0, 0, 0x20 + u16::from(number)));

        let outer = self.outside.handle();
        let name = format!("v{number}");
        outer.link().add(LinkVeth::new(&name, "eth0x").build()).execute().await.unwrap();
        let file = File::open(netns.path()).unwrap();
        let inner = LinkUnspec::new_with_name("eth0x").setns_by_fd(file.as_raw_fd()).build();
        outer.link().set(inner).execute().await.unwrap();
        let bridge = index(&outer, "br0").await;
        let port = LinkUnspec::new_with_ifindex(index(&outer, &name).await).controller(bridge).up().build();
        outer.link().set(port).execute().await.unwrap();

        let handle = netns.handle();
        up(&handle, "lo", &[]).await;
        up(&handle, "eth0x", &addresses(ip, ip6)).await;
        let default = rtnetlink::RouteMessageBuilder::<Ipv4Addr>::new_static().gateway(OUTSIDE).build();
        handle.route().add(default).execute().await.unwrap();
        if self.dual {
            let default = rtnetlink::RouteMessageBuilder::<Ipv6Addr>::new_static().gateway(OUTSIDE6).build();
            handle.route().add(default).execute().await.unwrap();
        }

        let network = network(&netns).await;
        Host { ip, ip6, number, _resolver: ResolverGuard(resolver(&netns).directory), netns, network }
    }

    pub async fn pod(&self, host: usize, name: &str) -> Pod {
        let netns = Netns::new(self.dir.path(), &format!("pod-{name}"));
        let mut pod = Pod { ip: Ipv4Addr::UNSPECIFIED, ip6: None, uid: format!("uid-of-{name}"), netns };
        match self.hosts[host].network.attach(&pod.interface()).await.unwrap()[..] {
            [IpAddr::V4(ip)] if !self.dual => pod.ip = ip,
            [IpAddr::V4(ip), IpAddr::V6(ip6)] if self.dual => (pod.ip, pod.ip6) = (ip, Some(ip6)),
            ref other => panic!("{other:?}"),
        }
        pod
    }

    pub async fn serve(&self, services: &[ServiceEntry]) {
        for host in &self.hosts {
            host.serve(services).await;
        }
    }

    /// An empty namespace with nothing attached.
    pub fn bare(&self, name: &str) -> Netns {
        Netns::new(self.dir.path(), name)
    }
}

async fn index(handle: &rtnetlink::Handle, name: &str) -> u32 {
    let mut links = handle.link().dump().match_name(name).execute();
    links.try_next().await.unwrap().unwrap().header.index
}

fn addresses(ip: Ipv4Addr, ip6: Option<Ipv6Addr>) -> Vec<IpAddr> {
    [Some(ip.into()), ip6.map(IpAddr::from)].into_iter().flatten().collect()
}

async fn up(handle: &rtnetlink::Handle, name: &str, ips: &[IpAddr]) {
    let index = index(handle, name).await;
    handle.link().set(LinkUnspec::new_with_ifindex(index).up().build()).execute().await.unwrap();
    for ip in ips {
        let mut request = handle.address().add_ip(index, *ip, if ip.is_ipv4() { 24 } else { 64 });
        if ip.is_ipv6() {
            request.message_mut().header.flags |= rtnetlink::packet_route::address::AddressHeaderFlags::NoDad;
        }
        request.execute().await.unwrap();
    }
}

/// The service as a host sees it: its own pods are local.
pub fn with_local_endpoints(service: &ServiceEntry, number: u8) -> ServiceEntry {
    let mut service = service.clone();
    for endpoint in service.ports.iter_mut().flat_map(|p| &mut p.endpoints) {
        endpoint.local = match endpoint.ip {
            IpAddr::V4(ip) => ip.octets()[..3] == [10, 244, number],
            IpAddr::V6(ip) => ip.segments()[..3] == [0xfd00, 0x244, u16::from(number)],
        };
    }
    service
}

pub fn endpoint(ip: impl Into<IpAddr>, port: u16) -> Endpoint {
    Endpoint {
        ip: ip.into(),
        port,
        local: false,
        far: false,
        hostname: None,
        ready: true,
        serving: true,
        terminating: false,
    }
}

/// Builds a Service that maps port 80 to port 8080 of the pods.
pub fn service(name: &str, vip: &str, pods: &[&Pod]) -> ServiceEntry {
    ServiceEntry {
        namespace: "default".to_owned(),
        name: name.to_owned(),
        cluster_ips: vec![vip.parse().unwrap()],
        external_ips: Vec::new(),
        balanced_ips: Vec::new(),
        sources: Vec::new(),
        external_name: None,
        affinity: Affinity::None,
        internal_local: false,
        external_local: false,
        publish_not_ready: false,
        grown: false,
        foreign: false,
        ports: vec![ServicePort {
            name: "web".to_owned(),
            protocol: Protocol::Tcp,
            port: 80,
            node_port: None,
            endpoints: pods.iter().map(|pod| endpoint(pod.ip, 8080)).collect(),
        }],
    }
}

/// Runs a tool that raftsman itself does not need. A missing tool fails the test, because a test that returned early
/// would count as passed.
pub fn run_tool(name: &str, arguments: &[&str]) -> std::process::Output {
    let output = std::process::Command::new(name).args(arguments).output();
    output.unwrap_or_else(|error| panic!("failed to run {name}: {error}; install it, as scripts/test.sh does"))
}
