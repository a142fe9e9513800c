//! Keeps the endpoints of the `kubernetes` Service pointing at live masters, by probing each one's `/readyz`.
//!
//! Replaces Kubernetes' `pkg/controlplane/reconcilers/lease.go`.

mod ready;

pub use ready::ReadyClient;

use crate::ApiExecutor;
use futures::future::join_all;
use raftsman_config::HostConfig;
use raftsman_reconciler::{Action, ExecuteError, Executor};
use raftsman_state::store::{Members, Store};
use raftsman_state::{Key, Resource, View};
use raftsman_store::is_tiebreaker;
use ready::Readiness;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Consecutive failures after which a master is removed, if it has exited or reports that it is not ready.
const FAILURE_THRESHOLD: u32 = 2;
/// Consecutive failures after which a master is removed, if the last one was a timeout. With [`PROBE_TIMEOUT`], this is
/// as long as a master without quorum still reports ready, so a brief CPU spike removes no master.
const TIMEOUT_THRESHOLD: u32 = 3;
/// Applies while the API rejects the addresses, as it does those of masters on loopback. Upstream reconciles this often.
const REJECTED_RETRY_DELAY: Duration = Duration::from_secs(10);
const CONTROLLER: &str = "kubernetes-endpoints";
const NAMESPACE: &str = "default";
const NAME: &str = "kubernetes";

/// Maintains the Endpoints and EndpointSlice `default/kubernetes`.
pub struct EndpointReconciler {
    members: watch::Receiver<Arc<Members>>,
    port: u16,
    client: ReadyClient,
}

impl EndpointReconciler {
    pub fn new(config: &HostConfig, members: watch::Receiver<Arc<Members>>, client: ReadyClient) -> Self {
        Self { members, port: config.ports.api, client }
    }

    /// Runs until leadership ends.
    pub async fn run(self, store: Arc<dyn Store>, executor: Arc<ApiExecutor>, cancel: CancellationToken) {
        // A new leader assumes that all masters are alive, and removes one only on its own observations.
        let mut history: BTreeMap<IpAddr, ProbeHistory> = BTreeMap::new();
        // The revision and the addresses for which there was nothing to write.
        let mut in_sync: Option<(u64, Vec<IpAddr>)> = None;
        let mut rejection: Option<Rejection> = None;
        let mut ticks = tokio::time::interval(PROBE_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                _ = ticks.tick() => {}
            }

            // Probes from a partitioned leader say nothing about the other masters.
            if store.lease_age().is_none_or(|age| age >= PROBE_INTERVAL) && store.confirm_leadership().await.is_err() {
                history.retain(|_, history| !history.is_alive());
                continue;
            }

            let client = &self.client;
            // Follow the current membership, so that additions and removals apply at once.
            let masters = addresses(&self.members.borrow(), |_| true);
            history.retain(|ip, _| masters.contains(ip));

            let probes = masters
                .iter()
                .map(|&ip| async move { (ip, client.probe(SocketAddr::new(ip, self.port), PROBE_TIMEOUT).await) });
            for (ip, result) in join_all(probes).await {
                history.entry(ip).or_default().record(result);
            }

            let alive = masters.into_iter().filter(|ip| history.get(ip).is_none_or(|history| history.is_alive()));
            let view = store.view();
            let tiebreakers = addresses(&self.members.borrow(), |id| is_tiebreaker(&view, id));
            let inputs = (view.revision(), serving(alive, &tiebreakers));

            let is_postponed =
                rejection.as_ref().is_some_and(|rejection| rejection.postpones(&inputs.1, Instant::now()));
            if is_postponed || in_sync.as_ref() == Some(&inputs) {
                continue;
            }

            let actions = plan(&view, &inputs.1, self.port);
            let mut errors = Vec::new();
            for action in &actions {
                if let Err(error) = executor.execute(CONTROLLER, action).await {
                    tracing::debug!(%error, %action, "failed to write the endpoints of the kubernetes Service");
                    errors.push(error);
                }
            }

            rejection = Rejection::from_errors(&errors, &inputs.1, Instant::now());
            in_sync = actions.is_empty().then_some(inputs);
        }
    }
}

/// Addresses that the API has refused to store.
struct Rejection {
    addresses: Vec<IpAddr>,
    at: Instant,
}

impl Rejection {
    /// `None` unless a write failed, and every failure was a rejection.
    fn from_errors(errors: &[ExecuteError], addresses: &[IpAddr], now: Instant) -> Option<Self> {
        let is_rejected = !errors.is_empty() && errors.iter().all(|error| matches!(error, ExecuteError::Rejected(_)));

        is_rejected.then(|| Self { addresses: addresses.to_vec(), at: now })
    }

    fn postpones(&self, addresses: &[IpAddr], now: Instant) -> bool {
        self.addresses == addresses && now < self.at + REJECTED_RETRY_DELAY
    }
}

/// This leader's recent probe results for one master.
#[derive(Debug, Clone, Copy, Default)]
struct ProbeHistory {
    failures: u32,
    timed_out: bool,
}

impl ProbeHistory {
    fn record(&mut self, result: Readiness) {
        self.failures = if result == Readiness::Ready { 0 } else { self.failures.saturating_add(1) };
        self.timed_out = result == Readiness::TimedOut;
    }

    fn is_alive(&self) -> bool {
        self.failures < if self.timed_out { TIMEOUT_THRESHOLD } else { FAILURE_THRESHOLD }
    }
}

/// The addresses of the members whose ID is selected.
fn addresses(members: &Members, select: impl Fn(u64) -> bool) -> Vec<IpAddr> {
    let selected = members.all.iter().filter(|member| select(member.id));
    selected.filter_map(|member| member.address.parse::<SocketAddr>().ok()).map(|peer| peer.ip()).collect()
}

/// The live masters that should get requests, sorted. Tiebreakers do only if no other master is alive.
fn serving(alive: impl IntoIterator<Item = IpAddr>, tiebreakers: &[IpAddr]) -> Vec<IpAddr> {
    let (last_resort, preferred): (Vec<_>, Vec<_>) = alive.into_iter().partition(|ip| tiebreakers.contains(ip));
    let mut serving = if preferred.is_empty() { last_resort } else { preferred };
    serving.sort_unstable();
    serving
}

/// The writes that point the Endpoints and EndpointSlice at `alive`.
fn plan(view: &View, alive: &[IpAddr], port: u16) -> Vec<Action> {
    let addresses: Vec<Value> = alive.iter().map(|ip| json!({ "ip": ip.to_string() })).collect();
    let endpoints = json!({
        "apiVersion": "v1", "kind": "Endpoints",
        "metadata": {
            "name": NAME, "namespace": NAMESPACE,
            "labels": { "endpointslice.kubernetes.io/skip-mirror": "true" },
        },
        "subsets": [{ "addresses": addresses, "ports": [{ "name": "https", "port": port, "protocol": "TCP" }] }],
    });

    let family = if alive.first().is_some_and(IpAddr::is_ipv6) { "IPv6" } else { "IPv4" };
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": { "name": NAME, "namespace": NAMESPACE, "labels": { "kubernetes.io/service-name": NAME } },
        "addressType": family,
        "endpoints": alive
            .iter()
            .map(|ip| json!({ "addresses": [ip.to_string()], "conditions": { "ready": true } }))
            .collect::<Vec<Value>>(),
        "ports": [{ "name": "https", "port": port, "protocol": "TCP" }],
    });

    if alive.is_empty() {
        return Vec::new(); // No master responds, so this one is probably partitioned.
    }

    [("endpoints", endpoints, "subsets"), ("discovery.k8s.io/endpointslices", slice, "endpoints")]
        .into_iter()
        .filter_map(|(resource, desired, content)| ensure(view, resource, desired, content))
        .collect()
}

fn ensure(view: &View, resource: &str, desired: Value, content: &str) -> Option<Action> {
    let key = Key::new(&Resource::from(resource), NAMESPACE, NAME);
    let Some(object) = view.get(&key) else { return Some(Action::Create { key, object: desired }) };
    let current: Value = serde_json::from_slice(&object.json()).ok()?;
    if current[content] == desired[content] {
        return None;
    }
    Some(Action::Update { key, revision: object.revision, object: desired, subresource: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alive(probes: &[Readiness]) -> Vec<bool> {
        let mut history = ProbeHistory::default();
        let record = |result: &Readiness| {
            history.record(*result);
            history.is_alive()
        };
        probes.iter().map(record).collect()
    }

    #[test]
    fn a_tiebreaker_serves_only_as_a_last_resort() {
        let [m1, m2, m3] = [1, 2, 3].map(|host| IpAddr::from([192, 0, 2, host]));
        assert_eq!(serving([m2, m3, m1], &[m3]), [m1, m2]);
        assert_eq!(serving([m3], &[m3]), [m3]);
    }

    #[test]
    fn only_a_rejected_write_of_the_same_addresses_is_postponed() {
        let masters = [1, 2].map(|host| IpAddr::from([192, 0, 2, host]));
        let now = Instant::now();
        let errors = [ExecuteError::Rejected(String::new()), ExecuteError::Conflict(String::new())];

        assert!(Rejection::from_errors(&[], &masters, now).is_none());
        assert!(Rejection::from_errors(&errors, &masters, now).is_none());

        let rejection = Rejection::from_errors(&errors[..1], &masters, now).unwrap();
        assert!(rejection.postpones(&masters, now + PROBE_INTERVAL));
        assert!(!rejection.postpones(&masters[..1], now + PROBE_INTERVAL));
        assert!(!rejection.postpones(&masters, now + REJECTED_RETRY_DELAY));
    }

    #[test]
    fn timeouts_are_tolerated_longer_than_failures() {
        use Readiness::{NotReady, Ready, TimedOut};
        assert_eq!(alive(&[NotReady, NotReady, NotReady, Ready]), [true, false, false, true]);
        assert_eq!(
            alive(&[TimedOut, TimedOut, Ready, TimedOut, TimedOut, TimedOut]),
            [true, true, true, true, true, false]
        );
        assert_eq!(alive(&[TimedOut, NotReady]), [true, false]);
        assert_eq!(alive(&[TimedOut, TimedOut, TimedOut, TimedOut, Ready]), [true, true, false, false, true]);
    }
}
