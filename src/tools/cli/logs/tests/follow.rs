use crate::logs::LogsOptions;
use crate::logs::follow::Follower;
use clap::Parser;
use raftsman_client::connect::fake::{FakeCluster, FakeResponse};
use serde_json::{Value, json};
use std::io::Write;
use std::sync::{Arc, Mutex};

#[derive(Parser)]
struct LogsArgs {
    #[command(flatten)]
    options: LogsOptions,
}

#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<Vec<u8>>>);

impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn pod(running: bool) -> Value {
    let state = if running { json!({"running": {}}) } else { json!({"terminated": {"exitCode": 0}}) };
    json!({
        "metadata": {"name": "web", "namespace": "default", "uid": "u"},
        "status": {"containerStatuses": [{"name": "c", "containerID": "x://1", "state": state}]},
    })
}

#[tokio::test]
async fn resumes_on_another_master_without_duplicates() {
    let fake = FakeCluster::new();
    let first = fake
        .server(|line| {
            let log = "2026-01-01T00:00:01.1Z a\n2026-01-01T00:00:01.2Z b\n2026-01-01T00:0";
            if line.contains("/log") { FakeResponse::Truncated(log.to_owned()) } else { FakeResponse::Disconnect }
        })
        .await;

    let requested = Arc::new(Mutex::new(0));
    let second = fake
        .server(move |line| {
            if line.contains("/log") {
                *requested.lock().unwrap() += 1;
                let log = "2026-01-01T00:00:01.1Z a\n2026-01-01T00:00:01.2Z b\n2026-01-01T00:00:01.3Z c\n";
                return FakeResponse::Json(200, log.to_owned());
            }

            // Once its log has been read to the end, the container has ended.
            let ended = *requested.lock().unwrap() > 0;
            FakeResponse::Json(200, pod(!ended).to_string())
        })
        .await;

    let cluster = fake.cluster(&[first.address, second.address]).await;
    let options = LogsArgs::try_parse_from(["logs", "-f", "web", "--tail=2"]).unwrap().options;
    let out = Buffer::default();
    let mut follower = Follower::new(&cluster, &options, &pod(true), "c".to_owned()).with_output(Box::new(out.clone()));

    follower.run().await.unwrap();
    assert_eq!(String::from_utf8_lossy(&out.0.lock().unwrap()), "a\nb\nc\n");

    let requested = second.requests.lock().unwrap();
    let log = requested.iter().find(|line| line.contains("/log")).unwrap();
    assert!(log.contains("sinceTime=2026-01-01T00%3A00%3A01Z") && !log.contains("tailLines"), "{log}");
    assert!(first.requests.lock().unwrap()[0].contains("tailLines=2"));
}

#[tokio::test]
async fn follow_honors_limit_bytes() {
    let fake = FakeCluster::new();
    let first = fake.server(|_| FakeResponse::Truncated("2026-01-01T00:00:01.1Z ab\n".to_owned())).await;
    let second = fake
        .server(|line| {
            let log = "2026-01-01T00:00:01.1Z ab\n2026-01-01T00:00:01.2Z cdef\n";
            if line.contains("/log") {
                FakeResponse::Stream(log.to_owned())
            } else {
                FakeResponse::Json(200, pod(true).to_string())
            }
        })
        .await;

    let cluster = fake.cluster(&[first.address, second.address]).await;
    let options = LogsArgs::try_parse_from(["logs", "-f", "web", "--limit-bytes=5"]).unwrap().options;
    let out = Buffer::default();
    let mut follower = Follower::new(&cluster, &options, &pod(true), "c".to_owned()).with_output(Box::new(out.clone()));

    tokio::time::timeout(std::time::Duration::from_secs(20), follower.run()).await.unwrap().unwrap();
    assert_eq!(String::from_utf8_lossy(&out.0.lock().unwrap()), "ab\ncd");
}

#[tokio::test]
async fn resumes_when_container_status_is_late() {
    let fake = FakeCluster::new();
    let first = fake
        .server(|line| {
            let log = "2026-01-01T00:00:05.1Z a\n";
            if line.contains("/log") { FakeResponse::Truncated(log.to_owned()) } else { FakeResponse::Disconnect }
        })
        .await;

    let handler = |started: &'static str| {
        move |line: &str| {
            let log = "2026-01-01T00:00:05.1Z a\n2026-01-01T00:00:06.1Z b\n";
            let mut pod = pod(true);
            pod["status"]["containerStatuses"][0]["containerID"] = "x://2".into();
            pod["status"]["containerStatuses"][0]["state"]["running"]["startedAt"] = started.into();
            if line.contains("/log") {
                FakeResponse::Stream(log.to_owned())
            } else {
                FakeResponse::Json(200, pod.to_string())
            }
        }
    };

    // At the start, the pod's status still had the container ID from before its node was lost.
    for (started, expected) in [("2026-01-01T00:00:01Z", "a\nb"), ("2026-01-01T00:00:06Z", "a\n")] {
        let second = fake.server(handler(started)).await;
        let cluster = fake.cluster(&[first.address, second.address]).await;
        let options = LogsArgs::try_parse_from(["logs", "-f", "web", "--limit-bytes=3"]).unwrap().options;
        let out = Buffer::default();
        let mut follower =
            Follower::new(&cluster, &options, &pod(true), "c".to_owned()).with_output(Box::new(out.clone()));

        tokio::time::timeout(std::time::Duration::from_secs(20), follower.run()).await.unwrap().unwrap();
        assert_eq!(String::from_utf8_lossy(&out.0.lock().unwrap()), expected, "started {started}");
    }
}

#[tokio::test]
async fn follow_ends_cleanly_when_pod_is_deleted() {
    let fake = FakeCluster::new();
    let log_requests = Arc::new(Mutex::new(0));
    let server = fake
        .server(move |line| {
            let mut logs = log_requests.lock().unwrap();
            if line.contains("/log") {
                *logs += 1;
                let bad_request =
                    json!({"kind": "Status", "status": "Failure", "code": 400, "message": "no such container"});
                return match *logs {
                    1 => FakeResponse::Json(200, "2026-01-01T00:00:01.1Z a\n".to_owned()),
                    _ => FakeResponse::Json(400, bad_request.to_string()),
                };
            }

            // The pod object is deleted after its container.
            match *logs {
                1 => FakeResponse::Json(200, pod(true).to_string()),
                _ => FakeResponse::Json(404, json!({"kind": "Status", "status": "Failure", "code": 404}).to_string()),
            }
        })
        .await;

    let cluster = fake.cluster(&[server.address]).await;
    let options = LogsArgs::try_parse_from(["logs", "-f", "web"]).unwrap().options;
    let out = Buffer::default();
    let mut follower = Follower::new(&cluster, &options, &pod(true), "c".to_owned()).with_output(Box::new(out.clone()));

    follower.run().await.unwrap();
    assert_eq!(String::from_utf8_lossy(&out.0.lock().unwrap()), "a\n");
}

#[tokio::test]
async fn the_log_of_a_container_that_has_ended_is_printed_to_its_last_byte() {
    const LOG: &str = "2026-01-01T00:00:01.1Z a\n2026-01-01T00:00:01.2Z b\n2026-01-01T00:00:01.3Z no newline";

    for broken_responses in [0, 1] {
        let fake = FakeCluster::new();
        let log_requests = Arc::new(Mutex::new(0));
        let server = fake
            .server(move |line| {
                if !line.contains("/log") {
                    return FakeResponse::Json(200, pod(false).to_string());
                }

                let mut log_requests = log_requests.lock().unwrap();
                *log_requests += 1;
                match *log_requests > broken_responses {
                    true => FakeResponse::Json(200, LOG.to_owned()),
                    false => FakeResponse::Truncated(LOG[..30].to_owned()),
                }
            })
            .await;

        let cluster = fake.cluster(&[server.address]).await;
        let options = LogsArgs::try_parse_from(["logs", "-f", "web"]).unwrap().options;
        let out = Buffer::default();
        let mut follower =
            Follower::new(&cluster, &options, &pod(true), "c".to_owned()).with_output(Box::new(out.clone()));

        follower.run().await.unwrap();
        assert_eq!(String::from_utf8_lossy(&out.0.lock().unwrap()), "a\nb\nno newline");
    }
}
