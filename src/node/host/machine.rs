//! Machine information from `/proc`, `/sys` and `/etc`.

use nix::sys::statvfs::statvfs;
use std::collections::BTreeMap;
use std::path::Path;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineInfo {
    /// Number of CPUs.
    pub cpus: u32,
    /// Memory in bytes.
    pub memory: u64,
    /// Bytes of preallocated huge pages, by page size in bytes. They are part of `memory`.
    pub huge_pages: BTreeMap<u64, u64>,
    /// Size in bytes of the filesystem that holds the pods.
    pub disk: u64,
    /// Kernel release.
    pub kernel: String,
    /// `PRETTY_NAME` of os-release.
    pub os_image: String,
    /// Architecture, as in Go's `GOARCH`.
    pub arch: String,
    /// `/etc/machine-id`.
    pub machine_id: String,
    /// The DMI product UUID.
    pub system_uuid: String,
    /// Changes on every reboot.
    pub boot_id: String,
    /// Why no new pod starts, if the host has huge pages that it cannot limit.
    pub huge_page_problem: Option<String>,
    /// Whether AppArmor is available.
    pub app_armor: bool,
    /// Whether pods can use user namespaces.
    pub user_namespaces: bool,
}

fn read_trimmed(path: &str) -> String {
    std::fs::read_to_string(path).map(|text| text.trim().to_owned()).unwrap_or_default()
}

fn parse_mem_total(meminfo: &str) -> u64 {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or(0).saturating_mul(1024)
}

/// `dir` has a directory such as `hugepages-2048kB` for each page size.
fn read_huge_pages(dir: &Path) -> BTreeMap<u64, u64> {
    let pool = |entry: std::fs::DirEntry| -> Option<(u64, u64)> {
        let name = entry.file_name().into_string().ok()?;
        let kib: u64 = name.strip_prefix("hugepages-")?.strip_suffix("kB")?.parse().ok()?;
        let pages: u64 = std::fs::read_to_string(entry.path().join("nr_hugepages")).ok()?.trim().parse().ok()?;
        let page_size = kib.checked_mul(1024)?;
        Some((page_size, page_size.checked_mul(pages)?))
    };
    std::fs::read_dir(dir).into_iter().flatten().flatten().filter_map(pool).collect()
}

fn pretty_name(os_release: &str) -> String {
    let name = os_release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    name.map_or_else(|| "Linux".to_owned(), |name| name.trim_matches('"').to_owned())
}

impl MachineInfo {
    /// Inspects this machine. `dir` is the directory that holds the pods.
    pub fn detect(dir: &Path) -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, |cpus| u32::try_from(cpus.get()).unwrap_or(1));
        let disk = statvfs(dir).map_or(0, |disk| disk.blocks().saturating_mul(disk.fragment_size()));
        let machine_id = read_trimmed("/etc/machine-id");
        let uuid = read_trimmed("/sys/class/dmi/id/product_uuid");

        Self {
            cpus,
            memory: parse_mem_total(&read_trimmed("/proc/meminfo")),
            huge_pages: read_huge_pages(Path::new("/sys/kernel/mm/hugepages")),
            disk,
            kernel: read_trimmed("/proc/sys/kernel/osrelease"),
            os_image: pretty_name(&read_trimmed("/etc/os-release")),
            arch: match std::env::consts::ARCH {
                "x86_64" => "amd64".to_owned(),
                "aarch64" => "arm64".to_owned(),
                other => other.to_owned(),
            },
            system_uuid: if uuid.is_empty() { machine_id.clone() } else { uuid },
            machine_id,
            boot_id: read_trimmed("/proc/sys/kernel/random/boot_id"),
            huge_page_problem: raftsman_runtime::check_huge_page_limits().err().map(|error| error.to_string()),
            app_armor: raftsman_runtime::has_app_armor(),
            user_namespaces: raftsman_runtime::has_user_namespaces(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_huge_page_pools() {
        let dir = tempfile::tempdir().unwrap();
        for (name, pages) in [("hugepages-2048kB", "3\n"), ("hugepages-1048576kB", "0\n")] {
            std::fs::create_dir(dir.path().join(name)).unwrap();
            std::fs::write(dir.path().join(name).join("nr_hugepages"), pages).unwrap();
        }
        assert_eq!(read_huge_pages(dir.path()), BTreeMap::from([(2 << 20, 6 << 20), (1 << 30, 0)]));
    }

    #[test]
    fn parses_meminfo_and_os_release() {
        assert_eq!(parse_mem_total("MemTotal:        2048 kB\nMemFree: 1 kB\n"), 2048 * 1024);
        assert_eq!(parse_mem_total(""), 0);
        assert_eq!(pretty_name("NAME=x\nPRETTY_NAME=\"Debian GNU/Linux 12\"\n"), "Debian GNU/Linux 12");
        assert_eq!(pretty_name(""), "Linux");
    }
}
