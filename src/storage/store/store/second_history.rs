//! Stops a member that holds a second history of its cluster, or is a clone. Its data stays until an operator decides.

use super::RaftStore;
use crate::files::Tree;
use crate::member::bootstrap::{caller_as_member, query_identity};
use crate::member::{Core, is_removed};
use crate::peers::{ForeignCaller, PeerIdentity};
use crate::raft::types::Member;
use crate::{lineage, rt};
use futures::future::join_all;
use raftsman_api::lineage::history::{
    HistoryState, MasterEncounter, Reaction, explain_foreign_master, explain_yield, react_to_master,
};
use raftsman_state::Resource;
use raftsman_state::store::StoreError;
use std::sync::Arc;
use std::time::Duration;

/// Limits how often a rejected master is asked for its epoch.
const RECHECK_DELAY: Duration = Duration::from_millis(250);

impl RaftStore {
    /// Stops serving, also after a restart, because `host` belongs to an older history of this cluster.
    pub async fn yield_to_older_history(&self, host: &str) {
        stop_serving(&self.core, self.tree.clone(), host).await;
    }

    /// Stops serving if another member confirms a later restore or recovery. A node's word is not enough for that.
    pub async fn yield_if_superseded(&self) {
        if let Some(host) = find_superseding_member(&self.core).await {
            stop_serving(&self.core, self.tree.clone(), &host).await;
        }
    }

    /// One warning for each master of another history that is calling this one.
    pub fn lineage_warnings(&self) -> Vec<String> {
        conflicting_callers(&self.core).into_iter().map(|caller| explain_foreign_master(&caller.name)).collect()
    }
}

fn conflicting_callers(core: &Core) -> Vec<ForeignCaller> {
    let mut callers = core.peer_handler.foreign_callers.recent();
    callers.retain(|caller| {
        core.raft.get().is_some() && (caller.proves_rollback || caller.lineage != core.peer_handler.lineage())
    });
    callers
}

/// Returns once another master has stopped this member.
pub(super) async fn watch_masters(core: &Core, tree: Arc<dyn Tree>) {
    let host = tokio::select! {
        biased;
        host = watch_callers(core) => host,
        host = watch_rejections(core) => host,
    };

    stop_serving(core, tree, &host).await;
}

/// Returns the first caller that this member must yield to.
async fn watch_callers(core: &Core) -> String {
    loop {
        core.peer_handler.foreign_callers.called().await;

        for caller in conflicting_callers(core) {
            let reaction = observe_caller(core, &caller).await.map(react_to_master);

            if caller.proves_rollback || reaction == Some(Reaction::StopServing) {
                return caller.name;
            }
        }

        rt::sleep(RECHECK_DELAY).await;
    }
}

/// Returns the first callee that this member must yield to. A restored master never calls the members that its
/// configuration lacks.
async fn watch_rejections(core: &Core) -> String {
    let Some(rejections) = core.transport.rejections() else { return std::future::pending().await };

    loop {
        rejections.notified().await;

        if let Some(host) = find_superseding_member(core).await {
            return host;
        }

        rt::sleep(RECHECK_DELAY).await;
    }
}

async fn find_superseding_member(core: &Core) -> Option<String> {
    let reports = query_members(core).await;
    let superseding = reports.iter().find(|report| {
        let encounter = observe(core, report.member, report.identity.lineage, &reports);
        encounter.map(react_to_master) == Some(Reaction::StopServing)
    });

    superseding.map(|report| report.name.clone())
}

async fn observe_caller(core: &Core, caller: &ForeignCaller) -> Option<MasterEncounter> {
    let reports = query_members(core).await;
    let mut encounter = observe(core, caller.member, caller.lineage, &reports)?;

    if !encounter.knows_caller
        && let Some(member) = caller_as_member(core, caller)
        && let Some(report) = query_member(core, caller.member, member).await
    {
        encounter.is_caller_abandoned = report.identity.quorum_since.is_none() && has_workers(core);

        if lists_own_members(core, &report.identity) {
            encounter.grown = history_state(&[report], caller.lineage);
        }
    }

    Some(encounter)
}

fn lists_own_members(core: &Core, identity: &PeerIdentity) -> bool {
    let Some(listed) = &identity.members else { return false };
    let own = core.raft_state.borrow().members.clone();

    own.nodes().all(|(id, member)| listed.get_node(id) == Some(member))
}

fn has_workers(core: &Core) -> bool {
    let view = core.published.view();
    let is_master = |name: &str| core.config.members.iter().any(|member| member.name == name);
    let nodes = view.table(&Resource::from("nodes"));

    nodes.is_some_and(|nodes| nodes.list(None, None).any(|node| !is_master(node.key.name())))
}

/// A master's response to the query for its identity.
struct Report {
    member: u64,
    name: String,
    identity: PeerIdentity,
}

/// Asks every member, including this one, at the address that this member's own history has for it.
async fn query_members(core: &Core) -> Vec<Report> {
    let membership = core.raft_state.borrow().members.clone();
    let queries: Vec<_> = membership.nodes().map(|(id, member)| query_member(core, *id, member.clone())).collect();

    join_all(queries).await.into_iter().flatten().collect()
}

async fn query_member(core: &Core, id: u64, member: Member) -> Option<Report> {
    let identity = if id == core.config.member {
        core.peer_handler.identity().ok()?
    } else {
        query_identity(&*core.transport, core.config.member, id, &member).await.ok()?
    };

    let runs_raft = identity.members.is_some() && !identity.is_other_member;
    runs_raft.then_some(Report { member: id, name: member.name, identity })
}

/// Combines the reports of one lineage, so that a member that has just restarted decides as the others do.
fn history_state(reports: &[Report], lineage: u64) -> Option<HistoryState> {
    let identities = reports.iter().map(|report| &report.identity).filter(|identity| identity.lineage == lineage);
    let memberships = identities.clone().filter_map(|identity| identity.members.as_deref());
    let newest = memberships.max_by_key(|members| *members.log_id())?;

    Some(HistoryState {
        epoch: identities.clone().map(|identity| identity.epoch).max()?,
        quorum_since: identities.filter_map(|identity| identity.quorum_since).min(),
        awaits_voters: newest.voter_ids().count() == 1 && newest.nodes().count() > 1,
    })
}

fn observe(core: &Core, caller: u64, caller_lineage: u64, reports: &[Report]) -> Option<MasterEncounter> {
    let own = history_state(reports, core.peer_handler.lineage())?;
    let view = core.published.view();
    let members = core.raft_state.borrow().members.clone();

    // A rejoining member passes through earlier memberships and epochs.
    let has_caught_up = core.peer_handler.log().is_some_and(|log| !log.log().rejoining()) && own.epoch == view.epoch();

    Some(MasterEncounter {
        own,
        is_caller_abandoned: false,
        other: history_state(reports, caller_lineage),
        grown: None,
        has_data: has_caught_up && members.log_id().is_some() && core.published.applied.index().is_some(),
        is_only_member: members.nodes().count() == 1,
        knows_caller: members.get_node(&caller).is_some() || is_removed(&view, caller),
    })
}

async fn stop_serving(core: &Core, tree: Arc<dyn Tree>, host: &str) {
    let own_lineage = core.peer_handler.lineage();
    let witness = host.to_owned();

    // First, because the process exits when the member ends.
    let written = rt::blocking(move || lineage::write_yielded(&*tree, own_lineage, &witness)).await;
    if let Err(error) = written.and_then(|written| written) {
        tracing::error!(%error, "failed to record that this master holds a second history");
    }

    core.end(StoreError::storage(explain_yield(host)));
}

/// Never returns if this member has yielded. It stays up without Raft, so that `raftsman status` can show why.
pub(super) async fn hold_if_yielded(core: &Core, tree: &dyn Tree) -> Result<(), StoreError> {
    let yielded = lineage::read_yielded(tree, core.peer_handler.lineage()).map_err(StoreError::storage)?;
    let Some(host) = yielded else { return Ok(()) };

    hold(core, explain_yield(&host)).await
}

/// Never returns if this member has another address than its data records, and also runs at the recorded one.
pub(super) async fn hold_if_cloned(core: &Core) -> Result<(), StoreError> {
    let me = core.config.member;
    let members = core.published.membership();
    let Some(recorded) = members.get_node(&me) else { return Ok(()) };

    if core.config.members.iter().any(|own| own.id == me && own.address.to_string() == recorded.address) {
        return Ok(());
    }

    // This process reports no members yet, in case both addresses lead to it.
    let response = query_identity(&*core.transport, me, me, recorded).await;
    if !response.is_ok_and(|original| original.members.is_some() && !original.is_other_member) {
        return Ok(());
    }

    let reason = format!(
        "this host is a clone of master {}, which runs at {}; run `raftsman reset` here, and join under another name",
        recorded.name, recorded.address
    );
    hold(core, reason).await
}

async fn hold(core: &Core, reason: String) -> Result<(), StoreError> {
    tracing::error!("{reason}");
    *core.waiting_for.lock() = Some(reason);

    std::future::pending().await
}
