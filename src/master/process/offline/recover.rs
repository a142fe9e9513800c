//! Disaster recovery: forms a single-voter cluster from this host's data directory.

use crate::MasterError;
use crate::store_config::store_config;
use raftsman_config::HostConfig;
use raftsman_pki::Pems;
use raftsman_store::LostVoter;
use raftsman_store::RecoveryPlan;
use std::fmt::Write as _;

/// A planned recovery that has not been executed yet.
pub struct Recovery(raftsman_store::Recovery);

impl Recovery {
    /// Inspects the data directory and the other members without changing anything.
    ///
    /// # Errors
    /// The master is running, the directory is empty, or the cluster still has quorum.
    pub async fn plan(config: &HostConfig) -> Result<Self, MasterError> {
        let pems = Pems::read(&config.pki)?;
        let store = store_config(config, pems.into())?;

        raftsman_store::Recovery::plan(&store).await.map(Self).map_err(MasterError::Store)
    }

    /// Describes the plan and the possible data loss for the user.
    pub fn describe(&self) -> String {
        describe(self.0.summary())
    }

    /// Executes the recovery.
    ///
    /// # Errors
    /// A master that would be removed still responds, or disk I/O fails (then run the recovery again).
    pub async fn execute(self) -> Result<RecoveryPlan, MasterError> {
        if let Err(error) = require_others_stopped(self.0.summary()) {
            self.close().await?;
            return Err(error);
        }
        self.0.execute().await.map_err(MasterError::Store)
    }

    /// Closes the store without recovering.
    ///
    /// # Errors
    /// Disk I/O fails.
    pub async fn close(self) -> Result<(), MasterError> {
        self.0.close().await.map_err(MasterError::Store)
    }
}

/// Masters that still run could regain a quorum and form a second cluster.
fn require_others_stopped(plan: &RecoveryPlan) -> Result<(), MasterError> {
    if plan.reachable.is_empty() {
        return Ok(());
    }
    Err(MasterError::MastersRunning { running: plan.reachable.clone() })
}

fn describe(plan: &RecoveryPlan) -> String {
    let mut text = String::new();
    let removed: Vec<String> = plan
        .lost_voters
        .iter()
        .map(|LostVoter { id, name, address }| format!("{name} (member {id}, {address})"))
        .collect();

    // Writing into a string does not fail.
    let _ = writeln!(
        text,
        "{} (member {}) would be the only voter. Its log ends at entry {} of term {}, revision {}.",
        plan.name, plan.member, plan.last_log, plan.last_term, plan.revision
    );
    if plan.last_log > plan.committed {
        let _ = writeln!(
            text,
            "Entries up to {} are known to be committed; the {} after them are kept, though they may never have been acknowledged.",
            plan.committed,
            plan.last_log - plan.committed
        );
    }

    if removed.is_empty() {
        let _ = writeln!(text, "No other voter would be removed.");
    } else {
        let _ = writeln!(text, "Voters to remove: {}.", removed.join(", "));
        let _ = writeln!(
            text,
            "Could be lost: writes that they acknowledged after entry {} without this master. If one of their disks is still readable, recover on the host with the most recent log.",
            plan.last_log
        );
        let _ = writeln!(text, "If these still run anywhere, there will be two clusters: make sure that they are off.");
    }

    if !plan.reachable.is_empty() {
        let _ = writeln!(text, "Still responding: {}. Stop them first.", plan.reachable.join(", "));
    }

    let _ = writeln!(
        text,
        "A new epoch would begin at revision {}: clients relist, and nodes keep their pods until they receive new state.",
        plan.next_revision
    );
    if !removed.is_empty() {
        let _ = writeln!(
            text,
            "On each other master, empty DATA_DIR/store (and nothing else) before starting it again: it rejoins as a learner, and its old data is rejected."
        );
    }

    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_that_removed_members_must_be_off() {
        let off = "make sure that they are off";
        let plan = RecoveryPlan { member: 1, name: "m1".into(), ..RecoveryPlan::default() };
        assert!(!describe(&plan).contains(off), "there are no other voters");
        let removed = vec![LostVoter { id: 2, name: "m2".into(), address: "10.0.0.2:6444".into() }];
        let text = describe(&RecoveryPlan { lost_voters: removed, ..plan });
        assert!(text.contains("m2 (member 2, 10.0.0.2:6444)") && text.contains(off), "{text}");
    }

    #[test]
    fn recovery_is_refused_while_another_master_runs() {
        assert!(require_others_stopped(&RecoveryPlan::default()).is_ok());
        let plan = RecoveryPlan { reachable: vec!["m2".to_owned()], ..RecoveryPlan::default() };
        assert!(require_others_stopped(&plan).is_err_and(|error| error.to_string().contains("m2")));
    }
}
