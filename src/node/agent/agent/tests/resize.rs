//! Agent tests for in-place pod resize.

use crate::agent::tests::{Fixture, pod, put_nodes};
use crate::testing::Received;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn deferred_resize_proceeds_after_other_pod_is_deleted() {
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);
    let own_node = json!({"metadata": {"name": "n1"}, "spec": {"podCIDR": "10.244.1.0/24"},
        "status": {"allocatable": {"cpu": "2", "memory": "1Gi", "pods": "10"}}});
    master.put("nodes", "", "n1", own_node);
    let agent = bench.start_agent(&[&master]);

    let desired = |uid: &str, cpu: &str, generation: i64| {
        let mut desired = pod(uid, json!({"resources": {"requests": {"cpu": cpu}, "limits": {"cpu": cpu}}}));
        desired["metadata"]["generation"] = json!(generation);
        desired
    };

    for uid in ["p1", "p2"] {
        master.put("pods", "default", uid, desired(uid, "1", 1));
        let status = bench.wait_for_phase(uid, "Running").await;
        assert_eq!(status["containerStatuses"][0]["resources"]["limits"]["cpu"], "1");
    }

    let has_condition = |status: &Value, kind: &str| {
        status["conditions"].as_array().unwrap().iter().any(|condition| condition["type"] == kind)
    };

    master.put("pods", "default", "p2", desired("p2", "1500m", 2));
    let pending = bench.wait_for(|received| match received {
        Received::Pod(uid, status) if uid == "p2" && has_condition(status, "PodResizePending") => Some(status.clone()),
        _ => None,
    });
    let pending = pending.await;
    assert_eq!(
        (&pending["containerStatuses"][0]["allocatedResources"]["cpu"], &pending["observedGeneration"]),
        (&json!("1"), &json!(2))
    );

    master.delete("pods", "default", "p1", true);
    let resized = bench.wait_for(|received| match received {
        Received::Pod(uid, status)
            if uid == "p2" && status["containerStatuses"][0]["resources"]["limits"]["cpu"] == "1500m" =>
        {
            Some(status.clone())
        }
        _ => None,
    });
    let resized = resized.await;
    assert!(
        !has_condition(&resized, "PodResizePending") && !has_condition(&resized, "PodResizeInProgress"),
        "{resized}"
    );
    assert_eq!(bench.pods.pods.lock()["p2"].containers[0].limits.cpu_quota, Some(150_000));
    assert_eq!(bench.pods.start_count(), 2, "no container may restart");

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deferred_resize_proceeds_when_another_deferred_resize_frees_its_resources() {
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);
    let own_node = json!({"metadata": {"name": "n1"}, "spec": {"podCIDR": "10.244.1.0/24"},
        "status": {"allocatable": {"cpu": "2", "memory": "1Gi", "pods": "10"}}});
    master.put("nodes", "", "n1", own_node);
    let agent = bench.start_agent(&[&master]);

    let request = |uid: &str, cpu: &str, memory: &str, generation: i64| {
        let mut desired = pod(uid, json!({"resources": {"requests": {"cpu": cpu, "memory": memory}}}));
        desired["metadata"]["generation"] = json!(generation);
        master.put("pods", "default", uid, desired);
    };

    for (uid, cpu, memory) in [("p1", "1", "100Mi"), ("p2", "500m", "600Mi"), ("p3", "500m", "100Mi")] {
        request(uid, cpu, memory, 1);
        bench.wait_for_phase(uid, "Running").await;
    }

    // p3 waits for the memory of p2, which waits for the CPU of p1.
    for (name, cpu, memory) in [("p3", "500m", "800Mi"), ("p2", "1", "100Mi")] {
        request(name, cpu, memory, 2);
        let is_deferred = |status: &Value| {
            status["conditions"].as_array().unwrap().iter().any(|condition| condition["reason"] == "Deferred")
        };
        let deferred = bench.wait_for(|received| match received {
            Received::Pod(uid, status) if uid == name && is_deferred(status) => Some(()),
            _ => None,
        });
        deferred.await;
    }

    request("p1", "500m", "100Mi", 2);
    let resized = bench.wait_for(|received| match received {
        Received::Pod(uid, status) if uid == "p3" && status["allocatedResources"]["memory"] == "800Mi" => Some(()),
        _ => None,
    });
    resized.await;

    agent.stop().await;
}
