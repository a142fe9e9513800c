//! Disaster recovery: the masters lose acknowledged writes while nodes and pods keep running.

use super::Fault;
use super::members::CLAIM_TIMEOUT;
use crate::lab::{HostResource, Lab, run};
use crate::record::{FaultImpact, FaultSpan};
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;
use tempfile::TempDir;

const MASTERS: [&str; 3] = ["m1", "m2", "m3"];

/// How the control plane comes back.
pub enum Procedure {
    /// `raftsman restore` of a backup that was taken when the fault began.
    Restore,
    /// `raftsman recover` on this master, after the others were lost with their disks.
    Recover(String),
    /// Every master's data directory is replaced by a copy that was taken when the fault began.
    RollBackDisks,
}

/// Injection saves the state to go back to (or loses the majority); healing runs the procedure.
pub struct Disaster {
    procedure: Procedure,
    /// Holds the backup or the copies, from a successful injection until the procedure has run.
    saved: Option<TempDir>,
}

/// Whether healing this fault takes the masters back to their state at its injection.
pub(crate) fn rolls_back(span: &FaultSpan) -> bool {
    matches!(span.kind.as_str(), "restore" | "roll-back-disks")
}

fn store(lab: &Lab, master: &str) -> PathBuf {
    lab.cluster.dir().join(master).join("store")
}

fn config(lab: &Lab, master: &str) -> String {
    lab.cluster.dir().join(master).join("config.yaml").display().to_string()
}

fn kill_masters(lab: &Lab) -> Result<()> {
    MASTERS.iter().try_for_each(|master| lab.host("kill", master))
}

fn start_masters(lab: &Lab) -> Result<()> {
    MASTERS.iter().try_for_each(|master| lab.start(master))
}

fn erase_store(lab: &Lab, master: &str) -> Result<()> {
    match std::fs::remove_dir_all(store(lab, master)) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("erase the store of {master}"))
        }
        _ => Ok(()),
    }
}

fn copy(from: PathBuf, to: PathBuf) -> Result<()> {
    run("cp", &["-a", &from.to_string_lossy(), &to.to_string_lossy()]).map(drop)
}

impl Disaster {
    pub(super) fn new(procedure: Procedure) -> Self {
        Self { procedure, saved: None }
    }

    /// Prepares the data directories from which the masters start again.
    fn run_procedure(&self, lab: &Lab, saved: &TempDir) -> Result<()> {
        kill_masters(lab)?;

        match &self.procedure {
            Procedure::Restore => {
                MASTERS.iter().try_for_each(|master| erase_store(lab, master))?;
                let backup = saved.path().join("backup");
                lab.raftsman(&format!("restore {} --config {}", backup.display(), config(lab, "m1"))).map(drop)
            }
            Procedure::Recover(survivor) => {
                MASTERS.iter().filter(|master| *master != survivor).try_for_each(|master| erase_store(lab, master))?;
                lab.raftsman(&format!("recover --config {} --yes", config(lab, survivor)))?;
                lab.start(survivor)?;
                lab.cluster.wait_for_masters(&[survivor])
            }
            Procedure::RollBackDisks => MASTERS.iter().try_for_each(|master| {
                erase_store(lab, master)?;
                copy(saved.path().join(master), store(lab, master))
            }),
        }
    }
}

impl Fault for Disaster {
    fn describe(&self) -> String {
        match &self.procedure {
            Procedure::Restore => "masters restored from a backup".to_owned(),
            Procedure::Recover(survivor) => format!("cluster recovered from {survivor} alone"),
            Procedure::RollBackDisks => "all masters' disks rolled back".to_owned(),
        }
    }

    fn impact(&self) -> FaultImpact {
        // Pods that were created or deleted after the saved state are replaced.
        FaultImpact { pods: true, ..FaultImpact::from_hosts(&MASTERS) }
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        HostResource::on_hosts(&MASTERS, &HostResource::ALL)
    }

    fn claim_timeout(&self) -> Option<Duration> {
        Some(CLAIM_TIMEOUT)
    }

    fn is_cluster_request(&self) -> bool {
        matches!(self.procedure, Procedure::Restore)
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        lab.cluster.wait_for_masters(&MASTERS)?;

        let saved = tempfile::tempdir().context("create a directory for the saved state")?;
        match &self.procedure {
            Procedure::Restore => {
                lab.raftsman(&format!("backup {}", saved.path().join("backup").display()))?;
            }
            Procedure::Recover(_) => kill_masters(lab)?,
            Procedure::RollBackDisks => {
                kill_masters(lab)?;
                MASTERS.iter().try_for_each(|master| copy(store(lab, master), saved.path().join(master)))?;
                start_masters(lab)?;
            }
        }

        self.saved = Some(saved);
        Ok(())
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        if let Some(saved) = &self.saved {
            self.run_procedure(lab, saved)?;
            self.saved = None;
        }
        start_masters(lab)?;
        lab.cluster.wait_for_masters(&MASTERS)
    }
}
