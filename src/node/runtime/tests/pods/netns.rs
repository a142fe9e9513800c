//! Network namespace defaults, and the events of pod creation.

use crate::kit::{TestHost, log, pod, wait_for_exit};
use raftsman_runtime::interface::{LogOptions, Pods as _, RuntimeEvent};

const READ_SYSCTLS: &str = "cat /proc/sys/net/ipv4/ip_unprivileged_port_start /proc/sys/net/ipv4/ping_group_range";

#[tokio::test(flavor = "multi_thread")]
async fn low_ports_and_ping_are_unprivileged_by_default() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    let mut strict = pod("b");
    strict.sysctls = vec![("net.ipv4.ip_unprivileged_port_start".to_owned(), "1000".to_owned())];
    for (spec, expected) in [(pod("a"), "0\n0\t2147483647\n"), (strict, "1000\n0\t2147483647\n")] {
        pods.create_pod(&spec).await.unwrap();
        pods.start_container(&spec.uid, &machine.shell("main", READ_SYSCTLS)).await.unwrap();
        wait_for_exit(&pods, &spec.uid, "main").await;
        assert_eq!(log(&pods, &spec.uid, "main", LogOptions::default()).await, expected, "{}", spec.uid);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn creating_pod_causes_no_resync() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;
    pods.create_pod(&pod("a")).await.unwrap();

    let mut events = pods.events();
    pods.create_pod(&pod("b")).await.unwrap();
    pods.start_container("b", &machine.shell("main", "true")).await.unwrap();
    wait_for_exit(&pods, "b", "main").await;

    let mut received = Vec::new();
    while let Ok(event) = events.try_recv() {
        received.push(event);
    }
    assert!(received.contains(&RuntimeEvent::Pod { uid: "b".to_owned() }), "{received:?}");
    assert!(!received.contains(&RuntimeEvent::Resync), "unexpected resync: {received:?}");
}
