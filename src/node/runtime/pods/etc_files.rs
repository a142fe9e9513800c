//! Generates a pod's `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf`.
//!
//! The hosts file mirrors Kubernetes' pkg/kubelet/kubelet_pods.go.

use crate::interface::PodSpec;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Included in the hosts file of `hostNetwork` pods.
const HOST_HOSTS_FILE: &str = "/etc/hosts";

/// The content of `/etc/hosts`, identical to the kubelet's because some programs check its first line. `host` is the
/// content of the host's file.
pub(crate) fn hosts_content(spec: &PodSpec, addresses: &[IpAddr], host: &str) -> String {
    let mut text = match spec.host_network {
        true => format!("# Kubernetes-managed hosts file (host network).\n{host}"),
        false => pod_hosts(spec, addresses),
    };
    if !spec.host_aliases.is_empty() {
        text.push_str("\n# Entries added by HostAliases.\n");
    }
    for (address, names) in &spec.host_aliases {
        text.push_str(&format!("{address}\t{}\n", names.join("\t")));
    }
    text
}

fn pod_hosts(spec: &PodSpec, addresses: &[IpAddr]) -> String {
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

/// Writes the three files, skipping those that are up to date.
pub(crate) fn write_all(directory: &Path, spec: &PodSpec, addresses: &[IpAddr]) -> io::Result<()> {
    let host = if spec.host_network { fs::read(HOST_HOSTS_FILE).or_else(empty_if_missing)? } else { Vec::new() };
    write_in_place(directory, "hosts", &hosts_content(spec, addresses, &String::from_utf8_lossy(&host)))?;
    write_in_place(directory, "hostname", &format!("{}\n", spec.nodename()))?;
    write_in_place(directory, "resolv.conf", &spec.resolv_conf)
}

fn empty_if_missing(error: io::Error) -> io::Result<Vec<u8>> {
    if error.kind() == io::ErrorKind::NotFound { Ok(Vec::new()) } else { Err(error) }
}

/// Writes without renaming, because running containers have this inode bind-mounted.
fn write_in_place(directory: &Path, name: &str, content: &str) -> io::Result<()> {
    let path = directory.join(name);

    // A container can make the file arbitrarily large.
    let mut current = Vec::new();
    let read = fs::File::open(&path).and_then(|file| file.take(content.len() as u64 + 1).read_to_end(&mut current));
    if read.is_ok() && current == content.as_bytes() {
        return Ok(());
    }
    // ext4 starts writing a file to disk when it is closed after a truncation to zero, so truncate last.
    let mut file = fs::OpenOptions::new().write(true).create(true).truncate(false).open(&path)?;
    file.write_all(content.as_bytes())?;
    file.set_len(content.len() as u64)?;
    file.set_permissions(fs::Permissions::from_mode(0o644))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_file_lists_pod_and_aliases() {
        let spec = PodSpec {
            hostname: "web-1".to_owned(),
            host_aliases: vec![("10.1.2.3".parse().unwrap(), vec!["a".to_owned(), "b.c".to_owned()])],
            ..PodSpec::default()
        };
        let address: &[IpAddr] = &["10.244.1.7".parse().unwrap()];
        let header = "# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n\
            fe00::0\tip6-localnet\nfe00::0\tip6-mcastprefix\nfe00::1\tip6-allnodes\nfe00::2\tip6-allrouters\n";
        let aliases = "\n# Entries added by HostAliases.\n10.1.2.3\ta\tb.c\n";

        assert_eq!(hosts_content(&spec, address, ""), format!("{header}10.244.1.7\tweb-1\n{aliases}"));
        assert_eq!(hosts_content(&spec, &[], ""), format!("{header}{aliases}"));

        let plain = PodSpec { host_aliases: Vec::new(), ..spec.clone() };
        assert_eq!(hosts_content(&plain, address, ""), format!("{header}10.244.1.7\tweb-1\n"));
        let both = [address[0], "fd00::7".parse().unwrap()];
        assert_eq!(hosts_content(&plain, &both, ""), format!("{header}10.244.1.7\tweb-1\nfd00::7\tweb-1\n"));

        let named = PodSpec { fqdn: Some("web-1.sub.ns.svc.cluster.local".to_owned()), ..plain };
        let line = "10.244.1.7\tweb-1.sub.ns.svc.cluster.local\tweb-1\n";
        assert_eq!(hosts_content(&named, address, ""), format!("{header}{line}"));

        let host = PodSpec { host_network: true, ..spec };
        let first = "# Kubernetes-managed hosts file (host network).\n";
        assert_eq!(hosts_content(&host, &[], "10.0.0.9 db\n"), format!("{first}10.0.0.9 db\n{aliases}"));
    }

    #[test]
    fn rewrite_is_visible_through_the_same_inode() {
        let dir = tempfile::tempdir().unwrap();
        write_in_place(dir.path(), "hosts", "first").unwrap();
        fs::hard_link(dir.path().join("hosts"), dir.path().join("mounted")).unwrap();
        for content in ["a longer one", "short", ""] {
            write_in_place(dir.path(), "hosts", content).unwrap();
            assert_eq!(fs::read_to_string(dir.path().join("mounted")).unwrap(), content);
        }
    }

    #[test]
    fn host_network_pod_gets_host_entries() {
        let dir = tempfile::tempdir().unwrap();
        let host_entries = fs::read_to_string(HOST_HOSTS_FILE).unwrap_or_default();
        for (host_network, names) in [(true, host_entries.as_str()), (false, "127.0.0.1\tlocalhost\n")] {
            write_all(dir.path(), &PodSpec { host_network, ..PodSpec::default() }, &[]).unwrap();
            let content = fs::read_to_string(dir.path().join("hosts")).unwrap();
            assert!(content.split_once('\n').unwrap().1.starts_with(names), "{content}");
        }
    }
}
