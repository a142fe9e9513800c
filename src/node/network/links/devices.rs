//! Creates the inter-node interfaces (VXLAN, WireGuard, userspace tunnel) that the backends need.

use crate::interface::{KernelError, MissingFeature, NetworkError};
use crate::links::backends::{Device, DeviceKind, EncryptedPeer};
use crate::links::conn::{Link, RouteConn, errno};
use crate::links::namespace::Namespace;
use crate::links::scratch_namespace::ScratchNamespace;
use crate::links::{sysctl, wireguard};
use crate::tunnel::{PrivateKey, Tunnel};
use raftsman_api::backend::PublicKey;
use raftsman_config::BackendName;
use rtnetlink::packet_route::address::AddressScope;
use rtnetlink::packet_route::link::LinkMessage;
use rtnetlink::{LinkVxlan, LinkWireguard};
use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

/// The in-process state of the inter-node interfaces.
#[derive(Default)]
pub struct Devices {
    /// File that stores the node's private key. With `None`, each process generates a new key.
    key_file: Option<PathBuf>,
    key: Option<PrivateKey>,
    tunnel: Option<Tunnel>,
    /// The peers that this process has configured in the kernel's WireGuard; `None` if unknown.
    wireguard_peers: Option<HashSet<EncryptedPeer>>,
}

impl Devices {
    pub fn new(key_file: Option<PathBuf>) -> Self {
        Self { key_file, ..Self::default() }
    }

    /// Returns the node's public key, once an encrypting interface exists.
    pub fn public_key(&self) -> Option<PublicKey> {
        self.key.as_ref().map(PrivateKey::public)
    }

    /// Creates the interface unless a matching one is among `links`, the host's current links.
    pub async fn ensure(
        &mut self,
        host: &RouteConn,
        namespace: &Namespace,
        links: &[Link],
        device: &Device,
    ) -> Result<(), NetworkError> {
        let name = device.name();
        let alias = device.alias();

        let existing = links.iter().find(|link| link.name == name);
        let matching = existing.filter(|link| link.alias.as_ref() == Some(&alias));
        if let Some(other) = existing.filter(|_| matching.is_none()) {
            self.stop(device.backend);
            host.delete_link(other.index, &name).await?;
        }

        self.create_missing(host, namespace, device, matching).await?;

        let link = match matching {
            Some(link) => link.clone(),
            None => host.link(&name).await?.ok_or_else(|| NetworkError::InterfaceVanished { name: name.clone() })?,
        };
        if link.mtu != device.mtu {
            host.set_mtu(link.index, &name, device.mtu).await?;
        }

        if matching.is_none() {
            let interface = name.clone();
            namespace.run(move || sysctl::configure_overlay_interface(&interface)).await?;
            if let Some(address) = device.address {
                // Host scope, so that it is never chosen as a source address.
                host.add_address(link.index, address, AddressScope::Host, None).await?;
            }
        }

        host.set_up(link.index, &name).await?;
        match matching {
            Some(_) => Ok(()),
            // Set the alias last: a half-configured interface lacks it, and is recreated.
            None => host.set_alias(link.index, &name, &alias).await,
        }
    }

    /// Creates the interface unless there is a `matching` one, and the state that this process keeps for it.
    async fn create_missing(
        &mut self,
        host: &RouteConn,
        namespace: &Namespace,
        device: &Device,
        matching: Option<&Link>,
    ) -> Result<(), NetworkError> {
        let name = device.name();

        match &device.kind {
            DeviceKind::Vxlan { .. } if matching.is_some() => {}
            DeviceKind::Vxlan { vni, port, local, mac } => {
                let link = LinkVxlan::new(&name, *vni).port(*port).learning(false).address(mac.to_vec());
                let link = match local {
                    IpAddr::V4(local) => link.local(*local),
                    IpAddr::V6(local) => link.local6(*local),
                };
                create_link(host, device, link.build(), MissingFeature::Vxlan).await?;
            }
            DeviceKind::Wireguard { port } => {
                let private = self.private_key()?.bytes();
                if matching.is_none() {
                    let link = LinkWireguard::new(&name).build();
                    create_link(host, device, link, MissingFeature::Wireguard).await?;
                }
                if self.wireguard_peers.is_none() {
                    wireguard::send(namespace, vec![wireguard::device_message(&name, private, *port)]).await?;
                }
            }
            DeviceKind::Tunnel { .. }
                if matching.is_some()
                    && self.tunnel.as_ref().is_some_and(|tunnel| tunnel.is_healthy_with_mtu(device.mtu)) => {}
            DeviceKind::Tunnel { local } => {
                let key = self.private_key()?;
                // Drop the old tunnel first: it holds the port.
                self.tunnel = None;

                let local = *local;
                let mtu = device.mtu;
                let open = move || {
                    Tunnel::open(&name, local, mtu, &key).map_err(|error| {
                        let operation = format!("open a tunnel to other nodes at {local} and interface {name}");
                        NetworkError::kernel(operation, KernelError::Tunnel(error))
                    })
                };
                self.tunnel = Some(namespace.run(open).await?);
            }
        }

        Ok(())
    }

    /// Sets the peers of an encrypting interface.
    pub async fn set_peers(
        &mut self,
        namespace: &Namespace,
        device: &Device,
        peers: &[EncryptedPeer],
    ) -> Result<(), NetworkError> {
        match (&device.kind, &self.tunnel) {
            (DeviceKind::Tunnel { .. }, Some(tunnel)) => tunnel.set_peers(peers),
            (DeviceKind::Wireguard { .. }, _) => {
                // If the request fails, the kernel's peers are unknown.
                let current = self.wireguard_peers.take().map(Vec::from_iter);
                wireguard::send(namespace, wireguard::peer_messages(&device.name(), current.as_deref(), peers)).await?;
                self.wireguard_peers = Some(peers.iter().cloned().collect());
            }
            _ => {}
        }

        Ok(())
    }

    /// Replaces some of the peers that [`Self::set_peers`] has set.
    pub async fn replace_peers(
        &mut self,
        namespace: &Namespace,
        device: &Device,
        old: &[EncryptedPeer],
        new: &[EncryptedPeer],
    ) -> Result<(), NetworkError> {
        match (&device.kind, &self.tunnel) {
            (DeviceKind::Tunnel { .. }, Some(tunnel)) => tunnel.replace_peers(old, new),
            (DeviceKind::Wireguard { .. }, _) => {
                let mut all = self.wireguard_peers.take().ok_or(NetworkError::NotConfigured)?;
                wireguard::send(namespace, wireguard::peer_messages(&device.name(), Some(old), new)).await?;

                for peer in old {
                    all.remove(peer);
                }
                all.extend(new.iter().cloned());
                self.wireguard_peers = Some(all);
            }
            _ => {}
        }

        Ok(())
    }

    /// Drops the in-process state of a backend's interface.
    pub fn stop(&mut self, backend: BackendName) {
        match backend {
            BackendName::Tunnel => self.tunnel = None,
            BackendName::Wireguard => self.wireguard_peers = None,
            _ => {}
        }
    }

    /// Loads the node's key, or creates it on first use.
    pub fn private_key(&mut self) -> Result<PrivateKey, NetworkError> {
        if let Some(key) = &self.key {
            return Ok(key.clone());
        }

        let key = match &self.key_file {
            Some(file) => PrivateKey::load_or_create(file)
                .map_err(|source| NetworkError::KeyFile { path: file.clone(), source })?,
            None => PrivateKey::generate(),
        };

        self.key = Some(key.clone());
        Ok(key)
    }
}

/// Fails if the kernel does not support the backend. Probes it in a temporary network namespace.
pub async fn check_backend_support(backend: BackendName) -> Result<(), NetworkError> {
    let scratch = ScratchNamespace::new().await?;
    let namespace = Namespace::at(scratch.path());
    let host = RouteConn::open(&namespace).await?;

    let local = SocketAddr::from(([127, 0, 0, 1], 0));
    let kind = match backend {
        BackendName::HostGw | BackendName::Cloud => return Ok(()),
        BackendName::Vxlan => DeviceKind::Vxlan { vni: 1, port: 1, local: local.ip(), mac: [2, 0, 0, 0, 0, 1] },
        BackendName::Wireguard => DeviceKind::Wireguard { port: 1 },
        BackendName::Tunnel => DeviceKind::Tunnel { local },
    };
    let device = Device { backend, mtu: 1400, address: None, kind };

    Devices::default().ensure(&host, &namespace, &[], &device).await
}

async fn create_link(
    host: &RouteConn,
    device: &Device,
    link: LinkMessage,
    feature: MissingFeature,
) -> Result<(), NetworkError> {
    let result = host.handle.link().add(link).execute().await;
    result.map_err(|error| match errno(&error) {
        Some(libc::EOPNOTSUPP) => feature.into(),
        _ => NetworkError::kernel(format!("create interface {}", device.name()), error),
    })
}
