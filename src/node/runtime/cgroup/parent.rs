//! The cgroup above all pods of a node, whose limits keep them out of what is reserved for the host.

use crate::cgroup::limits::weight;
use crate::cgroup::{Controller, Hierarchies, cgroup_path};
use crate::interface::{NodeLimit, NodeUsage};
use std::fs;
use std::io;
use std::path::PathBuf;

/// cgroup v1 shows the absence of a memory limit as a number near `i64::MAX`.
const V1_UNLIMITED_BYTES: u64 = 1 << 62;

/// The directory of a cgroup in one controller's hierarchy.
struct Directory {
    path: PathBuf,
    is_v2: bool,
}

impl Directory {
    fn find(hierarchies: &Hierarchies, controller: &str, group: &str) -> io::Result<Self> {
        let Controller { mount, is_v2 } = hierarchies
            .controller(controller)
            .ok_or_else(|| io::Error::other(format!("this host has no {controller} cgroup controller")))?;

        Ok(Self { path: cgroup_path(mount, group), is_v2 })
    }

    fn read(&self, file: &str) -> io::Result<String> {
        let path = self.path.join(file);

        fs::read_to_string(&path).map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
    }

    fn number(&self, file: &str) -> io::Result<u64> {
        parse(&self.read(file)?, file)
    }

    fn limit(&self, file: &str) -> io::Result<Option<u64>> {
        let text = self.read(file)?;
        if text.trim() == "max" {
            return Ok(None);
        }

        Ok(Some(parse(&text, file)?).filter(|limit| *limit < V1_UNLIMITED_BYTES))
    }

    fn write(&self, file: &str, value: &str) -> io::Result<()> {
        let path = self.path.join(file);

        fs::write(&path, value)
            .map_err(|error| io::Error::new(error.kind(), format!("write {value} to {}: {error}", path.display())))
    }
}

fn parse(text: &str, name: &str) -> io::Result<u64> {
    text.trim()
        .parse()
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, format!("{name}: {text:?} is no number")))
}

pub(crate) fn node_usage(hierarchies: &Hierarchies, group: &str) -> io::Result<NodeUsage> {
    let memory = Directory::find(hierarchies, "memory", group)?;
    let pids = Directory::find(hierarchies, "pids", group)?;
    let (usage_file, limit_file, inactive_field) = match memory.is_v2 {
        true => ("memory.current", "memory.max", "inactive_file "),
        false => ("memory.usage_in_bytes", "memory.limit_in_bytes", "total_inactive_file "),
    };

    let stat = memory.read("memory.stat")?;
    let inactive = stat.lines().find_map(|line| line.strip_prefix(inactive_field)).unwrap_or_default();

    Ok(NodeUsage {
        working_set: memory.number(usage_file)?.saturating_sub(parse(inactive, inactive_field)?),
        memory_limit: memory.limit(limit_file)?,
        pids: pids.number("pids.current")?,
        pids_limit: pids.limit("pids.max")?,
    })
}

pub(crate) fn limit_node(hierarchies: &Hierarchies, group: &str, limit: NodeLimit) -> io::Result<()> {
    let text = |amount: Option<u64>, unlimited: &str| amount.map_or(unlimited.to_owned(), |amount| amount.to_string());

    match limit {
        NodeLimit::Memory(bytes) => match Directory::find(hierarchies, "memory", group)? {
            memory if memory.is_v2 => memory.write("memory.max", &text(bytes, "max")),
            memory => memory.write("memory.limit_in_bytes", &text(bytes, "-1")),
        },
        NodeLimit::Pids(count) => Directory::find(hierarchies, "pids", group)?.write("pids.max", &text(count, "max")),
        NodeLimit::CpuShares(shares) => match Directory::find(hierarchies, "cpu", group)? {
            cpu if cpu.is_v2 => cpu.write("cpu.weight", &text(shares.map(weight), "100")),
            cpu => cpu.write("cpu.shares", &text(shares, "1024")),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroup::fake::{CgroupMode, FakeCgroups};

    const V1_FILES: [&str; 3] = ["memory/pod/memory.limit_in_bytes", "pids/pod/pids.max", "cpu/pod/cpu.shares"];
    const V2_FILES: [&str; 3] = ["pod/memory.max", "pod/pids.max", "pod/cpu.weight"];

    #[test]
    fn limits_are_set_and_removed_on_v1_and_v2() {
        let set = [NodeLimit::Memory(Some(4096)), NodeLimit::Pids(Some(99)), NodeLimit::CpuShares(Some(2048))];
        let unset = [NodeLimit::Memory(None), NodeLimit::Pids(None), NodeLimit::CpuShares(None)];

        for (mode, files, limits, expected) in [
            (CgroupMode::V1, V1_FILES, set, ["4096", "99", "2048"]),
            (CgroupMode::V1, V1_FILES, unset, ["-1", "max", "1024"]),
            (CgroupMode::V2, V2_FILES, set, ["4096", "99", "79"]),
            (CgroupMode::V2, V2_FILES, unset, ["max", "max", "100"]),
        ] {
            let fake = FakeCgroups::new(mode);
            fake.hierarchies.create_parent("/pod").unwrap();
            for limit in limits {
                limit_node(&fake.hierarchies, "/pod", limit).unwrap();
            }

            assert_eq!(files.map(|file| fake.read(file)), expected, "{mode:?}");
        }
    }

    #[test]
    fn usage_excludes_inactive_page_cache_on_v1_and_v2() {
        let v1 = [
            ("memory/pod/memory.usage_in_bytes", "900\n"),
            ("memory/pod/memory.stat", "inactive_file 1\ntotal_inactive_file 300\n"),
            ("memory/pod/memory.limit_in_bytes", "9223372036854771712\n"),
            ("pids/pod/pids.current", "7\n"),
            ("pids/pod/pids.max", "99\n"),
        ];
        let v2 = [
            ("pod/memory.current", "900\n"),
            ("pod/memory.stat", "active_file 1\ninactive_file 300\n"),
            ("pod/memory.max", "max\n"),
            ("pod/pids.current", "7\n"),
            ("pod/pids.max", "99\n"),
        ];

        for (mode, files) in [(CgroupMode::V1, v1), (CgroupMode::V2, v2)] {
            let fake = FakeCgroups::new(mode);
            fake.hierarchies.create_parent("/pod").unwrap();
            for (file, text) in files {
                fs::write(fake.path(file), text).unwrap();
            }

            let expected = NodeUsage { working_set: 600, memory_limit: None, pids: 7, pids_limit: Some(99) };
            assert_eq!(node_usage(&fake.hierarchies, "/pod").unwrap(), expected, "{mode:?}");
        }
    }
}
