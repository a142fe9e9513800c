//! Configures kernel WireGuard devices and peers over generic netlink.

use crate::interface::{KernelError, NetworkError};
use crate::links::backends::EncryptedPeer;
use crate::links::namespace::Namespace;
use futures::StreamExt;
use ipnet::IpNet;
use netlink_packet_core::{NLM_F_ACK, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr, WireguardAttribute, WireguardCmd,
    WireguardDeviceFlags, WireguardMessage, WireguardPeer, WireguardPeerAttribute, WireguardPeerFlags,
};
use raftsman_util::task;
use std::collections::HashSet;

/// An attribute list must stay below 64 KiB.
const MAX_PEERS_PER_MESSAGE: usize = 100;

/// Keepalive interval set only to trigger a handshake. The next message turns it off.
const INITIAL_KEEPALIVE_SECS: u16 = 25;

/// Builds the message that sets an interface's private key and port.
pub fn device_message(name: &str, private: [u8; 32], port: u16) -> WireguardMessage {
    let settings = [WireguardAttribute::PrivateKey(private), WireguardAttribute::ListenPort(port)];
    message(name, settings)
}

/// Builds the messages that change the peers from `current` to `desired`. `None` replaces whatever an earlier process
/// left.
pub fn peer_messages(
    name: &str,
    current: Option<&[EncryptedPeer]>,
    desired: &[EncryptedPeer],
) -> Vec<WireguardMessage> {
    let before: HashSet<&EncryptedPeer> = current.into_iter().flatten().collect();
    let desired_keys: HashSet<_> = desired.iter().map(|new| new.key).collect();

    let removed = current.into_iter().flatten().filter(|old| !desired_keys.contains(&old.key));
    let removed = removed.map(|old| {
        let flags = WireguardPeerAttribute::Flags(WireguardPeerFlags::RemoveMe);
        WireguardPeer(vec![WireguardPeerAttribute::PublicKey(old.key.0), flags])
    });
    let new = desired.iter().filter(|new| !before.contains(*new)).map(peer);
    let all: Vec<WireguardPeer> = removed.chain(new).collect();

    let list = |all: &[WireguardPeer]| {
        let parts =
            all.chunks(MAX_PEERS_PER_MESSAGE).map(|chunk| message(name, [WireguardAttribute::Peers(chunk.to_vec())]));
        parts.collect::<Vec<_>>()
    };
    let mut messages = list(&all);

    if current.is_none() {
        let replace_peers = WireguardAttribute::Flags(WireguardDeviceFlags::ReplacePeers);
        match messages.first_mut() {
            Some(first) => first.attributes.push(replace_peers),
            None => messages.push(message(name, [replace_peers])),
        }
    }

    // The keepalive was only needed for the handshake.
    let disable_keepalive = |new: &EncryptedPeer| {
        let flags = WireguardPeerAttribute::Flags(WireguardPeerFlags::UpdateOnly);
        WireguardPeer(vec![
            WireguardPeerAttribute::PublicKey(new.key.0),
            flags,
            WireguardPeerAttribute::PersistentKeepalive(0),
        ])
    };
    messages
        .extend(list(&desired.iter().filter(|new| !before.contains(*new)).map(disable_keepalive).collect::<Vec<_>>()));

    messages
}

fn message(name: &str, more: impl IntoIterator<Item = WireguardAttribute>) -> WireguardMessage {
    let name = WireguardAttribute::IfName(name.to_owned());
    WireguardMessage { cmd: WireguardCmd::SetDevice, attributes: std::iter::once(name).chain(more).collect() }
}

fn peer(peer: &EncryptedPeer) -> WireguardPeer {
    WireguardPeer(vec![
        WireguardPeerAttribute::PublicKey(peer.key.0),
        WireguardPeerAttribute::Flags(WireguardPeerFlags::ReplaceAllowedIps),
        WireguardPeerAttribute::Endpoint(peer.endpoint),
        // Triggers an immediate handshake: the peer may have tried before this node knew it, and would then wait 5 s.
        WireguardPeerAttribute::PersistentKeepalive(INITIAL_KEEPALIVE_SECS),
        WireguardPeerAttribute::AllowedIps(peer.allowed_ips.iter().map(allowed_ip).collect()),
    ])
}

fn allowed_ip(range: &IpNet) -> WireguardAllowedIp {
    let family = if range.addr().is_ipv4() { WireguardAddressFamily::Ipv4 } else { WireguardAddressFamily::Ipv6 };
    WireguardAllowedIp(vec![
        WireguardAllowedIpAttr::Family(family),
        WireguardAllowedIpAttr::IpAddr(range.network()),
        WireguardAllowedIpAttr::Cidr(range.prefix_len()),
    ])
}

/// Sends the messages to the kernel.
pub async fn send(namespace: &Namespace, messages: Vec<WireguardMessage>) -> Result<(), NetworkError> {
    let failed = |error: KernelError| NetworkError::kernel("set up WireGuard", error);

    let opened = namespace.run(|| {
        genetlink::new_connection().map_err(|error| NetworkError::kernel("open a generic netlink socket", error))
    });
    let (connection, mut handle, _) = opened.await?;
    let task = task::spawn(connection);

    let work = async {
        for message in messages {
            let mut request = NetlinkMessage::from(netlink_packet_generic::GenlMessage::from_payload(message));
            request.header.flags = NLM_F_REQUEST | NLM_F_ACK;
            let mut responses =
                handle.request(request).await.map_err(|error| failed(KernelError::GenericNetlink(Box::new(error))))?;

            while let Some(response) = responses.next().await {
                let response = response.map_err(|error| failed(KernelError::NetlinkResponse(error)))?;
                if let NetlinkPayload::Error(error) = response.payload
                    && error.code.is_some()
                {
                    return Err(failed(error.to_io().into()));
                }
            }
        }
        Ok(())
    };

    let result = work.await;
    task.abort();
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_api::backend::PublicKey;

    fn node(number: u8) -> EncryptedPeer {
        EncryptedPeer {
            key: PublicKey([number; 32]),
            endpoint: format!("10.89.0.{number}:51820").parse().unwrap(),
            allowed_ips: vec![format!("10.244.{number}.0/24").parse().unwrap()],
        }
    }

    fn peer_changes(messages: &[WireguardMessage]) -> Vec<(u8, bool)> {
        let lists = messages.iter().flat_map(|message| &message.attributes).filter_map(|attribute| match attribute {
            WireguardAttribute::Peers(peers) => Some(peers),
            _ => None,
        });
        let peers = lists.flatten().map(|WireguardPeer(attributes)| {
            let WireguardPeerAttribute::PublicKey(key) = &attributes[0] else { return (0, false) };
            (key[0], attributes.contains(&WireguardPeerAttribute::Flags(WireguardPeerFlags::RemoveMe)))
        });
        peers.collect()
    }

    #[test]
    fn sends_only_changes() {
        let first = peer_messages("raft-wireguard", None, &[node(2), node(3)]);
        let both = [(2, false), (3, false)];
        assert_eq!((first.len(), peer_changes(&first)), (2, [both, both].concat()), "keepalive is turned on, then off");
        let replace_peers = WireguardAttribute::Flags(WireguardDeviceFlags::ReplacePeers);
        assert!(first[0].attributes.contains(&replace_peers), "unknown peers are replaced");
        assert!(peer_messages("raft-wireguard", None, &[])[0].attributes.contains(&replace_peers));

        let current = [node(2), node(3)];
        assert!(peer_messages("raft-wireguard", Some(&current), &current).is_empty());

        let moved = EncryptedPeer { endpoint: "10.89.0.9:51820".parse().unwrap(), ..node(3) };
        let next = peer_messages("raft-wireguard", Some(&current), &[moved, node(4)]);
        assert_eq!(peer_changes(&next), [(2, true), (3, false), (4, false), (3, false), (4, false)]);
        assert!(!next[0].attributes.contains(&replace_peers));
    }

    #[test]
    fn a_large_cluster_takes_several_messages() {
        let all: Vec<EncryptedPeer> = (1..=250).map(node).collect();
        let messages = peer_messages("raft-wireguard", None, &all);
        assert_eq!((messages.len(), peer_changes(&messages).len()), (6, 500));
    }
}
