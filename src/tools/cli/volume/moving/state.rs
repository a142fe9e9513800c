//! The inputs and outputs of the planner.

use super::journal::{Destination, Journal};
use crate::volume::api::{Kind, Write};
use crate::volume::pod::RunAs;
use raftsman_apimachinery::meta;
use serde_json::Value;
use std::collections::BTreeMap;

/// What the user asked for.
#[derive(Debug, Clone, Default)]
pub(super) struct Request {
    pub namespace: String,
    pub claim: String,
    pub node: Option<String>,
    pub class: Option<String>,
    pub size: Option<String>,
    pub access_mode: Option<String>,
    pub run_as: Option<RunAs>,
    pub keeps_source: bool,
    pub deletes_unowned_pods: bool,
    pub rolls_back: bool,
}

impl Request {
    /// `base`, with whatever the request sets.
    pub fn destination(&self, base: &Destination) -> Destination {
        Destination {
            class: self.class.clone().unwrap_or_else(|| base.class.clone()),
            node: self.node.clone().or_else(|| base.node.clone()),
            size: self.size.clone().unwrap_or_else(|| base.size.clone()),
            access_modes: self.access_mode.clone().map_or_else(|| base.access_modes.clone(), |mode| vec![mode]),
        }
    }
}

/// The API's objects. The journal and its volume are read first, so all others are at least as new.
#[derive(Debug, Clone, Default)]
pub(super) struct Observed {
    pub journal: Option<Journal>,
    pub objects: BTreeMap<Kind, Vec<Value>>,
    /// The cluster's epoch. A master of release 0.2.0 reports none.
    pub epoch: Option<u64>,
}

impl Observed {
    /// Whether there is a journal that is not known to be of the current epoch.
    pub fn may_be_restored(&self) -> bool {
        self.journal.as_ref().is_some_and(|journal| self.epoch != Some(journal.epoch))
    }

    pub fn all(&self, kind: Kind) -> &[Value] {
        self.objects.get(&kind).map_or(&[], Vec::as_slice)
    }

    pub fn get(&self, kind: Kind, name: &str) -> Option<&Value> {
        self.all(kind).iter().find(|object| meta::name(object) == name)
    }
}

/// What only the running command knows. Losing it repeats some work.
#[derive(Debug, Clone, Default)]
pub(super) struct Memory {
    /// Unique to the command.
    pub runner: String,
    /// Each attempt has pods of its own, so that no process of an earlier one can still write.
    pub attempt: u32,
    /// The last journal that named this command as its runner.
    pub journal: Option<Journal>,
    /// Whether that journal may have come from a backup.
    pub may_be_restored: bool,
    /// What the new volume held at first, once it has been inspected.
    pub target_content: Option<Content>,
    /// The source may hold files that the copy lacks, because they cannot be read.
    pub source_has_unread_files: bool,
    /// The tasks that this attempt has completed.
    pub completed: Vec<Task>,
}

impl Memory {
    pub fn observe(&mut self, observed: &Observed) {
        if let Some(journal) = observed.journal.as_ref().filter(|journal| journal.runner == self.runner) {
            self.journal = Some(journal.clone());
            self.may_be_restored = observed.may_be_restored();
        }
    }

    pub fn start_next_attempt(&mut self) {
        self.attempt += 1;
        self.completed.clear();
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Empty,
    Files,
}

/// Work in helper pods, which are given by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Task {
    Inspect { target: String },
    Copy { source: String, target: String },
    Verify { source: String, target: String },
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Step {
    Write(Write),
    Run(Task),
    /// Names what is awaited.
    Wait(String),
    /// Starts another attempt, for this reason.
    Retry(String),
    Done(Outcome),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Moved,
    RolledBack,
    AlreadyThere,
    NothingToRollBack,
}

/// Why a move cannot start or continue.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("it does not exist; see `raftsman volume list`")]
    NoClaim,
    #[error("no move is in progress; name a destination with --node or --class")]
    NoDestination,
    #[error("it is not bound to a volume, or is being deleted")]
    NotBound,
    #[error("it is a raw block volume and has no files")]
    Block,
    #[error("it is deleted together with its pod, which the move would stop")]
    OwnedByPod,
    #[error("it is a temporary claim of another move")]
    Temporary,
    #[error("its volume is not tied to a node, so its pods can already run anywhere; --class names another class")]
    NotOnNode,
    #[error("pod {0} has no controller that would start it again; delete it first, or pass --delete-unowned-pods")]
    UnownedPod(String),
    #[error("it is already being moved to {0}")]
    OtherDestination(Destination),
    #[error("another command has taken the move over")]
    TakenOver,
    #[error("its move is being rolled back")]
    RollingBack,
    #[error(
        "the copy is verified and the switch has begun, so the move can only be finished; then move the claim back"
    )]
    Committed,
    #[error("it was deleted during the move; its data stays in volume {0}")]
    ClaimDeleted(String),
    #[error("the class supplied volume {0}, which already holds files; they were not touched")]
    TargetNotEmpty(String),
    #[error("the new volume {0} or its claim was deleted")]
    TargetLost(String),
    #[error(
        "its old volume, which held the record of the move, was deleted; the data is in volume {volume}: create the claim \
         with that volumeName, and delete the admission policy {policy} and its binding"
    )]
    SourceDeleted { volume: String, policy: String },
    #[error("another claim of its name was created, with volume {0}; delete that claim")]
    NameTaken(String),
    #[error(
        "the cluster was restored or recovered after the move began, so copying again could overwrite newer data; \
         --rollback keeps both volumes"
    )]
    Restored,
    #[error("the master does not report the cluster's epoch; wait until all masters are upgraded and ready")]
    UnknownEpoch,
}
