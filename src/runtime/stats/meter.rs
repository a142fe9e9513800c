//! Reads cgroup usage counters on v1, v2 and hybrid hosts.

use crate::cgroup::{Hierarchies, cgroup_path};
use std::fs;
use std::path::{Path, PathBuf};

/// A cgroup's counters at one instant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Reading {
    /// CPU time since the cgroup was created, in nanoseconds.
    pub cpu: u64,
    /// The working set in bytes.
    pub memory: u64,
}

/// The mounts that provide CPU and memory accounting.
#[derive(Debug, Clone)]
pub(crate) struct Meter {
    cpu: ControllerMount,
    memory: ControllerMount,
}

#[derive(Debug, Clone)]
struct ControllerMount {
    mount: PathBuf,
    v2: bool,
}

impl Meter {
    /// Returns `None` if the host lacks CPU or memory accounting.
    pub(crate) fn new(hierarchies: &Hierarchies) -> Option<Self> {
        let counter = |(mount, v2): (&Path, bool)| ControllerMount { mount: mount.to_owned(), v2 };
        // v2 accounts CPU time in every cgroup, even without the cpu controller.
        let cpu = hierarchies.controller("cpuacct").or_else(|| Some((hierarchies.v2_mount()?, true)));
        Some(Self { cpu: counter(cpu?), memory: counter(hierarchies.controller("memory")?) })
    }

    /// Returns `None` if the cgroup no longer exists.
    pub(crate) fn group(&self, group: &str) -> Option<Reading> {
        let directory = cgroup_path(&self.memory.mount, group);
        let (in_use, inactive) = match self.memory.v2 {
            true => ("memory.current", "inactive_file"),
            false => ("memory.usage_in_bytes", "total_inactive_file"),
        };
        let in_use = fs::read_to_string(directory.join(in_use)).ok()?.trim().parse().ok()?;
        let inactive = field(&fs::read_to_string(directory.join("memory.stat")).ok()?, inactive)?;
        Some(Reading { cpu: self.cpu_time(group)?, memory: working_set(in_use, inactive) })
    }

    /// Memory comes from /proc/meminfo, because v2 has no counter for the root cgroup and kernel memory must be
    /// included.
    pub(crate) fn read_host(&self) -> Option<Reading> {
        let memory = host_working_set(&fs::read_to_string("/proc/meminfo").ok()?)?;
        Some(Reading { cpu: self.cpu_time("/")?, memory })
    }

    fn cpu_time(&self, group: &str) -> Option<u64> {
        let directory = cgroup_path(&self.cpu.mount, group);
        if self.cpu.v2 {
            let micros = field(&fs::read_to_string(directory.join("cpu.stat")).ok()?, "usage_usec")?;
            return Some(micros.saturating_mul(1000));
        }
        fs::read_to_string(directory.join("cpuacct.usage")).ok()?.trim().parse().ok()
    }
}

/// Memory usage minus inactive file pages, as the kubelet computes it.
fn working_set(in_use: u64, inactive: u64) -> u64 {
    in_use.saturating_sub(inactive)
}

/// Computes the working set in bytes from /proc/meminfo, which uses KiB.
fn host_working_set(text: &str) -> Option<u64> {
    let in_use = field(text, "MemTotal:")?.saturating_sub(field(text, "MemFree:")?);
    Some(working_set(in_use, field(text, "Inactive(file):")?).saturating_mul(1024))
}

/// The number on the line that starts with `name`.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let mut fields = line.split_whitespace();
        (fields.next() == Some(name)).then(|| fields.next()?.parse().ok())?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAT_V1: &str = "cache 9000\ninactive_file 1\nactive_file 2\nhierarchical_memory_limit 9223372036854771712\n\
                           total_cache 9000\ntotal_inactive_file 4096\ntotal_active_file 2\n";
    const STAT_V2: &str = "anon 8192\nfile 12288\ninactive_anon 5\ninactive_file 4096\nactive_file 8192\n";
    const CPU_V2: &str = "usage_usec 764272873\nuser_usec 715348399\nsystem_usec 48924473\n";

    /// A meter over fake files for the cgroup `/a/pod`.
    fn meter(root: &Path, cpu_v2: bool, memory_v2: bool) -> Meter {
        let counter = |name: &str, v2: bool| ControllerMount { mount: root.join(name), v2 };
        let meter = Meter { cpu: counter("cpu", cpu_v2), memory: counter("memory", memory_v2) };
        let put = |path: &str, text: &str| {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        match cpu_v2 {
            true => put("cpu/a/pod/cpu.stat", CPU_V2),
            false => put("cpu/a/pod/cpuacct.usage", "764272873123\n"),
        }
        match memory_v2 {
            true => put("memory/a/pod/memory.current", "20480\n"),
            false => put("memory/a/pod/memory.usage_in_bytes", "20480\n"),
        }
        put("memory/a/pod/memory.stat", if memory_v2 { STAT_V2 } else { STAT_V1 });
        meter
    }

    #[test]
    fn reads_v1_v2_and_hybrid_counters() {
        for (cpu_v2, memory_v2) in [(false, false), (true, true), (false, true)] {
            let root = tempfile::tempdir().unwrap();
            let meter = meter(root.path(), cpu_v2, memory_v2);
            let cpu = if cpu_v2 { 764_272_873_000 } else { 764_272_873_123 };
            assert_eq!(meter.group("/a/pod"), Some(Reading { cpu, memory: 16_384 }), "{cpu_v2} {memory_v2}");
            assert_eq!(meter.group("/a/gone"), None);
        }
    }

    #[test]
    fn host_working_set_excludes_free_and_inactive_file() {
        let text = "MemTotal:       24683768 kB\nMemFree:        21279780 kB\nMemAvailable:   23088792 kB\n\
                    Inactive:        2002288 kB\nInactive(anon):  1093216 kB\nInactive(file):   909072 kB\n";
        assert_eq!(host_working_set(text), Some((24_683_768 - 21_279_780 - 909_072) * 1024));
        assert_eq!(host_working_set("MemTotal: 5 kB\n"), None);
        // The counters are not read atomically.
        assert_eq!(working_set(5, 7), 0);
    }

    #[test]
    fn reads_counters_of_this_host() {
        let meter = Meter::new(&Hierarchies::detect().unwrap()).unwrap();
        let host = meter.read_host().unwrap();
        assert!(host.cpu > 0 && host.memory > 0, "{host:?}");
    }
}
