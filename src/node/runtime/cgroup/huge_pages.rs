//! Writes the huge page limits of a pod cgroup.

use crate::cgroup::{Controller, Hierarchies, cgroup_path};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

/// Has a directory for each page size.
pub(crate) const POOLS_DIR: &str = "/sys/kernel/mm/hugepages";

const ENABLE_CONTROLLER: &str = "enable the hugetlb cgroup controller, as a v1 controller on a hybrid host";

fn usable_controller(hierarchies: &Hierarchies) -> Option<Controller<'_>> {
    hierarchies.controller("hugetlb").filter(|_| hierarchies.unusable_controllers(&["hugetlb"]).is_empty())
}

/// Checks that a new pod cannot take huge pages that it has not requested. The memory limit does not count them.
///
/// # Errors
/// The host has huge pages in `pools_dir`, or allocates them on demand, but lacks the controller.
pub(crate) fn require_huge_page_limits(hierarchies: &Hierarchies, pools_dir: &Path) -> io::Result<()> {
    // A kernel without huge pages has no such directory.
    if usable_controller(hierarchies).is_some() || !pools_dir.try_exists()? {
        return Ok(());
    }

    for pool in fs::read_dir(pools_dir)? {
        let pool = pool?.path();

        for path in ["nr_hugepages", "nr_overcommit_hugepages"].map(|setting| pool.join(setting)) {
            if fs::read_to_string(&path)?.trim() != "0" {
                return Err(io::Error::other(format!(
                    "cannot keep pods from the host's huge pages: {ENABLE_CONTROLLER}, or set {} to 0",
                    path.display()
                )));
            }
        }
    }

    Ok(())
}

/// The page size that a file limits. The `rsvd` files limit reservations, so that `mmap` fails instead of a later access.
fn limited_size(file: &str) -> Option<&str> {
    let (size, setting) = file.strip_prefix("hugetlb.")?.split_once('.')?;
    matches!(setting, "max" | "rsvd.max" | "limit_in_bytes" | "rsvd.limit_in_bytes").then_some(size)
}

/// Limits each page size of the host to its entry in `limits`, or to zero.
///
/// Only a pod with an entry needs the controller. The others have passed [`require_huge_page_limits`], or predate the
/// pool, and must be able to restart.
pub(crate) fn limit_huge_pages(
    hierarchies: &Hierarchies,
    group: &str,
    limits: &BTreeMap<String, u64>,
) -> io::Result<()> {
    let Some(Controller { mount, .. }) = usable_controller(hierarchies) else {
        if limits.is_empty() {
            return Ok(());
        }
        return Err(io::Error::other(format!("cannot limit huge pages: {ENABLE_CONTROLLER}")));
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
    fn a_host_with_huge_pages_needs_the_controller_for_every_new_pod() {
        let mount = tempfile::tempdir().unwrap();
        fs::write(mount.path().join("cgroup.controllers"), "hugetlb").unwrap();
        let mountinfo = format!("30 23 0:28 / {} rw - cgroup2 cgroup2 rw", mount.path().display());

        let pools = tempfile::tempdir().unwrap();
        let pool = pools.path().join("hugepages-2048kB");
        assert!(require_huge_page_limits(&Hierarchies::default(), &pool).is_ok(), "a kernel without huge pages");
        fs::create_dir(&pool).unwrap();

        for (pages, on_demand, is_allowed) in [("0\n", "0\n", true), ("8\n", "0\n", false), ("0\n", "8\n", false)] {
            fs::write(pool.join("nr_hugepages"), pages).unwrap();
            fs::write(pool.join("nr_overcommit_hugepages"), on_demand).unwrap();

            assert_eq!(require_huge_page_limits(&Hierarchies::default(), pools.path()).is_ok(), is_allowed);
            assert!(require_huge_page_limits(&Hierarchies::from_mountinfo(&mountinfo), pools.path()).is_ok());
        }
    }

    #[test]
    fn only_pods_with_huge_pages_need_the_controller() {
        let limit = |limits: BTreeMap<String, u64>| limit_huge_pages(&Hierarchies::default(), "/pod", &limits);
        assert!(limit(BTreeMap::new()).is_ok());
        assert!(limit(BTreeMap::from([("2MB".to_owned(), 1)])).is_err());
    }
}
