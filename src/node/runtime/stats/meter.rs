//! Reads cgroup counters on v1, v2 and hybrid hosts.

use crate::cgroup::{Hierarchies, cgroup_path};
use crate::stats::counter_file::CounterFile;
use crate::stats::idle::{IdleCache, IdleTracker};
use crate::stats::{
    ActivityCounters, CounterSource, DiskCounters, InterfaceCounters, MemoryCounters, ResourceCounters,
    ThrottlingCounters, parse,
};
use tokio::time::Instant;

const ROOT_CGROUP: &str = "/";

/// The statistics files of one cgroup. Each is opened when it is first read.
#[derive(Debug)]
pub(crate) struct Meter {
    group: String,
    cpu: CpuFile,
    memory: MemoryFiles,
    throttling: CounterFile,
    tasks: CounterFile,
    oom_kills: CounterFile,
    disks: DiskFiles,
    interfaces: CounterFile,
    idle: IdleTracker,
    /// Set by `resources` and taken by the next call, so that it is never outdated.
    idle_since: Option<Instant>,
    cached: Cached,
}

#[derive(Debug, Default)]
struct Cached {
    memory: IdleCache<MemoryCounters>,
    throttling: IdleCache<ThrottlingCounters>,
    tasks: IdleCache<u64>,
    oom_kills: IdleCache<u64>,
    disks: IdleCache<Vec<DiskCounters>>,
}

#[derive(Debug)]
enum CpuFile {
    V1(CounterFile),
    V2(CounterFile),
}

#[derive(Debug)]
enum MemoryFiles {
    V1 {
        usage: CounterFile,
        stat: CounterFile,
    },
    V2 {
        usage: CounterFile,
        stat: CounterFile,
        swap: CounterFile,
    },
    /// `/proc/meminfo`, because v2 has no counter for the root cgroup and kernel memory must be included.
    Host(CounterFile),
}

#[derive(Debug)]
enum DiskFiles {
    V1 { operations: CounterFile, bytes: CounterFile },
    V2(CounterFile),
}

impl Meter {
    /// `pid` is a process in the network namespace to read. Does no I/O.
    pub(crate) fn new(hierarchies: &Hierarchies, group: &str, pid: Option<i32>) -> Self {
        let is_v1 = |controller: &str| hierarchies.controller(controller).is_some_and(|controller| !controller.is_v2);
        // v2 accounts CPU time in every cgroup, even without the cpu controller.
        let file = |controller: &str, name: &str| {
            let mount =
                hierarchies.controller(controller).map(|controller| controller.mount).or(hierarchies.v2_mount());
            mount.map(|mount| CounterFile::new(cgroup_path(mount, group).join(name))).unwrap_or_default()
        };
        let stat = file("memory", "memory.stat");

        Self {
            group: group.to_owned(),
            cpu: match is_v1("cpuacct") {
                true => CpuFile::V1(file("cpuacct", "cpuacct.usage")),
                false => CpuFile::V2(file("cpuacct", "cpu.stat")),
            },
            memory: match is_v1("memory") {
                true => MemoryFiles::V1 { usage: file("memory", "memory.usage_in_bytes"), stat },
                false => MemoryFiles::V2 {
                    usage: file("memory", "memory.current"),
                    stat,
                    swap: file("memory", "memory.swap.current"),
                },
            },
            throttling: file("cpu", "cpu.stat"),
            tasks: file("pids", "pids.current"),
            oom_kills: file("memory", if is_v1("memory") { "memory.oom_control" } else { "memory.events" }),
            disks: match is_v1("blkio") {
                true => DiskFiles::V1 {
                    operations: file("blkio", "blkio.throttle.io_serviced_recursive"),
                    bytes: file("blkio", "blkio.throttle.io_service_bytes_recursive"),
                },
                false => DiskFiles::V2(file("io", "io.stat")),
            },
            interfaces: pid.map(|pid| CounterFile::new(format!("/proc/{pid}/net/dev"))).unwrap_or_default(),
            idle: IdleTracker::default(),
            idle_since: None,
            cached: Cached::default(),
        }
    }

    pub(crate) fn for_host(hierarchies: &Hierarchies) -> Self {
        Self {
            memory: MemoryFiles::Host(CounterFile::new("/proc/meminfo")),
            interfaces: CounterFile::new("/proc/self/net/dev"),
            ..Self::new(hierarchies, ROOT_CGROUP, None)
        }
    }

    fn read_cpu(&mut self) -> Option<u64> {
        match &mut self.cpu {
            CpuFile::V1(usage) => usage.number(),
            CpuFile::V2(stat) => Some(parse::fields(&stat.read()?, ["usage_usec"])[0]?.saturating_mul(1000)),
        }
    }

    fn read_memory(&mut self, cpu: u64) -> Option<MemoryCounters> {
        let (usage, stat, swap) = match &mut self.memory {
            MemoryFiles::V1 { usage, stat } => (usage.number()?, stat, None),
            MemoryFiles::V2 { usage, stat, swap } => (usage.number()?, stat, Some(swap)),
            MemoryFiles::Host(meminfo) => return parse::host_memory(&meminfo.read()?),
        };
        self.idle_since = Some(self.idle.observe(cpu, usage));
        self.cached.memory.get(self.idle_since, || {
            let memory = parse::memory(&stat.read()?, usage, swap.is_some())?;
            Some(MemoryCounters { swap: swap.map_or(memory.swap, |swap| swap.number().unwrap_or(0)), ..memory })
        })
    }

    fn read_disks(&mut self, idle_since: Option<Instant>) -> Option<Vec<DiskCounters>> {
        match &mut self.disks {
            DiskFiles::V1 { operations, bytes } => self.cached.disks.get(idle_since, || {
                let operations = operations.read()?;
                // Without I/O there is only a line with the total.
                Some(if operations.contains(':') { parse::disks_v1(&operations, &bytes.read()?) } else { Vec::new() })
            }),
            // v2 also counts writeback, which continues while the cgroup is idle.
            DiskFiles::V2(stat) => stat.read().map(|stat| parse::disks_v2(&stat)),
        }
    }
}

impl CounterSource for Meter {
    fn cgroup(&self) -> &str {
        &self.group
    }

    fn resources(&mut self) -> Option<ResourceCounters> {
        self.idle_since = None;
        let cpu = self.read_cpu()?;
        Some(ResourceCounters { cpu, memory: self.read_memory(cpu)? })
    }

    fn activity(&mut self) -> ActivityCounters {
        let idle_since = self.idle_since.take();
        ActivityCounters {
            throttling: self.cached.throttling.get(idle_since, || parse::throttling(&self.throttling.read()?)),
            tasks: self.cached.tasks.get(idle_since, || self.tasks.number()),
            oom_kills: self
                .cached
                .oom_kills
                .get(idle_since, || parse::fields(&self.oom_kills.read()?, ["oom_kill"])[0]),
            disks: self.read_disks(idle_since).unwrap_or_default(),
        }
    }

    fn tasks(&mut self) -> Option<u64> {
        self.cached.tasks.get(self.idle_since.take(), || self.tasks.number())
    }

    fn interfaces(&mut self) -> Vec<InterfaceCounters> {
        self.interfaces.read().map(|table| parse::interfaces(&table)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::idle::{MAX_AGE, SETTLE_TIME};
    use std::fs;
    use std::path::Path;
    use tokio::time::advance;

    /// The same usage in each version's files: controller, file and content.
    const V1: [(&str, &str, &str); 8] = [
        ("cpuacct", "cpuacct.usage", "764272873000\n"),
        ("cpu", "cpu.stat", "nr_periods 10\nnr_throttled 4\nthrottled_time 7000\n"),
        ("memory", "memory.usage_in_bytes", "20480\n"),
        (
            "memory",
            "memory.stat",
            "cache 1\ninactive_file 1\ntotal_cache 12288\ntotal_rss 8192\ntotal_mapped_file 3\ntotal_swap 5\n\
             total_pgfault 11\ntotal_pgmajfault 2\ntotal_inactive_file 4096\n",
        ),
        ("memory", "memory.oom_control", "oom_kill_disable 0\nunder_oom 0\noom_kill 1\n"),
        ("pids", "pids.current", "6\n"),
        ("blkio", "blkio.throttle.io_serviced_recursive", "8:0 Read 1\n8:0 Write 2\n8:0 Total 3\nTotal 3\n"),
        ("blkio", "blkio.throttle.io_service_bytes_recursive", "8:0 Read 512\n8:0 Write 1024\nTotal 1536\n"),
    ];
    const V2: [(&str, &str); 7] = [
        ("cpu.stat", "usage_usec 764272873\nuser_usec 1\nnr_periods 10\nnr_throttled 4\nthrottled_usec 7\n"),
        ("memory.current", "20480\n"),
        ("memory.stat", "anon 8192\nfile 12288\nfile_mapped 3\ninactive_file 4096\npgfault 11\npgmajfault 2\n"),
        ("memory.swap.current", "5\n"),
        ("memory.events", "oom 2\noom_kill 1\noom_group_kill 0\n"),
        ("pids.current", "6\n"),
        ("io.stat", "8:0 rbytes=512 wbytes=1024 rios=1 wios=2 dbytes=0 dios=0\n"),
    ];

    /// Fake mounts with the cgroup `/a/pod`. Controllers other than `in_v1` are in v2.
    fn hierarchies(root: &Path, in_v1: &[&str]) -> Hierarchies {
        let put = |path: String, text: &str| {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };

        let mut mountinfo = format!("1 0 0:1 / {}/unified rw - cgroup2 cgroup2 rw\n", root.display());
        for (controller, file, text) in V1.into_iter().filter(|(controller, ..)| in_v1.contains(controller)) {
            put(format!("{controller}/a/pod/{file}"), text);
            mountinfo += &format!("1 0 0:1 / {}/{controller} rw - cgroup cgroup rw,{controller}\n", root.display());
        }

        put("unified/cgroup.controllers".to_owned(), "cpu io memory pids\n");
        if in_v1.len() < 5 {
            V2.into_iter().for_each(|(file, text)| put(format!("unified/a/pod/{file}"), text));
        }

        Hierarchies::from_mountinfo(&mountinfo)
    }

    #[test]
    fn reads_v1_v2_and_hybrid_counters() {
        let memory = MemoryCounters {
            usage: 20_480,
            working_set: 16_384,
            rss: 8192,
            cache: 12_288,
            mapped_file: 3,
            swap: 5,
            page_faults: Some(11),
            major_page_faults: Some(2),
        };

        let activity = ActivityCounters {
            throttling: Some(ThrottlingCounters { periods: 10, throttled_periods: 4, throttled_nanos: 7000 }),
            tasks: Some(6),
            oom_kills: Some(1),
            disks: vec![DiskCounters {
                device: crate::stats::DeviceNumber { major: 8, minor: 0 },
                reads: 1,
                writes: 2,
                read_bytes: 512,
                written_bytes: 1024,
            }],
        };

        let layouts: [&[&str]; 3] = [&["cpu", "cpuacct", "memory", "pids", "blkio"], &[], &["cpu", "cpuacct"]];
        for in_v1 in layouts {
            let root = tempfile::tempdir().unwrap();
            let hierarchies = hierarchies(root.path(), in_v1);
            let mut meter = Meter::new(&hierarchies, "/a/pod", None);
            assert_eq!(meter.resources(), Some(ResourceCounters { cpu: 764_272_873_000, memory }), "{in_v1:?}");
            assert_eq!(meter.activity(), activity, "{in_v1:?}");

            let mut gone = Meter::new(&hierarchies, "/a/gone", None);
            assert_eq!((gone.resources(), gone.activity()), (None, ActivityCounters::default()));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn reuses_statistics_only_while_the_cgroup_is_idle() {
        let root = tempfile::tempdir().unwrap();
        let mut meter = Meter::new(&hierarchies(root.path(), &[]), "/a/pod", None);
        let put = |file: &str, text: &str| fs::write(root.path().join("unified/a/pod").join(file), text).unwrap();

        // Sets the statistics to `value`, and returns what the meter reports.
        let mut report = |value: u64| {
            put("memory.stat", &format!("anon {value}\ninactive_file 0\n"));
            put("pids.current", &value.to_string());
            put("io.stat", &format!("8:0 wios={value}\n"));
            let rss = meter.resources().unwrap().memory.rss;
            let activity = meter.activity();
            assert_eq!((activity.tasks, activity.disks[0].writes), (Some(rss), value));
            rss
        };

        assert_eq!([report(1), report(2)], [1, 2], "not settled");
        advance(SETTLE_TIME).await;
        assert_eq!([report(3), report(4)], [3, 3], "idle");

        advance(MAX_AGE).await;
        assert_eq!([report(5), report(6)], [5, 5], "read again when too old");

        put("cpu.stat", "usage_usec 764272874\n");
        assert_eq!([report(7), report(8)], [7, 8], "used CPU time");
        advance(SETTLE_TIME).await;
        assert_eq!([report(9), report(10)], [9, 9], "idle again");

        put("memory.current", "4096\n");
        assert_eq!(report(11), 11, "memory was reclaimed");
        advance(SETTLE_TIME).await;
        assert_eq!([report(12), report(13)], [12, 12]);
        assert_eq!(meter.tasks(), Some(13), "not known to be idle without a call of `resources`");
    }

    #[test]
    fn reads_counters_of_this_host() {
        let host = Meter::for_host(&Hierarchies::detect().unwrap()).resources().unwrap();
        assert!(host.cpu > 0 && host.memory.working_set > 0, "{host:?}");
    }
}
