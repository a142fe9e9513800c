//! Benchmark of pod start and removal. Uses the supervisor binary named by `RAFTSMAN`, if set.

use crate::kit::{TestHost, pod};
use raftsman_runtime::interface::Pods as _;
use std::path::Path;
use std::time::{Duration, Instant};

const PODS: u32 = 30;
/// Mounts that stand in for other pods on the host.
const BACKGROUND_MOUNTS: u32 = 1500;

/// CPU time of a cgroup and its descendants.
fn cpu_time(group: &str) -> Duration {
    let root = Path::new("/sys/fs/cgroup");
    if let Ok(text) = std::fs::read_to_string(root.join("cpuacct").join(group).join("cpuacct.usage")) {
        return Duration::from_nanos(text.trim().parse().unwrap());
    }
    let text = std::fs::read_to_string(root.join(group).join("cpu.stat")).unwrap();
    let micros = text.lines().find_map(|line| line.strip_prefix("usage_usec ")).unwrap();
    Duration::from_micros(micros.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn start_and_remove_pods() {
    let mut machine = TestHost::new().await;
    if let Some(binary) = std::env::var_os("RAFTSMAN") {
        machine.config.supervisor_exe = binary.into();
        machine.config.supervisor_args = vec![raftsman_runtime::supervisor::COMMAND.to_owned()];
    }

    // Simulate another node with many pods on the same host.
    let other = machine.directory.join("other");
    for name in ["pods", "namespaces"] {
        std::fs::create_dir_all(other.join(name)).unwrap();
        bind(&other.join(name));
    }
    for number in 0..BACKGROUND_MOUNTS {
        let path = other.join("pods").join(number.to_string());
        std::fs::create_dir(&path).unwrap();
        bind(&path);
    }

    let group = "raftsman-test";
    for mount in ["cpuacct", "."] {
        let root = Path::new("/sys/fs/cgroup").join(mount);
        let cgroup = root.join(group).join("speed");
        // Outside a cgroup mount this would create an ordinary directory and leave it behind.
        if root.join("cgroup.procs").exists() && std::fs::create_dir_all(&cgroup).is_ok() {
            let _ = std::fs::write(cgroup.join("cgroup.procs"), std::process::id().to_string());
        }
    }

    let pods = machine.agent().await;
    let before = cpu_time(group);
    let start = Instant::now();
    for number in 0..PODS {
        let uid = format!("p{number}");
        pods.create_pod(&pod(&uid)).await.unwrap();
        pods.set_addresses(&uid, &["10.244.1.7".parse().unwrap()]).await.unwrap();
        pods.start_container(&uid, &machine.shell("main", "exec sleep 1000")).await.unwrap();
    }

    let report = |action: &str, used: Duration, elapsed: Duration| {
        println!("{action} a pod: {:?} CPU time, {:?} elapsed", used / PODS, elapsed / PODS);
    };
    let middle = cpu_time(group);
    let started = start.elapsed();
    report("start", middle - before, started);

    for number in 0..PODS {
        pods.remove_pod(&format!("p{number}")).await.unwrap();
    }
    report("remove", cpu_time(group) - middle, start.elapsed() - started);

    drop(pods);
    let points = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    let other = other.to_str().unwrap();
    for point in points.lines().rev().filter_map(|line| line.split(' ').nth(4)).filter(|point| point.starts_with(other))
    {
        nix::mount::umount2(point, nix::mount::MntFlags::MNT_DETACH).unwrap();
    }
}

fn bind(path: &Path) {
    nix::mount::mount(Some(path), path, None::<&str>, nix::mount::MsFlags::MS_BIND, None::<&str>).unwrap();
}
