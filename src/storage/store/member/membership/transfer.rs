//! A leadership transfer that an operator has requested.
//!
//! Raft cannot cancel a transfer. The leader stops its heartbeats, and the successor has only the shortest election
//! timeout to store the leader's last entry. If it is late or does not vote yet, the others hold an ordinary election.
//! So a transfer to a named successor starts only once that member keeps up.

use super::plan::Roster;
use crate::member::Core;
use crate::raft::config::Timing;
use crate::raft::types::Raft;
use crate::rt::{self, Instant, timeout};
use openraft::async_runtime::watch::WatchReceiver;
use raftsman_state::store::ChangeError;
use std::time::Duration;

/// How long a named successor gets to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(5);

const PROBE_RETRY_DELAY: Duration = Duration::from_millis(50);

impl Core {
    /// Transfers leadership and returns the new leader. Unless `is_named`, any other member will do.
    pub(super) async fn transfer_on_request(
        &self,
        raft: &Raft,
        successor: u64,
        is_named: bool,
    ) -> Result<u64, ChangeError> {
        let (roster, _) = self.roster(raft, Duration::MAX).await?;
        self.transfer_leadership(raft, successor).await;

        let leader = self.raft_state.borrow().leader;
        let outcome = match leader {
            Some(leader) if leader == successor || (!is_named && leader != self.config.member) => return Ok(leader),
            Some(leader) => format!("{} leads", roster.name(leader)),
            None => "there is no leader yet".to_owned(),
        };

        let name = roster.name(successor);
        Err(ChangeError::NotYet(format!("{name} did not take over in time, and {outcome}; try again")))
    }

    /// Waits until a member votes and keeps up with the log. The caller must not hold the membership lock.
    pub(super) async fn wait_until_ready_to_lead(
        &self,
        raft: &Raft,
        id: u64,
        roster: &Roster,
    ) -> Result<(), ChangeError> {
        let max_delay = Timing::from_profile(self.config.profile).election_min;
        let mut probe_error = None;
        let ready = async {
            loop {
                self.leading_raft()?;
                probe_error = self.probe_vote(raft, id, roster).await.err();
                if probe_error.is_some() {
                    rt::sleep(PROBE_RETRY_DELAY).await;
                    continue;
                }

                // Under constant writes the lag is never zero, so the time to store the current entries decides.
                let start = Instant::now();
                match wait_for_replication(raft, id).await {
                    Ok(()) if start.elapsed() >= max_delay => {}
                    result => return result,
                }
            }
        };

        if let Ok(result) = timeout(READY_TIMEOUT, ready).await {
            return result;
        }

        let reason = probe_error.map(|error| error.to_string()).unwrap_or_else(|| {
            let name = roster.name(id);
            let limit = max_delay.as_millis();
            format!("{name} takes more than {limit} ms to store new log entries; check its disk, CPU and network")
        });
        Err(ChangeError::NotYet(format!("leadership was not transferred: {reason}")))
    }
}

/// Waits until a member has stored all entries that this leader has now. They include the membership in which it votes.
async fn wait_for_replication(raft: &Raft, id: u64) -> Result<(), ChangeError> {
    let mut metrics = raft.metrics();
    let last_index = metrics.borrow_watched().last_log_index;

    loop {
        let matched = {
            let current = metrics.borrow_watched();
            let replication = current.replication.as_ref().ok_or(ChangeError::NotLeader { leader: None })?;
            replication.get(&id).copied().flatten().map(|log_id| log_id.index())
        };
        if matched >= last_index {
            return Ok(());
        }

        metrics.changed().await.map_err(|_| ChangeError::NotLeader { leader: None })?;
    }
}
