//! `Localhost` seccomp profiles.

use crate::kit::{TestHost, log, pod, wait_for_exit};
use crate::pods::common::{exec_output, exec_request};
use raftsman_runtime::interface::{LogOptions, Pods as _, RuntimeError};
use serde_json::json;
use std::fs;

#[tokio::test(flavor = "multi_thread")]
async fn localhost_profile_applies_to_container_and_exec() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();
    let mut spec = machine.shell("main", "exec sleep 1000");
    spec.security.seccomp_profile = Some("own/full.json".into());
    let error = pods.start_container("a", &spec).await.unwrap_err();
    assert!(matches!(&error, RuntimeError::Transient(message) if message.contains("own/full.json")), "{error}");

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
