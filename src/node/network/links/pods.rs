//! Pod interfaces: one routed veth pair per pod, without a bridge.

use crate::interface::{IpFamily, KernelError, MissingFeature, NetworkError, PodInterface};
use crate::links::conn::{Link, RouteConn, address_of, errno};
use crate::links::names::{HOST_MAC, POD_INTERFACE, alias, gateway, host_veth_name, parse_alias, pod_mac};
use crate::links::namespace::Namespace;
use crate::links::routes::Route;
use crate::links::sysctl;
use crate::rules::FamilyConfig;
use ipnet::IpNet;
use rtnetlink::packet_route::address::AddressScope;
use rtnetlink::packet_route::link::{InfoData, InfoKind, InfoVeth, LinkAttribute, LinkInfo, LinkMessage};
use std::fs::File;
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::Duration;

/// The same in every network namespace.
const LOOPBACK_INDEX: u32 = 1;
const MAX_CARRIER_POLLS: usize = 1000;
const CARRIER_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// An attached pod, as read from its host-side interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttachedPod {
    pub uid: String,
    /// The pod's addresses, primary first.
    pub ips: Vec<IpAddr>,
    /// The host-side veth end.
    pub link: Link,
}

/// Host settings that pod interfaces inherit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Uplink {
    /// The path MTU to other nodes' pods.
    pub mtu: u32,
    /// The host's addresses, used as the source of its traffic to its pods.
    pub families: Vec<FamilyConfig>,
}

/// Lists the attached pods, and the host-side veth ends whose creation was interrupted.
pub async fn list(host: &RouteConn, prefix: &str) -> Result<(Vec<AttachedPod>, Vec<Link>), NetworkError> {
    let mut attached = Vec::new();
    let mut broken = Vec::new();
    for link in host.links().await?.into_iter().filter(|l| is_host_veth(&l.name, prefix)) {
        match link.alias.as_deref().and_then(parse_alias) {
            Some((uid, ips)) => attached.push(AttachedPod { uid, ips, link }),
            None => broken.push(link),
        }
    }
    Ok((attached, broken))
}

/// Looks up one pod's interface, without listing all links, which gets slower with each pod.
pub async fn find(host: &RouteConn, prefix: &str, uid: &str) -> Result<Option<AttachedPod>, NetworkError> {
    let Some(link) = host.link(&host_veth_name(prefix, uid)).await? else { return Ok(None) };
    let owned = link.alias.as_deref().and_then(parse_alias).filter(|(owner, _)| owner == uid);
    Ok(owned.map(|(uid, ips)| AttachedPod { uid, ips, link }))
}

/// Whether an interface name is that of the host's end of a pod's veth pair.
pub fn is_host_veth(name: &str, prefix: &str) -> bool {
    name.strip_prefix(prefix).is_some_and(|rest| rest.len() == 12 && rest.bytes().all(|b| b.is_ascii_hexdigit()))
}

/// True if the pod's namespace holds the other end of this link, with its addresses.
pub async fn is_intact(attached: &AttachedPod, pod: &PodInterface) -> Result<bool, NetworkError> {
    let pod_conn = RouteConn::open(&Namespace::at(&pod.netns)).await?;
    let Some(end) = pod_conn.link(POD_INTERFACE).await? else {
        return Ok(false);
    };
    let addresses = pod_conn.addresses().await?;
    let has = |ip: &IpAddr| addresses.iter().any(|a| a.header.index == end.index && address_of(a) == Some(*ip));
    Ok(attached.ips.iter().all(has) && end.peer == Some(attached.link.index) && attached.link.peer == Some(end.index))
}

/// Creates the veth pair with its addresses, neighbours and routes. Calling it again repairs.
pub async fn attach(
    host: &RouteConn,
    namespace: &Namespace,
    prefix: &str,
    pod: &PodInterface,
    ips: &[IpAddr],
    uplink: &Uplink,
) -> Result<(), NetworkError> {
    let name = host_veth_name(prefix, &pod.uid);
    create_veth(host, &name, pod, ips, uplink.mtu).await?;

    let result = configure(host, namespace, &name, pod, ips, uplink).await;
    if result.is_err()
        && let Ok(Some(link)) = host.link(&name).await
        && let Err(error) = host.delete_link(link.index, &name).await
    {
        tracing::warn!(interface = name, %error, "failed to remove a partially configured pod interface");
    }

    result
}

async fn configure(
    host: &RouteConn,
    namespace: &Namespace,
    name: &str,
    pod: &PodInterface,
    ips: &[IpAddr],
    uplink: &Uplink,
) -> Result<(), NetworkError> {
    let link = host.link(name).await?.ok_or_else(|| vanished_error(name, pod))?;
    host.set_alias(link.index, name, &alias(&pod.uid, ips)).await?;

    let attached = AttachedPod { uid: pod.uid.clone(), ips: ips.to_vec(), link };
    configure_host_side(host, namespace, &attached, uplink).await?;
    configure_pod_side(pod, ips).await?;
    wait_for_carrier(host, name).await
}

/// The end that came up first sees its carrier a little later, and drops packets until then.
async fn wait_for_carrier(host: &RouteConn, name: &str) -> Result<(), NetworkError> {
    for _ in 0..MAX_CARRIER_POLLS {
        if host.link(name).await?.is_none_or(|link| link.operational) {
            return Ok(());
        }
        tokio::time::sleep(CARRIER_POLL_INTERVAL).await;
    }
    tracing::warn!(interface = name, "the interface has no carrier yet");
    Ok(())
}

fn vanished_error(name: &str, pod: &PodInterface) -> NetworkError {
    NetworkError::PodInterfaceVanished { name: name.to_owned(), uid: pod.uid.clone() }
}

async fn create_veth(
    host: &RouteConn,
    name: &str,
    pod: &PodInterface,
    ips: &[IpAddr],
    mtu: u32,
) -> Result<(), NetworkError> {
    let operation = format!("create interface {name} for pod {}", pod.uid);
    let netns = File::open(&pod.netns).map_err(|error| {
        NetworkError::kernel(format!("open network namespace {} of pod {}", pod.netns.display(), pod.uid), error)
    })?;

    let mut peer = LinkMessage::default();
    peer.attributes = vec![
        LinkAttribute::IfName(POD_INTERFACE.to_owned()),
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

    host.handle.link().add(message).execute().await.map_err(|error| veth_error(&operation, error))
}

/// Configures loopback, addresses, and default routes via gateways that exist only as neighbour entries.
async fn configure_pod_side(pod: &PodInterface, ips: &[IpAddr]) -> Result<(), NetworkError> {
    let conn = RouteConn::open(&Namespace::at(&pod.netns)).await?;
    conn.set_up(LOOPBACK_INDEX, "lo").await?;

    let end = conn.link(POD_INTERFACE).await?.ok_or_else(|| vanished_error(POD_INTERFACE, pod))?;
    for ip in ips {
        conn.add_address(end.index, *ip, AddressScope::Universe, None).await?;
    }
    conn.set_up(end.index, POD_INTERFACE).await?;

    for family in ips.iter().map(|ip| IpFamily::of(*ip)) {
        let gateway = gateway(family);
        conn.add_neighbour(end.index, gateway, &HOST_MAC).await?;
        if family == IpFamily::V4 {
            // The IPv6 gateway is link-local and needs no route.
            let gateway_route = Route { destination: gateway.into(), link: end.index, ..Route::default() };
            conn.replace_route(&gateway_route).await?;
        }

        let anywhere = IpNet::new_assert(family.unspecified(), 0);
        let default = Route { destination: anywhere, gateway: Some(gateway), link: end.index, ..Route::default() };
        conn.replace_route(&default).await?;
    }

    Ok(())
}

/// Brings the host-side end up and adds the pod's neighbour entries and routes. Does not enter the pod's namespace.
pub async fn configure_host_side(
    host: &RouteConn,
    namespace: &Namespace,
    attached: &AttachedPod,
    uplink: &Uplink,
) -> Result<(), NetworkError> {
    let link = &attached.link;
    let name = link.name.clone();
    // A second line of defence against spoofed sources, while the nftables rule is missing.
    namespace.run_brief(move || sysctl::set_best_effort(&format!("net/ipv4/conf/{name}/rp_filter"), "1")).await?;
    host.set_up(link.index, &link.name).await?;

    for ip in &attached.ips {
        host.add_neighbour(link.index, *ip, &pod_mac(&attached.ips)).await?;
        let source =
            uplink.families.iter().find(|config| config.family == IpFamily::of(*ip)).map(|config| config.node_ip);
        let route = Route { destination: (*ip).into(), link: link.index, source, ..Route::default() };
        host.replace_route(&route).await?;
    }

    Ok(())
}

/// Sets the MTU of both ends.
pub async fn set_mtu(host: &RouteConn, link: &Link, netns: &Path, mtu: u32) -> Result<(), NetworkError> {
    if link.mtu != mtu {
        host.set_mtu(link.index, &link.name, mtu).await?;
    }
    let pod_conn = RouteConn::open(&Namespace::at(netns)).await?;
    match pod_conn.link(POD_INTERFACE).await? {
        Some(end) if end.mtu != mtu => pod_conn.set_mtu(end.index, POD_INTERFACE, mtu).await,
        _ => Ok(()),
    }
}

/// Fails if the kernel does not support veth. Creates and deletes a pair with both ends in this namespace.
pub async fn probe(host: &RouteConn) -> Result<(), NetworkError> {
    let name = format!("rmp{}", std::process::id());
    let mut peer = LinkMessage::default();
    peer.attributes = vec![LinkAttribute::IfName(format!("{name}p"))];
    let mut message = LinkMessage::default();
    message.attributes = vec![LinkAttribute::IfName(name.clone()), veth(peer)];
    host.handle.link().add(message).execute().await.map_err(|error| veth_error("create a veth interface", error))?;
    match host.link(&name).await? {
        Some(link) => host.delete_link(link.index, &name).await,
        None => Ok(()),
    }
}

fn veth(peer: LinkMessage) -> LinkAttribute {
    let data = LinkInfo::Data(InfoData::Veth(vec![InfoVeth::Peer(peer)]));
    LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Veth), data])
}

fn veth_error(operation: &str, error: rtnetlink::Error) -> NetworkError {
    match errno(&error) {
        Some(libc::EEXIST) => NetworkError::kernel(operation, KernelError::InterfaceExists),
        Some(libc::EOPNOTSUPP) => MissingFeature::Veth.into(),
        _ => NetworkError::kernel(operation, error),
    }
}
