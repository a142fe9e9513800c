//! Starts kube-apiserver with a three-member etcd, both with their defaults.

use super::servers::Started;
use crate::cluster::{Process, etcd_members, host_profile};
use raftsman_pki::{CertificateAuthority, write_private, write_public};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

/// Generates keys and starts the processes.
pub(super) fn start(binaries: &Path, directory: &Path) -> anyhow::Result<Started> {
    let members = etcd_members(&binaries.join("etcd"), directory, 3)?;
    let stores: Vec<String> = members.iter().map(|member| format!("http://{}", member.clients)).collect();
    let ca = CertificateAuthority::generate("bench")?;
    let pki = directory.join("api");
    ca.write_host(&pki, &host_profile("api"))?;
    let keys = ca.issue_client("tokens", &[])?;
    write_private(&pki.join("tokens.key"), &keys.key)?;
    write_public(&pki.join("tokens.crt"), &keys.certificate)?;
    let file = |name: &str| pki.join(name).display().to_string();
    let address = free_address()?;
    let flags = [
        ("etcd-servers", stores.join(",")),
        ("bind-address", address.ip().to_string()),
        ("secure-port", address.port().to_string()),
        ("service-cluster-ip-range", "10.96.0.0/16".into()),
        ("authorization-mode", "Node,RBAC".into()),
        // No controller creates service accounts here.
        ("disable-admission-plugins", "ServiceAccount".into()),
        ("client-ca-file", file("ca.crt")),
        ("tls-cert-file", file("host.crt")),
        ("tls-private-key-file", file("host.key")),
        ("service-account-issuer", "https://kubernetes.default.svc".into()),
        ("service-account-key-file", file("tokens.crt")),
        ("service-account-signing-key-file", file("tokens.key")),
    ];
    let flags: Vec<String> = flags.iter().map(|(flag, value)| format!("--{flag}={value}")).collect();
    // Start etcd first: the API server waits for it only briefly.
    let stores = members.iter().map(|member| Process::spawn(&member.binary, &member.args, &member.log));
    let stores = stores.collect::<anyhow::Result<Vec<_>>>()?;
    let server = Process::spawn(&binaries.join("kube-apiserver"), &flags, &directory.join("api.log"))?;
    Ok(Started {
        addresses: vec![address],
        processes: std::iter::once(server).chain(stores).collect(),
        admin: ca.issue_client("bench", &["system:masters"])?,
        ca: ca.certificate().to_owned(),
    })
}

fn free_address() -> anyhow::Result<SocketAddr> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?)
}
