//! Members of the raftsman store.

use super::launch::{Member, MemberPorts, free_ports};
use crate::member::{Peer, Settings};
use raftsman_config::{ReadMode, Role};
use raftsman_pki::{CertificateAuthority, HostProfile, write_private};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

/// Generates the members' certificates, settings and command lines.
pub(super) fn members(directory: &Path, size: u64, reads: ReadMode) -> anyhow::Result<Vec<Member>> {
    let ca = CertificateAuthority::generate("bench")?;
    let MemberPorts { peer_ports, client_ports } = free_ports(size)?;
    let peers: Vec<Peer> =
        (1..=size).zip(peer_ports).map(|(id, address)| Peer { id, name: format!("m{id}"), address }).collect();
    let binary = std::env::current_exe()?;

    peers
        .iter()
        .zip(client_ports)
        .map(|(peer, clients)| {
            let credentials = ca.issue_host(&host_profile(&peer.name))?;
            let data = directory.join(&peer.name);
            let settings = Settings {
                member: peer.id,
                peers: peers.clone(),
                data: data.clone(),
                clients,
                reads,
                ca: ca.certificate().to_owned(),
                certificate: credentials.certificate,
                key: credentials.key,
            };
            let path = directory.join(format!("{}.json", peer.name));
            write_private(&path, &serde_json::to_string(&settings)?)?;

            Ok(Member {
                binary: binary.clone(),
                args: vec!["bench".into(), "member".into(), path.display().to_string()],
                data,
                log: directory.join(format!("{}.log", peer.name)),
                clients,
                process: None,
            })
        })
        .collect()
}

/// The certificate profile of a master on loopback.
pub(crate) fn host_profile(name: &str) -> HostProfile {
    HostProfile {
        name: name.to_owned(),
        roles: vec![Role::Master],
        addresses: vec![IpAddr::V4(Ipv4Addr::LOCALHOST)],
        kubernetes_service_ip: None,
        domain: "cluster.local".into(),
        extra_sans: Vec::new(),
    }
}
