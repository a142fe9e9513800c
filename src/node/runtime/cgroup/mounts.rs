//! Discovers where each cgroup controller is mounted.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The v1 controllers in which libcgroups creates container cgroups.
const CONTAINER_CONTROLLERS: [&str; 12] = [
    "blkio",
    "cpu",
    "cpuacct",
    "cpuset",
    "devices",
    "freezer",
    "hugetlb",
    "memory",
    "net_cls",
    "net_prio",
    "perf_event",
    "pids",
];

/// The controllers without which no pod can run.
const REQUIRED_CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];

/// The hierarchy that has a controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Controller<'a> {
    pub mount: &'a Path,
    pub is_v2: bool,
}

/// The cgroup mounts of this host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Hierarchies {
    /// v1 controller (or `name=…`) → its mount.
    v1: BTreeMap<String, PathBuf>,
    /// The v2 mount and the controllers it has.
    v2: Option<(PathBuf, Vec<String>)>,
}

impl Hierarchies {
    /// Reads this process's mounts.
    pub(crate) fn detect() -> io::Result<Self> {
        // The paths of other mounts need not be UTF-8.
        Ok(Self::from_mountinfo(&String::from_utf8_lossy(&fs::read("/proc/self/mountinfo")?)))
    }

    /// Parses mountinfo and reads the v2 controllers from `cgroup.controllers`.
    pub(crate) fn from_mountinfo(mountinfo: &str) -> Self {
        let mut hierarchies = Self::parse(mountinfo);
        if let Some((mount, controllers)) = &mut hierarchies.v2 {
            let text = fs::read_to_string(mount.join("cgroup.controllers")).unwrap_or_default();
            *controllers = text.split_whitespace().map(str::to_owned).collect();
        }
        hierarchies
    }

    fn parse(mountinfo: &str) -> Self {
        let mut hierarchies = Self::default();
        for line in mountinfo.lines() {
            let Some((before, after)) = line.split_once(" - ") else {
                continue;
            };
            let Some(point) = before.split(' ').nth(4).map(PathBuf::from) else {
                continue;
            };

            let mut fields = after.split(' ');
            match (fields.next(), fields.nth(1)) {
                (Some("cgroup2"), _) if hierarchies.v2.is_none() => hierarchies.v2 = Some((point, Vec::new())),
                (Some("cgroup"), Some(options)) => {
                    let generic = ["rw", "ro", "xattr", "clone_children", "noprefix"];
                    for option in options.split(',') {
                        if !generic.contains(&option) && !option.starts_with("release_agent") {
                            hierarchies.v1.entry(option.to_owned()).or_insert_with(|| point.clone());
                        }
                    }
                }
                _ => {}
            }
        }

        hierarchies
    }

    /// Where a controller is mounted, if the host has it.
    pub(crate) fn controller(&self, name: &str) -> Option<Controller<'_>> {
        if let Some(mount) = self.v1.get(name) {
            return Some(Controller { mount, is_v2: false });
        }

        let (mount, controllers) = self.v2.as_ref()?;
        controllers.iter().any(|available| available == name).then_some(Controller { mount, is_v2: true })
    }

    /// The controllers among `names` that are in v2 on a hybrid host. Containers join only the v1 cgroups there, so
    /// these controllers cannot limit them.
    pub(crate) fn unusable_controllers<'a>(&self, names: &[&'a str]) -> Vec<&'a str> {
        let v2_only =
            |name: &&&str| !self.is_unified() && self.controller(name).is_some_and(|controller| controller.is_v2);
        names.iter().filter(v2_only).copied().collect()
    }

    /// The v1 mounts in which each container gets a cgroup.
    pub(crate) fn v1_mounts(&self) -> Vec<PathBuf> {
        let known = |name: &&String| CONTAINER_CONTROLLERS.contains(&name.as_str());
        let mut mounts: Vec<PathBuf> =
            self.v1.keys().filter(known).filter_map(|name| self.v1.get(name).cloned()).collect();
        mounts.sort();
        mounts.dedup();
        mounts
    }

    /// The v2 mount, even if it has no controllers.
    pub(crate) fn v2_mount(&self) -> Option<&Path> {
        self.v2.as_ref().map(|(mount, _)| mount.as_path())
    }

    /// Whether the host has only cgroup v2.
    pub(crate) fn is_unified(&self) -> bool {
        self.v1.is_empty() && self.v2.is_some()
    }

    /// Whether an OOM kill can take a whole container (`memory.oom.group`, v2 only).
    pub(crate) fn supports_oom_group(&self) -> bool {
        self.is_unified() && self.controller("memory").is_some()
    }

    /// A group's directory in every hierarchy.
    pub(crate) fn paths(&self, group: &str) -> Vec<PathBuf> {
        let mut mounts: Vec<&PathBuf> = self.v1.values().chain(self.v2.iter().map(|(mount, _)| mount)).collect();
        mounts.sort();
        mounts.dedup();
        mounts.into_iter().map(|mount| cgroup_path(mount, group)).collect()
    }

    /// Creates a cgroup in every hierarchy, whose children can have limits. On v2, it cannot hold processes itself.
    pub(crate) fn create_parent(&self, group: &str) -> io::Result<()> {
        self.create_leaf(group)?;

        match &self.v2 {
            Some((mount, controllers)) => enable_controllers(&cgroup_path(mount, group), controllers),
            None => Ok(()),
        }
    }

    /// Creates a cgroup for processes in every hierarchy.
    pub(crate) fn create_leaf(&self, group: &str) -> io::Result<()> {
        for path in self.paths(group) {
            fs::create_dir_all(&path)
                .map_err(|error| io::Error::new(error.kind(), format!("create cgroup {}: {error}", path.display())))?;
        }
        self.inherit_cpuset(group)?;

        // On v2, a cgroup has the controllers that all its ancestors enable, from the root down.
        if let Some((mount, controllers)) = &self.v2 {
            let mut ancestor = mount.clone();
            for part in group.split('/').filter(|part| !part.is_empty()) {
                enable_controllers(&ancestor, controllers)?;
                ancestor.push(part);
            }
        }

        Ok(())
    }

    /// A v1 cpuset cgroup accepts no process until it has CPUs and memory nodes.
    fn inherit_cpuset(&self, group: &str) -> io::Result<()> {
        let Some(Controller { mount, is_v2: false }) = self.controller("cpuset") else {
            return Ok(());
        };
        for file in ["cpuset.cpus", "cpuset.mems"] {
            inherit(mount, &cgroup_path(mount, group), file)?;
        }
        Ok(())
    }

    /// Moves a process into a group of every hierarchy.
    pub(crate) fn enter(&self, group: &str, pid: i32) -> io::Result<()> {
        for path in self.paths(group) {
            fs::write(path.join("cgroup.procs"), pid.to_string())
                .map_err(|error| io::Error::new(error.kind(), format!("enter cgroup {}: {error}", path.display())))?;
        }
        Ok(())
    }
}

/// Returns the value of a cgroup's file. If it is empty, first fills it from the nearest ancestor that has a value.
fn inherit(mount: &Path, path: &Path, file: &str) -> io::Result<String> {
    let own = fs::read_to_string(path.join(file))?;
    let Some(parent) = path.parent().filter(|_| own.trim().is_empty() && path != mount) else {
        return Ok(own);
    };
    let inherited = inherit(mount, parent, file)?;
    fs::write(path.join(file), &inherited)?;
    Ok(inherited)
}

/// Enables only the missing controllers, because each write takes the kernel's global cgroup lock. An optional
/// controller that cannot be delegated is reported when a limit needs it.
fn enable_controllers(path: &Path, controllers: &[String]) -> io::Result<()> {
    if controllers.is_empty() {
        return Ok(());
    }

    let file = path.join("cgroup.subtree_control");
    let enabled = fs::read_to_string(&file).unwrap_or_default();
    for controller in controllers {
        if enabled.split_whitespace().any(|name| name == controller.as_str()) {
            continue;
        }

        if let Err(error) = fs::write(&file, format!("+{controller}"))
            && REQUIRED_CONTROLLERS.contains(&controller.as_str())
        {
            let message = format!(
                "enable the {controller} controller in cgroup {}: {error}; the cgroup must be writable, and its processes \
                 must be moved to a child cgroup",
                path.display()
            );
            return Err(io::Error::new(error.kind(), message));
        }
    }
    Ok(())
}

/// A group's directory below a mount.
pub(crate) fn cgroup_path(mount: &Path, group: &str) -> PathBuf {
    mount.join(group.trim_start_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroup::fake::{CgroupMode, FakeCgroups};

    const HYBRID: &str = "\
31 23 0:28 / /sys/fs/cgroup rw,relatime - tmpfs tmpfs rw,mode=755
32 31 0:29 / /sys/fs/cgroup/cpu,cpuacct rw,relatime shared:9 - cgroup cgroup rw,cpu,cpuacct
35 31 0:32 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory
40 31 0:37 / /sys/fs/cgroup/systemd rw,relatime - cgroup cgroup rw,xattr,name=systemd
41 31 0:38 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw
";

    #[test]
    fn finds_mount_of_each_controller() {
        let mut hierarchies = Hierarchies::parse(HYBRID);
        hierarchies.v2.as_mut().unwrap().1 = vec!["pids".to_owned(), "memory".to_owned()];

        assert_eq!(
            hierarchies.controller("cpu"),
            Some(Controller { mount: Path::new("/sys/fs/cgroup/cpu,cpuacct"), is_v2: false })
        );
        assert_eq!(
            hierarchies.controller("memory"),
            Some(Controller { mount: Path::new("/sys/fs/cgroup/memory"), is_v2: false })
        );
        assert_eq!(
            hierarchies.controller("pids"),
            Some(Controller { mount: Path::new("/sys/fs/cgroup/unified"), is_v2: true })
        );
        assert_eq!(hierarchies.controller("hugetlb"), None);
        assert_eq!(hierarchies.paths("/a/b").len(), 4);
        assert_eq!(hierarchies.v1_mounts(), ["/sys/fs/cgroup/cpu,cpuacct", "/sys/fs/cgroup/memory"].map(PathBuf::from));
        assert!(!hierarchies.is_unified());
    }

    #[test]
    fn creates_cgroups_in_all_hierarchies_and_delegates_on_v2() {
        let delegated = |fake: &FakeCgroups, path: &str| fake.read(&format!("{path}cgroup.subtree_control"));

        let v2 = FakeCgroups::new(CgroupMode::V2);
        v2.hierarchies.create_parent("/pod").unwrap();
        // A fake control file keeps only the last write.
        assert_eq!((delegated(&v2, "").as_str(), delegated(&v2, "pod/").as_str()), ("+pids", "+pids"));

        v2.hierarchies.create_leaf("/pod/leaf").unwrap();
        assert!(
            !v2.files().iter().any(|(name, _)| name == "pod/leaf/cgroup.subtree_control"),
            "a leaf must accept processes"
        );

        let v1 = FakeCgroups::new(CgroupMode::V1);
        v1.hierarchies.create_parent("/pod").unwrap();
        assert_eq!(
            (v1.read("cpuset/pod/cpuset.cpus"), v1.read("cpuset/pod/cpuset.mems")),
            ("0-1\n".into(), "0\n".into())
        );
        assert!(!v1.files().iter().any(|(name, _)| name.ends_with("subtree_control")));

        let hybrid = FakeCgroups::new(CgroupMode::Hybrid);
        hybrid.hierarchies.create_parent("/pod").unwrap();
        hybrid.hierarchies.enter("/pod", 77).unwrap();
        for mount in ["cpu", "cpuset", "unified"] {
            assert_eq!(hybrid.read(&format!("{mount}/pod/cgroup.procs")), "77", "{mount}");
        }
    }

    #[test]
    fn enables_only_missing_controllers() {
        let v2 = FakeCgroups::new(CgroupMode::V2);
        fs::write(v2.path("cgroup.subtree_control"), "cpuset cpu memory pids\n").unwrap();
        fs::write(v2.path("pod/cgroup.subtree_control"), "cpuset memory pids\n").unwrap();
        v2.hierarchies.create_parent("/pod").unwrap();
        assert_eq!(v2.read("cgroup.subtree_control"), "cpuset cpu memory pids\n");
        assert_eq!(v2.read("pod/cgroup.subtree_control"), "+cpu");
    }

    #[test]
    fn failure_to_enable_a_required_controller_is_an_error() {
        let cgroup = tempfile::tempdir().unwrap();
        fs::create_dir(cgroup.path().join("cgroup.subtree_control")).unwrap();

        enable_controllers(cgroup.path(), &["rdma".to_owned()]).unwrap();
        let error = enable_controllers(cgroup.path(), &["memory".to_owned()]).unwrap_err();
        assert!(error.to_string().starts_with("enable the memory controller in cgroup /"), "{error}");
    }

    #[test]
    fn cpuset_comes_from_nearest_ancestor_that_has_one() {
        let v1 = FakeCgroups::new(CgroupMode::V1);
        fs::create_dir(v1.path("cpuset/pod/leaf")).unwrap();
        fs::write(v1.path("cpuset/pod/leaf/cpuset.cpus"), "\n").unwrap();
        fs::write(v1.path("cpuset/pod/leaf/cpuset.mems"), "\n").unwrap();
        fs::write(v1.path("cpuset/pod/cpuset.cpus"), "1\n").unwrap();
        // Reading past the nearest value would fail.
        fs::remove_file(v1.path("cpuset/cpuset.cpus")).unwrap();
        v1.hierarchies.create_leaf("/pod/leaf").unwrap();
        assert_eq!(v1.read("cpuset/pod/leaf/cpuset.cpus"), "1\n");
        assert_eq!(v1.read("cpuset/pod/cpuset.mems"), "0\n");
        assert_eq!(v1.read("cpuset/pod/leaf/cpuset.mems"), "0\n");
    }

    #[test]
    fn lists_v2_controllers_of_hybrid_host_as_unusable() {
        let v2_only = |kind| FakeCgroups::new(kind).hierarchies.unusable_controllers(&["memory", "cpu", "pids"]);
        assert_eq!(v2_only(CgroupMode::Hybrid), ["memory", "pids"]);
        assert_eq!((v2_only(CgroupMode::V1), v2_only(CgroupMode::V2)), (Vec::new(), Vec::new()));
    }

    #[test]
    fn oom_group_needs_pure_v2_with_memory_controller() {
        let supported = |kind| FakeCgroups::new(kind).hierarchies.supports_oom_group();
        assert_eq!(
            [supported(CgroupMode::V1), supported(CgroupMode::V2), supported(CgroupMode::Hybrid)],
            [false, true, false]
        );
        let bare = Hierarchies::parse("30 23 0:28 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n");
        assert!(bare.is_unified() && !bare.supports_oom_group());
    }

    #[test]
    fn detects_pure_v2() {
        let hierarchies =
            Hierarchies::parse("30 23 0:28 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n");
        assert!(hierarchies.is_unified());
        assert_eq!(hierarchies.paths("/x"), [PathBuf::from("/sys/fs/cgroup/x")]);
    }
}
