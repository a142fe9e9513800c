//! Pod resource usage from cgroup accounting.

use crate::kit::{TestHost, pod};
use raftsman_runtime::interface::{CounterScope, Pods as _};

#[tokio::test(flavor = "multi_thread")]
async fn busy_pod_uses_more_cpu_than_idle_pod() {
    let machine = TestHost::new().await;
    let pods = machine.agent().await;

    for (uid, script) in [("busy", "while :; do :; done"), ("idle", "exec sleep 1000")] {
        pods.create_pod(&pod(uid)).await.unwrap();
        pods.start_container(uid, &machine.shell("main", script)).await.unwrap();
    }
    pods.create_pod(&pod("empty")).await.unwrap();

    let usage = pods.usage().await.unwrap();
    let usage_of = |uid: &str| usage.pods.iter().find(|pod| pod.uid == uid).unwrap();
    let busy = usage_of("busy");
    let idle = usage_of("idle");
    assert_eq!((usage.pods.len(), busy.containers.len(), busy.containers[0].name.as_str()), (2, 1, "main"));

    // At least 1% of a CPU, however loaded the host is.
    assert!(busy.containers[0].usage.cpu_rate > 10_000_000 && busy.usage.cpu_rate > 10_000_000, "{busy:?}");
    assert!(busy.usage.cpu_rate > idle.usage.cpu_rate, "{usage:?}");
    assert!(usage.machine.cpu_total > busy.usage.cpu_total && usage.machine.memory > idle.usage.memory, "{usage:?}");
    assert!(idle.containers[0].usage.memory > 0, "{idle:?}");

    let main = crate::kit::status(&pods, "busy", "main").await;
    let mut source = pods.counter_source(CounterScope::Container { uid: "busy", id: &main.id, pid: main.pid });
    let counters = source.resources().unwrap();
    assert!(counters.cpu >= busy.containers[0].usage.cpu_total && counters.memory.usage > 0, "{counters:?}");
    let activity = source.activity();
    assert_eq!((activity.tasks, activity.oom_kills), (Some(1), Some(0)));

    for uid in ["busy", "idle", "empty"] {
        pods.remove_pod(uid).await.unwrap();
    }
    assert_eq!(source.resources(), None, "open files neither keep the cgroup nor return its old values");
}
