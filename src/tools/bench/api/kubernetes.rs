//! Starts kube-apiserver with a three-member etcd, both with their defaults, and optionally the controller manager and
//! the scheduler.

use super::servers::{LARGE_POD_CIDR, Started};
use crate::cluster::{Process, etcd_members, host_profile};
use raftsman_pki::{CertificateAuthority, write_private, write_public};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

/// Which of Kubernetes' components run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Components {
    ApiOnly,
    /// [`start_controllers`] will follow.
    ControlPlane,
}

/// Generates keys, and starts etcd and the API server.
pub(super) fn start(binaries: &Path, directory: &Path, components: Components) -> anyhow::Result<Started> {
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
    let mut flags = vec![
        ("etcd-servers", stores.join(",")),
        ("bind-address", address.ip().to_string()),
        ("secure-port", address.port().to_string()),
        ("service-cluster-ip-range", "10.96.0.0/16".into()),
        ("authorization-mode", "Node,RBAC".into()),
        ("client-ca-file", file("ca.crt")),
        ("tls-cert-file", file("host.crt")),
        ("tls-private-key-file", file("host.key")),
        ("service-account-issuer", "https://kubernetes.default.svc".into()),
        ("service-account-key-file", file("tokens.crt")),
        ("service-account-signing-key-file", file("tokens.key")),
    ];
    if components == Components::ApiOnly {
        // Nothing would create the service accounts.
        flags.push(("disable-admission-plugins", "ServiceAccount".into()));
    }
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

/// Starts the controller manager and the scheduler, which listen on no port. Their client rate limits are raised, because
/// the defaults would be all that a benchmark measures.
pub(super) fn start_controllers(binaries: &Path, directory: &Path, kubeconfig: &Path) -> anyhow::Result<Vec<Process>> {
    let file = |name: &str| directory.join(name).display().to_string();
    let common = [
        ("kubeconfig", kubeconfig.display().to_string()),
        ("secure-port", "0".into()),
        ("leader-elect", "false".into()),
        ("kube-api-qps", "5000".into()),
        ("kube-api-burst", "5000".into()),
    ];
    let manager = [
        ("root-ca-file", file("api/ca.crt")),
        ("service-account-private-key-file", file("api/tokens.key")),
        ("allocate-node-cidrs", "true".into()),
        ("cluster-cidr", LARGE_POD_CIDR.into()),
        ("node-monitor-grace-period", "24h".into()),
        // The default directory would be created under /usr.
        ("flex-volume-plugin-dir", file("flex-volumes")),
    ];

    let spawn = |name: &str, own: &[(&str, String)]| {
        let mut flags: Vec<String> = common.iter().map(|(flag, value)| format!("--{flag}={value}")).collect();
        flags.extend(own.iter().map(|(flag, value)| format!("--{flag}={value}")));
        Process::spawn(&binaries.join(name), &flags, &directory.join(format!("{name}.log")))
    };
    Ok(vec![spawn("kube-controller-manager", &manager)?, spawn("kube-scheduler", &[])?])
}

fn free_address() -> anyhow::Result<SocketAddr> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?)
}
