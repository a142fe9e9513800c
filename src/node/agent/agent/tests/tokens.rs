//! Agent tests for projected ServiceAccount tokens.

use crate::agent::tests::{Fixture, TEST_TIMEOUT, pod, put_nodes};
use crate::testing::Received;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use serde_json::json;
use std::time::Duration;

/// Returns a one-hour token issued `age` seconds ago.
fn token(age: i64) -> String {
    let issued = Timestamp::now().as_second() - age;
    let claims = json!({"iat": issued, "exp": issued + 3600}).to_string();
    format!("e30.{}.c2ln", URL_SAFE_NO_PAD.encode(claims))
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_keeps_token_while_refresh_fails() {
    let mut bench = Fixture::new();
    let master = bench.start_master().await;
    put_nodes(&master);
    let agent = bench.start_agent(&[&master]);

    let mut desired = pod("p1", json!({"volumeMounts": [{"name": "t", "mountPath": "/t"}]}));
    let sources = json!([{"serviceAccountToken": {"audience": "vault", "expirationSeconds": 3600, "path": "token"}}]);
    desired["spec"]["volumes"] = json!([{"name": "t", "projected": {"sources": sources}}]);
    master.put("pods", "default", "p1", desired);

    let failure = bench.wait_for(|received| match received {
        Received::Event(reason, message) if reason == "FailedMount" => Some(message.clone()),
        _ => None,
    });
    let expected =
        "MountVolume.SetUp failed for volume \"t\" : failed to fetch token: serviceaccounts \"web\" not found";
    assert_eq!(failure.await, expected);

    // Other pods are not blocked.
    master.put("pods", "default", "p2", pod("p2", json!({})));
    bench.wait_for_phase("p2", "Running").await;

    let old = token(3500);
    *bench.cluster.token.lock() = Some(old.clone());
    bench.wait_for_phase("p1", "Running").await;
    let file = raftsman_runtime::interface::Pods::pod_dir(&*bench.pods, "p1").join("volumes/t/token");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), old);
    agent.stop().await;

    // The token is due for refresh and none is issued, so the restarted agent keeps the one in the volume.
    *bench.cluster.token.lock() = None;
    let agent = bench.start_agent(&[&master]);
    bench
        .wait_for(|received| {
            matches!(received, Received::Token(uid, audience) if uid == "p1" && audience == "vault").then_some(())
        })
        .await;

    bench.pods.exit("p1", "c", 1);
    let restarted = async {
        while bench.pods.started.lock().iter().filter(|(uid, ..)| uid == "p1").count() < 2 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, restarted).await.expect("the container did not restart");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), old);

    agent.stop().await;
    let _ = nix::mount::umount2(file.parent().unwrap(), nix::mount::MntFlags::MNT_DETACH);
}
