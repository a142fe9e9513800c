//! Seccomp profiles of the node's own.

use crate::common::{output, request};
use crate::kit::{Machine, exit, log, pod};
use raftsman_runtime::border::{LogOptions, Pods as _, RuntimeError};
use serde_json::json;
use std::fs;

#[tokio::test(flavor = "multi_thread")]
async fn a_localhost_profile_binds_a_container_and_its_commands() {
    let machine = Machine::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let mut spec = machine.shell("main", "exec sleep 1000");
    spec.security.seccomp_profile = Some("own/full.json".into());
    let error = pods.start_container("a", &spec).await.unwrap_err();
    assert!(matches!(&error, RuntimeError::Transient(why) if why.contains("own/full.json")), "{error}");

    let file = machine.config.seccomp_dir.join("own/full.json");
    let rule = json!({"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28});
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(&file, json!({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]}).to_string()).unwrap();
    pods.start_container("a", &spec).await.unwrap();
    let mut first = machine.shell("first", "mkdir /made");
    first.security = spec.security.clone();
    first.security.no_new_privileges = true;
    pods.start_container("a", &first).await.unwrap();
    assert_eq!(exit(&pods, "a", "first").await.code, 1);
    assert!(log(&pods, "a", "first", LogOptions::default()).await.contains("No space left"));
    fs::remove_file(&file).unwrap();
    let (code, text) = output(&pods, "a", request("main", "touch /file && mkdir /made 2>&1", false)).await;
    assert!(code == 1 && text.contains("No space left"), "{text}");
}
