//! Container root file system tests: nested mounts, image volumes, users and devices.

use crate::kit::{TestHost, archive, busybox_layers, header, hex, image_with_config, log, pod, status, wait_for_exit};
use raftsman_runtime::LocalPods;
use raftsman_runtime::interface::{
    ContainerSpec, ContainerUser, Images as _, LogOptions, Mount, MountSource, PodSpec, Pods as _,
};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

fn bind(source: &Path, target: &str, read_only: bool) -> Mount {
    let source = MountSource::Bind(source.to_owned());
    Mount { source, target: target.into(), read_only, all_read_only: false, propagation: Default::default() }
}

/// Loads busybox with this configuration and these symlinks, and returns the image ID.
async fn load(machine: &TestHost, run: Value, links: &[(&str, &str)]) -> String {
    let mut top = tar::Builder::new(Vec::new());
    for (path, target) in links {
        top.append_link(&mut header(path, tar::EntryType::Symlink, 0o777, 0), path, target).unwrap();
    }

    let mut layers = busybox_layers();
    layers.push(top.into_inner().unwrap());
    let diff_ids: Vec<String> = layers.iter().map(|layer| format!("sha256:{}", hex(layer))).collect();
    let image = image_with_config(&layers, &diff_ids, <[u8]>::to_vec, "linux", &run);

    let path = machine.directory.join("custom.tar");
    archive(&image, "custom:1", &path);
    machine.images.load(&path).await.unwrap();

    format!("sha256:{}", image.config_digest)
}

async fn output_of(pods: &LocalPods, uid: &str, spec: &ContainerSpec) -> String {
    pods.start_container(uid, spec).await.unwrap();
    wait_for_exit(pods, uid, &spec.name).await;
    log(pods, uid, &spec.name, LogOptions::default()).await
}

async fn transient_start_error(pods: &LocalPods, spec: &ContainerSpec) -> String {
    match pods.start_container("a", spec).await {
        Err(error) if error.is_transient() => error.to_string(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn volumes_nest_in_any_order_even_if_read_only() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let config = pods.pod_dir("a").join("volumes/config");
    let claim = machine.directory.join("claim");
    for (volume, text) in [(&config, "config\n"), (&claim, "claim\n")] {
        fs::create_dir_all(volume).unwrap();
        fs::write(volume.join("file"), text).unwrap();
    }
    let mut spec = machine.shell("main", "cat /app/file /app/deep/one; echo kept >/app/deep/uploads/new");
    spec.mounts = vec![
        bind(&claim, "/app/deep/uploads", false),
        bind(&claim.join("file"), "/app/deep/one", true),
        bind(&config, "/app", true),
    ];
    assert_eq!(output_of(&pods, "a", &spec).await, "config\nclaim\n");
    assert_eq!(fs::read_to_string(claim.join("new")).unwrap(), "kept\n");

    // No mount point is created in a read-only claim.
    spec.name = "reader".to_owned();
    spec.mounts = vec![bind(&claim, "/data", true), bind(&config, "/data/inner", true)];
    let message = transient_start_error(&pods, &spec).await;
    assert!(message.contains("\"/data/inner\" does not exist in the read-only volume at \"/data\""), "{message}");
    assert!(!claim.join("inner").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn symlink_in_volume_cannot_redirect_mount_to_root_or_dev() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;

    let [outer, inner, sibling] = ["outer", "inner", "beside"].map(|name| machine.directory.join(name));
    for directory in [&outer.join("real"), &inner, &sibling] {
        fs::create_dir_all(directory).unwrap();
    }
    for (link, target) in [("root", "/"), ("devices", "/dev"), ("alias", "real")] {
        symlink(target, outer.join(link)).unwrap();
    }
    symlink(&sibling, inner.join("dev")).unwrap();

    let image_id = load(&machine, json!({}), &[("via", "/data")]).await;
    let container = |name: &str, target: &str| ContainerSpec {
        image_id: image_id.clone(),
        mounts: vec![bind(&outer, "/data", false), bind(&inner, target, false)],
        ..machine.shell(name, "ls /data/real")
    };

    for (uid, own_users) in [("a", false), ("b", true)] {
        if own_users && !raftsman_runtime::has_user_namespaces() {
            continue;
        }

        pods.create_pod(&PodSpec { own_users, ..pod(uid) }).await.unwrap();
        for (name, target) in [("root", "/data/root"), ("devices", "/data/devices"), ("via", "/via/root")] {
            let error = pods.start_container(uid, &container(name, target)).await.unwrap_err().to_string();
            assert_eq!([&sibling, &inner].map(|dir| fs::read_dir(dir).unwrap().count()), [0, 1], "{uid} {target}");
            assert!(error.contains("symbolic link to / or /dev"), "{error}");
        }

        // Other links are followed.
        assert_eq!(output_of(&pods, uid, &container("alias", "/data/alias")).await, "dev\n", "{uid}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn image_volumes_are_writable_under_read_only_root() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;

    let host = machine.directory.join("host");
    fs::create_dir(&host).unwrap();
    let run = json!({"Volumes": {"/": {}, "/etc": {}, "/absent": {}, "/link": {}, "/gone": {}}});
    let image_id = load(&machine, run, &[("link", host.to_str().unwrap())]).await;

    let script = "for d in /bin /etc /absent /link /gone; do touch $d/new 2>/dev/null && echo $d; done; head -c4 /etc/passwd; echo";
    let mut spec = ContainerSpec { image_id, ..machine.shell("main", script) };
    spec.security.read_only_root = true;

    for (uid, own_users) in [("a", false), ("b", true)] {
        if own_users && !raftsman_runtime::has_user_namespaces() {
            continue;
        }

        pods.create_pod(&PodSpec { own_users, ..pod(uid) }).await.unwrap();
        let claim = machine.directory.join(uid);
        fs::create_dir(&claim).unwrap();
        spec.mounts = vec![bind(&claim, "/gone", false)];

        assert_eq!(output_of(&pods, uid, &spec).await, "/etc\n/absent\n/link\n/gone\nroot\n", "{uid}");
        assert!(claim.join("new").exists() && !host.join("new").exists());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_images_and_mounts_give_transient_errors() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let host = machine.directory.join("host");
    fs::create_dir(&host).unwrap();

    for (run, link, expected) in [
        (json!({"User": "nobody-here"}), ("x", "y"), "user \"nobody-here\" is not in"),
        (json!({"User": "4294967295"}), ("x", "y"), "larger than"),
        (json!({}), ("dev", host.to_str().unwrap()), "/dev is a symbolic link"),
        (json!({}), ("data", "/"), "root directory"),
        (json!({}), ("data", "/dev"), "link to /dev"),
    ] {
        let mut spec = ContainerSpec { image_id: load(&machine, run, &[link]).await, ..machine.shell("main", "true") };
        spec.mounts = vec![bind(&host, "/data", false)];
        let message = transient_start_error(&pods, &spec).await;
        assert!(message.contains(expected), "{message}");
    }

    assert_eq!(fs::read_dir(&host).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn privileged_non_root_user_opens_devices_and_is_reported() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let mut spec = machine.shell("main", "echo x >/dev/null && grep Groups /proc/self/status");
    spec.security.privileged = true;
    spec.security.run_as_user = Some(101);
    spec.security.supplemental_groups = vec![7];
    assert_eq!(output_of(&pods, "a", &spec).await.trim(), "Groups:\t7 102");
    assert_eq!(status(&pods, "a", "main").await.user, Some(ContainerUser { uid: 101, gid: 102, groups: vec![102, 7] }));
}
