//! What a container may do, and what it sees.

use crate::common::{output, request, traces};
use crate::kit::{Machine, exit, log, pod, status};
use raftsman_runtime::border::{Limits, LogOptions, Mount, MountPropagation, MountSource, PodSize, Pods as _, Resize};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio_stream::StreamExt as _;

#[tokio::test(flavor = "multi_thread")]
async fn limits_bind_in_the_version_that_has_the_controllers() {
    let machine = Machine::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let mut hungry = machine.shell("hungry", &format!("exec {HUNGRY}"));
    hungry.limits.memory = Some(16 << 20);
    pods.start_container("a", &hungry).await.unwrap();
    let killed = exit(&pods, "a", "hungry").await;
    assert_eq!((killed.code, killed.oom_killed), (137, true), "{killed:?}");

    // On v2 a container dies as a whole; on v1 the process that had too much.
    let whole = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    let mut parent = machine.shell("parent", &format!("{HUNGRY}; echo survived"));
    parent.limits.memory = Some(16 << 20);
    pods.start_container("a", &parent).await.unwrap();
    let ended = exit(&pods, "a", "parent").await;
    assert_eq!((ended.code, ended.oom_killed), if whole { (137, true) } else { (0, false) }, "{ended:?}");
    assert_eq!(log(&pods, "a", "parent", LogOptions::default()).await.contains("survived"), !whole);

    let mut many = machine.shell("many", FORKS);
    many.limits.pids = Some(4);
    pods.start_container("a", &many).await.unwrap();
    exit(&pods, "a", "many").await;
    let text = log(&pods, "a", "many", LogOptions::default()).await;
    assert!(text.contains("fork") && !text.contains("all"), "{text}");
}

/// Wants 200 MB.
const HUNGRY: &str = "dd if=/dev/zero of=/dev/null bs=200M count=1";
/// Wants ten processes.
const FORKS: &str = "for i in 1 2 3 4 5 6 7 8 9; do sleep 5 & done; echo all";

/// The file of a controller in the group of a process, whichever version has it.
fn group_file(pid: i32, controller: &str, file: &str) -> PathBuf {
    let text = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap();
    let root = Path::new("/sys/fs/cgroup");
    let mut found = Vec::new();
    for line in text.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (names, group) = (fields.next().unwrap(), fields.next().unwrap().trim_start_matches('/'));
        if names.split(',').any(|name| name == controller) {
            found.push(root.join(names).join(group).join(file));
        } else if names.is_empty() {
            found.push(root.join(group).join(file));
        }
    }
    found.retain(|path| path.exists());
    found.into_iter().next().unwrap_or_else(|| panic!("no {file} of {pid}: {text}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_processor_limit_throttles() {
    let machine = Machine::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let mut busy = machine.shell("busy", "while :; do :; done");
    (busy.limits.cpu_quota, busy.limits.cpu_period) = (Some(10_000), Some(100_000));
    pods.start_container("a", &busy).await.unwrap();
    let pid = status(&pods, "a", "busy").await.pid.unwrap();
    let file = group_file(pid, "cpu", "cpu.stat");
    let throttled = || {
        let text = std::fs::read_to_string(&file).unwrap();
        let count = text.lines().find_map(|line| line.strip_prefix("nr_throttled ")?.parse::<u64>().ok());
        count.unwrap_or_else(|| panic!("no nr_throttled in {text}"))
    };
    let deadline = Instant::now() + Duration::from_secs(30);
    while throttled() < 3 {
        assert!(Instant::now() < deadline, "a busy loop was throttled {} times", throttled());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    pods.stop_container("a", "busy", Duration::ZERO).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_has_so_many_processes_and_no_more() {
    let machine = Machine::new().await;
    let pods = machine.agent().await;
    let mut bounded = pod("a");
    // What one container takes counts for the other one.
    bounded.pids = Some(8);
    pods.create_pod(&bounded).await.unwrap();
    let first = machine.shell("first", "for i in 1 2 3 4; do sleep 1000 & done; echo up; sleep 1000");
    pods.start_container("a", &first).await.unwrap();
    let follow = LogOptions { follow: true, ..LogOptions::default() };
    let mut stream = pods.logs("a", "first", follow).await.unwrap();
    assert_eq!(stream.next().await.unwrap().unwrap(), "up\n");
    let pid = status(&pods, "a", "first").await.pid.unwrap();
    let group = group_file(pid, "pids", "pids.max");
    let of_pod = group.parent().and_then(Path::parent).unwrap().join("pids.max");
    assert_eq!(std::fs::read_to_string(of_pod).unwrap().trim(), "8");
    pods.start_container("a", &machine.shell("second", FORKS)).await.unwrap();
    exit(&pods, "a", "second").await;
    let text = log(&pods, "a", "second", LogOptions::default()).await;
    assert!(text.contains("fork") && !text.contains("all"), "{text}");
    // In a pod of its own the same script has what it wants.
    pods.create_pod(&pod("b")).await.unwrap();
    pods.start_container("b", &machine.shell("second", FORKS)).await.unwrap();
    exit(&pods, "b", "second").await;
    assert_eq!(log(&pods, "b", "second", LogOptions::default()).await, "all\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn users_privileges_and_read_only() {
    let machine = Machine::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let mut spec = machine.shell(
        "web",
        "id -u; id -g; id -G; echo $HOME; echo hi > /dev/stdout; grep -E 'CapEff|CapBnd|NoNewPrivs|Seccomp:' /proc/self/status; \
         touch /x; touch /tmp/x; stat -c %a /work; sleep 100",
    );
    spec.security.run_as_user = Some(101);
    spec.security.supplemental_groups = vec![2000];
    spec.security.drop_capabilities = vec!["ALL".to_owned()];
    spec.security.add_capabilities = vec!["NET_BIND_SERVICE".to_owned()];
    spec.security.no_new_privileges = true;
    spec.security.read_only_root = false;
    spec.working_dir = Some("/work".to_owned());
    pods.start_container("a", &spec).await.unwrap();
    let follow = LogOptions { follow: true, ..LogOptions::default() };
    let mut stream = pods.logs("a", "web", follow).await.unwrap();
    let mut text = String::new();
    // Two pipes: what was written first may come last.
    while !text.contains("755") || !text.contains("/x: ") {
        text.push_str(std::str::from_utf8(&stream.next().await.unwrap().unwrap()).unwrap());
    }
    for expected in [
        "101\n102\n",
        "2000",
        "/home/web\n",
        "hi\n",
        "CapEff:\t0000000000000000",
        "CapBnd:\t0000000000000400",
        "NoNewPrivs:\t1",
        "Seccomp:\t2",
        "/x: Permission denied",
    ] {
        assert!(text.contains(expected), "{expected} is not in\n{text}");
    }
    assert!(!text.contains("/tmp/x: "));
    let status = "grep -E 'CapBnd|Seccomp:|NoNewPrivs' /proc/self/status; id -u; stat -c %n .; echo $FROM_IMAGE";
    let (code, text) = output(&pods, "a", request("web", status, false)).await;
    assert_eq!(code, 0);
    for expected in ["Seccomp:\t2", "CapBnd:\t0000000000000400", "NoNewPrivs:\t1", "101\n", "yes\n"] {
        assert!(text.contains(expected), "exec: {expected} is not in\n{text}");
    }
    let mut sealed =
        machine.shell("sealed", "touch /x; unshare_is=$(ip link add d0 type dummy 2>&1); echo $unshare_is");
    sealed.security.read_only_root = true;
    pods.start_container("a", &sealed).await.unwrap();
    exit(&pods, "a", "sealed").await;
    let text = log(&pods, "a", "sealed", LogOptions::default()).await;
    assert!(text.contains("Read-only file system"), "{text}");
    let mut root = machine.shell("root", "true");
    root.security.run_as_non_root = true;
    assert!(pods.start_container("a", &root).await.unwrap_err().to_string().contains("runAsNonRoot"));
}

#[tokio::test(flavor = "multi_thread")]
async fn host_namespaces_and_privileges() {
    let machine = Machine::new().await;
    let pods = machine.agent().await;
    let mut spec = pod("a");
    (spec.host_network, spec.host_pid, spec.host_ipc) = (true, true, true);
    let made = pods.create_pod(&spec).await.unwrap();
    assert_eq!(made.netns, None);
    let mut main = machine.shell(
        "main",
        "sleep 1000 & grep -E 'CapEff|Seccomp:' /proc/self/status; ls /dev/loop-control /dev/kmsg; sleep 1000",
    );
    main.security.privileged = true;
    pods.start_container("a", &main).await.unwrap();
    let pid = status(&pods, "a", "main").await.pid.unwrap();
    for kind in ["net", "pid", "ipc"] {
        let of = |who: &str| std::fs::read_link(format!("/proc/{who}/ns/{kind}")).unwrap();
        assert_eq!(of(&pid.to_string()), of("self"), "{kind}");
    }
    let follow = LogOptions { follow: true, ..LogOptions::default() };
    let mut stream = pods.logs("a", "main", follow).await.unwrap();
    let mut text = String::new();
    while !text.contains("/dev/kmsg") {
        text.push_str(std::str::from_utf8(&stream.next().await.unwrap().unwrap()).unwrap());
    }
    assert!(text.contains("Seccomp:\t0"), "{text}");
    // What it left behind in the host's pid namespace ends with it.
    pods.stop_container("a", "main", Duration::ZERO).await.unwrap();
    pods.remove_container("a", "main", 0).await.unwrap();
    pods.remove_pod("a").await.unwrap();
    assert_eq!(traces(&machine), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn volumes_mounted_after_the_pod_was_made_are_seen() {
    use nix::mount::{MsFlags, mount};
    let machine = Machine::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let volume = pods.pod_dir("a").join("volumes/cache");
    std::fs::create_dir_all(&volume).unwrap();
    mount(Some("tmpfs"), &volume, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
    std::fs::write(volume.join("hello"), "from the agent\n").unwrap();
    let mut spec =
        machine.shell("main", "cat /cache/hello; echo back > /cache/answer; echo x > /fixed/y; echo shm > /dev/shm/s");
    for (target, read_only) in [("/cache", false), ("/fixed", true)] {
        spec.mounts.push(Mount {
            source: MountSource::Bind(volume.clone()),
            target: target.into(),
            read_only,
            all_read_only: false,
            propagation: Default::default(),
        });
    }
    pods.start_container("a", &spec).await.unwrap();
    exit(&pods, "a", "main").await;
    let text = log(&pods, "a", "main", LogOptions::default()).await;
    assert!(text.contains("from the agent\n") && text.contains("Read-only"), "{text}");
    assert_eq!(std::fs::read_to_string(volume.join("answer")).unwrap(), "back\n");
    pods.start_container("a", &machine.shell("other", "cat /dev/shm/s")).await.unwrap();
    exit(&pods, "a", "other").await;
    assert_eq!(log(&pods, "a", "other", LogOptions::default()).await, "shm\n", "containers share /dev/shm");
    pods.remove_pod("a").await.unwrap();
    assert_eq!(traces(&machine), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn mounts_are_seen_by_those_who_share_them_and_no_others() {
    let machine = Machine::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let place = machine.directory.join("shared");
    for name in ["container", "host"] {
        std::fs::create_dir_all(place.join(name)).unwrap();
    }
    raftsman_runtime::share_mounts(&place).unwrap();
    let script = "/bin/busybox mount -t tmpfs none /both/container && echo made > /both/container/file && \
                  until test -e /both/host/file; do sleep 0.1; done; ls /both/host /follows/host /apart/host";
    let mut spec = machine.shell("main", script);
    spec.security.privileged = true;
    for (target, propagation) in [
        ("/both", MountPropagation::Bidirectional),
        ("/follows", MountPropagation::HostToContainer),
        ("/apart", MountPropagation::None),
    ] {
        let source = MountSource::Bind(place.clone());
        spec.mounts.push(Mount { source, target: target.into(), read_only: false, all_read_only: false, propagation });
    }
    pods.start_container("a", &spec).await.unwrap();
    while !place.join("container/file").exists() {
        assert!(status(&pods, "a", "main").await.pid.is_some(), "it has ended");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let elsewhere = machine.directory.join("elsewhere");
    std::fs::create_dir_all(&elsewhere).unwrap();
    std::fs::write(elsewhere.join("file"), "").unwrap();
    nix::mount::mount(Some(&elsewhere), &place.join("host"), None::<&str>, nix::mount::MsFlags::MS_BIND, None::<&str>)
        .unwrap();
    exit(&pods, "a", "main").await;
    let seen = log(&pods, "a", "main", LogOptions::default()).await;
    for name in ["container", "host", ""] {
        raftsman_runtime::unmount(&place.join(name)).unwrap();
    }
    assert_eq!(seen, "/apart/host:\n\n/both/host:\nfile\n\n/follows/host:\nfile\n");
    pods.remove_pod("a").await.unwrap();
    assert_eq!(traces(&machine), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_devices_of_the_host_can_be_mounted_and_stay_as_they_are() {
    let machine = Machine::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    // As /dev is, but nobody else's.
    let dev = machine.directory.join("dev");
    std::fs::create_dir_all(&dev).unwrap();
    std::fs::write(dev.join("ptmx"), "the host's").unwrap();
    let mut spec = machine.shell("main", "cat /dev/ptmx; ls -a /dev");
    spec.mounts = vec![Mount {
        source: MountSource::Bind(dev.clone()),
        target: "/dev/".into(),
        read_only: false,
        all_read_only: false,
        propagation: MountPropagation::None,
    }];
    pods.start_container("a", &spec).await.unwrap();
    exit(&pods, "a", "main").await;
    assert_eq!(log(&pods, "a", "main", LogOptions::default()).await, "the host's.\n..\nptmx\n");
    assert_eq!(std::fs::read_dir(&dev).unwrap().count(), 1);
    pods.remove_pod("a").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bidirectional_dev_keeps_its_submounts_on_the_host() {
    let machine = Machine::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let (dev, pts) = (machine.directory.join("dev"), machine.directory.join("dev/pts"));
    std::fs::create_dir_all(&pts).unwrap();
    raftsman_runtime::share_mounts(&dev).unwrap();
    nix::mount::mount(Some("tmpfs"), &pts, Some("tmpfs"), nix::mount::MsFlags::empty(), None::<&str>).unwrap();
    std::fs::write(pts.join("file"), "").unwrap();
    let mut spec = machine.shell("main", "ls /dev/pts");
    spec.security.privileged = true;
    spec.mounts = vec![Mount {
        source: MountSource::Bind(dev.clone()),
        target: "/dev".into(),
        read_only: false,
        all_read_only: false,
        propagation: MountPropagation::Bidirectional,
    }];
    pods.start_container("a", &spec).await.unwrap();
    exit(&pods, "a", "main").await;
    let seen = log(&pods, "a", "main", LogOptions::default()).await;
    pods.remove_pod("a").await.unwrap();
    let kept = pts.join("file").exists();
    for place in [&pts, &dev] {
        raftsman_runtime::unmount(place).unwrap();
    }
    assert_eq!((seen.as_str(), kept), ("file\n", true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_begins_inside_its_own_root() {
    let machine = Machine::new().await;
    let pods = machine.agent().await;
    let mut spec = pod("a");
    // It sees the other container's root in /proc.
    spec.host_pid = true;
    pods.create_pod(&spec).await.unwrap();
    pods.start_container("a", &machine.shell("other", "mkdir /other; exec sleep 1000")).await.unwrap();
    let other = PathBuf::from(format!("/proc/{}/root", status(&pods, "a", "other").await.pid.unwrap()));
    let deadline = Instant::now() + Duration::from_secs(30);
    while !other.join("other").exists() {
        assert!(Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let outside = other.join("other").display().to_string();
    let new = other.join("new").display().to_string();
    for (attempt, dir) in [outside.as_str(), &new, "/proc/self/fd/3"].into_iter().enumerate() {
        let mut spec = machine.shell("main", "pwd; ls");
        (spec.attempt, spec.working_dir) = (u32::try_from(attempt).unwrap(), Some(dir.to_owned()));
        let error = pods.start_container("a", &spec).await.unwrap_err().to_string();
        assert!(error.contains(dir) && error.contains("lead out of the container"), "{error}");
    }
    assert!(!other.join("new").exists(), "nothing is made there");

    // Commands and probes begin there too, whatever has become of the directory, and of the supervisor.
    let mut spec = machine.shell("late", "exec sleep 1000");
    spec.working_dir = Some("/srv/deep".to_owned());
    pods.start_container("a", &spec).await.unwrap();
    let change = format!("cd /; busybox rmdir /srv/deep; busybox ln -s {outside} /srv/deep");
    assert_eq!(output(&pods, "a", request("late", &change, false)).await.0, 0);
    for taken_over in [false, true] {
        if taken_over {
            let old = crate::common::supervisor_of(&machine, "a");
            let mut events = pods.events();
            nix::sys::signal::kill(nix::unistd::Pid::from_raw(old), nix::sys::signal::Signal::SIGKILL).unwrap();
            while crate::common::supervisor_of(&machine, "a") == old || !pods.pod("a").await.unwrap().ready {
                tokio::time::timeout(Duration::from_secs(10), events.recv()).await.unwrap().unwrap();
            }
        }
        let refused = pods.exec("a", request("late", "pwd", false), crate::kit::NO_IO).await.unwrap_err().to_string();
        assert!(refused.contains("/srv/deep") && refused.contains("lead out of the container"), "{refused}");
    }
    pods.remove_pod("a").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_kept_is_roots_alone_and_containers_of_others_run_on() {
    use std::os::unix::fs::PermissionsExt;
    let machine = Machine::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let volume = pods.pod_dir("a").join("volumes/v");
    std::fs::create_dir_all(&volume).unwrap();
    std::fs::set_permissions(&volume, PermissionsExt::from_mode(0o777)).unwrap();
    let mut spec = machine.shell("web", "exec sleep 1000");
    spec.security.run_as_user = Some(101);
    spec.mounts = vec![Mount {
        source: MountSource::Bind(volume),
        target: "/v".into(),
        read_only: false,
        all_read_only: false,
        propagation: Default::default(),
    }];
    pods.start_container("a", &spec).await.unwrap();
    // As earlier versions made them.
    let kept = [machine.config.state_dir.clone(), machine.directory.join("images")];
    for path in &kept {
        std::fs::set_permissions(path, PermissionsExt::from_mode(0o755)).unwrap();
    }
    drop(pods);
    raftsman_runtime::ImageStore::open(raftsman_runtime::ImageStoreConfig::at(&kept[1])).unwrap();
    let pods = machine.agent().await;
    for path in &kept {
        assert_eq!(std::fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o700, "{}", path.display());
    }
    let script = "id -u; cat /etc/passwd > /v/copy && cat /etc/hosts /v/copy | grep -c root";
    assert_eq!(output(&pods, "a", request("web", script, false)).await, (0, "101\n1\n".to_owned()));
    spec.name = "next".to_owned();
    spec.command[2] = "id -u; cat /v/copy > /v/again; ls /v".to_owned();
    pods.start_container("a", &spec).await.unwrap();
    exit(&pods, "a", "next").await;
    assert_eq!(log(&pods, "a", "next", LogOptions::default()).await, "101\nagain\ncopy\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_tells_of_the_machine_is_hidden() {
    let machine = Machine::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let script = "for f in interrupts timer_list keys kcore; do head -c 1 /proc/$f; done; ls /sys/devices/virtual/powercap; \
                  echo x > /proc/sys/kernel/hostname; echo end";
    pods.start_container("a", &machine.shell("main", script)).await.unwrap();
    exit(&pods, "a", "main").await;
    let text = log(&pods, "a", "main", LogOptions::default()).await;
    let mut lines: Vec<&str> = text.lines().filter(|line| !line.contains("No such file")).collect();
    lines.sort_unstable();
    assert_eq!(lines, ["/bin/sh: can't create /proc/sys/kernel/hostname: Read-only file system", "end"], "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_change_while_a_container_runs() {
    let machine = Machine::new().await;
    let pods = machine.agent().await;
    let size =
        |quota: i64, memory: i64| PodSize { cpu_shares: Some(512), cpu_quota: Some(quota), memory: Some(memory) };
    let mut spec = pod("a");
    (spec.cpu_shares, spec.cpu_quota, spec.memory) = (Some(512), Some(20_000), Some(64 << 20));
    pods.create_pod(&spec).await.unwrap();
    // Holds ten megabytes.
    let mut main = machine.shell("main", "x=$(yes | head -c 10000000); echo held; exec sleep 1000");
    (main.limits.cpu_quota, main.limits.cpu_period, main.limits.memory) = (Some(20_000), Some(100_000), Some(64 << 20));
    pods.start_container("a", &main).await.unwrap();
    let before = status(&pods, "a", "main").await;
    let limit = |file: &str, controller: &str| {
        let path = group_file(before.pid.unwrap(), controller, file);
        std::fs::read_to_string(path).unwrap().trim().to_owned()
    };
    let memory = || match Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        true => limit("memory.max", "memory"),
        false => limit("memory.limit_in_bytes", "memory"),
    };
    for (quota, bytes) in [(50_000, 128_i64 << 20), (10_000, 48 << 20)] {
        let limits = Limits { cpu_quota: Some(quota), memory: Some(bytes), ..main.limits.clone() };
        let containers = [("main".to_owned(), limits.clone())].into();
        pods.resize_pod("a", &Resize { pod: size(quota, bytes), containers }).await.unwrap();
        assert_eq!(memory(), bytes.to_string());
        let now = status(&pods, "a", "main").await;
        assert_eq!((now.limits, now.pid), (limits, before.pid), "the same process goes on");
        assert_eq!(pods.pod("a").await.unwrap().spec.size(), size(quota, bytes));
    }
    let tiny = Limits { memory: Some(4096), ..main.limits.clone() };
    let resize = Resize { pod: size(10_000, 48 << 20), containers: [("main".to_owned(), tiny)].into() };
    let refused = pods.resize_pod("a", &resize).await.unwrap_err().to_string();
    assert!(refused.starts_with("cannot decrease memory limits: attempting to set container \"main\""), "{refused}");
    assert_eq!(memory(), (48 << 20).to_string());
    pods.remove_pod("a").await.unwrap();
}
