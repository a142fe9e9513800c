//! Writes the huge page limits of a pod cgroup.

use crate::cgroup::{Controller, Hierarchies, cgroup_path};
use std::collections::BTreeMap;
use std::fs;
use std::io;

/// The page size that a file limits. The `rsvd` files limit reservations, so that `mmap` fails instead of a later access.
fn limited_size(file: &str) -> Option<&str> {
    let (size, setting) = file.strip_prefix("hugetlb.")?.split_once('.')?;
    matches!(setting, "max" | "rsvd.max" | "limit_in_bytes" | "rsvd.limit_in_bytes").then_some(size)
}

/// Limits each page size of the host to its entry in `limits`, or to zero.
///
/// Only a pod with an entry needs the controller. Without it, the others stay unlimited, as with the kubelet.
pub(crate) fn limit_huge_pages(
    hierarchies: &Hierarchies,
    group: &str,
    limits: &BTreeMap<String, u64>,
) -> io::Result<()> {
    let usable = hierarchies.unusable_controllers(&["hugetlb"]).is_empty();
    let Some(Controller { mount, .. }) = hierarchies.controller("hugetlb").filter(|_| usable) else {
        if limits.is_empty() {
            return Ok(());
        }
        return Err(io::Error::other(
            "cannot limit huge pages: enable the hugetlb cgroup controller, as a v1 controller on a hybrid host",
        ));
    };

    for entry in fs::read_dir(cgroup_path(mount, group))? {
        let path = entry?.path();
        let Some(size) = path.file_name().and_then(|name| limited_size(name.to_str()?)) else { continue };
        let limit = limits.get(size).copied().unwrap_or(0);
        fs::write(&path, limit.to_string())
            .map_err(|error| io::Error::new(error.kind(), format!("write {limit} to {}: {error}", path.display())))?;
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_requested_sizes_and_denies_the_others() {
        let mount = tempfile::tempdir().unwrap();
        let pod = mount.path().join("pod");
        fs::create_dir(&pod).unwrap();
        fs::write(mount.path().join("cgroup.controllers"), "hugetlb").unwrap();

        let files = ["hugetlb.2MB.max", "hugetlb.2MB.rsvd.max", "hugetlb.1GB.max", "hugetlb.2MB.current"];
        for file in files {
            fs::write(pod.join(file), "unchanged").unwrap();
        }
        let mountinfo = format!("30 23 0:28 / {} rw - cgroup2 cgroup2 rw", mount.path().display());

        limit_huge_pages(&Hierarchies::from_mountinfo(&mountinfo), "/pod", &BTreeMap::new()).unwrap();
        assert_eq!(files.map(|file| fs::read_to_string(pod.join(file)).unwrap()), ["0", "0", "0", "unchanged"]);

        let limits = BTreeMap::from([("2MB".to_owned(), 4_194_304)]);
        limit_huge_pages(&Hierarchies::from_mountinfo(&mountinfo), "/pod", &limits).unwrap();
        let written = files.map(|file| fs::read_to_string(pod.join(file)).unwrap());
        assert_eq!(written, ["4194304", "4194304", "0", "unchanged"]);
    }

    #[test]
    fn only_pods_with_huge_pages_need_the_controller() {
        let limit = |limits: BTreeMap<String, u64>| limit_huge_pages(&Hierarchies::default(), "/pod", &limits);
        assert!(limit(BTreeMap::new()).is_ok());
        assert!(limit(BTreeMap::from([("2MB".to_owned(), 1)])).is_err());
    }
}
