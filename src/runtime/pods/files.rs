//! The files that every container of a pod sees.

use crate::border::PodSpec;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// The host's own, which pods on its network have too.
const HOSTS: &str = "/etc/hosts";

/// Content of `/etc/hosts`, word for word the kubelet's: programs look for its first line. `host`: what the host's own has.
pub(crate) fn hosts(spec: &PodSpec, addresses: &[IpAddr], host: &str) -> String {
    let mut text = match spec.host_network {
        true => format!("# Kubernetes-managed hosts file (host network).\n{host}"),
        false => own_hosts(spec, addresses),
    };
    if !spec.host_aliases.is_empty() {
        text.push_str("\n# Entries added by HostAliases.\n");
    }
    for (address, names) in &spec.host_aliases {
        text.push_str(&format!("{address}\t{}\n", names.join("\t")));
    }
    text
}

fn own_hosts(spec: &PodSpec, addresses: &[IpAddr]) -> String {
    let mut text = String::from(
        "# Kubernetes-managed hosts file.\n\
         127.0.0.1\tlocalhost\n\
         ::1\tlocalhost ip6-localhost ip6-loopback\n\
         fe00::0\tip6-localnet\n\
         fe00::0\tip6-mcastprefix\n\
         fe00::1\tip6-allnodes\n\
         fe00::2\tip6-allrouters\n",
    );
    for address in addresses {
        let names: Vec<&str> = spec.fqdn.as_deref().into_iter().chain([spec.hostname.as_str()]).collect();
        text.push_str(&format!("{address}\t{}\n", names.join("\t")));
    }
    text
}

/// Writes all of them, but those that are right already.
pub(crate) fn provide(directory: &Path, spec: &PodSpec, addresses: &[IpAddr]) -> io::Result<()> {
    let host = if spec.host_network { fs::read_to_string(HOSTS).or_else(absent)? } else { String::new() };
    put(directory, "hosts", &hosts(spec, addresses, &host))?;
    put(directory, "hostname", &format!("{}\n", spec.nodename()))?;
    put(directory, "resolv.conf", &spec.resolv_conf)
}

/// A host may have none.
fn absent(error: io::Error) -> io::Result<String> {
    if error.kind() == io::ErrorKind::NotFound { Ok(String::new()) } else { Err(error) }
}

/// Writes a file in place, because running containers have that very file mounted.
fn put(directory: &Path, name: &str, content: &str) -> io::Result<()> {
    let path = directory.join(name);
    if fs::read(&path).is_ok_and(|held| held == content.as_bytes()) {
        return Ok(());
    }
    fs::write(&path, content)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[test]
    fn hosts_name_the_pod_and_its_aliases() {
        let spec = PodSpec {
            hostname: "web-1".to_owned(),
            host_aliases: vec![("10.1.2.3".parse().unwrap(), vec!["a".to_owned(), "b.c".to_owned()])],
            ..PodSpec::default()
        };
        let address: &[IpAddr] = &["10.244.1.7".parse().unwrap()];
        let own = "# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n\
            fe00::0\tip6-localnet\nfe00::0\tip6-mcastprefix\nfe00::1\tip6-allnodes\nfe00::2\tip6-allrouters\n";
        let aliases = "\n# Entries added by HostAliases.\n10.1.2.3\ta\tb.c\n";
        assert_eq!(hosts(&spec, address, ""), format!("{own}10.244.1.7\tweb-1\n{aliases}"));
        assert_eq!(hosts(&spec, &[], ""), format!("{own}{aliases}"));
        let plain = PodSpec { host_aliases: Vec::new(), ..spec.clone() };
        assert_eq!(hosts(&plain, address, ""), format!("{own}10.244.1.7\tweb-1\n"));
        let both = [address[0], "fd00::7".parse().unwrap()];
        assert_eq!(hosts(&plain, &both, ""), format!("{own}10.244.1.7\tweb-1\nfd00::7\tweb-1\n"));
        let named = PodSpec { fqdn: Some("web-1.sub.ns.svc.cluster.local".to_owned()), ..plain };
        let line = "10.244.1.7\tweb-1.sub.ns.svc.cluster.local\tweb-1\n";
        assert_eq!(hosts(&named, address, ""), format!("{own}{line}"));
        let host = PodSpec { host_network: true, ..spec };
        let first = "# Kubernetes-managed hosts file (host network).\n";
        assert_eq!(hosts(&host, &[], "10.0.0.9 db\n"), format!("{first}10.0.0.9 db\n{aliases}"));
    }

    #[test]
    fn who_has_the_hosts_network_knows_the_names_that_it_knows() {
        let dir = tempfile::tempdir().unwrap();
        let known = fs::read_to_string(HOSTS).or_else(absent).unwrap();
        for (host_network, names) in [(true, known.as_str()), (false, "127.0.0.1\tlocalhost\n")] {
            provide(dir.path(), &PodSpec { host_network, ..PodSpec::default() }, &[]).unwrap();
            let seen = fs::read_to_string(dir.path().join("hosts")).unwrap();
            assert!(seen.split_once('\n').unwrap().1.starts_with(names), "{seen}");
        }
    }
}
