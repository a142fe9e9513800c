//! A member's background tasks: health checks and, on the leader, history compaction.

use crate::config::HistoryLimits;
use crate::member::expiry::{RevisionAges, plan_expiry};
use crate::member::{Core, Schedule, bootstrap};
use crate::raft::types::Member;
use crate::rt;
use futures::future::join_all;
use raftsman_state::store::Health;
use raftsman_state::{Compare, Op, Resource, Retention, Table, Txn, View};
use std::collections::BTreeMap;
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A member is not ready after this long without a linearizable read.
const READY_TIMEOUT: Duration = Duration::from_secs(3);

/// Approximate interval of health check reads while there are no other reads.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Interval of health checks while the member is ready.
const HEALTH_INTERVAL: Duration = Duration::from_millis(250);

/// Delay between health checks while the member is not ready.
const HEALTH_RETRY_DELAY: Duration = Duration::from_millis(200);

const COMPACT_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of changes that one transaction compacts, across all resources, so that applying it does not delay
/// heartbeats. With [`COMPACT_STEP_DELAY`] this outpaces any cluster's writes.
const COMPACT_STEP: usize = 4096;

/// Delay between steps while histories are still too long.
const COMPACT_STEP_DELAY: Duration = Duration::from_millis(100);

/// Keeps [`Core::health`] up to date until the store is dropped.
pub(crate) async fn watch_health(core: Weak<Core>, schedule: Schedule) {
    let mut reason = String::from("no linearizable read yet");
    let mut first_quorum: Option<u64> = None;

    loop {
        let Some(core) = core.upgrade() else { break };
        if core.ended.borrow().is_some() {
            break;
        }

        if core.since_last_read().is_none_or(|since| since >= PROBE_INTERVAL) {
            match rt::timeout(PROBE_INTERVAL, core.read()).await {
                Ok(Ok(_)) => {}
                Ok(Err(error)) => reason = error.to_string(),
                Err(_) => reason = "a linearizable read takes more than a second".into(),
            }
        }

        // This also re-enables writes if the removal was abandoned.
        let leaving = core.own_write().is_err();
        // The known peers may be removed next, so ask while they are still there.
        if leaving || core.since_last_read().is_none_or(|since| since >= READY_TIMEOUT) {
            check_removed(&core).await;
        }

        // Ready must imply voting: removing another master relies on this one's vote.
        let votes = core.peer_handler.can_vote();
        if !votes {
            reason = "not voting yet: just started, or catching up from an empty disk".into();
        }
        if core.raft.get().is_none()
            && let Some(cause) = core.waiting_for.lock().clone()
        {
            reason = cause;
        }
        let stalled = core.peer_handler.is_stalled();
        if stalled {
            reason = "the disk is stalled".into();
        }
        if leaving {
            reason = "being removed; not accepting writes".into();
        }

        let has_quorum = core.since_last_read().is_some_and(|since| since < READY_TIMEOUT);
        if has_quorum && first_quorum.is_none() {
            first_quorum = u64::try_from(rt::unix_time().as_millis()).ok();
        }
        *core.peer_handler.quorum_since.write() = first_quorum.filter(|_| has_quorum);

        let ready = votes && !stalled && !leaving && has_quorum;
        let health = Health { ready, reason: if ready { String::new() } else { reason.clone() } };
        core.health.send_if_modified(|before| {
            // If the member has stopped meanwhile, keep that reason.
            let changed = *before != health && core.ended.borrow().is_none();
            if changed {
                *before = health;
            }
            changed
        });

        if ready {
            // The member has caught up, so leftovers of an earlier snapshot transfer are not needed.
            core.peer_handler.remove_partial_snapshot().await;
        }
        drop(core);

        if ready {
            schedule.next(HEALTH_INTERVAL).await;
        } else {
            rt::sleep(HEALTH_RETRY_DELAY).await;
        }
    }
}

/// Asks the peers whether this member was removed, since none contacts a removed member. A candidate finds out by
/// campaigning; a learner, or a member removed before it received any log, has to ask.
async fn check_removed(core: &Core) {
    if core.raft.get().is_none() {
        return;
    }

    let me = core.config.member;
    let mut others: BTreeMap<u64, Member> =
        core.config.members.iter().map(|member| (member.id, member.into())).collect();
    let current = core.raft_state.borrow().members.clone();
    others.extend(current.nodes().map(|(id, node)| (*id, node.clone())));
    others.remove(&me);

    let requests = others.iter().map(|(id, node)| bootstrap::query_identity(&*core.transport, me, *id, node));
    for response in join_all(requests).await {
        if let Err(error) = response {
            core.handle_peer_error(&error);
        }
    }
}

/// On the leader, raises the floors of histories that have grown too long or too old.
pub(crate) async fn compact_history(core: Weak<Core>, schedule: Schedule) {
    let mut has_compacted = false;
    let mut ages = RevisionAges::default();
    let mut min_ages = RevisionAges::default();
    loop {
        if std::mem::take(&mut has_compacted) {
            rt::sleep(COMPACT_STEP_DELAY).await;
        } else {
            schedule.next(COMPACT_INTERVAL).await;
        }

        let Some(core) = core.upgrade() else { break };
        if core.ended.borrow().is_some() {
            break;
        }
        let leading = core.leadership.borrow().leading;
        let txn = {
            let view = core.published.view();
            let mut limits = core.config.history;
            limits.total_bytes = limits.total_bytes.min(core.max_history_bytes.load(Ordering::Relaxed));
            // Followers sample too, so that a change of leader does not reset the age.
            let expired = limits.max_age.map_or(0, |max_age| ages.expired(view.revision(), max_age));
            let min_age_revision = min_ages.expired(view.revision(), limits.min_age);
            leading.and_then(|term| {
                plan_expiry(&view, expired, COMPACT_STEP, term)
                    .or_else(|| plan_compaction(&view, limits, min_age_revision, term))
            })
        };
        if let Some(txn) = txn {
            match core.propose(txn).await {
                Ok(_) => has_compacted = true,
                Err(error) => tracing::warn!(%error, "failed to compact history"),
            }
        }
    }
}

/// Plans the compaction of every history that is a tenth over its limit: down to the limit, or by its share of one
/// step. Only the limit on all histories together compacts changes after `min_age_revision`, the newest revision
/// that has reached the minimum age.
fn plan_compaction(view: &View, limits: HistoryLimits, min_age_revision: u64, term: u64) -> Option<Txn> {
    let share = largest_share(view, limits.total_bytes);
    let due: Vec<(&Resource, &Table, u64)> = view
        .tables()
        .filter_map(|(resource, table)| {
            let floor = if is_hot_resource(resource) {
                floor_within(table, usize::MAX, share.max(limits.total_bytes / 16))
            } else {
                let own = match resource.plural() {
                    "events" => floor_within(table, limits.events, limits.event_bytes),
                    _ => floor_within(table, limits.changes, limits.bytes),
                };
                own.min(min_age_revision).max(floor_within(table, usize::MAX, share))
            };
            table.changes_after(table.floor()).ok()?.next().filter(|oldest| oldest.revision <= floor)?;
            Some((resource, table, floor))
        })
        .collect();

    let step = (COMPACT_STEP / due.len().max(1)).max(1);
    let ops: Vec<Op> = due
        .into_iter()
        .filter_map(|(resource, table, floor)| {
            let changes = table.changes_after(table.floor()).ok()?;
            let last = changes.take(step).take_while(|change| change.revision <= floor).last()?;
            Some(Op::Compact { resource: resource.clone(), floor: last.revision })
        })
        .collect();

    (!ops.is_empty()).then(|| Txn { compares: vec![Compare::Term(term)], ops, origin: None })
}

/// The floor that brings a history within these limits, at most one step ahead; 0 unless it is a tenth over them.
fn floor_within(table: &Table, changes: usize, bytes: u64) -> u64 {
    if table.history_len() <= changes.saturating_add(changes / 10) && table.history_bytes() <= bytes + bytes / 10 {
        return 0;
    }
    table.compaction_floor(Retention { changes, bytes, step: COMPACT_STEP }).unwrap_or(0)
}

/// Resources that every cluster watches constantly. They have no limits of their own, and keep enough history to resume
/// watches, however many other kinds exist.
fn is_hot_resource(resource: &Resource) -> bool {
    resource.group().is_empty() && matches!(resource.plural(), "pods" | "nodes" | "services" | "endpoints")
}

/// Returns the byte limit per history that keeps the total within `budget`. The share that short histories do not use
/// goes to the others.
fn largest_share(view: &View, budget: u64) -> u64 {
    let mut sizes: Vec<u64> = view.tables().map(|(_, table)| table.history_bytes()).collect();
    sizes.sort_unstable();
    let mut remaining = budget;
    for (index, size) in sizes.iter().enumerate() {
        let share = remaining / (sizes.len() - index) as u64;
        if *size > share {
            return share;
        }
        remaining -= size;
    }
    budget
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::{Body, Key, Meta, State};
    use std::sync::Arc;

    fn write(state: &mut State, resource: &Resource, size: usize, times: usize) {
        let key = Key::new(resource, "a", "b");
        let body = Body::plain("x".repeat(size));
        let ops = vec![Op::Put { key, meta: Arc::new(Meta::default()), body }; times];
        state.apply(1, &Txn { ops, ..Txn::default() });
    }

    fn compact(state: &mut State, limits: HistoryLimits, min_age_revision: u64) {
        while let Some(txn) = plan_compaction(&state.view(), limits, min_age_revision, 1) {
            state.apply(1, &txn);
        }
    }

    #[test]
    fn a_list_of_pods_continues_until_the_total_limit_is_reached() {
        let mut state = State::default();
        let pods = Resource::from("pods");
        let limits = HistoryLimits { changes: 20, bytes: 25_000, total_bytes: 100_000, ..HistoryLimits::default() };

        write(&mut state, &pods, 1000, 1);
        let listed = state.revision();
        write(&mut state, &pods, 1000, 70);
        compact(&mut state, limits, u64::MAX);
        assert_eq!(state.view().table_at(&pods, listed).unwrap().get("a", "b").unwrap().revision, listed);

        write(&mut state, &pods, 1000, 70);
        compact(&mut state, limits, u64::MAX);
        assert!(state.view().table_at(&pods, listed).is_err());
        assert!((90_000..=100_000).contains(&state.view().history_bytes()));
    }

    #[test]
    fn only_the_total_limit_compacts_recent_changes() {
        for resource in ["events", "leases"].map(Resource::from) {
            let mut state = State::default();
            let limits = HistoryLimits { changes: 5, events: 5, total_bytes: 100_000, ..HistoryLimits::default() };
            write(&mut state, &resource, 1000, 70);
            compact(&mut state, limits, 10);
            assert_eq!(state.view().table(&resource).unwrap().floor(), 10);
            write(&mut state, &resource, 1000, 70);
            compact(&mut state, limits, 10);
            assert!((90_000..=100_000).contains(&state.view().history_bytes()));
        }
    }

    #[test]
    fn only_long_histories_are_compacted_each_to_its_limit() {
        let mut state = State::default();
        let put = |resource: &str| Txn {
            ops: vec![Op::Put {
                key: Key::new(&Resource::from(resource), "a", "b"),
                meta: Arc::new(Meta::default()),
                body: Body::plain("{}"),
            }],
            ..Txn::default()
        };

        for _ in 0..12 {
            state.apply(1, &put("secrets"));
            state.apply(1, &put("events"));
        }

        let limits = HistoryLimits { changes: 20, events: 10, ..HistoryLimits::default() };
        let txn = plan_compaction(&state.view(), limits, u64::MAX, 3).unwrap();
        assert_eq!(txn.compares, vec![Compare::Term(3)]);
        assert_eq!(txn.ops, vec![Op::Compact { resource: Resource::from("events"), floor: 4 }]);

        state.apply(3, &txn);
        assert_eq!(plan_compaction(&state.view(), limits, u64::MAX, 3), None);
    }

    #[test]
    fn a_long_history_is_compacted_in_steps() {
        let mut state = State::default();
        let secrets = Resource::from("secrets");
        let op =
            Op::Put { key: Key::new(&secrets, "a", "b"), meta: Arc::new(Meta::default()), body: Body::plain("{}") };

        let long = COMPACT_STEP as u64 * 2 + 500;
        for _ in 0..long {
            state.apply(1, &Txn { ops: vec![op.clone()], ..Txn::default() });
        }

        let limits = HistoryLimits { changes: 20, events: 10, ..HistoryLimits::default() };
        let mut floors = Vec::new();
        while let Some(txn) = plan_compaction(&state.view(), limits, u64::MAX, 1) {
            state.apply(1, &txn);
            floors.push(state.view().table(&secrets).unwrap().floor());
        }

        let step = COMPACT_STEP as u64;
        assert_eq!(floors, [step, step * 2, long - 20]);
    }

    #[test]
    fn one_step_is_shared_by_all_long_histories() {
        let mut state = State::default();
        let resources = ["configmaps", "secrets", "jobs", "leases"].map(Resource::from);
        for _ in 0..COMPACT_STEP {
            for resource in &resources {
                let key = Key::new(resource, "a", "b");
                let body = Body::plain("{}");
                let op = Op::Put { key, meta: Arc::new(Meta::default()), body };
                state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
            }
        }

        let limits = HistoryLimits { changes: 20, ..HistoryLimits::default() };
        let held = |state: &State| {
            let view = state.view();
            resources.each_ref().map(|resource| view.table(resource).unwrap().history_len())
        };

        let mut before = held(&state);
        let mut steps = 0;
        while let Some(txn) = plan_compaction(&state.view(), limits, u64::MAX, 1) {
            state.apply(1, &txn);
            let after = held(&state);
            let forgotten: usize = before.iter().zip(&after).map(|(before, after)| before - after).sum();
            assert!(forgotten <= COMPACT_STEP, "{forgotten} at once");
            before = after;
            steps += 1;
        }

        assert_eq!((before, steps), ([20; 4], 4));
    }

    #[test]
    fn kinds_share_one_byte_limit_and_short_histories_are_kept() {
        let mut state = State::default();
        let mut put = |resource: &str, times: usize| {
            let key = Key::new(&Resource::from(resource), "a", "b");
            let body = Body::plain("x".repeat(1000));
            let ops = vec![Op::Put { key, meta: Arc::new(Meta::default()), body }; times];
            state.apply(1, &Txn { ops, ..Txn::default() });
        };

        put("secrets", 3);
        (0..10).for_each(|kind| put(&format!("example.com/kind{kind}"), 20));

        let limits = HistoryLimits { total_bytes: 100_000, ..HistoryLimits::default() };
        let txn = plan_compaction(&state.view(), limits, u64::MAX, 1).unwrap();
        state.apply(1, &txn);

        let view = state.view();
        let held: u64 = view.tables().map(|(_, table)| table.history_bytes()).sum();
        assert!((80_000..=100_000).contains(&held), "{held}");
        assert_eq!(view.table(&Resource::from("secrets")).unwrap().history_len(), 3);
        assert_eq!(plan_compaction(&view, limits, u64::MAX, 1), None);

        // A share is now smaller than one change, but pods keep their history.
        for resource in (10..100).map(|kind| format!("example.com/kind{kind}")).chain(vec!["pods".to_owned(); 4]) {
            let key = Key::new(&Resource::from(resource.as_str()), "a", "b");
            let body = Body::plain("x".repeat(1000));
            state
                .apply(1, &Txn { ops: vec![Op::Put { key, meta: Arc::new(Meta::default()), body }], ..Txn::default() });
        }

        let txn = plan_compaction(&state.view(), limits, u64::MAX, 1).unwrap();
        state.apply(1, &txn);
        assert_eq!(state.view().table(&Resource::from("pods")).unwrap().history_len(), 4);
    }

    #[test]
    fn large_changes_are_compacted_by_size_without_affecting_others() {
        let mut state = State::default();
        let put = |resource: &str, size: usize| Txn {
            ops: vec![Op::Put {
                key: Key::new(&Resource::from(resource), "a", "b"),
                meta: Arc::new(Meta::default()),
                body: Body::plain("x".repeat(size)),
            }],
            ..Txn::default()
        };

        for _ in 0..10 {
            state.apply(1, &put("configmaps", 10_000));
            state.apply(1, &put("pods", 100));
        }

        let limits = HistoryLimits { bytes: 50_000, ..HistoryLimits::default() };
        let txn = plan_compaction(&state.view(), limits, u64::MAX, 1).unwrap();
        // Six of ten are compacted: four take 41 kB, five would take 51 kB.
        assert_eq!(txn.ops, vec![Op::Compact { resource: Resource::from("configmaps"), floor: 11 }]);

        state.apply(1, &txn);
        let view = state.view();
        let held = |resource: &str| view.table(&Resource::from(resource)).unwrap().history_len();
        assert_eq!((held("configmaps"), held("pods")), (4, 10));
        assert_eq!(plan_compaction(&view, limits, u64::MAX, 1), None);
    }
}
