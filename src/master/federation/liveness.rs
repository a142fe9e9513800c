//! The hub's leader task that sets each member's `ControlPlaneHealthy` condition.

use crate::Federation;
use crate::objects::Objects;
use futures::future::join_all;
use jiff::Timestamp;
use raftsman_apimachinery::conditions;
use raftsman_apimachinery::status::Status;
use raftsman_apiserver::write::{PatchKind, WriteOptions};
use raftsman_federation::membership::registration::MEMBER_ACCOUNT;
use raftsman_federation::membership::{health, json_of, members, profile_key};
use raftsman_federation::model::member_namespace;
use raftsman_reconciler::objects::LEASES;
use raftsman_resources::kind::Subresource;
use raftsman_state::{Key, View};
use serde_json::json;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(crate) const TASK: &str = "recording the health of federation members";
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// After a longer pause, this master may itself have missed heartbeats.
const MAX_PAUSE: Duration = Duration::from_secs(3);

struct Observation {
    /// Since when heartbeats would have been noticed.
    since: Instant,
    lease_revision: Option<u64>,
}

pub(crate) async fn run(federation: &Federation, objects: &Objects) -> Infallible {
    let mut observations: BTreeMap<String, Observation> = BTreeMap::new();
    let mut previous = Instant::now();

    loop {
        let view = objects.api.store().view();
        let now = Instant::now();

        let mut earlier = std::mem::take(&mut observations);
        if now - std::mem::replace(&mut previous, now) > MAX_PAUSE {
            earlier.clear();
        }

        let mut transitions = Vec::new();
        {
            let mut heartbeats = federation.heartbeats.lock();
            for member in members(&view) {
                let lease = view.get(&Key::new(&LEASES, &member_namespace(&member.name), MEMBER_ACCOUNT));
                let lease_revision = lease.map(|lease| lease.revision);
                let before = earlier.remove(&member.name).unwrap_or(Observation { since: now, lease_revision });
                if before.lease_revision != lease_revision {
                    heartbeats.insert(member.name.clone(), now);
                }

                let heartbeat_age = heartbeats.get(&member.name).map(|at| now.saturating_duration_since(*at));
                if let Some(healthy) = health::transition(&member, heartbeat_age, now - before.since) {
                    transitions.push((member.name.clone(), healthy));
                }
                observations.insert(member.name, Observation { since: before.since, lease_revision });
            }

            heartbeats.retain(|name, _| observations.contains_key(name));
        }

        let writes: Vec<_> =
            transitions.into_iter().map(|(name, healthy)| record(objects, &view, name, healthy)).collect();
        let failure = join_all(writes).await.into_iter().find_map(Result::err);
        federation.status.report(TASK, failure.map(|status| status.message));

        drop(view);
        sleep(CHECK_INTERVAL).await;
    }
}

async fn record(objects: &Objects, view: &View, name: String, healthy: bool) -> Result<(), Status> {
    let key = profile_key(&name);
    let Some(profile) = view.get(&key) else { return Ok(()) };
    let conditions = conditions::with(&json_of(profile), [health::condition(healthy, Timestamp::now())]);
    let patch = json!({ "status": { "conditions": conditions } });
    let target = objects.api.stored_target(&key)?.with_subresource(Subresource::Status);
    objects.api.patch(&objects.caller, &target, PatchKind::Merge, &patch, &WriteOptions::default()).await?;
    tracing::info!(cluster = name.as_str(), healthy, "health of a federation member changed");
    Ok(())
}
