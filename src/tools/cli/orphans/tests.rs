use super::*;
use raftsman_client::connect::fake::{FakeCluster, FakeResponse, Server};

fn node() -> Value {
    let report = json!({
        "directories": [{"name": "busy", "usedBy": "shop/db"}, {"name": "idle"}],
        "pods": [{"namespace": "shop", "name": "db", "uid": "u1"}, {"namespace": "shop", "name": "web", "uid": "u2"}],
    });
    json!({"metadata": {"name": "n1", "annotations": {REPORT_ANNOTATION: report.to_string(), REMOVE_PODS_ANNOTATION: "gone,u2"}}})
}

/// An API with that node and the bound claim `taken`, whose watch delivers `event`.
async fn api(fake: &FakeCluster, event: Value) -> Server {
    let handler = move |line: &str| {
        let ok = |body: &Value| FakeResponse::Json(200, body.to_string());
        match line {
            _ if line.contains("/nodes/n1") => ok(&node()),
            _ if line.contains("watch=true") => FakeResponse::Stream(format!("{event}\n")),
            _ if line.contains("claims/taken") => ok(&json!({"spec": {"volumeName": "other"}})),
            _ if line.starts_with("GET") && !line.contains("volumes/other") => FakeResponse::Json(404, "{}".to_owned()),
            _ => ok(
                &json!({"metadata": {"name": "made", "uid": "c"}, "spec": {"resources": {"requests": {"storage": "2Gi"}}}}),
            ),
        }
    };
    fake.server(handler).await
}

fn directory(fake: &FakeCluster, server: &Server, name: &str) -> DirectoryOptions {
    DirectoryOptions { node: "n1".to_owned(), directory: name.to_owned(), target: fake.target(&[server.address]) }
}

fn sent(server: &Server) -> Vec<Value> {
    server.bodies.lock().unwrap().clone()
}

#[test]
fn orphans_are_listed_and_status_points_to_them() {
    let expected = "\
NODE   KIND        NAME       USED BY
n1     directory   busy       shop/db
n1     directory   idle       -
n1     pod         shop/db    -
n1     pod         shop/web   -
";
    assert_eq!(table(&[node()]), expected);
}

#[tokio::test]
async fn only_a_reported_directory_that_is_not_in_use_is_removed() {
    let fake = FakeCluster::new();
    let server = api(&fake, json!({"type": "DELETED"})).await;
    for (name, reason) in [("busy", "in use by pod"), ("unknown", "reports no orphaned directory")] {
        let error = directories::remove(&directory(&fake, &server, name)).await.unwrap_err().to_string();
        assert!(error.contains(reason) && sent(&server).is_empty(), "{error}");
    }
    directories::remove(&directory(&fake, &server, "idle")).await.unwrap();
    let spec = sent(&server)[0]["spec"].clone();
    assert_eq!((spec.text("csi.volumeHandle"), spec.text("persistentVolumeReclaimPolicy")), ("idle", "Delete"));
}

#[tokio::test]
async fn rejected_removal_is_withdrawn() {
    let fake = FakeCluster::new();
    let status = json!({"reason": "VolumeFailedDelete", "message": "still mounted"});
    let server = api(&fake, json!({"type": "MODIFIED", "object": {"status": status}})).await;
    let error = directories::remove(&directory(&fake, &server, "idle")).await.unwrap_err().to_string();
    assert!(error.contains("still mounted"), "{error}");
    assert_eq!(sent(&server)[1], json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}));
}

#[tokio::test]
async fn adoption_reserves_a_retained_volume_for_a_claim_that_has_none() {
    let fake = FakeCluster::new();
    let server = api(&fake, Value::Null).await;
    let options = |claim: &str| AdoptOptions {
        source: directory(&fake, &server, "busy"),
        claim: claim.to_owned(),
        size: "2Gi".to_owned(),
    };

    assert!(directories::adopt(&options("taken")).await.unwrap_err().to_string().contains("existing volume other"));

    directories::adopt(&options("data")).await.unwrap();
    let sent = sent(&server);
    assert_eq!((sent[0].text("spec.volumeName"), sent[1].text("metadata.name")), ("busy", "busy"));
    let fields = ["claimRef.uid", "persistentVolumeReclaimPolicy", "capacity.storage"];
    assert_eq!(fields.map(|field| sent[1]["spec"].text(field)), ["c", "Retain", "2Gi"]);
}

#[tokio::test]
async fn remove_pod_adds_uid_to_pending_removals() {
    let fake = FakeCluster::new();
    let server = api(&fake, Value::Null).await;
    let options =
        |pod: &str| PodOptions { node: "n1".to_owned(), pod: pod.to_owned(), target: fake.target(&[server.address]) };
    assert!(remove_pod(&options("db")).await.is_err());
    remove_pod(&options("shop/db")).await.unwrap();
    assert_eq!(sent(&server), [json!({"metadata": {"annotations": {REMOVE_PODS_ANNOTATION: "u1,u2"}}})]);
}
