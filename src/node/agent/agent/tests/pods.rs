//! Agent tests for the lifecycle of a single pod.

use crate::agent::tests::{Fixture, TEST_TIMEOUT, deleting, pod, put_nodes};
use crate::testing::Received;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn pod_runs_and_is_deleted() {
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);

    let report =
        bench.wait_for(|received| if let Received::Node(node) = received { Some(node.clone()) } else { None }).await;
    assert_eq!(report["metadata"]["labels"]["kubernetes.io/hostname"], "n1");
    assert_eq!(report["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"], agent.port);

    let ready = |node: &Value| {
        node["status"]["conditions"].as_array().unwrap().iter().any(|c| c["type"] == "Ready" && c["status"] == "True")
    };
    if !ready(&report) {
        bench
            .wait_for(|received| if let Received::Node(node) = received { ready(node).then_some(()) } else { None })
            .await;
    }

    master.put(
        "configmaps",
        "default",
        "settings",
        json!({"metadata": {"name": "settings"}, "data": {"COLOR": "blue"}}),
    );
    let desired = pod(
        "p1",
        json!({"env": [{"name": "HI", "value": "$(COLOR)!"}], "envFrom": [{"configMapRef": {"name": "settings"}}]}),
    );
    master.put("pods", "default", "p1", desired.clone());

    let status = bench.wait_for_phase("p1", "Running").await;
    assert_eq!(status["podIP"], "10.244.1.2");
    assert_eq!(status["hostIP"], "127.0.0.1");
    assert_eq!(status["containerStatuses"][0]["containerID"], "raftsman://p1-c-0");
    assert_eq!(status["containerStatuses"][0]["ready"], true);
    let env = bench.pods.specs.lock()[0].env.clone();
    assert_eq!(env, [("COLOR".to_owned(), "blue".to_owned()), ("HI".to_owned(), "blue!".to_owned())]);
    assert_eq!(bench.network.peers.lock()[0].name, "n2");

    master.put("pods", "default", "p1", deleting(desired));
    bench.wait_for(|received| matches!(received, Received::Gone(uid) if uid == "p1").then_some(())).await;
    assert!(bench.pods.pods.lock().is_empty());
    assert!(bench.network.attached.lock().is_empty());

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn adopted_container_restarts_without_backoff() {
    let mut fixture = Fixture::new();
    let master = fixture.start_master().await;
    put_nodes(&master);
    let agent = fixture.start_agent(&[&master]);

    master.put("pods", "default", "p1", pod("p1", json!({})));
    fixture.wait_for_phase("p1", "Running").await;
    agent.stop().await;

    fixture.pods.pods.lock().get_mut("p1").unwrap().containers[0].attempt = 9;
    let agent = fixture.start_agent(&[&master]);
    let has_restarts = |received: &Received, count: u32| matches!(received, Received::Pod(_, status) if status["containerStatuses"][0]["restartCount"] == count);
    fixture.wait_for(|received| has_restarts(received, 9).then_some(())).await;

    fixture.pods.exit("p1", "c", 1);
    fixture.wait_for(|received| has_restarts(received, 10).then_some(())).await;

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_image_reports_pull_error_and_backoff() {
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);

    master.put("pods", "default", "p1", pod("p1", json!({"image": "absent:1"})));
    let reason = |status: &Value| status["containerStatuses"][0]["state"]["waiting"]["reason"].clone();
    for expected in ["ErrImagePull", "ImagePullBackOff"] {
        bench
            .wait_for(|received| {
                matches!(received, Received::Pod(_, status) if reason(status) == expected).then_some(())
            })
            .await;
    }

    let event = bench.wait_for(|received| match received {
        Received::Event(reason, message) if reason == "BackOff" => Some(message.clone()),
        _ => None,
    });
    assert_eq!(event.await, "Back-off pulling image \"absent:1\"");

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn private_image_is_pulled_as_soon_as_pull_secret_exists() {
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);

    let mut desired = pod("p1", json!({"image": "private:1"}));
    desired["spec"]["imagePullSecrets"] = json!([{"name": "regcred"}]);
    master.put("pods", "default", "p1", desired);

    let reason = |status: &Value| status["containerStatuses"][0]["state"]["waiting"]["reason"].clone();
    let missing = bench.wait_for(|received| match received {
        Received::Event(reason, message) if reason == "FailedToRetrieveImagePullSecret" => Some(message.clone()),
        _ => None,
    });
    assert!(missing.await.contains("(regcred)"));
    for expected in ["ErrImagePull", "ImagePullBackOff"] {
        bench
            .wait_for(|received| {
                matches!(received, Received::Pod(_, status) if reason(status) == expected).then_some(())
            })
            .await;
    }

    // The next regular retry would be ten seconds later.
    let start = std::time::Instant::now();
    let secret = json!({"metadata": {"name": "regcred"}, "type": "kubernetes.io/dockerconfigjson",
        "data": {".dockerconfigjson": "e30="}});
    master.put("secrets", "default", "regcred", secret);
    bench.wait_for_phase("p1", "Running").await;
    assert!(start.elapsed() < Duration::from_secs(5));

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn image_removed_before_start_is_resolved_again() {
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);
    bench.pods.image_gone.store(true, std::sync::atomic::Ordering::SeqCst);
    let agent = bench.start_agent(&[&master]);
    master.put("pods", "default", "p1", pod("p1", json!({"image": "a:1"})));

    // A `Pulled` event is emitted each time the image is found.
    let mut pulled_events = 0;
    let mut started = false;
    while !started {
        bench
            .wait_for(|received| match received {
                Received::Event(reason, message) => {
                    assert_ne!(reason, "Failed", "{message}");
                    pulled_events += u32::from(reason == "Pulled");
                    started = reason == "Started";
                    Some(())
                }
                _ => None,
            })
            .await;
    }

    assert_eq!((pulled_events, bench.pods.start_count()), (2, 1));
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn readiness_follows_the_probe() {
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);
    *bench.pods.exec_code.lock() = 1;
    let agent = bench.start_agent(&[&master]);

    let probe = json!({"readinessProbe": {"exec": {"command": ["check"]}, "periodSeconds": 1}});
    master.put("pods", "default", "p1", pod("p1", probe));
    let status = bench.wait_for_phase("p1", "Running").await;
    assert_eq!(status["containerStatuses"][0]["ready"], false);

    let failed = |received: &Received| match received {
        Received::Event(reason, message) if reason == "Unhealthy" => Some(message.clone()),
        _ => None,
    };
    assert_eq!(bench.wait_for(failed).await, "Readiness probe failed: check");

    *bench.pods.exec_code.lock() = 0;
    bench
        .wait_for(|received| {
            matches!(received, Received::Pod(_, status) if status["containerStatuses"][0]["ready"] == true)
                .then_some(())
        })
        .await;

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_becomes_unready_when_tcp_or_http_probe_fails() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);

    let listen = async || tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let plain = listen().await;
    let web = listen().await;
    let port = |listener: &tokio::net::TcpListener| listener.local_addr().unwrap().port();

    let probe = |handler: Value| {
        let mut probe = json!({"periodSeconds": 1, "failureThreshold": 1});
        probe.as_object_mut().unwrap().extend(handler.as_object().unwrap().clone());
        json!({ "readinessProbe": probe })
    };
    let tcp = probe(json!({"tcpSocket": {"host": "127.0.0.1", "port": port(&plain)}}));
    let http = probe(json!({"httpGet": {"host": "127.0.0.1", "port": port(&web), "path": "/ready"}}));

    let healthy = Arc::new(std::sync::atomic::AtomicBool::new(true));
    let server_healthy = Arc::clone(&healthy);
    let server = tokio::spawn(async move {
        loop {
            let (mut stream, _) = web.accept().await.unwrap();
            let _ = stream.read(&mut [0; 1024]).await;
            let status =
                if server_healthy.load(std::sync::atomic::Ordering::SeqCst) { "200 OK" } else { "503 Not Now" };
            let head = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
            let _ = stream.write_all(head.as_bytes()).await;
        }
    });

    let agent = bench.start_agent(&[&master]);
    master.put("pods", "default", "tcp", pod("tcp", tcp));
    master.put("pods", "default", "http", pod("http", http));

    let mut pending = std::collections::BTreeSet::from(["tcp", "http"]);
    let has_readiness = |received: &Received, uid: &str, ready: &str| match received {
        Received::Pod(pod_uid, status) if pod_uid == uid => status["conditions"].as_array().is_some_and(|conditions| {
            conditions.iter().any(|condition| condition["type"] == "Ready" && condition["status"] == ready)
        }),
        _ => false,
    };
    bench
        .wait_for(|received| {
            pending.retain(|uid| !has_readiness(received, uid, "True"));
            pending.is_empty().then_some(())
        })
        .await;

    drop(plain);
    healthy.store(false, std::sync::atomic::Ordering::SeqCst);
    let mut pending = std::collections::BTreeSet::from(["tcp", "http"]);
    let mut messages = Vec::new();
    bench
        .wait_for(|received| {
            pending.retain(|uid| !has_readiness(received, uid, "False"));
            if let Received::Event(reason, message) = received
                && reason == "Unhealthy"
            {
                messages.push(message.clone());
            }
            (pending.is_empty() && messages.len() >= 2).then_some(())
        })
        .await;

    messages.sort();
    let output = messages.join("\n");
    assert!(output.contains("Readiness probe failed: HTTP probe failed with statuscode: 503"), "{output}");
    assert!(output.contains("Readiness probe failed: dial tcp 127.0.0.1:"), "{output}");

    // A failed readiness probe does not restart the container.
    assert_eq!(bench.pods.start_count(), 2);

    healthy.store(true, std::sync::atomic::Ordering::SeqCst);
    bench.wait_for(|received| has_readiness(received, "http", "True").then_some(())).await;

    agent.stop().await;
    server.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn evicts_pod_when_empty_dir_exceeds_size_limit() {
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);

    let mut desired = pod("p1", json!({"volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}]}));
    desired["spec"]["volumes"] = json!([{"name": "scratch", "emptyDir": {"sizeLimit": "16Ki"}}]);
    let dir = raftsman_runtime::interface::Pods::pod_dir(&*bench.pods, "p1").join("volumes/scratch");
    std::fs::create_dir_all(&dir).unwrap();

    let agent = bench.start_agent(&[&master]);
    master.put("pods", "default", "p1", desired);

    // Write only once the pod runs: if evicted earlier, it would have no terminated container.
    bench.wait_for_phase("p1", "Running").await;
    std::fs::write(dir.join("file"), vec![1; 64 << 10]).unwrap();
    let text = "Usage of EmptyDir volume \"scratch\" exceeds the limit \"16Ki\". ";

    // The event and the status can arrive in either order.
    let mut event = None;
    let mut failed = None;
    let evicted = bench.wait_for(|received| {
        match received {
            Received::Event(reason, message) if reason == "Evicted" => event = Some(message.clone()),
            Received::Pod(uid, status) if uid == "p1" && status["phase"] == "Failed" => failed = Some(status.clone()),
            _ => {}
        }
        event.clone().zip(failed.clone())
    });

    let (evicted, status) = evicted.await;
    assert_eq!(evicted, text);
    assert_eq!((&status["reason"], &status["message"]), (&json!("Evicted"), &json!(text)));

    let terminated = |received: &Received| match received {
        Received::Pod(_, status) => status["containerStatuses"][0]["state"]["terminated"].is_object().then_some(()),
        _ => None,
    };
    if !status["containerStatuses"][0]["state"]["terminated"].is_object() {
        bench.wait_for(terminated).await;
    }
    assert_eq!(bench.pods.start_count(), 1, "the container must not restart");

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn host_ports_are_mapped_while_pod_runs() {
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);

    let desired = |uid: &str| {
        let ports = json!([{"containerPort": 80, "hostPort": 8080}, {"containerPort": 81, "hostPort": 81, "hostIP": "127.0.0.1"}]);
        let mut desired = pod(uid, json!({ "ports": ports }));
        desired["spec"]["restartPolicy"] = json!("Never");
        desired
    };

    let ports = |network: &crate::testing::FakeNetwork| -> Vec<(String, u16)> {
        network.host_ports.lock().iter().map(|port| (port.uid.clone(), port.port)).collect()
    };

    let wait_for = async |network: &crate::testing::FakeNetwork, expected: &[(&str, u16)]| {
        let expected: Vec<(String, u16)> = expected.iter().map(|(uid, port)| ((*uid).to_owned(), *port)).collect();
        let reached = async {
            while ports(network) != expected {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, reached)
            .await
            .unwrap_or_else(|_| panic!("got {:?}, expected {expected:?}", ports(network)));
    };

    let agent = bench.start_agent(&[&master]);
    master.put("pods", "default", "p1", desired("p1"));
    bench.wait_for_phase("p1", "Running").await;
    wait_for(&bench.network, &[("p1", 8080), ("p1", 81)]).await;
    assert_eq!(bench.network.host_ports.lock()[0].to, "10.244.1.2:80".parse().unwrap());
    agent.stop().await;

    // A restarted agent programs host ports before Services, from local state that needs no master.
    bench.network.host_ports.lock().clear();
    let agent = bench.start_agent(&[&master]);
    wait_for(&bench.network, &[("p1", 8080), ("p1", 81)]).await;

    bench.pods.exit("p1", "c", 0);
    wait_for(&bench.network, &[]).await;

    master.put("pods", "default", "p2", desired("p2"));
    wait_for(&bench.network, &[("p2", 8080), ("p2", 81)]).await;
    master.put("pods", "default", "p2", deleting(desired("p2")));
    wait_for(&bench.network, &[]).await;

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn readiness_probe_continues_during_termination() {
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);

    let probe = json!({"readinessProbe": {"exec": {"command": ["check"]}, "periodSeconds": 1, "failureThreshold": 1}});
    let desired = pod("p1", probe);
    master.put("pods", "default", "p1", desired.clone());

    let ready = |received: &Received, ready: bool| match received {
        Received::Pod(_, status) => (status["containerStatuses"][0]["ready"] == ready
            && status["containerStatuses"][0]["state"]["running"].is_object())
        .then_some(()),
        _ => None,
    };
    bench.wait_for(|received| ready(received, true)).await;

    let pods = Arc::clone(&bench.pods);
    let stubborn = pods.stop_gate.lock().await;
    master.put("pods", "default", "p1", deleting(desired));
    bench
        .wait_for(|received| matches!(received, Received::Event(reason, _) if reason == "Killing").then_some(()))
        .await;

    *pods.exec_code.lock() = 1;
    bench.wait_for(|received| ready(received, false)).await;

    drop(stubborn);
    bench.wait_for(|received| matches!(received, Received::Gone(_)).then_some(())).await;

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn container_that_does_not_exit_is_reported() {
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);

    let desired = pod("p1", json!({}));
    master.put("pods", "default", "p1", desired.clone());
    bench.wait_for_phase("p1", "Running").await;

    *bench.pods.fail_stops.lock() = true;
    master.put("pods", "default", "p1", deleting(desired));
    bench
        .wait_for(|received| matches!(received, Received::Event(reason, _) if reason == "FailedKillPod").then_some(()))
        .await;

    *bench.pods.fail_stops.lock() = false;
    bench.wait_for(|received| matches!(received, Received::Gone(_)).then_some(())).await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn finished_pod_releases_ip_and_keeps_status() {
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);

    let mut desired = pod("p1", json!({}));
    desired["spec"]["restartPolicy"] = json!("Never");
    master.put("pods", "default", "p1", desired.clone());
    bench.wait_for_phase("p1", "Running").await;

    bench.pods.exit("p1", "c", 0);
    let status = bench.wait_for_phase("p1", "Succeeded").await;
    desired["status"] = status;
    master.put("pods", "default", "p1", desired);

    let has_sandbox = |status: &Value| {
        let conditions = status["conditions"].as_array().unwrap();
        conditions
            .iter()
            .any(|condition| condition["type"] == "PodReadyToStartContainers" && condition["status"] == "True")
    };
    let last = bench.wait_for(|received| match received {
        Received::Pod(_, status) if !has_sandbox(status) => Some(status.clone()),
        _ => None,
    });

    let last = last.await;
    assert_eq!((&last["podIP"], &last["phase"]), (&json!("10.244.1.2"), &json!("Succeeded")));
    assert_eq!(last["containerStatuses"][0]["state"]["terminated"]["exitCode"], 0);
    assert!(bench.network.attached.lock().is_empty());
    assert!(bench.pods.pods.lock()["p1"].released);

    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_image_is_pulled_at_once_and_replaces_container() {
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);

    let put = |image: &str| {
        let mut desired = pod("p1", json!({ "image": image }));
        desired["spec"]["restartPolicy"] = json!("Never");
        master.put("pods", "default", "p1", desired);
    };

    put("absent:1");
    bench
        .wait_for(|received| matches!(received, Received::Event(reason, _) if reason == "BackOff").then_some(()))
        .await;

    // The previous image's backoff must not apply.
    put("app:1");
    bench.wait_for_phase("p1", "Running").await;

    put("app:2");
    let image = |status: &Value| status["containerStatuses"][0]["image"] == "app:2";
    let restarted = bench.wait_for(|received| match received {
        Received::Pod(_, status) if image(status) && status["containerStatuses"][0]["restartCount"] == 1 => {
            Some(status.clone())
        }
        _ => None,
    });

    let restarted = restarted.await;
    assert!(
        restarted["containerStatuses"][0]["state"]["running"].is_object() && restarted["phase"] == "Running",
        "{restarted}"
    );
    let images: Vec<String> = bench.pods.specs.lock().iter().map(|spec| spec.image.clone()).collect();
    assert_eq!(images, ["app:1", "app:2"]);

    agent.stop().await;
}
