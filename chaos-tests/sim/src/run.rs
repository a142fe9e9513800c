//! One simulation run, determined by its seed.

use crate::clients::{Worker, key};
use crate::invariants::{Event, Observation, violations};
use crate::operator::Operator;
use crate::plan::Plan;
use crate::recorder::{Recorder, Recording};
use crate::watchers::Watcher;
use crate::{faults, members, observers};
use raftsman_state::store::MemberChange;
use raftsman_state::{Body, Meta, Op, Outcome, Txn};
use raftsman_store::Profile;
use raftsman_store::sim::EntryDigest;
use raftsman_store::sim::{self, Crash, SimRng, World};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Timeout for a new or healed cluster to serve requests.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for the surviving members to serve requests: an election, plus the time that a member needs to become ready.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// `FAILOVER_TIMEOUT` for masters that are far apart.
const WAN_FAILOVER_TIMEOUT: Duration = Duration::from_secs(15);

/// Number of revisions at which all members' contents are compared at the end.
const COMPARED_REVISIONS: u64 = 6;

/// The result of a run.
#[derive(Debug, Clone)]
pub struct Report {
    pub seed: u64,
    /// The run's `Plan`, in debug format.
    pub plan: String,
    /// Failures and invariant violations; empty if the run passed.
    pub failures: Vec<String>,
    pub events: Vec<Event>,
    /// The latest messages and faults.
    pub messages: Vec<String>,
    pub simulated: Duration,
    /// Number of client operations that got a response.
    pub completed: u64,
    /// Number of committed changes.
    pub changes: u64,
    /// Number of terms that had a leader.
    pub terms: u64,
    /// Digest of all messages and faults.
    world_digest: u64,
}

pub fn run(seed: u64) -> Report {
    let plan = Plan::from_seed(seed);
    let recorder = Recorder::default();
    let result = sim::run(seed, scenario(seed, plan.clone(), recorder.clone()));

    let Recording { events, mut failures, messages } = recorder.take();
    let Totals { world_digest, simulated, completed } = match result {
        Ok(ended) => ended,
        Err(stuck) => {
            failures.push(format!("the simulation is stuck: {stuck}"));
            Totals::default()
        }
    };
    failures.extend(violations(&events).iter().map(ToString::to_string));

    let count = |extract: fn(&Event) -> Option<u64>| {
        events.iter().filter_map(extract).collect::<std::collections::BTreeSet<_>>().len()
    };
    let changes =
        count(|event| if let Observation::Change { revision, .. } = event.observation { Some(revision) } else { None });
    let terms =
        count(|event| if let Observation::Leading { term, .. } = event.observation { Some(term) } else { None });
    let plan = format!("{plan:?}");

    Report {
        seed,
        plan,
        failures,
        events,
        messages,
        simulated,
        completed,
        changes: changes as u64,
        terms: terms as u64,
        world_digest,
    }
}

fn hash_event(digest: u64, event: &Event) -> u64 {
    format!("{event:?}").bytes().fold(digest, |digest, byte| (digest ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

/// What a scenario contributes to its [`Report`].
#[derive(Default)]
struct Totals {
    world_digest: u64,
    simulated: Duration,
    completed: u64,
}

impl Totals {
    fn new(world: &World, completed: u64) -> Self {
        Self { world_digest: world.digest(), simulated: sim::elapsed(), completed }
    }
}

fn new_world(seed: u64, plan: Plan) -> World {
    World::new(seed, plan.size, move |config| {
        config.snapshot_every = plan.snapshot_every;
        config.snapshot_bytes = plan.snapshot_bytes;
        config.log_bytes = plan.log_bytes;
        config.snapshot_rate = plan.snapshot_rate;
        config.log_cache_bytes = plan.log_cache;
        config.history.changes = plan.history;
        // Compaction must happen from the start of a run.
        config.history.min_age = Duration::ZERO;
        // The watchers expect a 410 only beyond that many changes.
        config.history.max_age = None;
        config.lease_reads = plan.leases;
        config.max_proposals = plan.max_proposals;
        config.profile = if plan.wan { Profile::Wan } else { Profile::Lan };
    })
}

async fn scenario(seed: u64, plan: Plan, recorder: Recorder) -> Totals {
    let mut rng = SimRng::new(seed);
    let world = Arc::new(new_world(rng.next_u64(), plan.clone()));
    recorder.set_world(world.clone());

    let operator = Operator::new(world.clone(), recorder.clone(), rng.fork());
    let completed = Arc::new(AtomicU64::new(0));

    operator.begin_calm_period();
    sim::spawn(operator.clone().run());
    if !wait_until_serving(&world, &recorder, "a new cluster", &world.machines(), RECOVERY_TIMEOUT).await {
        return Totals::new(&world, 0);
    }

    operator.begin_fault_period();
    world.set_network_faults(plan.weather.clone());

    let stop = Arc::new(AtomicBool::new(false));
    let mut workers = Vec::new();
    for number in 0..plan.clients {
        let worker = Worker {
            number,
            keys: plan.keys,
            world: world.clone(),
            recorder: recorder.clone(),
            rng: rng.fork(),
            stop: stop.clone(),
            completed: completed.clone(),
            last_seen: Default::default(),
        };
        workers.push(sim::spawn(worker.run()));
    }

    let mut reached = Vec::new();
    for number in 0..plan.watchers {
        let world = world.clone();
        let recorder = recorder.clone();
        let at = Arc::new(AtomicU64::new(0));
        reached.push(at.clone());
        let rng = rng.fork();
        let history = plan.history as u64;
        sim::spawn(Watcher { number, world, recorder, rng, history, reached: at }.watch());
    }

    faults::inject_faults(plan.clone(), world.clone(), operator.clone(), rng.fork()).await;

    faults::heal(&operator);
    // A failure caused by a fault may surface shortly after it is healed.
    sim::sleep(Duration::from_millis(100)).await;
    operator.begin_calm_period();

    stop.store(true, Ordering::Relaxed);
    for worker in workers {
        worker.join().await;
    }

    members::settle(&operator, RECOVERY_TIMEOUT).await;
    // Promote demoted members again, so that the cluster ends as it began.
    for id in world.machines() {
        promote(&world, id).await;
    }

    let all = world.machines();
    let recovered = wait_until_serving(&world, &recorder, "the healed cluster", &all, RECOVERY_TIMEOUT).await;
    let failover_timeout = if plan.wan { WAN_FAILOVER_TIMEOUT } else { FAILOVER_TIMEOUT };
    if recovered && check_failover(&world, &operator, &mut rng, failover_timeout).await {
        check_convergence(&world, &recorder, &reached).await;
    }

    Totals::new(&world, completed.load(Ordering::Relaxed))
}

async fn promote(world: &World, member: u64) {
    for id in world.running() {
        if let Some(client) = world.client(id) {
            let _ =
                sim::timeout(RECOVERY_TIMEOUT, client.change_members(MemberChange::Promote { member, force: false }))
                    .await;
        }
    }
}

/// Crashes the leader and as many other voters as the cluster tolerates, checks that the rest keep serving, then
/// restarts them.
async fn check_failover(world: &World, operator: &Arc<Operator>, rng: &mut SimRng, failover_timeout: Duration) -> bool {
    let all = world.machines();
    let mut leaders = all.iter().filter_map(|id| world.client(*id));
    let Some(leader) = leaders.find(|client| client.leadership().leading.is_some()) else { return true };

    let voters: Vec<u64> =
        leader.status().members.iter().filter(|member| member.voter).map(|member| member.id).collect();
    let mut down = vec![leader.member()];
    let mut others: Vec<u64> = voters.iter().copied().filter(|id| !down.contains(id)).collect();
    let tolerated = voters.len().saturating_sub(1) / 2;
    while down.len() < tolerated && !others.is_empty() {
        down.push(others.remove(rng.range(0..others.len() as u64) as usize));
    }
    down.truncate(tolerated);
    if down.is_empty() {
        return true;
    }

    operator.hold(&down);
    for id in &down {
        world.crash(*id, if rng.percent(50) { Crash::Power } else { Crash::Process });
    }

    let rest: Vec<u64> = all.iter().copied().filter(|id| !down.contains(id)).collect();
    let served = wait_until_serving(
        world,
        &operator.recorder,
        &format!("the cluster without {down:?}"),
        &rest,
        failover_timeout,
    )
    .await;

    operator.hold(&[]);
    served
        && wait_until_serving(
            world,
            &operator.recorder,
            "the cluster with its members restarted",
            &all,
            RECOVERY_TIMEOUT,
        )
        .await
}

/// Waits until each of `members` commits a write, serves a linearizable read and is ready.
async fn wait_until_serving(
    world: &World,
    recorder: &Recorder,
    label: &str,
    members: &[u64],
    timeout: Duration,
) -> bool {
    let start = sim::elapsed();
    let mut missing: BTreeMap<u64, String> = members.iter().map(|id| (*id, "not running".into())).collect();
    let mut writes = 0;

    while sim::elapsed() < start + timeout {
        // Skip members that have been removed; a replacement may cause that late.
        missing.retain(|id, _| world.machines().contains(id));
        for id in missing.keys().copied().collect::<Vec<_>>() {
            let Some(client) = world.client(id) else { continue };
            writes += 1;
            let op = Op::Put {
                key: key(1_000 + id),
                meta: Arc::new(Meta::default()),
                body: Body::plain(recorder.next_value().to_string()),
            };

            let probe = async {
                match client.propose(Txn { ops: vec![op], ..Txn::default() }).await {
                    Ok(Outcome::Committed(_)) => {
                        client.read().await.map_err(|error| format!("read: {error}"))?;
                        let health = client.health();
                        if health.ready { Ok(()) } else { Err(format!("not ready: {}", health.reason)) }
                    }
                    Ok(other) => Err(format!("write: {other:?}")),
                    Err(error) => Err(format!("write: {error}")),
                }
            };

            match sim::timeout(Duration::from_secs(15), probe).await {
                Some(Ok(())) => {
                    missing.remove(&id);
                }
                Some(Err(error)) => {
                    missing.insert(id, error);
                }
                None => {
                    missing.insert(id, "timed out".into());
                }
            }
        }

        if missing.is_empty() {
            return true;
        }
        sim::sleep(Duration::from_millis(100)).await;
    }

    recorder.fail(format!("{label} did not serve within {timeout:?} ({writes} attempts): {missing:?}"));
    false
}

/// Waits until all members and watchers reach the same revision, then records every member's state and log for
/// comparison.
async fn check_convergence(world: &World, recorder: &Recorder, reached: &[Arc<AtomicU64>]) {
    let start = sim::elapsed();
    loop {
        let revisions: Vec<u64> =
            world.machines().iter().filter_map(|id| world.client(*id)).map(|c| c.view().revision()).collect();
        let newest = revisions.iter().copied().max().unwrap_or(0);
        let converged = revisions.len() == world.machines().len() && revisions.iter().all(|at| *at == newest);
        if converged && reached.iter().all(|at| at.load(Ordering::Relaxed) == newest) {
            break;
        }

        if sim::elapsed() > start + RECOVERY_TIMEOUT {
            recorder.fail(format!("members are at revisions {revisions:?}, watchers at {reached:?}"));
            return;
        }
        sim::sleep(Duration::from_millis(20)).await;
    }

    let clients: Vec<_> = world.machines().into_iter().filter_map(|id| world.client(id)).collect();
    let floor = clients.iter().map(|client| observers::floor(&client.view())).max().unwrap_or(0);
    let newest = clients.iter().map(|client| client.view().revision()).min().unwrap_or(0);

    for client in clients {
        let id = client.member();
        observers::record_all(&client, recorder);
        for step in 0..COMPARED_REVISIONS {
            observers::record_view_at(
                &client,
                recorder,
                floor + newest.saturating_sub(floor) * step / COMPARED_REVISIONS,
            );
        }

        match client.log(0).await {
            Ok(entries) => {
                for EntryDigest { index, term, digest } in entries {
                    recorder.record(Observation::Entry { member: id, index, term, digest });
                }
            }
            Err(error) => recorder.fail(format!("failed to read the log of member {id}: {error}")),
        }
    }
}

impl Report {
    /// Digest of all messages, faults and events; equal for identical runs. Slow to compute.
    pub fn digest(&self) -> u64 {
        self.events.iter().fold(self.world_digest, hash_event)
    }

    /// The report of a run that panicked.
    pub fn panicked(seed: u64, message: &str) -> Self {
        Self {
            seed,
            plan: format!("{:?}", Plan::from_seed(seed)),
            failures: vec![format!("panic: {message}")],
            events: Vec::new(),
            messages: Vec::new(),
            simulated: Duration::ZERO,
            completed: 0,
            changes: 0,
            terms: 0,
            world_digest: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_store::sim::NetworkFaults;

    #[test]
    fn seed_is_deterministic() {
        for seed in [3, 20] {
            let first = run(seed);
            let second = run(seed);
            assert_eq!(first.failures, Vec::<String>::new());
            assert!(first.completed > 0);
            assert_eq!(first.digest(), second.digest(), "seed {seed}");
        }
        assert_ne!(run(3).digest(), run(4).digest());
    }

    #[test]
    fn calls_to_a_down_member_are_rate_limited() {
        let calls = sim::run(1, async {
            let world = Arc::new(World::new(1, 3, |_| {}));
            // Messages take no time in transit, so a caller without its own backoff would never wait.
            world.set_network_faults(NetworkFaults { max_delay_ms: 1, ..NetworkFaults::default() });

            let recorder = Recorder::default();
            let all = world.machines();
            for id in &all {
                world.start(*id).await.unwrap();
            }
            assert!(wait_until_serving(&world, &recorder, "a new cluster", &all, RECOVERY_TIMEOUT).await);

            world.crash(3, Crash::Process);
            assert!(wait_until_serving(&world, &recorder, "the surviving members", &[1, 2], RECOVERY_TIMEOUT).await);

            let before = world.event_count();
            sim::sleep(Duration::from_secs(5)).await;
            world.event_count() - before
        });

        // Heartbeats are four messages in 30 ms.
        let calls = calls.expect("stuck: a member that is down is called in a busy loop");
        assert!(calls < 2_000, "{calls} messages in 5 s");
    }
}
