//! Agent tests for pods that need a runtime handler, AppArmor or sysctls that the node may lack.

use crate::agent::tests::{Fixture, pod, put_nodes};
use crate::testing::Received;
use serde_json::json;

async fn event(bench: &mut Fixture, reason: &str) -> String {
    let received = bench.wait_for(|received| match received {
        Received::Event(event_reason, message) if event_reason == reason => Some(message.clone()),
        _ => None,
    });
    received.await
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_runs_only_with_known_runtime_handler() {
    let mut bench = Fixture::new();
    bench.kubelet.runtime_handlers = vec!["plain".to_owned()];
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);

    let put = |name: &str, handler: &str| {
        master.put("node.k8s.io/runtimeclasses", "", name, json!({"metadata": {"name": name}, "handler": handler}));
        let mut pod = pod(name, json!({}));
        pod["spec"]["runtimeClassName"] = json!(name);
        master.put("pods", "default", name, pod);
    };

    put("boxed", "runsc");
    let message = event(&mut bench, "FailedCreatePodSandBox").await;
    assert!(message.contains("no runtime for \"runsc\"") && message.ends_with("crun, plain, runc, youki"), "{message}");

    put("named", "plain");
    bench.wait_for_phase("named", "Running").await;
    assert!(!bench.pods.pods.lock().contains_key("boxed"));

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn app_armor_profile_requires_app_armor() {
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);

    let put = |name: &str, profile| {
        master.put("pods", "default", name, pod(name, json!({"securityContext": {"appArmorProfile": profile}})));
    };

    put("own", json!({"type": "Localhost", "localhostProfile": "web"}));
    if raftsman_runtime::has_app_armor() {
        bench.wait_for_phase("own", "Running").await;
        let requested = bench.pods.specs.lock()[0].security.app_armor.clone();
        assert_eq!(requested, Some(raftsman_runtime::interface::AppArmor::Localhost("web".to_owned())));
    } else {
        assert_eq!(bench.wait_for_phase("own", "Failed").await["reason"], "AppArmor");
        put("usual", json!({"type": "RuntimeDefault"}));
        assert_eq!(bench.wait_for_phase("usual", "Failed").await["reason"], "AppArmor");
    }

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unsafe_sysctls_must_be_allowed_by_node() {
    let mut bench = Fixture::new();
    bench.kubelet.allowed_unsafe_sysctls = Some(vec!["net.core.*".to_owned()]);
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);

    for (uid, sysctl, phase) in [
        ("safe", "kernel/shm_rmid_forced", "Running"),
        ("listed", "net.core.somaxconn", "Running"),
        ("unlisted", "kernel.msgmax", "Failed"),
    ] {
        let mut pod = pod(uid, json!({}));
        pod["spec"]["securityContext"] = json!({"sysctls": [{"name": sysctl, "value": "1"}]});
        master.put("pods", "default", uid, pod);
        assert_eq!(bench.wait_for_phase(uid, phase).await["reason"] == "SysctlForbidden", phase == "Failed");
    }

    agent.stop().await;
}
