//! Pods that ask for what their node does not have.

use super::{Bench, node, pod};
use crate::testing::Heard;
use serde_json::json;

async fn event(bench: &mut Bench, reason: &str) -> String {
    let heard = bench.hear(|heard| match heard {
        Heard::Event(of, message) if of == reason => Some(message.clone()),
        _ => None,
    });
    heard.await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_runs_only_where_the_handler_of_its_class_is() {
    let mut bench = Bench::new();
    bench.kubelet.runtime_handlers = vec!["plain".to_owned()];
    let master = bench.master().await;
    node(&master);
    let agent = bench.agent(&[&master]);
    let put = |name: &str, handler: &str| {
        master.put("node.k8s.io/runtimeclasses", "", name, json!({"metadata": {"name": name}, "handler": handler}));
        let mut pod = pod(name, json!({}));
        pod["spec"]["runtimeClassName"] = json!(name);
        master.put("pods", "default", name, pod);
    };
    put("boxed", "runsc");
    let told = event(&mut bench, "FailedCreatePodSandBox").await;
    assert!(told.contains("no runtime for \"runsc\"") && told.ends_with("crun, plain, runc, youki"), "{told}");
    put("named", "plain");
    bench.phase("named", "Running").await;
    assert!(!bench.pods.pods.lock().contains_key("boxed"));
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_profile_of_the_node_is_asked_for_only_where_there_is_app_armor() {
    let mut bench = Bench::new();
    let master = bench.master().await;
    node(&master);
    let agent = bench.agent(&[&master]);
    let put = |name: &str, profile| {
        master.put("pods", "default", name, pod(name, json!({"securityContext": {"appArmorProfile": profile}})));
    };
    put("own", json!({"type": "Localhost", "localhostProfile": "web"}));
    if raftsman_runtime::has_app_armor() {
        bench.phase("own", "Running").await;
        let asked = bench.pods.specs.lock()[0].security.app_armor.clone();
        assert_eq!(asked, Some(raftsman_runtime::border::AppArmor::Localhost("web".to_owned())));
    } else {
        assert_eq!(bench.phase("own", "Failed").await["reason"], "AppArmor");
        put("usual", json!({"type": "RuntimeDefault"}));
        assert!(event(&mut bench, "AppArmorNotEnforced").await.contains("RuntimeDefault"));
    }
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unsafe_sysctls_need_the_nodes_consent() {
    let mut bench = Bench::new();
    bench.kubelet.allowed_unsafe_sysctls = Some(vec!["net.core.*".to_owned()]);
    let master = bench.master().await;
    node(&master);
    let agent = bench.agent(&[&master]);
    for (uid, sysctl, phase) in [
        ("safe", "kernel/shm_rmid_forced", "Running"),
        ("listed", "net.core.somaxconn", "Running"),
        ("unlisted", "kernel.msgmax", "Failed"),
    ] {
        let mut pod = pod(uid, json!({}));
        pod["spec"]["securityContext"] = json!({"sysctls": [{"name": sysctl, "value": "1"}]});
        master.put("pods", "default", uid, pod);
        assert_eq!(bench.phase(uid, phase).await["reason"] == "SysctlForbidden", phase == "Failed");
    }
    agent.stop().await;
}
