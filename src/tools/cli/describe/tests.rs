use crate::describe::page::Page;
use crate::describe::{events, generic, node, pod, service, workload};
use serde_json::{Value, json};

fn page(describe: impl FnOnce(&mut Page)) -> String {
    let mut page = Page::default();
    describe(&mut page);
    page.finish()
}

#[test]
fn pod_shows_waiting_reason() {
    let object = json!({
        "metadata": {"name": "web", "namespace": "default", "ownerReferences": [{"kind": "ReplicaSet", "name": "w", "controller": true}]},
        "spec": {"nodeName": "n1", "containers": [{
            "name": "c", "image": "i:1", "ports": [{"containerPort": 80}],
            "env": [{"name": "A", "value": "b"}, {"name": "S", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}}],
            "readinessProbe": {"tcpSocket": {"port": 80}},
        }]},
        "status": {"phase": "Pending", "containerStatuses": [{
            "name": "c", "ready": false, "restartCount": 2,
            "state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": {"terminated": {"exitCode": 3}},
        }]},
    });

    let text = page(|page| {
        page.metadata(&object, true);
        pod::describe(page, &object);
    });

    // The width of the columns does not matter here.
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [
        "Controlled By: ReplicaSet/w",
        "State: Waiting Reason: CrashLoopBackOff Last State: Terminated Exit Code: 3",
        "Restart Count: 2",
        "Environment: A: b S: <set to k of secret 's'>",
        "tcp-socket :80 delay=0s timeout=1s period=10s #success=1 #failure=3",
    ] {
        assert!(words.contains(part), "{part}\n{text}");
    }
}

#[test]
fn service_lists_ready_endpoints_per_port() {
    let object = json!({"spec": {"type": "NodePort", "clusterIP": "10.96.0.7", "ports": [{"name": "http", "port": 80, "targetPort": 8080, "nodePort": 30001}]}});
    let slices = json!({"items": [{"ports": [{"name": "http", "port": 8080}], "endpoints": [
        {"addresses": ["10.244.0.2"]}, {"addresses": ["10.244.0.3"], "conditions": {"ready": false}},
    ]}]});
    let text = page(|page| service::describe(page, &object, &slices));
    assert!(text.contains("10.244.0.2:8080") && !text.contains("10.244.0.3"), "{text}");
    assert!(text.contains("30001/TCP"), "{text}");
}

#[test]
fn secret_values_are_hidden() {
    let text = page(|page| generic::describe(page, &json!({"kind": "Secret", "data": {"password": "MTIzNDU2"}})));
    assert!(text.contains("6 bytes") && !text.contains("MTIz"), "{text}");
    let text =
        page(|page| workload::describe(page, &json!({"spec": {"replicas": 2, "selector": {"a": "b"}}, "status": {}})));
    assert!(text.contains("0 current / 2 desired"), "{text}");
}

#[test]
fn events_are_in_order_with_their_age() {
    let event = |reason: &str, last: &str, count: u64| {
        json!({"type": "Normal", "reason": reason, "message": "m", "count": count, "lastTimestamp": last,
            "firstTimestamp": "2026-01-01T00:00:00Z", "source": {"component": "kubelet"}})
    };
    let list = json!({"items": [event("B", "2026-01-01T00:04:30Z", 3), event("A", "2026-01-01T00:00:10Z", 1)]});
    let text = events::render(&list, "2026-01-01T00:05:00Z".parse().unwrap());
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[3].contains("A") && lines[3].contains("4m50s"), "{text}");
    assert!(lines[4].contains("B") && lines[4].contains("30s (x3 over 5m)"), "{text}");
    assert!(events::render(&Value::Null, "2026-01-01T00:05:00Z".parse().unwrap()).contains("<none>"));
}

#[test]
fn node_shows_allocated_resources() {
    let pod = |name: &str, phase: &str| {
        let container = |cpu: &str| json!({"resources": {"requests": {"cpu": cpu}, "limits": {"memory": "256Mi"}}});
        json!({"metadata": {"name": name, "namespace": "a"}, "spec": {"containers": [container("100m"), container("400m")]}, "status": {"phase": phase}})
    };
    let object = json!({"status": {"allocatable": {"cpu": "2", "memory": "1Gi", "pods": "110"}}});
    let pods = json!({"items": [pod("runs", "Running"), pod("ended", "Succeeded")]});
    let text = page(|page| node::describe(page, &object, &pods));
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("a runs Running 500m 0"), "{text}");
    assert!(words.ends_with("Resource Requests Limits cpu 500m (25%) 0 (0%) memory 0 (0%) 512Mi (50%)"), "{text}");
}

#[test]
fn deployment_shows_revisions() {
    let set = |name: &str, revision: &str, replicas: u64, owner: &str| {
        json!({
            "metadata": {"name": name, "annotations": {"deployment.kubernetes.io/revision": revision}, "ownerReferences": [{"uid": owner}]},
            "spec": {"replicas": replicas}, "status": {"readyReplicas": replicas},
        })
    };
    let sets = json!({"items": [set("old", "9", 0, "u"), set("new", "10", 3, "u"), set("other", "11", 1, "v")]});
    let text = page(|page| workload::revisions(page, &json!({"metadata": {"uid": "u"}}), &sets));
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(words, "ReplicaSets: Name Revision Desired Ready new 10 3 3 old 9 0 0");
}
