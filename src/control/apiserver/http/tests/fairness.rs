//! Tests of priority and fairness through the HTTP API: classification, response headers, debug tables and metrics.

use crate::auth::UserInfo;
use crate::config::ApiConfig;
use crate::fairness::{RequestDigest, RequestTarget, Seat, WorkEstimate};
use crate::http::client::{Client, client, client_with_config, request};
use crate::http::test_server::start_server_with;
use bytes::Bytes;
use futures::FutureExt as _;
use http::Request;
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::{TokioExecutor, TokioIo};
use raftsman_api::flow_control::bootstrap_objects;
use serde_json::{Value, json};
use std::time::Duration;

const GROUP: &str = "/apis/flowcontrol.apiserver.k8s.io/v1";

/// Creates an object and returns its UID.
async fn create(c: &Client, plural: &str, object: &Value) -> String {
    let created = c.send("POST", &format!("{GROUP}/{plural}"), &[], object.to_string()).await;
    assert_eq!(created.code, 201, "{}", created.json());
    created.json()["metadata"]["uid"].as_str().unwrap().to_owned()
}

/// The status of a user's request, and the flow schema and priority level UIDs in its response headers.
async fn uids(c: &Client, user: &str, path: &str) -> (u16, [String; 2]) {
    let response = c.handler.handle(request("GET", path, &[], ""), Ok(UserInfo::new(user, []))).await;
    let header = |name: &str| response.headers()[name].to_str().unwrap().to_owned();
    (response.status().as_u16(), ["x-kubernetes-pf-flowschema-uid", "x-kubernetes-pf-prioritylevel-uid"].map(header))
}

async fn seat(c: &Client, user: &str) -> Result<Seat, u16> {
    let user = UserInfo::new(user, []);
    let digest = RequestDigest { user: &user, verb: "get", target: RequestTarget::Path("/x") };
    let class = c.handler.fairness.classify(&c.handler.api.store().view(), &digest);
    let pending = class.request_seat(&digest, || WorkEstimate::ONE);
    pending.wait().await.map_err(|status| status.code)
}

fn level(name: &str, response: Value) -> Value {
    json!({
        "metadata": { "name": name },
        "spec": { "type": "Limited", "limited": { "nominalConcurrencyShares": 1, "limitResponse": response } },
    })
}

fn schema(name: &str, level: &str, user: &str) -> Value {
    json!({
        "metadata": { "name": name },
        "spec": {
            "matchingPrecedence": 1000, "priorityLevelConfiguration": { "name": level },
            "distinguisherMethod": { "type": "ByUser" },
            "rules": [{
                "subjects": [{ "kind": "User", "user": { "name": user } }],
                "nonResourceRules": [{ "verbs": ["*"], "nonResourceURLs": ["*"] }],
            }],
        },
    })
}

#[tokio::test]
async fn responses_name_their_flow_schema_and_priority_level() {
    let c = client().await;
    for entry in bootstrap_objects() {
        create(&c, entry.resource.rsplit_once('/').unwrap().1, &entry.object).await;
    }
    let uid_of = async |plural: &str, name: &str| {
        let object = c.get(&format!("{GROUP}/{plural}/{name}")).await;
        object["metadata"]["uid"].as_str().unwrap().to_owned()
    };

    let level_uid = create(&c, "prioritylevelconfigurations", &level("own", json!({ "type": "Reject" }))).await;
    let noxu = create(&c, "flowschemas", &schema("noxu", "own", "noxu")).await;
    assert_eq!(uids(&c, "noxu", "/version").await, (200, [noxu, level_uid]));

    let default =
        [uid_of("flowschemas", "global-default").await, uid_of("prioritylevelconfigurations", "global-default").await];
    assert_eq!(uids(&c, "foo", "/version").await, (200, default.clone()));
    assert_eq!(uids(&c, "noxu", "/api/v1/pods").await, (403, default), "the schema matches only non-resource URLs");

    let account = "system:serviceaccount:kube-system:a";
    let schema_uid = async |path: &str| uids(&c, account, path).await.1[0].clone();
    assert_eq!(schema_uid("/api/v1/pods").await, uid_of("flowschemas", "kube-system-service-accounts").await);
    let lease = "/apis/coordination.k8s.io/v1/namespaces/a/leases/b";
    assert_eq!(schema_uid(lease).await, uid_of("flowschemas", "system-leader-election").await);

    let exempt = c.send("GET", "/api/v1/pods", &[], "").await;
    assert_eq!(exempt.headers["x-kubernetes-pf-flowschema-uid"], *uid_of("flowschemas", "exempt").await);
}

#[tokio::test]
async fn full_level_rejects_or_queues_but_admins_are_exempt() {
    let c = client_with_config(ApiConfig { max_in_flight: 2, ..ApiConfig::default() }).await;
    let queuing = json!({ "queues": 1, "handSize": 1, "queueLengthLimit": 1 });
    create(&c, "prioritylevelconfigurations", &level("waits", json!({ "type": "Queue", "queuing": queuing }))).await;
    create(&c, "flowschemas", &schema("waits", "waits", "noxu")).await;

    // The catch-all level has 5 of 6 shares of the 2 seats.
    let held = [seat(&c, "jane").await.unwrap(), seat(&c, "jane").await.unwrap()];
    let rejected = c.handler.handle(request("GET", "/api/v1/pods", &[], ""), Ok(UserInfo::new("foo", []))).await;
    assert_eq!((rejected.status().as_u16(), rejected.headers()["retry-after"].to_str().unwrap()), (429, "1"));
    let body = rejected.into_body().collect().await.unwrap().to_bytes();
    let body: Value = serde_json::from_slice(&body).unwrap();
    assert_eq!(body["message"], "Too many requests, please try again later.");
    assert_eq!(c.send("GET", "/api/v1/pods", &[], "").await.code, 200);

    let first = seat(&c, "noxu").await.unwrap();
    let second = seat(&c, "noxu");
    tokio::pin!(second);
    assert!(second.as_mut().now_or_never().is_none());
    assert_eq!(seat(&c, "noxu").await.err(), Some(429), "the queue is full");

    let table = async |name: &str| {
        let response = c.send("GET", &format!("/debug/api_priority_and_fairness/{name}"), &[], "").await;
        String::from_utf8(response.body.to_vec()).unwrap()
    };

    let levels = table("dump_priority_levels").await;
    let row = |name: &str| -> Vec<String> {
        let row = levels.lines().find(|line| line.starts_with(name)).unwrap();
        row.split(',').map(|cell| cell.trim().to_owned()).collect()
    };
    assert!(levels.starts_with("PriorityLevelName, ActiveQueues, IsIdle, IsQuiescing, WaitingRequests, "), "{levels}");
    assert_eq!(row("waits")[1..], ["1", "false", "false", "1", "1", "1", "1", "0", "0"]);
    assert_eq!(row("catch-all")[1..], ["0", "false", "false", "0", "2", "2", "1", "0", "0"]);

    assert!(table("dump_queues").await.lines().any(|line| line.starts_with("waits,") && line.contains(" 0,")));
    let requests = table("dump_requests").await;
    assert_eq!(requests.lines().filter(|line| line.starts_with("waits,") && line.contains("noxu,")).count(), 2);
    assert_eq!(c.send("GET", "/debug/api_priority_and_fairness/x", &[], "").await.code, 404);

    let metrics = c.send("GET", "/metrics", &[], "").await;
    let metrics = String::from_utf8(metrics.body.to_vec()).unwrap();
    for line in [
        "current_inqueue_requests{priority_level=\"waits\",flow_schema=\"waits\"} 1",
        "current_executing_seats{priority_level=\"waits\",flow_schema=\"waits\"} 1",
        "dispatched_requests_total{priority_level=\"waits\",flow_schema=\"waits\"} 1",
        "rejected_requests_total{priority_level=\"waits\",flow_schema=\"waits\",reason=\"queue-full\"} 1",
        "request_wait_duration_seconds_count{priority_level=\"waits\",flow_schema=\"waits\",execute=\"true\"} 1",
        "nominal_limit_seats{priority_level=\"waits\"} 1",
    ] {
        assert!(metrics.contains(&format!("\napiserver_flowcontrol_{line}\n")), "{line}\n{metrics}");
    }

    drop(first);
    assert!(tokio::time::timeout(Duration::from_secs(9), second).await.unwrap().is_ok());

    drop(held);
    assert_eq!(uids(&c, "foo", "/version").await.0, 200);
}

#[tokio::test]
async fn one_address_without_certificates_leaves_room_for_others() {
    let server = start_server_with(ApiConfig { max_connections: 2, ..ApiConfig::default() }).await;
    let io = TokioIo::new(server.connect(None, b"h2").await);
    let (mut first, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.unwrap();
    tokio::spawn(connection);
    let version = Request::builder().uri(format!("https://{}/version", server.address));
    assert_eq!(first.send_request(version.body(Empty::<Bytes>::new()).unwrap()).await.unwrap().status(), 200);
    let (code, body) = server.get(None, b"http/1.1", "/version").await;
    assert_eq!(code, 429);
    assert!(body["message"].as_str().unwrap().contains("from 127.0.0.1"), "{body}");
    drop(first);
}
