//! etcd members with default settings, except for peer TLS (to match raftsman) and a larger quota.

use super::launch::{Member, MemberPorts, free_ports};
use super::raftsman::host_profile;
use raftsman_pki::{CertificateAuthority, write_private, write_public};
use std::path::Path;

/// etcd's database quota in bytes. The default of 2 GiB is reached within minutes under load.
const QUOTA: u64 = 8 << 30;

/// Generates the members' certificates and command lines.
pub(crate) fn members(binary: &Path, directory: &Path, size: u64) -> anyhow::Result<Vec<Member>> {
    let ca = CertificateAuthority::generate("bench")?;
    let MemberPorts { peer_ports, client_ports } = free_ports(size)?;
    let file = |name: String| directory.join(name).display().to_string();
    write_public(&directory.join("ca.crt"), ca.certificate())?;

    let cluster: Vec<String> =
        peer_ports.iter().enumerate().map(|(index, peer)| format!("m{}=https://{peer}", index + 1)).collect();
    let cluster = cluster.join(",");

    let mut members = Vec::new();
    for (index, (peer, clients)) in peer_ports.iter().zip(client_ports).enumerate() {
        let name = format!("m{}", index + 1);
        let credentials = ca.issue_host(&host_profile(&name))?;
        write_public(&directory.join(format!("{name}.crt")), &credentials.certificate)?;
        write_private(&directory.join(format!("{name}.key")), &credentials.key)?;

        let data = directory.join(&name);
        let flags = [
            ("name", name.clone()),
            ("data-dir", data.display().to_string()),
            ("listen-peer-urls", format!("https://{peer}")),
            ("initial-advertise-peer-urls", format!("https://{peer}")),
            ("listen-client-urls", format!("http://{clients}")),
            ("advertise-client-urls", format!("http://{clients}")),
            ("initial-cluster", cluster.clone()),
            ("initial-cluster-state", "new".into()),
            ("peer-client-cert-auth", "true".into()),
            ("peer-trusted-ca-file", file("ca.crt".into())),
            ("peer-cert-file", file(format!("{name}.crt"))),
            ("peer-key-file", file(format!("{name}.key"))),
            ("quota-backend-bytes", QUOTA.to_string()),
            ("logger", "zap".into()),
            ("log-level", "error".into()),
        ];

        members.push(Member {
            binary: binary.to_owned(),
            args: flags.iter().map(|(flag, value)| format!("--{flag}={value}")).collect(),
            data,
            log: directory.join(format!("{name}.log")),
            clients,
            process: None,
        });
    }

    Ok(members)
}
