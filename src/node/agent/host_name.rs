//! The host name of `hostNetwork` pods.

use std::fs;
use std::path::Path;

/// The machine's host name, which its `/etc/hosts` or its DNS resolves. A host of a local cluster has a network of its
/// own, in which that name means nothing, so it uses the name of its `node`.
pub fn host_network_name(proc: &Path, node: &str) -> String {
    let machine = fs::read_to_string(proc.join("sys/kernel/hostname")).ok().filter(|_| is_in_machine_network(proc));

    machine.as_deref().map(str::trim).filter(|name| !name.is_empty()).unwrap_or(node).to_owned()
}

/// Whether this process has the network namespace of the machine's init.
pub fn is_in_machine_network(proc: &Path) -> bool {
    let namespace = |process: &str| fs::read_link(proc.join(process).join("ns/net")).ok();

    namespace("self").is_some_and(|own| Some(own) == namespace("1"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_belongs_to_the_network() {
        for (own_network, expected) in [("net:[1]", "ip-10-0-0-5"), ("net:[2]", "n1")] {
            let proc = tempfile::tempdir().unwrap();
            for directory in ["1/ns", "self/ns", "sys/kernel"] {
                fs::create_dir_all(proc.path().join(directory)).unwrap();
            }
            std::os::unix::fs::symlink("net:[1]", proc.path().join("1/ns/net")).unwrap();
            std::os::unix::fs::symlink(own_network, proc.path().join("self/ns/net")).unwrap();
            fs::write(proc.path().join("sys/kernel/hostname"), "ip-10-0-0-5\n").unwrap();

            assert_eq!(host_network_name(proc.path(), "n1"), expected);
        }
    }
}
