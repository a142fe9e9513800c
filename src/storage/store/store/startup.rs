//! Member startup: bootstraps if needed, starts Raft, and enables voting once that is safe.

use super::second_history;
use crate::files::Tree;
use crate::lineage;
use crate::log::LogStorage;
use crate::member::bootstrap::{BootstrapInfo, Start, discover};
use crate::member::{Core, follow_leadership, switch_election_timer};
use crate::peers::NetworkFactory;
use crate::raft::StateMachine;
use crate::raft::config::Timing;
use crate::raft::types::{Member, Raft};
use crate::rt::{self, Instant};
use raftsman_state::store::StoreError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Delay between attempts to confirm with a leader that this member has caught up.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// How a member takes its place in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StartMode {
    /// It forms a new cluster.
    Initialize,
    /// It takes part with the log that it has.
    Join,
    /// It may have lost its disk, so it catches up before it votes.
    Rejoin,
}

/// Starts Raft, bootstrapping first if the disk is empty, and follows it until it stops.
pub(super) async fn run(
    core: Arc<Core>,
    config: Arc<openraft::Config>,
    log: LogStorage,
    machine: StateMachine,
    tree: Arc<dyn Tree>,
) {
    match start(&core, config, log, machine, tree.clone()).await {
        Ok(raft) => {
            tokio::select! {
                biased;
                () = follow_leadership(core.clone(), raft.clone()) => {}
                () = second_history::watch_masters(&core, tree) => {}
                never = switch_election_timer(&core, &raft) => match never {},
            }
        }
        Err(error) => core.end(error),
    }
}

async fn start(
    core: &Arc<Core>,
    config: Arc<openraft::Config>,
    log: LogStorage,
    machine: StateMachine,
    tree: Arc<dyn Tree>,
) -> Result<Raft, StoreError> {
    second_history::hold_if_yielded(core, &*tree).await?;
    second_history::hold_if_cloned(core).await?;

    let mode = if log.log().rejoining() {
        StartMode::Rejoin
    } else if log.last_index().is_none() {
        bootstrap(core, &log, tree).await?
    } else {
        StartMode::Join
    };

    // A member that has ever had entries may have granted a lease that its previous process knew of.
    let no_vote_until = (mode == StartMode::Rejoin || log.last_index().is_some())
        .then(|| Instant::now() + Timing::from_profile(core.config.profile).lease());

    let raft = build_raft(core, config, &log, machine).await?;
    raft.run();
    let _ = core.raft.set(raft.clone());
    core.peer_handler.open(raft.clone(), no_vote_until.is_none());

    if mode == StartMode::Initialize {
        let members: BTreeMap<u64, Member> =
            core.config.members.iter().map(|member| (member.id, member.into())).collect();
        if let Err(error) = raft.initialize(members).await {
            tracing::warn!(%error, "failed to initialize the cluster");
        }
    }

    if let Some(no_vote_until) = no_vote_until {
        let core = core.clone();
        rt::spawn(async move {
            rt::sleep_until(no_vote_until).await;
            if mode != StartMode::Rejoin || catch_up(&core, log).await {
                core.peer_handler.allow_votes();
            }
        });
    }

    Ok(raft)
}

/// Asks the other masters how a member with an empty log starts, and persists its lineage, its vote and that decision.
async fn bootstrap(core: &Core, log: &LogStorage, tree: Arc<dyn Tree>) -> Result<StartMode, StoreError> {
    let info = BootstrapInfo::read(&core.config).await?;
    let (decision, lineage) = discover(core, info, core.peer_handler.lineage(), log.vote()).await;

    // Persist the lineage before any of its data.
    if lineage != core.peer_handler.lineage() {
        let written = rt::blocking(move || lineage::write(&*tree, lineage)).await;
        written.flatten().map_err(StoreError::storage)?;

        core.transport.set_lineage(lineage);
        core.peer_handler.set_lineage(lineage);
    }

    let (mode, vote) = match decision {
        Start::Initialize => (StartMode::Initialize, None),
        Start::Join(vote) => (StartMode::Join, vote),
        Start::Removed(reason) => return Err(StoreError::Removed(reason)),
        Start::Rejoin(vote) => {
            tracing::warn!("the cluster exists but this member's disk is empty; catching up before voting");
            (StartMode::Rejoin, vote)
        }
    };

    if let Some(vote) = vote {
        log.preset_vote(vote).await.map_err(StoreError::storage)?;
    }
    log.log().set_rejoining(mode == StartMode::Rejoin).map_err(StoreError::storage)?;

    Ok(mode)
}

/// Creates the Raft node without running it.
async fn build_raft(
    core: &Arc<Core>,
    config: Arc<openraft::Config>,
    log: &LogStorage,
    machine: StateMachine,
) -> Result<Raft, StoreError> {
    let factory = NetworkFactory::new(core);
    let weak_core = Arc::downgrade(core);
    let mut machine = machine.with_level(core.config.level, move |error| {
        if let Some(core) = weak_core.upgrade() {
            core.end(error);
        }
    });

    // Raft needs a snapshot that covers the purged entries. It would otherwise take one after replaying the log, and
    // not start until everything replayed is written and flushed.
    if log.purged().is_some() {
        machine.snapshot_loaded_state().await.map_err(StoreError::storage)?;
    }

    Raft::build(core.config.member, config, factory, log.clone(), machine).await.map_err(StoreError::storage)
}

/// Waits until this member has everything that a leader reports as committed. Returns whether it may vote again.
async fn catch_up(core: &Core, log: LogStorage) -> bool {
    loop {
        match core.read().await {
            Ok(_) => break,
            Err(StoreError::Closed) => return false,
            // The member has stopped: its disk failed, or it was removed while it was down.
            Err(_) if core.check_running().is_err() => return false,
            // No leader within the read timeout, or too many pending reads.
            Err(_) => rt::sleep(RETRY_DELAY).await,
        }
    }

    let cleared = rt::blocking(move || log.log().set_rejoining(false)).await;
    match cleared {
        Ok(Ok(())) => {
            tracing::info!("this member has caught up and votes again");
            return true;
        }
        Ok(Err(error)) => core.end(StoreError::storage(error)),
        Err(error) => tracing::error!(%error, "failed to record that this member has caught up"),
    }
    false
}
