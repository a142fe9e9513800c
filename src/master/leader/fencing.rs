//! Asks the witnesses of silent nodes whether they have stopped vouching, and records the result for the pod garbage collector.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::Node;
use raftsman_api::fencing::{Witness, WitnessSet, confirms_silence, witness_sets};
use raftsman_apiserver::{NodeAddress, NodeClients, node_address};
use raftsman_config::HostConfig;
use raftsman_controllers::fencing::declared_policy;
use raftsman_controllers::{HeartbeatTable, Heartbeats as _, NodeSummary};
use raftsman_proto::v1::SilenceRequest;
use raftsman_proto::v1::fencing_client::FencingClient;
use raftsman_reconciler::objects::{self, NODES, POD_NODE};
use raftsman_reconciler::{Clock as _, SystemClock};
use raftsman_state::Key;
use raftsman_state::store::Store;
use raftsman_state::{Object, View};
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, interval, sleep, timeout};

/// How often silent nodes are looked for. A check starts up to this early and waits, so failover is not delayed.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// Bounds one request with its TLS handshake.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest pause between two checks of one node.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Why a witness gave no response; it is only logged.
type RequestError = Box<dyn std::error::Error + Send + Sync>;

/// The leader task that confirms a node's silence with its witnesses.
pub struct SilenceChecks {
    store: Arc<dyn Store>,
    heartbeats: Arc<HeartbeatTable>,
    clock: Arc<SystemClock>,
    nodes: Arc<NodeClients>,
    deadline: Duration,
}

impl SilenceChecks {
    pub fn new(
        config: &HostConfig,
        store: Arc<dyn Store>,
        nodes: Arc<NodeClients>,
        heartbeats: Arc<HeartbeatTable>,
        clock: Arc<SystemClock>,
    ) -> Self {
        let deadline = Duration::from_secs(config.timing.fencing_deadline_seconds.into());
        Self { store, heartbeats, clock, nodes, deadline }
    }

    /// Runs until leadership ends.
    pub async fn run(self) {
        let mut checks = FuturesUnordered::new();
        let mut checking = HashSet::new();
        let mut scans = interval(SCAN_INTERVAL);

        loop {
            tokio::select! {
                Some(name) = checks.next() => {
                    checking.take(&name);
                }
                _ = scans.tick() => for (name, due) in self.due_soon() {
                    if checking.insert(name.clone()) {
                        checks.push(self.check(name, due));
                    }
                },
            }
        }
    }

    /// The node's witness sets, and the leader's wait for it.
    fn sets_and_delay(&self, view: &View, name: &str) -> Option<(Vec<WitnessSet>, Duration)> {
        let (_, node) = objects::get::<Node>(view, &Key::new(&NODES, "", name))?;
        let sets = witness_sets(&node);
        (!sets.is_empty()).then(|| (sets, declared_policy(&node, self.deadline).release_delay()))
    }

    /// Nodes with terminating pods or fenced volumes whose release delay ends before the next scan and whose silence is
    /// unconfirmed, each with that time.
    fn due_soon(&self) -> Vec<(String, Duration)> {
        let view = self.store.view();
        let horizon = self.clock.mono() + SCAN_INTERVAL;

        let due = |node: &Object| {
            let name = node.key.name();
            let last_seen = self.heartbeats.last_seen(name).unwrap_or_default();
            if last_seen + self.deadline > horizon
                || NodeSummary::of(node).witness_sets.is_empty()
                || !awaits_release(&view, node)
            {
                return None;
            }

            let due = last_seen + self.sets_and_delay(&view, name)?.1;
            let is_unconfirmed = self.heartbeats.silence_confirmed(name).is_none_or(|position| position < due);
            (is_unconfirmed && due <= horizon).then(|| (name.to_owned(), due))
        };

        view.list(&NODES, None).filter_map(|node| due(node)).collect()
    }

    /// Checks one node at `due`, and returns its name when it may be checked again.
    async fn check(&self, name: String, due: Duration) -> String {
        sleep(due.saturating_sub(self.clock.mono())).await;

        // In this order: the view then lists every set that the node could use before `queried_at`.
        let started = Instant::now();
        let queried_at = self.clock.mono();
        let Some((sets, wait)) = self.sets_and_delay(&self.store.view(), &name) else { return name };

        if confirm(&sets, wait, started, |witness| self.silent_for(witness, &name)).await {
            tracing::info!(node = name, "witnesses confirm that the node has frozen its fenced pods");
            self.heartbeats.confirm_silence(&name, queried_at);
        } else {
            tracing::warn!(node = name, "too few witnesses confirm that the node is cut off; keeping its fenced pods");
            sleep((queried_at.saturating_sub(due) / 4).min(MAX_RETRY_DELAY)).await;
        }

        name
    }

    /// Queries one witness over a new connection: requests are rare, and a cached connection may have died with the
    /// network.
    async fn silent_for(&self, witness: &Witness, node: &str) -> Result<Duration, RequestError> {
        let name = witness.name.clone();
        let socket = witness.address;
        let known = node_address(&self.store.view(), &name, socket.port());
        let (behind_nat, ready) = known.map_or((false, false), |known| (known.behind_nat, known.ready));
        let channel = self.nodes.new_channel(&NodeAddress { name, socket, behind_nat, ready })?;
        let request = SilenceRequest { witness: witness.name.clone(), node: node.to_owned() };
        Ok(Duration::from_millis(FencingClient::new(channel).silence(request).await?.into_inner().silent_ms))
    }
}

/// Whether the node has a terminating pod or a fenced volume.
fn awaits_release(view: &View, node: &Object) -> bool {
    NodeSummary::of(node).has_fenced_volumes || view.by_index(POD_NODE, node.key.name()).any(|pod| pod.meta.deleting)
}

/// Whether a quorum of every set did not vouch during the `wait` before `started`. Returns as soon as that is known.
async fn confirm<'a, F: Future<Output = Result<Duration, RequestError>>>(
    sets: &'a [WitnessSet],
    wait: Duration,
    started: Instant,
    query: impl Fn(&'a Witness) -> F,
) -> bool {
    let mut responses = FuturesUnordered::new();
    for witness in sets.iter().flat_map(|set| &set.members).collect::<BTreeSet<_>>() {
        let response = timeout(REQUEST_TIMEOUT, query(witness));
        responses.push(async move { (witness, response.await) });
    }

    let mut confirming = BTreeSet::new();
    while let Some((witness, response)) = responses.next().await {
        match response {
            Ok(Ok(silent_for)) if confirms_silence(silent_for, started.elapsed(), wait) => {
                confirming.insert(witness);
            }
            response => tracing::debug!(witness = witness.name, ?response, "the witness does not confirm"),
        }

        if sets.iter().all(|set| set.is_confirmed(|member| confirming.contains(member))) {
            return true;
        }
    }

    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_api::fencing::{FENCED_VOLUMES_ANNOTATION, VolumeFencingReport};
    use raftsman_reconciler::testing::{Cluster, was_decoded};
    use serde_json::json;

    const WAIT: Duration = Duration::from_secs(34);

    /// Members are named after their behaviour.
    fn set(names: &[&str]) -> WitnessSet {
        let members = names.iter().map(|name| Witness { name: (*name).to_owned(), address: ([10, 0, 0, 1], 1).into() });
        WitnessSet { id: 1, members: members.collect() }
    }

    async fn respond(witness: &Witness) -> Result<Duration, RequestError> {
        match witness.name.as_str() {
            "dead" => std::future::pending().await,
            "vouching" => Ok(Duration::from_secs(1)),
            "slow" => {
                sleep(Duration::from_secs(1)).await;
                Ok(WAIT)
            }
            _ => Ok(Duration::from_secs(600)),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn every_listed_set_must_confirm() {
        for (sets, expected) in [
            (vec![set(&["a", "b"])], true),
            (vec![set(&["a", "b", "dead"])], true),
            (vec![set(&["a", "dead"])], false),
            (vec![set(&["a", "vouching"])], false),
            (vec![set(&["a", "slow"])], false),
            (vec![set(&["a", "b"]), set(&["vouching"])], false),
            (vec![set(&[])], false),
        ] {
            assert_eq!(confirm(&sets, WAIT, Instant::now(), respond).await, expected, "{sets:?}");
        }
    }

    #[test]
    fn fenced_volumes_are_found_without_decoding_a_node() {
        let mut cluster = Cluster::default();
        let report = VolumeFencingReport { fenced: ["v".to_owned()].into_iter().collect(), ..Default::default() };
        let annotations = [("fenced", json!({ FENCED_VOLUMES_ANNOTATION: report.annotation() })), ("other", json!({}))];
        let nodes = annotations.map(|(name, annotations)| {
            let metadata = json!({ "name": name, "annotations": annotations });
            cluster.put(json!({ "apiVersion": "v1", "kind": "Node", "metadata": metadata }))
        });
        assert_eq!(nodes.each_ref().map(|node| awaits_release(&cluster.view(), node)), [true, false]);
        assert_eq!(nodes.iter().filter(|node| was_decoded::<Node>(node)).count(), 0);
    }
}
