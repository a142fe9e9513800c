//! Checks, from the machine that runs the command, that the control plane's virtual IP routes to the leader.

use crate::check::fixture::{PROPAGATION_PERIOD, retry_for};
use crate::check::plan::{Outcome, Probe, Topic};
use crate::members::{MEMBERS_PATH, parse_members};
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::member::MemberRow;
use serde_json::Value;
use std::net::SocketAddr;

/// Reads the virtual IP from the member list. `Ok(None)` if the cluster has none.
pub(super) async fn find(cluster: &Cluster) -> Result<Option<SocketAddr>, ClientError> {
    cluster.read(MEMBERS_PATH).await.map(|members| address(&members))
}

fn address(members: &Value) -> Option<SocketAddr> {
    members["virtualAddress"].as_str()?.parse().ok()
}

/// Probes the address returned by [`find`]. A failed lookup is reported as a failed probe.
pub(super) async fn probe_locally(
    cluster: &Cluster,
    vip: Result<Option<SocketAddr>, ClientError>,
) -> Option<(Probe, Outcome)> {
    match vip {
        Ok(None) => None,
        // Retried: leadership, and the address with it, may move between the two requests.
        Ok(Some(address)) => Some((
            probe(Topic::Vip, address.to_string()),
            retry_for(PROPAGATION_PERIOD, || check_routes_to_leader(cluster, address)).await,
        )),
        Err(error) => Some((probe(Topic::Members, MEMBERS_PATH.to_owned()), Err(error.message()))),
    }
}

fn probe(topic: Topic, to: String) -> Probe {
    Probe { topic, from: "here".to_owned(), to, command: String::new(), expect: String::new() }
}

async fn check_routes_to_leader(cluster: &Cluster, address: SocketAddr) -> Outcome {
    let uri = format!("https://{address}/").parse().map_err(|error| format!("{address}: {error}"))?;
    let index = cluster.masters().add(uri).ok_or("cannot connect with these credentials")?;

    let (code, body) =
        cluster.masters().get_from(index, "/raftsman/v1/status").await.map_err(|reason| reason.to_string())?;
    if code != 200 {
        return Err(format!("unexpected HTTP status {code}"));
    }
    let status: Value =
        serde_json::from_slice(&body).map_err(|error| format!("the responding server is not a master: {error}"))?;

    let members = cluster
        .read(MEMBERS_PATH)
        .await
        .map_err(|error| format!("failed to determine the leader: {}", error.message()))?;
    check_is_leader(&status, &members)
}

/// Checks that the responding member is the leader.
fn check_is_leader(status: &Value, members: &Value) -> Outcome {
    let (Some(responder), Some(leader)) = (status["member"].as_u64(), members["leader"].as_u64()) else {
        return Err("failed to determine the leader".to_owned());
    };
    if responder == leader {
        return Ok(());
    }
    let member_rows = parse_members(members);
    let name = |id: u64| {
        member_rows.iter().find(|row: &&MemberRow| row.id == id).map_or(id.to_string(), |row| row.name.clone())
    };
    Err(format!("{} responds at this address, but the leader is {}", name(responder), name(leader)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::report::report;
    use raftsman_client::connect::fake::{FakeCluster, FakeResponse};
    use serde_json::json;
    use std::sync::atomic::{AtomicU64, Ordering};

    #[test]
    fn responder_must_be_leader() {
        let members = json!({ "leader": 2, "virtualAddress": "10.0.0.9:6443",
            "members": [{ "id": 1, "name": "m1" }, { "id": 2, "name": "m2" }] });
        assert_eq!(address(&members).map(|address| address.to_string()).as_deref(), Some("10.0.0.9:6443"));
        assert_eq!(address(&json!({})), None);
        assert_eq!(check_is_leader(&json!({ "member": 2 }), &members), Ok(()));
        assert_eq!(
            check_is_leader(&json!({ "member": 1 }), &members),
            Err("m1 responds at this address, but the leader is m2".to_owned())
        );
        assert!(check_is_leader(&Value::Null, &members).is_err());
    }

    #[tokio::test]
    async fn tolerates_leader_change_between_requests() {
        let fake = FakeCluster::new();
        let master = fake.server(|_| FakeResponse::Json(200, json!({ "leader": 2 }).to_string())).await;
        let requests = AtomicU64::new(0);
        // The former leader, then the next one.
        let vip_holder = move |_: &str| {
            let member = 1 + requests.fetch_add(1, Ordering::Relaxed).min(1);
            FakeResponse::Json(200, json!({ "member": member }).to_string())
        };
        let vip_holder = fake.server(vip_holder).await;
        let cluster = fake.cluster(&[master.address]).await;

        let (probe, outcome) = probe_locally(&cluster, Ok(Some(vip_holder.address))).await.unwrap();
        assert_eq!((probe.topic, outcome), (Topic::Vip, Ok(())));
        assert_eq!(vip_holder.requests.lock().unwrap().len(), 2);
    }

    #[tokio::test]
    async fn reports_forbidden_member_list_as_failed_probe() {
        let fake = FakeCluster::new();
        let reason = "forbidden: User \"jane\" cannot get path \"/raftsman/v1/members\"";
        let forbidden = json!({ "kind": "Status", "code": 403, "reason": "Forbidden", "message": reason }).to_string();
        let master = fake.server(move |_| FakeResponse::Json(403, forbidden.clone())).await;
        let cluster = fake.cluster(&[master.address]).await;

        let vip = find(&cluster).await;
        assert_eq!(vip.as_ref().unwrap_err().message(), reason);

        let failed = probe_locally(&cluster, vip).await.unwrap();
        let golden = format!(
            "\
FAILED  master member list (0 of 1)
          from here to /raftsman/v1/members: {reason}
        {}
",
            Topic::Members.advice()
        );
        assert_eq!(report(&[], &[failed]), (golden, false));

        assert!(probe_locally(&cluster, Ok(None)).await.is_none(), "no probe without a virtual address");
    }
}
