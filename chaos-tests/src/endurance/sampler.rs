//! Measures what a host uses, from `/proc`, its directory and its network namespace.

use crate::lab::{Lab, run};
use crate::workloads::{replicated_volume, volume_backups};
use anyhow::{Context, Result};
use raftsman_api::replicated::COPIES_DIR;
use raftsman_chaos::usage::{HostUsage, Resource};
use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The entries of a host's directory that have a size limit of their own.
const BOUNDED_DIRS: [(&str, Resource); 3] =
    [("store", Resource::Store), ("log-store", Resource::Logs), ("backups", Resource::Backups)];
/// The host's standard error, which grows until it is rotated.
const STDERR_FILES: [&str; 2] = ["log", "log.1"];
/// A node keeps a load balancing chain for each endpoint count that it has seen, until it has more than this many.
const CACHED_BALANCER_CHAINS: usize = 64;

/// Measures a host. No fault may be active: reading a disk keeps it from being unmounted.
pub(super) fn measure(lab: &Lab, host: &str, kept_volume: Option<&str>) -> Result<HostUsage> {
    let pid = lab.pid(host).context("its process is not running")?;
    let process = Path::new("/proc").join(pid.to_string());
    // The host's directory is a symlink to its disk.
    let dir = lab.cluster.dir().join(host).canonicalize().context("its directory")?;
    let mut amounts = process_usage(&process)?;
    for other in raftsman_local::host::child_master(pid).into_iter().chain(lab.processes(host, "volume-process")) {
        for (resource, amount) in process_usage(&Path::new("/proc").join(other.to_string()))? {
            *amounts.entry(resource).or_default() += amount;
        }
    }

    amounts.extend(disk_usage(&dir)?);
    if let Some(volume) = kept_volume {
        // The log of a copy grows for many rounds before it reaches its limit, so only an excess counts.
        let copy = allocated_bytes(&dir.join("node").join(COPIES_DIR).join(volume), fs::metadata(&dir)?.dev());
        let expected = copy.min(replicated_volume::MAX_COPY_BYTES);
        amounts.entry(Resource::OtherFiles).and_modify(|bytes| *bytes = bytes.saturating_sub(expected));
    }

    let ruleset = run("nsenter", &[&format!("--net={}/ns/net", process.display()), "nft", "list", "ruleset"])?;
    let interfaces = read(&process.join("net/dev"))?.lines().filter(|line| line.contains(':')).count();
    let counts = [
        (Resource::Processes, lab.pids(host).len()),
        (Resource::Mounts, count_mounts(&read(&process.join("mountinfo"))?, &dir) + count_loop_devices(&dir)?),
        (Resource::Interfaces, interfaces),
        (Resource::NftablesEntries, count_nftables_entries(&ruleset)),
    ];
    amounts.extend(counts.map(|(resource, count)| (resource, count as u64)));
    if lab.cluster.masters().contains(&host) {
        let metrics = lab.cluster.kubectl_at(host, &["get", "--raw", "/metrics"])?.ok()?;
        amounts.insert(Resource::MetricSeries, metrics.lines().filter(|line| !line.starts_with('#')).count() as u64);
        // The masters share the directory, so each is charged with all of it.
        amounts.insert(Resource::Backups, file_bytes(&volume_backups::directory(&lab.cluster))?);
    }
    let blocks = run("stat", &["-f", "-c", "%b %S", &dir.to_string_lossy()])?;
    let disk_bytes = blocks.split_whitespace().map(str::parse::<u64>).product::<Result<u64, _>>().context("stat")?;
    Ok(HostUsage { pid, disk_bytes, amounts })
}

fn read(file: &Path) -> Result<String> {
    fs::read_to_string(file).with_context(|| file.display().to_string())
}

/// Memory, threads and descriptors of the process with this directory in `/proc`.
fn process_usage(process: &Path) -> Result<BTreeMap<Resource, u64>> {
    let status = read(&process.join("status"))?;
    let field = |name: &str| {
        let value = status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
        value.and_then(|value| value.parse::<u64>().ok()).with_context(|| format!("no {name} in its process status"))
    };
    let descriptors = fs::read_dir(process.join("fd")).context("its file descriptors")?.count();
    Ok(BTreeMap::from([
        (Resource::Memory, (field("RssAnon:")? + field("VmSwap:")?) * 1024),
        (Resource::Threads, field("Threads:")?),
        (Resource::Descriptors, descriptors as u64),
    ]))
}

/// The allocated bytes below a host's directory, by resource.
fn disk_usage(dir: &Path) -> Result<BTreeMap<Resource, u64>> {
    let device = fs::metadata(dir).with_context(|| dir.display().to_string())?.dev();
    let mut amounts: BTreeMap<Resource, u64> = BTreeMap::new();
    for entry in fs::read_dir(dir)?.flatten().filter(|entry| STDERR_FILES.iter().all(|name| entry.file_name() != *name))
    {
        let bounded = BOUNDED_DIRS.iter().find(|(name, _)| entry.file_name() == *name);
        let resource = bounded.map_or(Resource::OtherFiles, |(_, resource)| *resource);
        *amounts.entry(resource).or_default() += allocated_bytes(&entry.path(), device);
    }
    Ok(amounts)
}

/// Like `du -x`, but files that disappear meanwhile are no error.
fn allocated_bytes(root: &Path, device: u64) -> u64 {
    let mut bytes = 0;
    let mut inodes = HashSet::new();
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        let Ok(file) = fs::symlink_metadata(&path) else { continue };
        // Snapshots consist of hard links.
        if file.dev() != device || !inodes.insert(file.ino()) {
            continue;
        }

        bytes += file.blocks() * 512;
        if file.is_dir() {
            pending.extend(fs::read_dir(&path).into_iter().flatten().flatten().map(|entry| entry.path()));
        }
    }

    bytes
}

/// Leaves out directories: a restic repository gains 256 of them over time, however few files it keeps.
fn file_bytes(dir: &Path) -> Result<u64> {
    let sizes = run("find", &[&dir.to_string_lossy(), "-type", "f", "-printf", "%s\\n"])?;

    sizes.lines().map(str::parse::<u64>).sum::<Result<u64, _>>().context("find")
}

/// The loop devices on files below `dir`. They count as mounts.
fn count_loop_devices(dir: &Path) -> Result<usize> {
    let devices = fs::read_dir("/sys/block").context("/sys/block")?.flatten();
    let files = devices.filter_map(|device| fs::read_to_string(device.path().join("loop/backing_file")).ok());

    Ok(files.filter(|file| Path::new(file).starts_with(dir)).count())
}

/// The hosts share the machine's mount table, so only mounts below `dir` count.
fn count_mounts(mountinfo: &str, dir: &Path) -> usize {
    mountinfo
        .lines()
        .filter_map(|line| line.split(' ').nth(4))
        .filter(|point| Path::new(point).starts_with(dir))
        .count()
}

/// Counts the lines of `nft list ruleset`, and the elements that share a line. Leaves out the cached chains, but not the
/// elements that refer to them.
fn count_nftables_entries(ruleset: &str) -> usize {
    let mut entries = 0;
    let mut balancers = 0;
    let mut is_cached = false;
    for line in ruleset.lines().map(str::trim) {
        if line.starts_with("chain lb-") || line.starts_with("chain np-") {
            balancers += 1;
            is_cached = balancers <= CACHED_BALANCER_CHAINS;
        } else if line == "}" {
            is_cached = false;
        }

        if !is_cached {
            entries += line.split(',').filter(|entry| !matches!(entry.trim(), "" | "}")).count();
        }
    }

    entries
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};
    use std::process::{Command, Stdio};

    /// The shell leaks three descriptors and 8 MB for each line of its input, and then prints a line.
    #[test]
    fn measures_the_leak_of_a_real_process() -> Result<()> {
        let script = r#"echo; while read -r; do
            exec {a}</dev/null {b}</dev/null {c}</dev/null; printf -v "kept$a" %8000000s ''; echo; done"#;
        let mut shell =
            Command::new("bash").args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut input = shell.stdin.take().context("stdin")?;
        let mut output = BufReader::new(shell.stdout.take().context("stdout")?).lines();
        let process = Path::new("/proc").join(shell.id().to_string());

        output.next().context("the shell exited")??;
        let before = process_usage(&process)?;

        input.write_all(b"\n")?;
        output.next().context("the shell exited")??;
        let after = process_usage(&process)?;

        drop(input);
        shell.wait()?;

        let growth = |resource: Resource| after[&resource].saturating_sub(before[&resource]);
        assert_eq!((growth(Resource::Descriptors), after[&Resource::Threads]), (3, 1));
        assert!(growth(Resource::Memory) > 7_000_000, "{before:?} {after:?}");
        Ok(())
    }

    #[test]
    fn disk_usage_is_split_by_resource_and_counts_hard_links_once() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let path = |name: &str| dir.path().join(name);
        fs::create_dir(path("store"))?;
        // Random, because a file system may compress.
        let content: Vec<u8> = (0..1 << 18).map(|_| rand::random()).collect();
        for name in ["store/a", "log", "leaked"] {
            fs::write(path(name), &content)?;
        }
        fs::hard_link(path("store/a"), path("store/b"))?;

        let files: Vec<_> = disk_usage(dir.path())?.into_iter().map(|(name, bytes)| (name, bytes >> 18)).collect();
        assert_eq!(files, [(Resource::OtherFiles, 1), (Resource::Store, 1)]);
        Ok(())
    }

    #[test]
    fn only_the_files_of_backups_count() -> Result<()> {
        let dir = tempfile::tempdir()?;
        fs::create_dir_all(dir.path().join("data/00"))?;
        fs::write(dir.path().join("data/pack"), "12345")?;
        fs::write(dir.path().join("config"), "12")?;

        assert_eq!(file_bytes(dir.path())?, 7);
        Ok(())
    }

    #[test]
    fn counts_only_the_mounts_of_one_host() {
        let mountinfo = "1 0 7:0 / /d/n1/pods/a rw - tmpfs\n2 0 7:0 / /d/n10/pods/a rw - tmpfs\n3 0 7:0 /d/n1 / rw";
        assert_eq!(count_mounts(mountinfo, Path::new("/d/n1")), 1);
    }

    #[test]
    fn balancer_chains_count_only_beyond_the_cache() {
        let count = |balancers: usize| {
            let chain = |name: String| format!("\tchain {name} {{\n\t\tcounter drop\n\t}}\n");
            let names = (0..balancers).map(|count| format!("lb-ext-{count}")).chain(["forward".to_owned()]);
            count_nftables_entries(&format!("table ip t {{\n{}}}\n", names.map(chain).collect::<Vec<_>>().join("\n")))
        };
        assert_eq!([0, CACHED_BALANCER_CHAINS, CACHED_BALANCER_CHAINS + 1].map(count), [3, 3, 5]);
    }

    #[test]
    fn counts_each_element_of_a_set() {
        let ruleset =
            |elements: &str| format!("table ip t {{\n\tset s {{\n\t\telements = {{ {elements} }}\n\t}}\n\n}}\n");
        assert_eq!(count_nftables_entries(&ruleset("10.0.0.1")), 3);
        assert_eq!(count_nftables_entries(&ruleset("10.0.0.1, 10.0.0.2,\n\t\t10.0.0.3")), 5);
    }
}
