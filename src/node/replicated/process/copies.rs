//! Keeps each copy open and up to date, and its entry in the inventory current.

use super::Process;
use raftsman_api::replicated::{CopyId, CopyReport, CopyState, Group, Holder, Member};
use raftsman_blocks::{Error, Health, Replica, Summary};
use raftsman_util::task;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

/// A group at rest has no timers, so only asking shows that another copy is gone.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A copy counts as stopped once it has failed for this long, and as running again once it has run for as long. One that
/// opens and fails in turn, as on a full disk, would otherwise never be replaced.
const FAILURE_PERIOD: Duration = Duration::from_secs(30);

impl Process {
    /// Starts over if the copy is kept open already.
    pub(super) fn keep_open(self: &Arc<Self>, name: &str) {
        self.publish(|inventory| {
            let is_new = !inventory.copies.contains_key(name);
            inventory.copies.entry(name.to_owned()).or_default();
            is_new
        });

        // The task may end, and remove its entry, at once.
        let mut copies = self.copies.lock();
        let task = task::spawn(self.clone().reopen_after_failures(name.to_owned()));
        copies.insert(name.to_owned(), AbortOnDropHandle::new(task));
    }

    async fn reopen_after_failures(self: Arc<Self>, name: String) {
        let mut failing_since = None;
        let mut probation = Duration::ZERO;

        loop {
            let opened_at = Instant::now();
            let reason = match self.host.open(&name).await {
                Ok(replica) => tokio::select! {
                    reason = replica.stopped() => reason,
                    never = async { sleep(probation).await; self.observe(&replica).await } => match never {},
                },
                Err(Error::NotFound) => return self.forget(&name),
                Err(Error::Damaged(reason)) => {
                    tracing::error!(volume = name, reason, "the copy is damaged");
                    return self.set_failed(&name, CopyState::Damaged(reason));
                }
                Err(error) => error.to_string(),
            };

            if opened_at.elapsed() > FAILURE_PERIOD {
                failing_since = None;
                probation = Duration::ZERO;
            }
            if failing_since.is_none() {
                tracing::warn!(volume = name, reason, "the copy has stopped; reopening it");
            }

            if failing_since.get_or_insert_with(Instant::now).elapsed() >= FAILURE_PERIOD && probation.is_zero() {
                probation = FAILURE_PERIOD;
                self.set_failed(&name, CopyState::Stopped(reason));
            } else {
                self.update_report(&name, |report| report.is_current = false);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Catches up whenever the copy has been without a quorum, and reports what it sees of the others.
    async fn observe(&self, replica: &Replica) -> std::convert::Infallible {
        let name = replica.volume();
        let quorum_lost = Notify::new();
        self.refresh(replica);

        let catch_up = async {
            loop {
                while replica.catch_up().await.is_err() {
                    sleep(RETRY_DELAY).await;
                }

                self.refresh(replica);
                self.update_report(name, |report| report.is_current = true);
                quorum_lost.notified().await;
            }
        };

        let probe = async {
            loop {
                if let Ok(status) = replica.status().await {
                    let silent = status.copies.into_iter().filter(|copy| matches!(copy.health, Health::Unreachable(_)));
                    self.update_report(name, |report| {
                        report.unreachable = silent.map(|copy| copy.node.name).collect();
                        if !status.has_quorum && std::mem::take(&mut report.is_current) {
                            quorum_lost.notify_one();
                        }
                    });
                }

                self.refresh(replica);
                sleep(STATUS_INTERVAL).await;
            }
        };

        tokio::select! {
            never = catch_up => never,
            never = probe => never,
        }
    }

    /// Publishes what the copy has applied. The controller waits for that after each operation.
    pub(super) fn refresh(&self, replica: &Replica) {
        if !replica.is_running() {
            return;
        }

        let name = replica.volume();
        let summary = replica.summary();
        self.peers.set_members(name, summary.members.iter().map(|member| member.node.name.clone()).collect());

        let state = CopyState::Running(CopyId { lineage: replica.id().lineage.0, member: replica.id().member });
        let percent = summary.rebuild.map(|progress| 100 * progress.sent_bytes / progress.total_bytes.max(1));

        self.publish(|inventory| {
            let Some(entry) = inventory.copies.get_mut(name) else { return false };
            let previous = entry.clone().filter(|report| report.state == state).unwrap_or_default();
            let rebuilt_percent = percent.map(|percent| percent.min(100) as u8);

            let report = Some(CopyReport { state, group: group_of(summary), rebuilt_percent, ..previous });
            std::mem::replace(entry, report) != *entry
        });
    }

    /// Does nothing while the copy is being opened.
    fn update_report(&self, name: &str, change: impl FnOnce(&mut CopyReport)) {
        self.publish(|inventory| {
            let Some(Some(report)) = inventory.copies.get_mut(name) else { return false };
            let previous = report.clone();
            change(report);

            *report != previous
        });
    }

    fn set_failed(&self, name: &str, state: CopyState) {
        let report = Some(CopyReport { state, ..CopyReport::default() });
        self.publish(|inventory| inventory.copies.insert(name.to_owned(), report.clone()) != Some(report));
    }

    fn forget(&self, name: &str) {
        self.peers.set_members(name, Default::default());
        self.publish(|inventory| inventory.copies.remove(name).is_some());
        self.copies.lock().remove(name);
    }
}

fn group_of(summary: Summary) -> Option<Group> {
    let members = summary.members.into_iter().map(|member| Member {
        id: member.member,
        node: member.node.name,
        is_voter: member.is_voter,
        is_leaving: member.is_leaving,
    });

    let group = Group {
        size: summary.size,
        epoch: summary.epoch,
        holder: summary.holder.map(|holder| Holder { node: holder.name, is_revoked: holder.revoked }),
        membership: summary.membership,
        members: members.collect(),
    };
    (!group.members.is_empty()).then_some(group)
}
