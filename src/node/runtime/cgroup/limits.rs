//! Writes resource limits to pod cgroups, and to container cgroups on resize.

use crate::cgroup::mounts::cgroup_path;
use crate::cgroup::{Controller, Hierarchies};
use crate::interface::{Limits, PodSize, PodSpec};
use std::fs;
use std::io;

const CFS_PERIOD_MICROS: u64 = 100_000;
const SWAP_MAX_FILE: &str = "memory.swap.max";
const SWAPPINESS_FILE: &str = "memory.swappiness";

/// The limits of a pod or container cgroup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PodLimits {
    cpu_shares: Option<u64>,
    cpu_quota: Option<i64>,
    memory: Option<i64>,
    pids: Option<u64>,
    is_container: bool,
}

/// A value for one control file.
#[derive(Debug, PartialEq, Eq)]
struct Setting {
    controller: &'static str,
    file: &'static str,
    value: String,
}

impl From<&PodSpec> for PodLimits {
    fn from(spec: &PodSpec) -> Self {
        Self {
            cpu_shares: spec.cpu_shares,
            cpu_quota: spec.cpu_quota,
            memory: spec.memory,
            pids: spec.pids,
            is_container: false,
        }
    }
}

impl From<PodSize> for PodLimits {
    fn from(size: PodSize) -> Self {
        Self { cpu_shares: size.cpu_shares, cpu_quota: size.cpu_quota, memory: size.memory, ..Self::default() }
    }
}

impl From<&Limits> for PodLimits {
    fn from(limits: &Limits) -> Self {
        let Limits { cpu_shares, cpu_quota, memory, .. } = *limits;
        Self { cpu_shares, cpu_quota, memory, pids: None, is_container: true }
    }
}

impl PodLimits {
    /// The writes to make, in order. `v2` tells whether a controller is in the v2 hierarchy.
    fn settings(&self, v2: impl Fn(&str) -> bool) -> Vec<Setting> {
        let mut settings = Vec::new();
        let mut set = |controller, file, value| settings.push(Setting { controller, file, value });

        if let Some(shares) = self.cpu_shares {
            match v2("cpu") {
                true if self.is_container => set("cpu", "cpu.weight", container_weight(shares).to_string()),
                true => set("cpu", "cpu.weight", weight(shares).to_string()),
                false => set("cpu", "cpu.shares", shares.to_string()),
            }
        }

        if let Some(quota) = self.cpu_quota.filter(|quota| *quota > 0) {
            match v2("cpu") {
                true => set("cpu", "cpu.max", format!("{quota} {CFS_PERIOD_MICROS}")),
                false => {
                    set("cpu", "cpu.cfs_period_us", CFS_PERIOD_MICROS.to_string());
                    set("cpu", "cpu.cfs_quota_us", quota.to_string());
                }
            }
        }

        // Whatever the host's swap setting, exceeding a memory limit causes an OOM kill. Set here because libcgroups treats
        // zero as unset. On v1, a container's new cgroup inherits the pod's swappiness.
        set("memory", if v2("memory") { SWAP_MAX_FILE } else { SWAPPINESS_FILE }, "0".to_owned());
        if let Some(memory) = self.memory.filter(|memory| *memory > 0) {
            let file = if v2("memory") { "memory.max" } else { "memory.limit_in_bytes" };
            set("memory", file, memory.to_string());
        }

        if let Some(pids) = self.pids {
            set("pids", "pids.max", pids.to_string());
        }

        settings
    }

    /// Writes the limits to an existing cgroup.
    pub(crate) fn apply(&self, hierarchies: &Hierarchies, group: &str) -> io::Result<()> {
        let v2 = |name: &str| hierarchies.controller(name).is_some_and(|controller| controller.is_v2);
        for Setting { controller, file, value } in self.settings(v2) {
            // A host without the memory controller still runs pods that have no memory limit.
            if file == SWAPPINESS_FILE && hierarchies.controller(controller).is_none() {
                continue;
            }

            let Controller { mount, .. } = hierarchies.controller(controller).ok_or_else(|| {
                io::Error::other(format!("cannot apply limit: this host has no {controller} cgroup controller"))
            })?;
            let directory = cgroup_path(mount, group);
            let path = directory.join(file);
            // A kernel without swap has no swap file, and on hybrid hosts containers have no v2 cgroup.
            if !directory.exists() || matches!(file, SWAP_MAX_FILE | SWAPPINESS_FILE) && !path.exists() {
                continue;
            }
            fs::write(&path, &value).map_err(|error| {
                io::Error::new(error.kind(), format!("write {value} to {}: {error}", path.display()))
            })?;
        }
        Ok(())
    }
}

/// Converts `cpu.shares` (2 to 262,144) to `cpu.weight` (1 to 10,000), as in KEP-2254.
pub(super) fn weight(shares: u64) -> u64 {
    1 + (shares.clamp(2, 262_144) - 2) * 9_999 / 262_142
}

/// A container's `cpu.weight`, by the logarithmic curve that libcgroups and runc apply at its start: 1024 shares are 100. Pods
/// keep the kubelet's linear one.
fn container_weight(shares: u64) -> u64 {
    let log = (shares.clamp(2, 262_144) as f64).log2();
    let exponent = (log * log + 125.0 * log) / 612.0 - 7.0 / 34.0;
    if shares <= 2 { 1 } else { (10_f64.powf(exponent).ceil() as u64).min(10_000) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroup::fake::{CgroupMode, FakeCgroups};

    fn limits() -> PodLimits {
        PodLimits {
            cpu_shares: Some(1024),
            cpu_quota: Some(50_000),
            memory: Some(1 << 20),
            pids: Some(99),
            is_container: false,
        }
    }

    /// Expected files for a pod with a request of one CPU and limits of half a CPU, 1 MiB and 99 processes.
    const GOLDEN: [(CgroupMode, &[(&str, &str)]); 3] = [
        (
            CgroupMode::V1,
            &[
                ("cpu/pod/cpu.cfs_period_us", "100000"),
                ("cpu/pod/cpu.cfs_quota_us", "50000"),
                ("cpu/pod/cpu.shares", "1024"),
                ("memory/pod/memory.limit_in_bytes", "1048576"),
                ("pids/pod/pids.max", "99"),
            ],
        ),
        (
            CgroupMode::V2,
            &[
                ("pod/cpu.max", "50000 100000"),
                ("pod/cpu.weight", "39"),
                ("pod/memory.max", "1048576"),
                ("pod/memory.swap.max", "0"),
                ("pod/pids.max", "99"),
            ],
        ),
        (
            // v1, except for memory and pids.
            CgroupMode::Hybrid,
            &[
                ("cpu/pod/cpu.cfs_period_us", "100000"),
                ("cpu/pod/cpu.cfs_quota_us", "50000"),
                ("cpu/pod/cpu.shares", "1024"),
                ("unified/pod/memory.max", "1048576"),
                ("unified/pod/memory.swap.max", "0"),
                ("unified/pod/pids.max", "99"),
            ],
        ),
    ];

    fn written(fake: &FakeCgroups, limits: &PodLimits) -> Vec<(String, String)> {
        let before = fake.files();
        limits.apply(&fake.hierarchies, "/pod").unwrap();
        fake.files().into_iter().filter(|file| !before.contains(file)).collect()
    }

    #[test]
    fn writes_expected_files_in_each_mode() {
        for (kind, golden) in GOLDEN {
            let fake = FakeCgroups::new(kind);
            fake.hierarchies.create_parent("/pod").unwrap();
            let golden: Vec<_> = golden.iter().map(|(file, value)| ((*file).to_owned(), (*value).to_owned())).collect();
            assert_eq!(written(&fake, &limits()), golden, "{kind:?}");
        }
    }

    #[test]
    fn without_limits_only_swap_is_disabled() {
        let none = PodLimits { cpu_quota: Some(-1), memory: Some(0), ..PodLimits::default() };
        for (kind, file) in [
            (CgroupMode::V1, None),
            (CgroupMode::V2, Some("pod/memory.swap.max")),
            (CgroupMode::Hybrid, Some("unified/pod/memory.swap.max")),
        ] {
            let fake = FakeCgroups::new(kind);
            fake.hierarchies.create_parent("/pod").unwrap();
            let golden: Vec<_> = file.into_iter().map(|file| (file.to_owned(), "0".to_owned())).collect();
            assert_eq!(written(&fake, &none), golden, "{kind:?}");
        }

        // A kernel without swap has no such file, and it cannot be created.
        let fake = FakeCgroups::new(CgroupMode::V2);
        fs::remove_file(fake.path("pod/memory.swap.max")).unwrap();
        assert_eq!(written(&fake, &none), []);
    }

    #[test]
    fn swap_is_disabled_on_v1() {
        let fake = FakeCgroups::new(CgroupMode::V1);
        fake.hierarchies.create_parent("/pod").unwrap();
        fs::write(fake.path("memory/pod/memory.swappiness"), "60").unwrap();

        PodLimits::default().apply(&fake.hierarchies, "/pod").unwrap();

        assert_eq!(fake.read("memory/pod/memory.swappiness"), "0");
    }

    #[test]
    fn error_names_missing_controller() {
        let error = limits().apply(&Hierarchies::default(), "/pod").unwrap_err().to_string();
        assert!(error.contains("no cpu cgroup controller"), "{error}");
    }

    #[test]
    fn weights_span_the_range() {
        assert_eq!((weight(0), weight(2), weight(262_144), weight(u64::MAX)), (1, 1, 10_000, 10_000));
    }

    #[test]
    fn a_resized_container_gets_the_weight_of_a_new_one() {
        for (shares, weight) in [(2, "1"), (512, "59"), (1024, "100"), (262_144, "10000")] {
            let limits = PodLimits::from(&Limits { cpu_shares: Some(shares), ..Limits::default() });
            assert_eq!(
                limits.settings(|_| true)[0],
                Setting { controller: "cpu", file: "cpu.weight", value: weight.to_owned() }
            );
        }
    }
}
