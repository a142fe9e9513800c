//! Rolling restart of the masters: one at a time, the leader last, each only when all are healthy.
//!
//! A master that is also a node waits until the replicated volumes can spare its copies.

use crate::masters::{MasterEndpoint, MasterStatus, probe_masters};
use crate::volume::Disruption;
use anyhow::bail;
use raftsman_client::connect::Cluster;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Give up after this long without progress.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);
/// A master at most this many log entries behind counts as caught up: it replicates faster than entries arrive.
const MAX_LAG: u64 = 1000;

/// A way to restart a master.
#[async_trait::async_trait]
pub trait Restart: Sync {
    /// Stops the master's process and ensures that a new one starts. Need not wait for readiness.
    async fn restart(&self, master: &MasterEndpoint) -> anyhow::Result<()>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RestartStep {
    /// Wait, for this reason.
    Wait(String),
    /// Restart the master with this index.
    Restart(usize),
    /// All masters have been restarted.
    Finished,
}

/// Progress of a rolling restart.
#[derive(Debug, Clone)]
pub struct RollingRestart<'a> {
    masters: &'a [MasterEndpoint],
    restarted: Vec<bool>,
}

impl<'a> RollingRestart<'a> {
    pub fn new(masters: &'a [MasterEndpoint]) -> Self {
        Self { masters, restarted: vec![false; masters.len()] }
    }

    pub fn mark_restarted(&mut self, index: usize) {
        if let Some(done) = self.restarted.get_mut(index) {
            *done = true;
        }
    }

    /// Decides the next step from the status of all masters.
    pub fn next(&self, status: &[MasterStatus]) -> RestartStep {
        let unready = self.masters.iter().zip(status).find(|(_, status)| !status.is_ready());
        if let Some((MasterEndpoint { name, .. }, status)) = unready {
            return RestartStep::Wait(format!("master {name} is not ready: {}", status.readiness()));
        }

        let Some(leader) = status.iter().position(MasterStatus::is_leader) else {
            return RestartStep::Wait("there is no leader".to_owned());
        };

        let id = status[leader].member();
        if let Some((other, _)) = self.masters.iter().zip(status).find(|(_, status)| status.leader() != id) {
            return RestartStep::Wait(format!(
                "master {} does not follow {} yet",
                other.name, self.masters[leader].name
            ));
        }

        let behind = self.masters.iter().zip(status).find_map(|(MasterEndpoint { name, .. }, other)| {
            let lag = status[leader].lag_of(other.member()?).filter(|lag| *lag > MAX_LAG)?;
            Some(format!("master {name} is {lag} log entries behind"))
        });
        if let Some(behind) = behind {
            return RestartStep::Wait(behind);
        }

        let follower = (0..status.len()).find(|index| *index != leader && !self.restarted[*index]);
        match follower {
            Some(index) => RestartStep::Restart(index),
            None if !self.restarted[leader] => RestartStep::Restart(leader),
            None => RestartStep::Finished,
        }
    }

    /// Restarts the masters that are not marked as restarted. Calls `report` after each step.
    ///
    /// # Errors
    /// Fails if the masters do not become healthy or one cannot be restarted. Completed restarts are not undone.
    pub async fn run(
        mut self,
        api: &Cluster,
        restart: &dyn Restart,
        mut report: impl FnMut(&str),
    ) -> anyhow::Result<()> {
        let masters = self.masters;
        let mut last_progress = Instant::now();
        let mut spared = None;

        loop {
            let mut step = self.next(&probe_masters(api, masters.iter().map(|master| master.server_index)).await);

            let previously_spared = spared.take();
            if let RestartStep::Restart(index) = step
                && previously_spared != Some(index)
            {
                match Disruption::Restart.check(api, &masters[index].name).await {
                    Err(error) => step = RestartStep::Wait(error.to_string()),
                    // The check can take seconds, so the masters are probed again.
                    Ok(()) => {
                        spared = Some(index);
                        continue;
                    }
                }
            }

            match step {
                RestartStep::Finished => return Ok(()),
                RestartStep::Restart(index) => {
                    let start = Instant::now();
                    restart.restart(&masters[index]).await?;
                    self.mark_restarted(index);
                    report(&format!("master {} restarted ({} ms)", masters[index].name, start.elapsed().as_millis()));
                    last_progress = Instant::now();
                }
                RestartStep::Wait(reason) if last_progress.elapsed() > PROGRESS_TIMEOUT => {
                    bail!("{reason}, for {} s: fix that first, then retry", PROGRESS_TIMEOUT.as_secs());
                }
                RestartStep::Wait(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }
}

/// Restarts `masters`, which must include all voters. See [`RollingRestart::run`].
pub async fn restart_all(
    api: &Cluster,
    masters: &[MasterEndpoint],
    restart: &dyn Restart,
    report: impl FnMut(&str),
) -> anyhow::Result<()> {
    RollingRestart::new(masters).run(api, restart, report).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::masters::probe::tests::{down_master, ready_master};

    fn masters() -> Vec<MasterEndpoint> {
        (0..3)
            .map(|index| MasterEndpoint { server_index: index, member: None, name: format!("m{}", index + 1) })
            .collect()
    }

    #[test]
    fn restarts_one_at_a_time_with_leader_last() {
        let masters = masters();
        let mut rolling = RollingRestart::new(&masters);
        let healthy = |leader: u64| (1..=3).map(|id| ready_master(id, 3, Some(leader))).collect::<Vec<_>>();

        assert_eq!(rolling.next(&healthy(1)), RestartStep::Restart(1));
        rolling.mark_restarted(1);

        let down = [ready_master(1, 3, Some(1)), down_master(), ready_master(3, 3, Some(1))];
        assert_eq!(rolling.next(&down), RestartStep::Wait("master m2 is not ready: refused".to_owned()));

        // Another leader was elected meanwhile; it now goes last.
        assert_eq!(rolling.next(&healthy(3)), RestartStep::Restart(0));
        rolling.mark_restarted(0);
        assert_eq!(rolling.next(&healthy(3)), RestartStep::Restart(2));
        rolling.mark_restarted(2);

        assert_eq!(rolling.next(&down), RestartStep::Wait("master m2 is not ready: refused".to_owned()));
        assert_eq!(rolling.next(&healthy(2)), RestartStep::Finished);
    }

    #[test]
    fn waits_until_all_follow_one_leader() {
        let masters = masters();
        let rolling = RollingRestart::new(&masters);
        let none = [ready_master(1, 3, None), ready_master(2, 3, None), ready_master(3, 3, None)];
        assert_eq!(rolling.next(&none), RestartStep::Wait("there is no leader".to_owned()));
        let split = [ready_master(1, 4, Some(1)), ready_master(2, 3, Some(3)), ready_master(3, 4, Some(1))];
        assert_eq!(rolling.next(&split), RestartStep::Wait("master m2 does not follow m1 yet".to_owned()));
    }

    #[test]
    fn waits_for_lagging_follower() {
        let masters = masters();
        let mut all: Vec<MasterStatus> = (1..=3).map(|id| ready_master(id, 3, Some(1))).collect();
        let members =
            |matched: u64| serde_json::json!([{ "id": 2, "matched": 90_000 }, { "id": 3, "matched": matched }]);

        all[0].set("last_log", 90_000.into());
        all[0].set("members", members(1_000));
        assert_eq!(
            RollingRestart::new(&masters).next(&all),
            RestartStep::Wait("master m3 is 89000 log entries behind".to_owned())
        );

        all[0].set("members", members(89_500));
        assert_eq!(RollingRestart::new(&masters).next(&all), RestartStep::Restart(1));
    }
}
