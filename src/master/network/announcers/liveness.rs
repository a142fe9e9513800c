//! Detects announcers and other nodes that have stopped responding, from heartbeats and TCP probes.

use super::plan::Node;
use super::tcp_probe::{ProbeResult, probe};
use futures::future::join_all;
use raftsman_api::heartbeat;
use raftsman_controllers::{HeartbeatTable, Heartbeats as _};
use raftsman_reconciler::{Clock as _, SystemClock};
use raftsman_state::store::Store;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// An announcer is probed after this long without a heartbeat; it sends a heartbeat every 200 ms.
const ANNOUNCER_HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(450);
/// Other nodes send one every second, or get [`Liveness::slack`].
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(1450);
/// How long a live machine whose agent is down keeps its IPs. A restarted agent takes them over, and the kernel serves
/// them for longer than this without it.
const AGENT_DOWN_TIMEOUT: Duration = Duration::from_millis(1200);
/// The same for an agent that accepts connections but sends no heartbeats. By then its kernel has dropped the IPs.
const AGENT_HUNG_TIMEOUT: Duration = Duration::from_secs(3);
/// Bounds the sockets of one check: a probe that finds no free descriptor would count as unanswered. The other nodes
/// follow, because a probed node is heard or lost within [`AGENT_HUNG_TIMEOUT`].
const MAX_CONCURRENT_PROBES: usize = 256;

/// Node liveness during one leader term.
pub(super) struct Liveness {
    heartbeats: Arc<HeartbeatTable>,
    clock: Arc<SystemClock>,
    port: u16,
    /// Nodes that may not announce until their next heartbeat, with their last heartbeat and probe result.
    lost: BTreeMap<String, (Option<Duration>, ProbeResult)>,
    /// Since when each announcer has been one.
    announcing_since: BTreeMap<String, Duration>,
}

fn heartbeat_timeout(node: &Node) -> Duration {
    if node.is_announcer { ANNOUNCER_HEARTBEAT_TIMEOUT } else { HEARTBEAT_TIMEOUT }
}

/// The nodes to probe in one check, announcers first.
fn first_probes<'a>(due: impl Iterator<Item = (&'a String, &'a Node)>) -> Vec<(&'a String, &'a Node)> {
    let mut nodes: Vec<_> = due.collect();
    nodes.sort_by_key(|(_, node)| !node.is_announcer);
    nodes.truncate(MAX_CONCURRENT_PROBES);
    nodes
}

impl Liveness {
    pub fn new(heartbeats: Arc<HeartbeatTable>, clock: Arc<SystemClock>, port: u16) -> Self {
        Self { heartbeats, clock, port, lost: BTreeMap::new(), announcing_since: BTreeMap::new() }
    }

    /// The time that a heartbeat interval above one second adds to the node's timeouts. An announcer gets it only until
    /// its first heartbeat as one, and only for the time without heartbeats before its assignment.
    fn slack(&self, name: &str) -> Duration {
        let slack =
            heartbeat::idle_timeout(self.heartbeats.interval()) - heartbeat::idle_timeout(heartbeat::MIN_INTERVAL);
        let Some(since) = self.announcing_since.get(name) else { return slack };
        slack.min(since.saturating_sub(self.heartbeats.last_seen(name).unwrap_or_default()))
    }

    fn track_announcers(&mut self, nodes: &BTreeMap<String, Node>, now: Duration) {
        let announcers = nodes.iter().filter(|(_, node)| node.is_announcer).map(|(name, _)| name);
        let since = |name: &String| (name.clone(), self.announcing_since.get(name).copied().unwrap_or(now));
        self.announcing_since = announcers.map(since).collect();
    }

    fn heartbeat_age(&self, node: &str) -> Duration {
        let now = self.clock.mono();
        now.saturating_sub(self.heartbeats.last_seen(node).unwrap_or_default().max(self.heartbeats.quorum_since(now)))
    }

    /// Whether the node has sent a heartbeat in this term.
    pub fn has_heartbeat(&self, node: &str) -> bool {
        self.heartbeats.last_seen(node).is_some()
    }

    /// Updates the set of lost nodes.
    pub async fn check(&mut self, nodes: &BTreeMap<String, Node>, store: &dyn Store) {
        self.track_announcers(nodes, self.clock.mono());
        let heartbeats = self.heartbeats.clone();
        self.lost.retain(|name, (last, _)| nodes.contains_key(name) && heartbeats.last_seen(name) == *last);

        let liveness = &*self;
        let due = |(name, node): &(&String, &Node)| {
            liveness.heartbeat_age(name) >= heartbeat_timeout(node) + liveness.slack(name)
                && !liveness.lost.contains_key(*name)
        };

        // It may be this master that is partitioned, so a probe counts only between two confirmations by a quorum.
        if !nodes.iter().any(|node| due(&node)) || store.confirm_leadership().await.is_err() {
            return;
        }

        let probes = first_probes(nodes.iter().filter(due)).into_iter().map(|(name, node)| async move {
            let result = match node.address {
                Some(address) => probe((address, liveness.port).into()).await,
                None => ProbeResult::NoResponse,
            };
            let timeout = match result {
                ProbeResult::NoResponse => heartbeat_timeout(node),
                ProbeResult::Refused => AGENT_DOWN_TIMEOUT,
                ProbeResult::Connected => AGENT_HUNG_TIMEOUT,
            };
            (name, result, timeout + liveness.slack(name))
        });

        let mut probed = join_all(probes).await;
        probed.retain(|(name, _, timeout)| self.heartbeat_age(name) >= *timeout);
        if probed.is_empty() || store.confirm_leadership().await.is_err() {
            return;
        }

        for (name, result, timeout) in probed {
            // A heartbeat may have arrived meanwhile.
            let last = self.heartbeats.last_seen(name);
            let heartbeat_age = self.heartbeat_age(name);
            if heartbeat_age >= timeout {
                tracing::warn!(
                    node = name,
                    ?result,
                    silence = ?heartbeat_age,
                    "node stopped sending heartbeats; it no longer announces load balancer IPs"
                );
                self.lost.insert(name.clone(), (last, result));
            }
        }
    }

    /// Nodes that may not announce.
    pub fn lost(&self) -> BTreeSet<String> {
        self.lost.keys().cloned().collect()
    }

    /// Lost nodes whose machines did not respond to the probe.
    pub fn unresponsive(&self) -> BTreeSet<String> {
        self.lost
            .iter()
            .filter(|(_, (_, result))| *result == ProbeResult::NoResponse)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Time until the next heartbeat timeout; `None` if all nodes are lost.
    pub fn next_check(&self, nodes: &BTreeMap<String, Node>) -> Option<Duration> {
        let others = nodes.iter().filter(|(name, _)| !self.lost.contains_key(*name));
        others
            .map(|(name, node)| (heartbeat_timeout(node) + self.slack(name)).saturating_sub(self.heartbeat_age(name)))
            .min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::memory::MemoryStore;
    use raftsman_state::store::Leadership;

    fn set_quorum(store: &MemoryStore, has_quorum: bool) {
        store.set_leadership(Leadership { term: 1, leader: Some(1), leading: has_quorum.then_some(1) });
    }

    #[tokio::test]
    async fn reachable_machine_gets_a_longer_timeout() {
        let agent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = agent.local_addr().unwrap().port();
        let heartbeats = Arc::new(HeartbeatTable::default());
        let clock = Arc::new(SystemClock::new());
        let mut liveness = Liveness::new(heartbeats.clone(), clock.clone(), port);
        let store = MemoryStore::default();
        set_quorum(&store, true);

        let node = |address: &str| Node { address: address.parse().ok(), is_announcer: true };
        // The second node has no address, so its probe gets no response.
        let nodes = [("lives".to_owned(), node("127.0.0.1")), ("dead".to_owned(), node(""))].into();

        liveness.check(&nodes, &store).await;
        assert!(liveness.lost().is_empty(), "no timeout has passed yet");

        while clock.mono() < ANNOUNCER_HEARTBEAT_TIMEOUT {
            tokio::time::sleep(liveness.next_check(&nodes).unwrap()).await;
        }

        set_quorum(&store, false);
        liveness.check(&nodes, &store).await;
        assert!(liveness.lost().is_empty(), "the leader itself may be partitioned");

        set_quorum(&store, true);
        liveness.check(&nodes, &store).await;
        assert_eq!(liveness.unresponsive(), BTreeSet::from(["dead".to_owned()]));
        assert_eq!(liveness.lost(), liveness.unresponsive());

        heartbeats.record("dead", clock.mono());
        liveness.check(&nodes, &store).await;
        assert!(liveness.lost().is_empty() && liveness.has_heartbeat("dead"));
    }

    #[test]
    fn heartbeat_age_restarts_when_the_quorum_returns() {
        let heartbeats = Arc::new(HeartbeatTable::default());
        let liveness = Liveness::new(heartbeats.clone(), Arc::new(SystemClock::new()), 0);
        heartbeats.record_quorum(Duration::ZERO);
        heartbeats.record_quorum(Duration::from_secs(3600));
        assert_eq!(liveness.heartbeat_age("n1"), Duration::ZERO);
    }

    #[test]
    fn probes_are_bounded_and_announcers_go_first() {
        let node = |number: usize| (format!("n{number:04}"), Node { address: None, is_announcer: number == 999 });
        let nodes: BTreeMap<String, Node> = (0..1000).map(node).collect();
        let probes = first_probes(nodes.iter());
        assert_eq!((probes.len(), probes[0].0.as_str()), (MAX_CONCURRENT_PROBES, "n0999"));
    }

    #[test]
    fn long_interval_extends_timeouts_except_for_an_established_announcer() {
        let heartbeats = Arc::new(HeartbeatTable::default());
        let seconds = Duration::from_secs;
        let mut liveness = Liveness::new(heartbeats.clone(), Arc::new(SystemClock::new()), 0);
        let nodes: BTreeMap<String, Node> =
            [("announcer".to_owned(), Node { address: None, is_announcer: true })].into();

        heartbeats.record("announcer", seconds(1));
        liveness.track_announcers(&nodes, seconds(9));
        assert_eq!(["announcer", "other"].map(|name| liveness.slack(name)), [Duration::ZERO; 2]);

        heartbeats.record_interval(heartbeat::MAX_INTERVAL, seconds(9));
        liveness.track_announcers(&nodes, seconds(10));
        assert_eq!(
            ["announcer", "other"].map(|name| liveness.slack(name)),
            [seconds(8), Duration::from_millis(13_500)]
        );

        heartbeats.record("announcer", seconds(10));
        assert_eq!(liveness.slack("announcer"), Duration::ZERO);
    }
}
