use super::Faults;
use crate::testing::FakePods;
use serde_json::{Value, json};
use tonic::{Code, Status};

async fn refusal(faults: &Faults, request: Value) -> Status {
    let request = serde_json::from_value(request).unwrap();
    faults.handle(&FakePods::new(), "uid", request).await.unwrap_err().into()
}

fn start(duration_ms: u64, fault: Value) -> Value {
    json!({"start": {"id": "a", "durationMs": duration_ms, "fault": fault}})
}

#[tokio::test]
async fn faults_are_off_by_default() {
    let status = refusal(&Faults::default(), start(1000, json!("powerCut"))).await;

    assert_eq!(status.code(), Code::PermissionDenied);
    assert!(status.message().contains("kubelet.allowFaults"));
}

#[tokio::test]
async fn an_ended_fault_cannot_be_renewed() {
    let faults = Faults { allowed: true, ..Faults::default() };

    assert_eq!(refusal(&faults, json!({"renew": {"id": "a"}})).await.code(), Code::NotFound);
}

#[tokio::test]
async fn invalid_requests_name_their_field() {
    let faults = Faults { allowed: true, ..Faults::default() };
    let cases = [
        (start(0, json!("dnsFailure")), "durationMs"),
        (start(u64::MAX, json!("dnsFailure")), "durationMs"),
        (start(1, json!({"partition": {"peers": [], "direction": "both"}})), "peers"),
        (start(1, json!({"loss": {"percent": 101, "direction": "to"}})), "percent"),
        (json!({"probe": {"address": "127.0.0.1", "port": 1, "httpPath": "/\r\nA: b", "timeoutMs": 1}}), "httpPath"),
    ];

    for (request, field) in cases {
        let status = refusal(&faults, request).await;
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert!(status.message().contains(field), "{status}");
    }
}
