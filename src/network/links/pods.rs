//! Pods' interfaces: a routed veth each, no bridge.

use crate::border::{IpFamily, NetworkError, PodInterface};
use crate::links::conn::{Conn, Link, Route, address, errno, failed};
use crate::links::names::{HOST_MAC, POD_END, alias, gateway, host_end, parse_alias, pod_mac};
use crate::links::namespace::Namespace;
use crate::links::sysctl;
use crate::rules::Place;
use ipnet::IpNet;
use rtnetlink::packet_route::address::AddressScope;
use rtnetlink::packet_route::link::{InfoData, InfoKind, InfoVeth, LinkAttribute, LinkInfo, LinkMessage};
use std::fs::File;
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::Duration;

const CARRIER_TRIES: usize = 1000;
const CARRIER_PAUSE: Duration = Duration::from_millis(2);

/// A pod's interface on the host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attached {
    /// The pod's uid.
    pub uid: String,
    /// The pod's addresses, the preferred one first.
    pub ips: Vec<IpAddr>,
    /// The host's end.
    pub link: Link,
}

/// What pods' interfaces take over from the host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Uplink {
    /// What gets through to other nodes' pods.
    pub mtu: u32,
    /// The host's own addresses, of which it sends to its pods.
    pub places: Vec<Place>,
}

/// The pods that are attached, and host ends whose making was interrupted.
pub async fn list(host: &Conn, prefix: &str) -> Result<(Vec<Attached>, Vec<Link>), NetworkError> {
    let (mut attached, mut broken) = (Vec::new(), Vec::new());
    for link in host.links().await?.into_iter().filter(|l| is_host_end(&l.name, prefix)) {
        match link.alias.as_deref().and_then(parse_alias) {
            Some((uid, ips)) => attached.push(Attached { uid, ips, link }),
            None => broken.push(link),
        }
    }
    Ok((attached, broken))
}

/// The pod's interface, if it has one. Asks for that one alone: the list of all grows with the node's pods.
pub async fn find(host: &Conn, prefix: &str, uid: &str) -> Result<Option<Attached>, NetworkError> {
    let Some(link) = host.link(&host_end(prefix, uid)).await? else { return Ok(None) };
    let named = link.alias.as_deref().and_then(parse_alias).filter(|(owner, _)| owner == uid);
    Ok(named.map(|(uid, ips)| Attached { uid, ips, link }))
}

/// Whether an interface name is that of the host's end of a pod's veth pair.
pub fn is_host_end(name: &str, prefix: &str) -> bool {
    name.strip_prefix(prefix).is_some_and(|rest| rest.len() == 12 && rest.bytes().all(|b| b.is_ascii_hexdigit()))
}

/// True if the pod's namespace holds the other end of this link, with its addresses.
pub async fn is_intact(attached: &Attached, pod: &PodInterface) -> Result<bool, NetworkError> {
    let inside = Conn::open(&Namespace::at(&pod.netns)).await?;
    let Some(end) = inside.link(POD_END).await? else {
        return Ok(false);
    };
    let addresses = inside.addresses().await?;
    let has = |ip: &IpAddr| addresses.iter().any(|a| a.header.index == end.index && address(a) == Some(*ip));
    Ok(attached.ips.iter().all(has) && end.peer == Some(attached.link.index) && attached.link.peer == Some(end.index))
}

/// Makes both ends, and everything that lets packets through; repeated, it repairs.
pub async fn make(
    host: &Conn,
    namespace: &Namespace,
    prefix: &str,
    pod: &PodInterface,
    ips: &[IpAddr],
    uplink: &Uplink,
) -> Result<(), NetworkError> {
    let name = host_end(prefix, &pod.uid);
    create(host, &name, pod, ips, uplink.mtu).await?;
    let made = finish(host, namespace, &name, pod, ips, uplink).await;
    if made.is_err()
        && let Ok(Some(link)) = host.link(&name).await
        && let Err(error) = host.delete_link(link.index, &name).await
    {
        tracing::warn!(interface = name, %error, "an interface that failed half-way stays behind");
    }
    made
}

async fn finish(
    host: &Conn,
    namespace: &Namespace,
    name: &str,
    pod: &PodInterface,
    ips: &[IpAddr],
    uplink: &Uplink,
) -> Result<(), NetworkError> {
    let link = host.link(name).await?.ok_or_else(|| vanished(name, pod))?;
    host.set_alias(link.index, name, &alias(&pod.uid, ips)).await?;
    let attached = Attached { uid: pod.uid.clone(), ips: ips.to_vec(), link };
    outside(host, namespace, &attached, uplink).await?;
    inside(pod, ips).await?;
    operational(host, name).await
}

/// The kernel tells the end that came up first of its carrier a little later, and drops packets until then.
async fn operational(host: &Conn, name: &str) -> Result<(), NetworkError> {
    for _ in 0..CARRIER_TRIES {
        if host.link(name).await?.is_none_or(|link| link.operational) {
            return Ok(());
        }
        tokio::time::sleep(CARRIER_PAUSE).await;
    }
    tracing::warn!(interface = name, "the interface has no carrier yet");
    Ok(())
}

fn vanished(name: &str, pod: &PodInterface) -> NetworkError {
    NetworkError::Kernel {
        what: format!("interface {name} of pod {}", pod.uid),
        reason: "it vanished while it was made; has the pod ended?".to_owned(),
    }
}

async fn create(host: &Conn, name: &str, pod: &PodInterface, ips: &[IpAddr], mtu: u32) -> Result<(), NetworkError> {
    let what = format!("create interface {name} for pod {}", pod.uid);
    let netns = File::open(&pod.netns).map_err(|e| NetworkError::Kernel {
        what: format!("open network namespace {} of pod {}", pod.netns.display(), pod.uid),
        reason: e.to_string(),
    })?;
    let mut peer = LinkMessage::default();
    peer.attributes = vec![
        LinkAttribute::IfName(POD_END.to_owned()),
        LinkAttribute::Address(pod_mac(ips).to_vec()),
        LinkAttribute::Mtu(mtu),
        LinkAttribute::NetNsFd(netns.as_raw_fd()),
    ];
    let mut message = LinkMessage::default();
    message.attributes = vec![
        LinkAttribute::IfName(name.to_owned()),
        LinkAttribute::Address(HOST_MAC.to_vec()),
        LinkAttribute::Mtu(mtu),
        veth(peer),
    ];
    host.handle.link().add(message).execute().await.map_err(|e| refused(&what, &e))
}

/// The pod's side: loopback, addresses, and default routes by gateways that exist only as neighbours.
async fn inside(pod: &PodInterface, ips: &[IpAddr]) -> Result<(), NetworkError> {
    let conn = Conn::open(&Namespace::at(&pod.netns)).await?;
    if let Some(lo) = conn.link("lo").await? {
        conn.up(lo.index, "lo").await?;
    }
    let end = conn.link(POD_END).await?.ok_or_else(|| vanished(POD_END, pod))?;
    for ip in ips {
        conn.add_address(end.index, *ip, AddressScope::Universe, None).await?;
    }
    conn.up(end.index, POD_END).await?;
    for family in ips.iter().map(|ip| IpFamily::of(*ip)) {
        let gateway = gateway(family);
        conn.add_neighbour(end.index, gateway, &HOST_MAC).await?;
        if family == IpFamily::V4 {
            // One of IPv6 is on the link by its kind.
            let way = Route { destination: gateway.into(), link: end.index, ..Route::default() };
            conn.put_route(&way).await?;
        }
        let anywhere = IpNet::new_assert(family.unspecified(), 0);
        let default = Route { destination: anywhere, gateway: Some(gateway), link: end.index, ..Route::default() };
        conn.put_route(&default).await?;
    }
    Ok(())
}

/// The host's side: up, the pod's neighbour entries, the routes. Needs no more of the namespace than the interface's name.
pub async fn outside(
    host: &Conn,
    namespace: &Namespace,
    attached: &Attached,
    uplink: &Uplink,
) -> Result<(), NetworkError> {
    let link = &attached.link;
    let name = link.name.clone();
    // A second line of defence against spoofed sources, while the nftables rule is missing.
    namespace.run(move || sysctl::set_quietly(&format!("net/ipv4/conf/{name}/rp_filter"), "1")).await?;
    host.up(link.index, &link.name).await?;
    for ip in &attached.ips {
        host.add_neighbour(link.index, *ip, &pod_mac(&attached.ips)).await?;
        let source = uplink.places.iter().find(|place| place.family == IpFamily::of(*ip)).map(|place| place.node);
        let route = Route { destination: (*ip).into(), link: link.index, source, ..Route::default() };
        host.put_route(&route).await?;
    }
    Ok(())
}

/// Both ends take packets of this size from here on.
pub async fn resize(host: &Conn, link: &Link, netns: &Path, mtu: u32) -> Result<(), NetworkError> {
    if link.mtu != mtu {
        host.set_mtu(link.index, &link.name, mtu).await?;
    }
    let inside = Conn::open(&Namespace::at(netns)).await?;
    match inside.link(POD_END).await? {
        Some(end) if end.mtu != mtu => inside.set_mtu(end.index, POD_END, mtu).await,
        _ => Ok(()),
    }
}

/// Fails if the kernel has no veth interfaces. Such a pair is made and deleted, both ends in this namespace.
pub async fn probe(host: &Conn) -> Result<(), NetworkError> {
    let name = format!("rmp{}", std::process::id());
    let mut peer = LinkMessage::default();
    peer.attributes = vec![LinkAttribute::IfName(format!("{name}p"))];
    let mut message = LinkMessage::default();
    message.attributes = vec![LinkAttribute::IfName(name.clone()), veth(peer)];
    host.handle.link().add(message).execute().await.map_err(|e| refused("make a veth interface", &e))?;
    match host.link(&name).await? {
        Some(link) => host.delete_link(link.index, &name).await,
        None => Ok(()),
    }
}

fn veth(peer: LinkMessage) -> LinkAttribute {
    let data = LinkInfo::Data(InfoData::Veth(InfoVeth::Peer(peer)));
    LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Veth), data])
}

fn refused(what: &str, error: &rtnetlink::Error) -> NetworkError {
    match errno(error) {
        Some(libc::EEXIST) => NetworkError::Kernel {
            what: what.to_owned(),
            reason: format!("an interface of that name, or {POD_END} in the pod's network namespace, exists already"),
        },
        Some(libc::EOPNOTSUPP) => NetworkError::Unsupported {
            what: "veth interfaces".to_owned(),
            hint: "load the module veth, or boot a kernel with CONFIG_VETH".to_owned(),
        },
        _ => failed(what, error),
    }
}
