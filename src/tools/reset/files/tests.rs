use super::*;
use crate::host::Host;
use crate::testing::{CONFIG, Machine};
use nix::mount::{MsFlags, mount};
use raftsman_cli::machine::{PLAN_FILE, unmount_below};
use raftsman_sys::is_mount_point;
use serde_json::json;
use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::symlink;
use std::time::Duration;

const OWN: [&str; 19] = [
    "etc/raftsman/pki/ca.key",
    "etc/raftsman/pki/.sa.key.new",
    "etc/raftsman/pki/disk.key",
    "etc/raftsman/config.yaml.previous",
    "etc/raftsman/.deployed.json",
    "etc/raftsman/pki/masters.json.new",
    "kubelet/plugins/driver/csi.sock",
    "kubelet/pods/u1/volumes/a",
    "log/pods/default_web_u1/main/0.log",
    "raftsman/images/layers/a/bin/sh",
    "raftsman/images/refs/a.json",
    "raftsman/manifests/cluster-file/a.yaml",
    "raftsman/node/desired/secrets",
    "raftsman/log-store/0/stream.json",
    "raftsman/node/namespaces/u1/net",
    "raftsman/node/pods/u1/pod.json",
    "raftsman/node/terminations/u1",
    "raftsman/store/log/manifest",
    "raftsman/store/lineage/lineage",
];
const VOLUME: &str = "raftsman/node/local-path/pvc-1/data";

fn reset(host: &Host, options: FileOptions) -> FilePlan {
    let plan = plan(host, options).unwrap();
    let errors: Vec<_> = plan.mounts.unmount().into_iter().chain(plan.delete_data()).collect();
    assert!(errors.is_empty(), "{errors:?}");
    plan.finish().unwrap();
    plan
}

fn bind(machine: &Machine, source: &str, target: &str, flags: MsFlags) {
    let none = None::<&str>;
    std::fs::create_dir_all(machine.path(target)).unwrap();
    mount(Some(&machine.path(source)), &machine.path(target), none, MsFlags::MS_BIND | flags, none).unwrap();
}

#[test]
fn deletes_all_of_a_host_and_volumes_only_on_request() {
    for (delete_volumes, left) in [(false, &["etc", "kubelet", "log", VOLUME][..]), (true, &["etc", "kubelet", "log"])]
    {
        let machine = Machine::new();
        machine.create(&OWN);
        machine.create(&[VOLUME]);
        std::fs::create_dir(machine.path("log/containers")).unwrap();
        symlink("../pods/default_web_u1/main/0.log", machine.path("log/containers/web.log")).unwrap();
        let plan = reset(&machine.host(json!({})).unwrap(), FileOptions { delete_volumes, ..FileOptions::default() });
        assert_eq!(machine.leaves(), left);
        assert_eq!(plan.kept.len(), usize::from(!delete_volumes), "{:?}", plan.kept);
    }
}

#[test]
fn copies_of_replicated_volumes_are_deleted_only_on_request() {
    const COPY: &str = "raftsman/node/replicated/pvc-2/image";

    for (delete_volumes, left) in [(false, &["etc", "kubelet", "log", COPY][..]), (true, &["etc", "kubelet", "log"])] {
        let machine = Machine::new();
        machine.create(&OWN);
        machine.create(&[COPY, "raftsman/node/volume-process/log"]);

        let plan = reset(&machine.host(json!({})).unwrap(), FileOptions { delete_volumes, ..FileOptions::default() });

        assert_eq!(machine.leaves(), left);
        assert_eq!(plan.kept.len(), usize::from(!delete_volumes), "{:?}", plan.kept);
    }
}

#[test]
fn fault_disks_are_unmounted_and_deleted_only_on_request() {
    let image = "raftsman/node/fault-disks/pvc-2/image";
    let mount_point = "raftsman/node/fault-disks/pvc-2/mount";

    for delete_volumes in [false, true] {
        let machine = Machine::new();
        machine.create(&OWN);
        machine.create(&[VOLUME, image, "disk/data/file", "raftsman/node/faults/effect"]);
        bind(&machine, "disk", mount_point, MsFlags::empty());
        symlink(machine.path(mount_point).join("data"), machine.path("raftsman/node/local-path/pvc-2")).unwrap();

        let plan = reset(&machine.host(json!({})).unwrap(), FileOptions { delete_volumes, ..FileOptions::default() });

        assert!(!is_mount_point(&machine.path(mount_point)));
        assert!(!machine.path("raftsman/node/faults").exists());
        assert_eq!(machine.path(image).exists(), !delete_volumes);
        assert_eq!(plan.kept.is_empty(), delete_volumes, "{:?}", plan.kept);
    }
}

#[test]
fn keeps_and_reports_backups_and_files_of_others() {
    let machine = Machine::new();
    let others = [
        "etc/raftsman/pki/backup.key",
        "etc/raftsman/pki/ca-bundle.crt",
        "etc/raftsman/scheduler.yaml",
        "kubelet/seccomp",
        "log/pods/default_web_u2/main/0.log",
        "raftsman/backups/a.backup",
        "raftsman/images/logo.png",
        "raftsman/manifests/mine.yaml",
        "raftsman/node/desired/mine/a.backup",
        "raftsman/node/index.js",
        "raftsman/photos/a.png",
        "raftsman/store/prices.csv",
    ];

    machine.create(&OWN);
    machine.create(&others);

    let backup = json!({ "every": "1h", "keep": 1, "dir": machine.path("raftsman/node/desired/mine") });
    let plan = reset(&machine.host(json!({ "backup": backup })).unwrap(), FileOptions::default());

    let mut left = [&others[..], &["raftsman/node/desired/secrets"]].concat();
    left.sort();
    assert_eq!(machine.leaves(), left);
    assert_eq!(
        plan.kept[&machine.path("raftsman/backups")],
        "backups, which contain the cluster's Secrets and may contain its CA key"
    );
    assert!(plan.kept[&machine.path("etc/raftsman/pki/backup.key")].starts_with("decrypts"));
    assert!(plan.kept[&machine.path("raftsman/manifests/mine.yaml")].contains("later cluster"));
    assert!(plan.kept.contains_key(&machine.path("raftsman/photos")));
}

#[test]
fn the_key_of_the_backups_is_kept_and_reported_wherever_it_is() {
    for (key, key_file) in [("keys/backup.key", Some("keys/master.key")), ("etc/raftsman/pki/disk.key", None)] {
        let machine = Machine::new();
        machine.create(&OWN);
        machine.create(&[key, "raftsman/backups/a.backup"]);
        let encryption = json!({ "keyFile": key_file.map(|file| machine.path(file)) });
        let plan = reset(&machine.host(json!({ "encryption": encryption })).unwrap(), FileOptions::default());
        assert!(machine.path(key).exists() && plan.kept[&machine.path(key)].starts_with("decrypts"), "{key}");
    }
}

#[test]
fn keys_beside_the_data_dir_are_deleted_except_that_of_the_backups() {
    let machine = Machine::new();
    machine.create(&[
        "raftsman/pki/ca.crt",
        "raftsman/node/desired/a",
        "raftsman.keys/secrets.key",
        "raftsman.keys/network-key",
    ]);
    symlink(machine.path("raftsman.keys/network-key"), machine.path("raftsman/node/network-key")).unwrap();
    symlink(machine.path("raftsman.keys/sa.key"), machine.path("raftsman/pki/sa.key")).unwrap();
    for name in ["host.key", "ca.key", "disk.key", "backup.key"] {
        machine.create(&[&format!("raftsman.keys/{name}")]);
        symlink(machine.path("raftsman.keys").join(name), machine.path("raftsman/pki").join(name)).unwrap();
    }

    let host = machine.host(json!({ "pki": { "dir": machine.path("raftsman/pki") } })).unwrap();
    let plan = reset(&host, FileOptions::default());

    let kept: Vec<_> = plan.kept.keys().cloned().collect();
    assert_eq!(kept, ["raftsman/pki/backup.key", "raftsman.keys/backup.key"].map(|path| machine.path(path)));
    assert_eq!(crate::host::entries(&machine.path("raftsman.keys")), [machine.path("raftsman.keys/backup.key")]);
}

#[test]
fn a_store_on_its_own_disk_is_emptied_after_the_keys_are_deleted() {
    let machine = Machine::new();
    machine.create(&["disk/lineage/lineage", "disk/log/manifest", "disk/lost+found/a", "etc/raftsman/pki/host.key"]);
    bind(&machine, "disk", "raftsman/store", MsFlags::empty());
    let plan = reset(&machine.host(json!({})).unwrap(), FileOptions::default());
    assert_eq!(machine.leaves(), ["disk/lost+found/a", "etc", "raftsman/store/lost+found/a"]);
    assert!(plan.paths().next().unwrap().ends_with("host.key"));
}

#[test]
fn an_interrupted_restore_is_deleted() {
    let machine = Machine::new();
    machine.create(&["raftsman/store/restoring/state/a"]);
    reset(&machine.host(json!({})).unwrap(), FileOptions::default());
    assert_eq!(machine.leaves(), ["etc"]);
}

/// Mounts a FUSE file system that has no server. Every access blocks until the result is dropped.
fn mount_unresponsive(target: &Path) -> File {
    std::fs::create_dir_all(target).unwrap();
    let device = File::options().read(true).write(true).open("/dev/fuse").unwrap();
    let options = format!("fd={},rootmode=40000,user_id=0,group_id=0", device.as_raw_fd());
    mount(Some("unresponsive"), target, Some("fuse"), MsFlags::empty(), Some(options.as_str())).unwrap();
    device
}

#[test]
fn an_unresponsive_file_server_does_not_block_the_reset() {
    let machine = Machine::new();
    machine.create(&OWN);

    let targets =
        ["kubelet/pods/u1/mount", "raftsman/node/pods/u1/remote", "raftsman/node/local-path/a", "raftsman/nfs"];
    let devices = targets.map(|target| mount_unresponsive(&machine.path(target)));
    let backups = machine.path("raftsman/nfs/backups");
    let host = machine.host(json!({ "backup": { "dir": backups } })).unwrap();

    let (sender, receiver) = std::sync::mpsc::channel();
    let options = FileOptions { delete_volumes: true, ..FileOptions::default() };
    std::thread::spawn(move || sender.send(reset(&host, options).kept));
    let kept = receiver.recv_timeout(Duration::from_secs(60));
    drop(devices);

    assert!(kept.unwrap().contains_key(&backups));
    unmount_below(&machine.root);
    assert_eq!(machine.leaves(), ["etc", "kubelet", "log", "raftsman/nfs", "raftsman/node/local-path/a"]);
}

#[test]
fn directories_that_only_share_a_name_are_kept() {
    let machine = Machine::new();
    let others = ["srv/images/tmp/a.png", "srv/node/names", "srv/store/log/sales"];
    machine.create(&others);
    let fields = json!({ "roles": ["master"], "dataDir": machine.path("srv") });
    reset(&machine.host(fields).unwrap(), FileOptions::default());
    assert_eq!(machine.leaves(), [&["etc"], &others[..]].concat());
}

#[test]
fn local_clusters_and_shared_images_are_kept() {
    for name in ["local", "node", "store"] {
        let machine = Machine::new();
        let dir = machine.path("raftsman").join(name);
        let files = ["admin.kubeconfig", "pki/ca.key", "m1/config.yaml"].map(|file| format!("raftsman/{name}/{file}"));
        machine.create(&files.each_ref().map(String::as_str));
        machine.create(&["raftsman/images/refs/a.json"]);

        let identity = json!({ "name": name, "clusterId": "c-2", "hosts": [{ "name": "m1" }] });
        std::fs::write(dir.join(PLAN_FILE), identity.to_string()).unwrap();

        let before = machine.leaves();
        let options = FileOptions { delete_volumes: true, are_images_shared: true };
        let plan = reset(&machine.host(json!({})).unwrap(), options);
        assert_eq!(machine.leaves(), [vec!["etc".to_owned()], before].concat());
        assert!(plan.kept[&dir].contains("local cluster"));
    }
}

#[test]
fn device_sockets_are_not_taken_for_those_of_a_real_kubelet() {
    let machine = Machine::new();
    machine.create(&OWN);
    machine.create(&["kubelet/pod-resources/kubelet.sock", "kubelet/device-plugins/raftsman_checkpoint"]);
    reset(&machine.host(json!({})).unwrap(), FileOptions::default());
    assert!(!machine.path("kubelet/pod-resources").exists() && !machine.path("kubelet/device-plugins").exists());
}

#[test]
fn a_real_kubelet_keeps_its_files_and_mounts() {
    let machine = Machine::new();
    machine.create(&OWN);
    machine.create(&["kubelet/cpu_manager_state", "disk/data"]);
    bind(&machine, "disk", "kubelet/pods/u2/mount", MsFlags::empty());
    bind(&machine, "disk", "kubelet/pods/u1/mount", MsFlags::empty());
    reset(&machine.host(json!({})).unwrap(), FileOptions::default());
    let kubelet = ["kubelet/cpu_manager_state", "kubelet/plugins/driver/csi.sock", "kubelet/pods/u2/mount/data"];
    assert_eq!(machine.leaves(), [&["disk/data", "etc"], &kubelet[..], &["log"]].concat());
}

#[test]
fn nothing_is_deleted_or_unmounted_through_a_mount_or_symlink() {
    let machine = Machine::new();
    machine.create(&OWN);
    machine.create(&["disk/data", "nfs/data"]);
    for dir in ["kubelet", "raftsman/node/pods", "disk"] {
        bind(&machine, dir, dir, MsFlags::empty());
        raftsman_sys::make_shared(&machine.path(dir)).unwrap();
    }
    bind(&machine, "nfs", "disk/below", MsFlags::empty());
    bind(&machine, "disk", "kubelet/pods/u1/mount", MsFlags::MS_REC);
    bind(&machine, "nfs", "raftsman/node/pods/u1/remote", MsFlags::empty());
    bind(&machine, "nfs", "raftsman/node/local-path/pvc-1", MsFlags::empty());
    symlink(machine.path("disk"), machine.path("raftsman/node/pods/u1/link")).unwrap();
    symlink(machine.path("disk"), machine.path("kubelet/plugins_registry")).unwrap();
    std::fs::rename(machine.path("raftsman/images"), machine.path("big")).unwrap();
    symlink("../big", machine.path("raftsman/images")).unwrap();

    reset(&machine.host(json!({})).unwrap(), FileOptions { delete_volumes: true, ..FileOptions::default() });
    let outside = ["big/layers/a/bin/sh", "big/refs/a.json", "disk/below/data", "disk/data", "etc", "kubelet", "log"];
    assert_eq!(machine.leaves(), [&outside[..], &["nfs/data", "raftsman/images", VOLUME]].concat());
    assert!(!is_mount_point(&machine.path("kubelet")));
}

#[test]
fn a_failed_deletion_is_reported_and_resumed() {
    let machine = Machine::new();
    machine.create(&OWN);
    machine.create(&["disk/data"]);
    let host = machine.host(json!({})).unwrap();
    let first = plan(&host, FileOptions::default()).unwrap();
    bind(&machine, "disk", "raftsman/images/layers/late", MsFlags::empty());
    bind(&machine, "disk", "raftsman/store/log/late", MsFlags::empty());
    let errors = first.delete_data();
    assert!(
        errors.len() == 2 && errors.iter().all(|error| format!("{error:#}").contains("still a mount point")),
        "{errors:?}"
    );
    assert!(
        machine.path(CONFIG).exists()
            && !host.store_dir().exists()
            && !machine.path("etc/raftsman/pki/ca.key").exists()
    );

    unmount_below(&machine.root);
    reset(&host, FileOptions::default());
    assert_eq!(machine.leaves(), ["disk/data", "etc", "kubelet", "log"]);
}

#[test]
fn relative_directories_are_refused() {
    let error = Machine::new().host(json!({ "dataDir": "" })).err().unwrap().to_string();
    assert!(error.contains("dataDir") && error.contains("absolute path"), "{error}");
}
