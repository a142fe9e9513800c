//! Seccomp profiles in real containers.

use crate::kit::{TestHost, log, pod, wait_for_exit};
use crate::pods::common::{exec_output, exec_request};
use raftsman_runtime::interface::{LogOptions, Mount, MountSource, Pods as _};
use serde_json::json;
use std::fs;
use std::path::Path;

/// Mounts the host's Perl and its libraries, because busybox cannot make arbitrary system calls.
fn perl_mounts() -> Vec<Mount> {
    let directories = ["/usr", "/lib", "/lib64"].into_iter().filter(|directory| Path::new(directory).exists());

    directories
        .map(|directory| Mount {
            source: MountSource::Bind(fs::canonicalize(directory).unwrap_or_else(|_| directory.into())),
            target: directory.into(),
            read_only: true,
            all_read_only: false,
            propagation: Default::default(),
        })
        .collect()
}

/// A script that prints the name of each call that fails with EPERM. The arguments are invalid, so a call that reaches
/// the kernel fails with another error.
fn print_denied_calls() -> String {
    let calls = [
        ("inet", libc::SYS_socket, libc::AF_INET),
        ("alg", libc::SYS_socket, libc::AF_ALG),
        ("vsock", libc::SYS_socket, libc::AF_VSOCK),
        ("keyctl", libc::SYS_keyctl, -1),
        ("unshare", libc::SYS_unshare, -1),
    ];
    let statements = calls.map(|(name, number, argument)| {
        format!("syscall({number}, {argument}, -1, 0); print q({name}) if $! == {};", libc::EPERM)
    });

    format!("/usr/bin/perl -le '{}'", statements.concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn default_profile_follows_capabilities_in_container_and_exec() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let script = print_denied_calls();
    let confined = machine.shell("confined", &script);
    let mut admin = machine.shell("admin", &script);
    admin.security.add_capabilities = vec!["SYS_ADMIN".to_owned()];
    let mut unconfined = machine.shell("unconfined", &script);
    unconfined.security.seccomp_default = false;

    let cases = [(unconfined, ""), (confined, "alg\nvsock\nkeyctl\nunshare\n"), (admin, "alg\nvsock\nkeyctl\n")];
    for (mut spec, denied) in cases {
        spec.mounts = perl_mounts();
        pods.start_container("a", &spec).await.unwrap();
        wait_for_exit(&pods, "a", &spec.name).await;
        assert_eq!(log(&pods, "a", &spec.name, LogOptions::default()).await, denied, "{}", spec.name);

        spec.name.push_str("-exec");
        spec.command = vec!["/bin/sleep".to_owned(), "1000".to_owned()];
        pods.start_container("a", &spec).await.unwrap();
        let output = exec_output(&pods, "a", exec_request(&spec.name, &script, false)).await;
        assert_eq!(output, (0, denied.to_owned()), "{}", spec.name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn localhost_profile_applies_to_container_and_exec() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let mut spec = machine.shell("main", "exec sleep 1000");
    spec.security.seccomp_profile = Some("own/full.json".into());
    let error = pods.start_container("a", &spec).await.unwrap_err();
    assert!(error.is_transient() && error.to_string().contains("own/full.json"), "{error}");

    let file = machine.config.seccomp_dir.join("own/full.json");
    let rule = json!({"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28});
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(&file, json!({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]}).to_string()).unwrap();
    pods.start_container("a", &spec).await.unwrap();
    let mut first = machine.shell("first", "mkdir /made");
    first.security = spec.security.clone();
    first.security.no_new_privileges = true;
    pods.start_container("a", &first).await.unwrap();
    assert_eq!(wait_for_exit(&pods, "a", "first").await.code, 1);
    assert!(log(&pods, "a", "first", LogOptions::default()).await.contains("No space left"));
    fs::remove_file(&file).unwrap();
    let (code, text) = exec_output(&pods, "a", exec_request("main", "touch /file && mkdir /made 2>&1", false)).await;
    assert!(code == 1 && text.contains("No space left"), "{text}");
}
