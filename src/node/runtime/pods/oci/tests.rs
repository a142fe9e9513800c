use super::*;
use crate::interface::{Hook, HookStage, Limits, Mount, MountSource};

fn user() -> User {
    User { uid: 101, gid: 102, groups: vec![50], home: "/home/u".to_owned() }
}

fn spec_with(change: impl FnOnce(&mut PodSpec, &mut ContainerSpec, &mut ImageConfig)) -> Result<Value, RuntimeError> {
    spec_on(false, change)
}

fn spec_on(
    unified: bool,
    change: impl FnOnce(&mut PodSpec, &mut ContainerSpec, &mut ImageConfig),
) -> Result<Value, RuntimeError> {
    let mut pod = PodSpec { hostname: "web-1".to_owned(), ..PodSpec::default() };
    let mut container = ContainerSpec {
        name: "web".to_owned(),
        command: vec!["/bin/true".to_owned()],
        termination_message_path: "/dev/termination-log".to_owned(),
        ..ContainerSpec::default()
    };
    let mut image = ImageConfig::default();
    change(&mut pod, &mut container, &mut image);

    let devices = [HostDevice { path: "/dev/sda".into(), kind: 'b', major: 8, minor: 0, mode: 0o660, uid: 0, gid: 6 }];
    build_spec(&SpecInputs {
        pod: &pod,
        container: &container,
        image: &image,
        user: &user(),
        directory: Path::new("/pods/u"),
        pid_namespace: &PidNamespace::for_pod(&pod, Path::new("/pods/u")),
        termination_message: Path::new("/pods/u/containers/c/termination-message"),
        cgroup: "/raftsman/podu/c",
        unified,
        oom_group: unified,
        v1_mounts: &["/sys/fs/cgroup/cpu,cpuacct".into(), "/sys/fs/cgroup/memory".into()],
        devices: &devices,
        image_volumes: &[],
        mount_guard: None,
        extra_masked_paths: &["/sys/devices/system/cpu/cpu0/thermal_throttle".to_owned()],
        app_armor: None,
    })
}

fn mount<'a>(spec: &'a Value, target: &str) -> &'a Value {
    let matches: Vec<&Value> =
        spec["mounts"].as_array().unwrap().iter().filter(|mount| mount["destination"] == target).collect();
    assert_eq!(matches.len(), 1, "{target}");
    matches[0]
}

#[test]
fn output_is_valid_oci_spec() {
    let spec = spec_with(|_, _, _| {}).unwrap();
    let spec: libcontainer::oci_spec::runtime::Spec = serde_json::from_value(spec).unwrap();
    let process = spec.process().as_ref().unwrap();
    assert_eq!(process.user().uid(), 101);
    // `None` leaves capabilities unchanged; the executor drops them after loading seccomp.
    assert!(process.capabilities().is_none());
    assert!(process.no_new_privileges().is_none());
    assert!(process.rlimits().is_none());
    assert_eq!(spec.linux().as_ref().unwrap().masked_paths().as_ref().unwrap().len(), MASKED_PATHS.len() + 1);
}

#[test]
fn unmasks_proc_only_with_user_namespace() {
    for (own_users, unmasked_proc, masked) in [(true, true, false), (true, false, true), (false, true, true)] {
        let spec = spec_with(|pod, container, _| {
            (pod.own_users, container.security.unmasked_proc) = (own_users, unmasked_proc)
        });
        let linux = &spec.unwrap()["linux"];
        assert_eq!([linux["maskedPaths"].is_array(), linux["readonlyPaths"].is_array()], [masked; 2]);
    }
}

#[test]
fn sets_apparmor_profile_and_fills_empty_home() {
    let confined: libcontainer::oci_spec::runtime::Process =
        serde_json::from_value(process(&user(), &[], &[], false, false, Some("web"))).unwrap();
    assert_eq!(confined.apparmor_profile().as_deref(), Some("web"));
    let spec = spec_with(|_, container, _| container.env = vec![("HOME".to_owned(), String::new())]).unwrap();
    assert!(spec["process"]["env"].as_array().unwrap().contains(&json!("HOME=/home/u")));
}

#[test]
fn command_and_args_replace_entrypoint_and_cmd() {
    let image =
        ImageConfig { entrypoint: vec!["entry".to_owned()], cmd: vec!["cmd".to_owned()], ..ImageConfig::default() };
    let run = |command: &[&str], args: &[&str]| {
        let to_strings = |items: &[&str]| items.iter().map(|item| (*item).to_owned()).collect();
        let container =
            ContainerSpec { command: to_strings(command), args: to_strings(args), ..ContainerSpec::default() };
        super::command(&container, &image).join(" ")
    };

    assert_eq!(run(&[], &[]), "entry cmd");
    assert_eq!(run(&[], &["a"]), "entry a");
    assert_eq!(run(&["c"], &[]), "c");
    assert_eq!(run(&["c"], &["a"]), "c a");

    let reset = ImageConfig { entrypoint: vec![String::new()], ..image.clone() };
    assert_eq!(super::command(&ContainerSpec::default(), &reset), ["cmd"]);
}

#[test]
fn later_env_values_win() {
    let spec = spec_with(|_, container, image| {
        image.env = vec!["PATH=/image/bin".to_owned(), "A=1".to_owned(), "B=2".to_owned()];
        container.env = vec![("A".to_owned(), "3".to_owned()), ("C".to_owned(), String::new())];
    })
    .unwrap();
    assert_eq!(
        spec["process"]["env"],
        json!(["PATH=/image/bin", "HOSTNAME=web-1", "HOME=/home/u", "A=3", "B=2", "C="])
    );
}

#[test]
fn mounts_pod_files_unless_overridden() {
    let spec = spec_with(|_, container, _| {
        container.mounts.push(Mount {
            source: MountSource::Bind(PathBuf::from("/volumes/hosts")),
            target: PathBuf::from("/etc/hosts"),
            read_only: true,
            all_read_only: false,
            propagation: MountPropagation::None,
        });
        container.mounts.push(Mount {
            source: MountSource::Tmpfs(Some(4096)),
            target: PathBuf::from("/cache"),
            read_only: false,
            all_read_only: false,
            propagation: MountPropagation::None,
        });
    })
    .unwrap();

    assert_eq!(mount(&spec, "/etc/hosts")["source"], "/volumes/hosts");
    assert_eq!(mount(&spec, "/etc/hosts")["options"], json!(["rbind", "rprivate", "ro"]));
    assert_eq!(mount(&spec, "/etc/resolv.conf")["source"], "/pods/u/resolv.conf");
    assert_eq!(mount(&spec, "/dev/shm")["source"], "/pods/u/shm");
    assert_eq!(mount(&spec, "/dev/termination-log")["source"], "/pods/u/containers/c/termination-message");

    for target in ["/dev/termination-log", "/etc/resolv.conf"] {
        assert_eq!(
            mount(&spec, target)["options"],
            json!(["rbind", "rprivate", "nosuid", "nodev", "noexec", "rw"]),
            "{target}"
        );
    }
    assert!(mount(&spec, "/cache")["options"].as_array().unwrap().contains(&json!("size=4096")));
}

#[test]
fn only_hosts_file_is_writable_under_read_only_root() {
    let spec = spec_with(|_, container, _| container.security.read_only_root = true).unwrap();

    for (target, mode) in [("/etc/hosts", "rw"), ("/etc/hostname", "ro"), ("/etc/resolv.conf", "ro")] {
        assert!(mount(&spec, target)["options"].as_array().unwrap().contains(&json!(mode)), "{target}");
    }
}

#[test]
fn limits_are_in_kernel_units() {
    let spec = spec_with(|_, container, _| {
        container.limits = Limits {
            cpu_shares: Some(512),
            cpu_quota: Some(20_000),
            memory: Some(64 << 20),
            pids: Some(10),
            ..Limits::default()
        };
    })
    .unwrap();
    assert_eq!(
        spec["linux"]["resources"],
        json!({
            "devices": [{ "allow": false, "access": "rwm" }],
            "cpu": { "shares": 512, "quota": 20_000, "period": 100_000 },
            "memory": { "limit": 64 << 20 },
            "pids": { "limit": 10 },
        })
    );
}

#[test]
fn v1_and_v2_limits_differ_only_in_oom_group() {
    let resources_of =
        |limits: Limits, oom_group| resources(&ContainerSpec { limits, ..ContainerSpec::default() }, oom_group);
    let limits = Limits { memory: Some(64 << 20), cpu_shares: Some(2), pids: Some(0), ..Limits::default() };
    let devices = json!([{ "allow": false, "access": "rwm" }]);
    let mut golden = json!({ "devices": devices, "cpu": { "shares": 2 }, "memory": { "limit": 64 << 20 } });
    assert_eq!(resources_of(limits.clone(), false), golden);
    golden["unified"] = json!({ "memory.oom.group": "1" });
    assert_eq!(resources_of(limits, true), golden);
    let none = Limits { memory: Some(0), cpu_quota: Some(-1), ..Limits::default() };
    assert_eq!(resources_of(none, false), json!({ "devices": devices }));
}

#[test]
fn privileged_containers_get_devices_and_no_masks() {
    let spec = spec_with(|_, container, _| container.security.privileged = true).unwrap();
    assert!(spec["linux"]["maskedPaths"].is_null());
    let device = &spec["linux"]["devices"][0];
    assert_eq!([&device["path"], &device["fileMode"], &device["gid"]], [&json!("/dev/sda"), &json!(0o660), &json!(6)]);
    assert_eq!(spec["linux"]["resources"]["devices"][0]["allow"], true);
    assert_eq!(privileges(&Security { privileged: true, ..Security::default() }).capabilities, None);
}

#[test]
fn capabilities_are_added_and_dropped() {
    let kept = |add: &[&str], drop: &[&str]| {
        let to_strings = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let security =
            Security { add_capabilities: to_strings(add), drop_capabilities: to_strings(drop), ..Security::default() };
        privileges(&security).capabilities.unwrap()
    };
    assert_eq!(kept(&[], &[]).len(), 14);
    assert_eq!(kept(&["CAP_NET_ADMIN"], &["ALL"]), ["NET_ADMIN"]);
    assert!(!kept(&["ALL"], &["SYS_ADMIN"]).contains(&"SYS_ADMIN".to_owned()));
    assert_eq!(kept(&["ALL", "CHOWN", "KILL"], &["ALL", "KILL"]), ["CHOWN"], "dropping wins");
    assert!(!kept(&[], &["kill"]).contains(&"KILL".to_owned()));
}

#[test]
fn namespaces_follow_the_pod() {
    let kinds = |change: fn(&mut PodSpec)| {
        let spec = spec_with(|pod, _, _| change(pod)).unwrap();
        let list = spec["linux"]["namespaces"].as_array().unwrap().clone();
        list.iter().map(|ns| (ns["type"].as_str().unwrap().to_owned(), !ns["path"].is_null())).collect::<Vec<_>>()
    };
    let entry = |name: &str, joined| (name.to_owned(), joined);
    assert_eq!(kinds(|_| {}), [entry("mount", false), entry("pid", false)]);
    assert_eq!(kinds(|pod| pod.share_pid = true), [entry("mount", false), entry("pid", true)]);
    assert_eq!(kinds(|pod| pod.host_pid = true), [entry("mount", false)]);
}

#[test]
fn rejects_missing_command_and_relative_working_dir() {
    let nothing = spec_with(|_, container, _| container.command.clear()).unwrap_err();
    assert!(nothing.to_string().contains("no command"));
    let relative = spec_with(|_, container, _| container.working_dir = Some("x".to_owned())).unwrap_err();
    assert!(relative.to_string().contains("absolute"));
}

/// The mounts at or below `/sys/fs/cgroup`.
fn cgroup_mounts(spec: &Value) -> Vec<String> {
    let all = spec["mounts"].as_array().unwrap();
    let cgroups = all.iter().filter(|mount| mount["destination"].as_str().unwrap().starts_with("/sys/fs/cgroup"));
    cgroups
        .map(|mount| format!("{} {} {}", mount["type"], mount["destination"], mount["source"]).replace('"', ""))
        .collect()
}

#[test]
fn privileged_container_binds_host_cgroup2_mount() {
    let on_v2 = |privileged| spec_on(true, |_, container, _| container.security.privileged = privileged).unwrap();
    assert_eq!(cgroup_mounts(&on_v2(false)), ["cgroup /sys/fs/cgroup cgroup"]);
    assert_eq!(cgroup_mounts(&on_v2(true)), ["bind /sys/fs/cgroup /sys/fs/cgroup"]);
    let has_cgroup_namespace =
        |spec: &Value| spec["linux"]["namespaces"].as_array().unwrap().contains(&json!({ "type": "cgroup" }));
    assert_eq!((has_cgroup_namespace(&on_v2(false)), has_cgroup_namespace(&on_v2(true))), (true, false));
}

#[test]
fn shared_pid_namespace_binds_v1_cgroups_individually() {
    let on_v1 = |shared| spec_with(|pod, _, _| pod.share_pid = shared).unwrap();
    assert_eq!(cgroup_mounts(&on_v1(false)), ["cgroup /sys/fs/cgroup cgroup"]);
    assert_eq!(
        cgroup_mounts(&on_v1(true)),
        [
            "tmpfs /sys/fs/cgroup tmpfs",
            "bind /sys/fs/cgroup/cpu,cpuacct /sys/fs/cgroup/cpu,cpuacct/raftsman/podu/c",
            "bind /sys/fs/cgroup/memory /sys/fs/cgroup/memory/raftsman/podu/c",
        ]
    );
}

#[test]
fn maps_mount_propagation_modes() {
    let spec_for = |propagation| {
        spec_with(|_, container, _| {
            container.mounts.push(Mount {
                source: MountSource::Bind(PathBuf::from("/var/lib/kubelet")),
                target: PathBuf::from("/k"),
                read_only: false,
                all_read_only: false,
                propagation,
            });
        })
        .unwrap()
    };

    for (propagation, option, root) in [
        (MountPropagation::None, "rprivate", Value::Null),
        (MountPropagation::HostToContainer, "rslave", Value::Null),
        (MountPropagation::Bidirectional, "rshared", json!("shared")),
    ] {
        let spec = spec_for(propagation);
        assert_eq!(mount(&spec, "/k")["options"], json!(["rbind", option, "rw"]));
        assert_eq!(spec["linux"]["rootfsPropagation"], root);
    }
}

#[test]
fn hooks_have_their_oci_names() {
    assert!(spec_with(|_, _, _| {}).unwrap().get("hooks").is_none());
    let hook = Hook { path: "/bin/link".into(), args: vec!["link".to_owned()], env: Vec::new(), timeout: None };
    let stages = [HookStage::Prestart, HookStage::CreateRuntime, HookStage::CreateContainer, HookStage::Poststart];
    let spec = spec_with(|_, container, _| container.hooks = stages.map(|stage| (stage, vec![hook.clone()])).into());
    let list = json!([{ "path": "/bin/link", "args": ["link"] }]);
    let expected = json!({ "prestart": list, "createRuntime": list, "createContainer": list, "poststart": list });
    assert_eq!(spec.unwrap()["hooks"], expected);
}

#[test]
fn allows_only_listed_block_device() {
    let device = BlockDevice { major: 7, minor: 3, read_only: true, character: false };
    let spec = spec_with(|_, container, _| container.devices.push(device)).unwrap();
    let expected = json!([
        { "allow": false, "access": "rwm" }, { "allow": true, "type": "b", "major": 7, "minor": 3, "access": "rm" },
    ]);
    assert_eq!(spec["linux"]["resources"]["devices"], expected);
}

#[test]
fn outer_mounts_come_before_inner_ones() {
    let spec = spec_with(|_, container, _| {
        for target in ["/app/uploads", "/dev/shm", "/x/../app/", "etc", "/dev"] {
            container.mounts.push(Mount {
                source: MountSource::Bind(PathBuf::from("/volume")),
                target: PathBuf::from(target),
                read_only: false,
                all_read_only: false,
                propagation: MountPropagation::None,
            });
        }
    })
    .unwrap();

    let position = |target| spec["mounts"].as_array().unwrap().iter().position(|entry| entry == mount(&spec, target));
    for (outer, inner) in [("/app", "/app/uploads"), ("/etc", "/etc/resolv.conf"), ("/.host-dev", "/.host-dev/shm")] {
        assert!(position(outer) < position(inner), "{outer}");
    }
}
