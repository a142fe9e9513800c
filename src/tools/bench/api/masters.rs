//! Starts the masters of a cluster, each a process with a production configuration.

use super::servers::{LARGE_POD_CIDR, Started};
use crate::cluster::Process;
use anyhow::Context;
use raftsman_config::{HostConfig, MasterAddress, NetworkConfig, Ports, Role};
use raftsman_pki::{CertificateAuthority, HostProfile, write_private};
use serde_json::json;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

/// One loopback address per master, because all hosts of a cluster use the same ports.
const ADDRESSES: [Ipv4Addr; 3] =
    [Ipv4Addr::new(127, 0, 9, 1), Ipv4Addr::new(127, 0, 9, 2), Ipv4Addr::new(127, 0, 9, 3)];

/// Generates keys and configurations, and starts the processes.
pub(super) fn start(binary: &Path, directory: &Path) -> anyhow::Result<Started> {
    start_cluster(binary, directory, "bench", &ADDRESSES, &NetworkConfig::default())
}

/// Like [`start`], with a pod CIDR for 32,768 nodes.
pub(super) fn start_large(binary: &Path, directory: &Path) -> anyhow::Result<Started> {
    start_cluster(
        binary,
        directory,
        "bench",
        &ADDRESSES,
        &serde_json::from_value(json!({ "podCidr": LARGE_POD_CIDR }))?,
    )
}

/// Starts a cluster of one master, whose ranges differ from those of [`start`] and of other numbers.
pub(super) fn start_member(directory: &Path, number: u8) -> anyhow::Result<Started> {
    let ranges = json!({ "podCidr": format!("172.16.{number}.0/24"), "nodePrefix": 26, "serviceCidr": format!("172.17.{number}.0/24") });
    let address = Ipv4Addr::new(127, 0, 10, number);
    start_cluster(
        &std::env::current_exe()?,
        directory,
        &format!("member-{number}"),
        &[address],
        &serde_json::from_value(ranges)?,
    )
}

fn start_cluster(
    binary: &Path,
    directory: &Path,
    name: &str,
    addresses: &[Ipv4Addr],
    network: &NetworkConfig,
) -> anyhow::Result<Started> {
    let ca = CertificateAuthority::generate(name)?;
    let masters: Vec<MasterAddress> = (1..)
        .zip(addresses.iter().copied())
        .map(|(id, address)| MasterAddress { name: format!("m{id}"), id, address: address.into() })
        .collect();
    let ports = free_ports(addresses)?;

    let processes = masters.iter().map(|master| {
        let mut config = host_config(directory, name, &masters, master, ports)?;
        config.network = network.clone();
        ca.write_host(&config.pki.dir, &profile(master, &config.network))?;
        let file = directory.join(format!("{}.yaml", master.name));
        write_private(&file, &serde_json::to_string(&config)?)?;
        let arguments = ["serve".to_owned(), "--config".to_owned(), file.display().to_string()];
        Process::spawn(binary, &arguments, &directory.join(format!("{}.log", master.name)))
    });

    Ok(Started {
        processes: processes.collect::<anyhow::Result<_>>()?,
        addresses: addresses.iter().map(|address| SocketAddr::new((*address).into(), ports.api)).collect(),
        admin: ca.issue_client("bench", &["system:masters"])?,
        ca: ca.certificate().to_owned(),
    })
}

/// A host configuration with only the required fields.
fn host_config(
    directory: &Path,
    cluster: &str,
    masters: &[MasterAddress],
    own: &MasterAddress,
    ports: Ports,
) -> anyhow::Result<HostConfig> {
    let config = json!({
        "cluster": cluster,
        "clusterId": cluster,
        "name": own.name,
        "roles": [Role::Master],
        "address": own.address,
        "dataDir": directory.join(&own.name),
        "pki": { "dir": directory.join(format!("{}-pki", own.name)) },
        "masters": masters,
        "ports": ports,
        // Nodes here send no heartbeats, or compete with the masters for CPU time.
        "timing": { "nodeGraceSeconds": 86_400 },
    });
    Ok(HostConfig::parse(config.to_string().as_bytes())?)
}

fn profile(master: &MasterAddress, network: &NetworkConfig) -> HostProfile {
    HostProfile {
        name: master.name.clone(),
        roles: vec![Role::Master],
        addresses: vec![master.address],
        kubernetes_service_ip: network.kubernetes_ip(),
        domain: network.domain.clone(),
        extra_sans: Vec::new(),
    }
}

/// Finds ports that are free on all addresses, by binding them at the same time and releasing them.
fn free_ports(addresses: &[Ipv4Addr]) -> anyhow::Result<Ports> {
    let mut held = Vec::new();
    let mut free = Vec::new();
    while free.len() < 3 {
        let first = TcpListener::bind((addresses[0], 0)).context("no free port on loopback")?;
        let port = first.local_addr()?.port();
        let others = addresses[1..].iter().map(|address| TcpListener::bind((IpAddr::from(*address), port)));
        if let Ok(others) = others.collect::<Result<Vec<_>, _>>() {
            free.push(port);
            held.extend(others);
        }
        held.push(first);
    }

    Ok(Ports { api: free[0], peer: free[1], node: free[2], ..Ports::default() })
}
