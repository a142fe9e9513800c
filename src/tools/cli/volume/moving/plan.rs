//! The state machine of a move: a pure function from the API's objects to the next step.
//!
//! **Pods stay away** because the source volume is bound to a temporary claim. The user's claim is then `Lost`: the
//! scheduler places no pod that uses it, and no node mounts it, whoever creates the pod and whether or not the command is still
//! alive. One write undoes that.
//!
//! **Nothing is lost** because both volumes are retained until the claim is bound to the verified copy. Each step is one write,
//! and a write to the source changes its binding and the journal together.
//!
//! **After a restore** the journal may describe a move that has long finished. Nothing is copied then, and both volumes are kept.

use super::conditions::{
    Stop, reclaim_policy, require, require_deleted, require_gone, require_reclaim_policy, wait, write,
};
use super::journal::{Destination, JOURNAL_ANNOTATION, Journal, MOVE_LABEL, Phase, SavedVolume};
use super::objects;
use super::state::{Content, Memory, Observed, Outcome, Refusal, Request, Step, Task};
use crate::volume::api::{Kind, Write};
use crate::volume::archive::is_exclusive;
use crate::volume::pod::{self, Access, HelperPod, HelperState};
use raftsman_api::volumes::{CLAIM_PROTECTION, DIRECTORY_CREATED, LOCAL_PATH};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_backup::volumes::MOVED_FROM;
use serde_json::{Value, json};

pub(super) const RETAIN: &str = "Retain";

/// A volume names at most this many that its data has passed through.
const MAX_PREDECESSORS: usize = 8;

fn saved(volume: &Value) -> SavedVolume {
    SavedVolume { name: meta::name(volume).to_owned(), reclaim_policy: reclaim_policy(volume).to_owned() }
}

/// Only the volume's side proves a binding: any user can name a volume in a claim.
fn is_bound(volume: &Value, claim: &Value) -> bool {
    let is_live = !meta::is_deleting(claim) && !meta::is_deleting(volume);
    is_live
        && volume.text("spec.claimRef.uid") == meta::uid(claim)
        && claim.text("spec.volumeName") == meta::name(volume)
}

fn has_started_container(pod: &Value) -> bool {
    let mut statuses = pod.list("status.initContainerStatuses").iter().chain(pod.list("status.containerStatuses"));
    statuses.any(|status| status.has("containerID"))
}

/// Saves the journal, and changes the source's `spec` in the same write.
fn record(source: &Value, journal: &Journal, spec: &Value) -> Write {
    let annotations = json!({ JOURNAL_ANNOTATION: json!(journal).to_string() });
    let metadata = json!({ "labels": { MOVE_LABEL: journal.id }, "annotations": annotations });

    Write::patch(Kind::Volume, source, json!({ "metadata": metadata, "spec": spec }))
}

fn check_restartable<'a>(request: &Request, mut pods: impl Iterator<Item = &'a Value>) -> Result<(), Refusal> {
    let is_unowned = |pod: &&Value| meta::controller(pod).is_none() && !pod::is_helper(pod) && !meta::is_deleting(pod);
    match pods.find(is_unowned).filter(|_| !request.deletes_unowned_pods) {
        Some(pod) => Err(Refusal::UnownedPod(meta::name(pod).to_owned())),
        None => Ok(()),
    }
}

pub(super) fn plan(request: &Request, observed: &Observed, memory: &Memory) -> Result<Step, Refusal> {
    let current = observed.journal.as_ref();
    let current = current.filter(|journal| memory.journal.as_ref().is_none_or(|last| last.id == journal.id));

    let Some((journal, source)) =
        current.and_then(|journal| Some((journal, observed.get(Kind::Volume, &journal.source.name)?)))
    else {
        return match &memory.journal {
            Some(last @ Journal { phase: Phase::Switching { .. }, .. }) => confirm_switch(observed, last),
            Some(Journal { phase: Phase::RollingBack, .. }) => Ok(Step::Done(Outcome::RolledBack)),
            Some(_) => Err(Refusal::TakenOver),
            None if request.rolls_back => Ok(Step::Done(Outcome::NothingToRollBack)),
            None => begin(request, observed, memory),
        };
    };

    let may_copy = !request.rolls_back && !matches!(journal.phase, Phase::Switching { .. } | Phase::RollingBack);
    if may_copy && observed.epoch.ok_or(Refusal::UnknownEpoch)? != journal.epoch {
        return Err(Refusal::Restored);
    }

    let planner = Planner { request, observed, memory, journal, source };
    let last_write = match &journal.phase {
        _ if journal.runner != memory.runner => planner.take_over(),
        Phase::Copying => planner.first_pass(),
        Phase::Withheld => Ok(planner.list_pods()),
        Phase::Stopping { pods } => planner.last_pass(pods),
        Phase::Verified => planner.commit(),
        Phase::Switching { claim } => planner.switch(claim),
        Phase::RollingBack => planner.roll_back(),
    };

    match last_write {
        Ok(write) => Ok(Step::Write(write)),
        Err(Stop::Step(step)) => Ok(step),
        Err(Stop::Refusal(refusal)) => Err(refusal),
    }
}

/// A journal also vanishes if someone deletes the source.
fn confirm_switch(observed: &Observed, journal: &Journal) -> Result<Step, Refusal> {
    let volume = journal.target.as_ref().map(|target| target.name.clone()).unwrap_or_default();

    match observed.get(Kind::Claim, &journal.claim) {
        Some(claim) if claim.text("spec.volumeName") == volume => Ok(Step::Done(Outcome::Moved)),
        _ => Err(Refusal::SourceDeleted { volume, policy: journal.name() }),
    }
}

fn begin(request: &Request, observed: &Observed, memory: &Memory) -> Result<Step, Refusal> {
    let claim = observed.get(Kind::Claim, &request.claim).ok_or(Refusal::NoClaim)?;
    let source = observed.get(Kind::Volume, claim.text("spec.volumeName"));
    let source = source.filter(|source| is_bound(source, claim)).ok_or(Refusal::NotBound)?;

    let present = Destination {
        class: claim.text("spec.storageClassName").to_owned(),
        node: None,
        size: claim.at("spec.resources.requests")["storage"].as_str().unwrap_or_default().to_owned(),
        access_modes: claim.list("spec.accessModes").iter().filter_map(Value::as_str).map(str::to_owned).collect(),
    };
    let destination = request.destination(&present);
    let changes_only_node = Destination { node: None, ..destination.clone() } == present;

    if request.node.is_none() && request.class.is_none() {
        return Err(Refusal::NoDestination);
    } else if changes_only_node && request.node.as_deref().is_none_or(|node| pod::node_of(source) == Some(node)) {
        return Ok(Step::Done(Outcome::AlreadyThere));
    } else if changes_only_node && !source.has("spec.nodeAffinity") {
        return Err(Refusal::NotOnNode);
    } else if claim.text("spec.volumeMode") == "Block" {
        return Err(Refusal::Block);
    } else if meta::label(claim, MOVE_LABEL).is_some() {
        return Err(Refusal::Temporary);
    } else if claim.list("metadata.ownerReferences").iter().any(|owner| owner.text("kind") == "Pod") {
        return Err(Refusal::OwnedByPod);
    }
    check_restartable(request, pod::users(observed.all(Kind::Pod), &request.claim))?;

    let journal = Journal {
        id: memory.runner.clone(),
        runner: memory.runner.clone(),
        epoch: observed.epoch.ok_or(Refusal::UnknownEpoch)?,
        namespace: request.namespace.clone(),
        claim: request.claim.clone(),
        claim_uid: meta::uid(claim).to_owned(),
        destination,
        source: saved(source),
        keeps_source: request.keeps_source,
        target: None,
        target_held_files: false,
        phase: Phase::Copying,
    };

    Ok(Step::Write(record(source, &journal, &json!({ "persistentVolumeReclaimPolicy": RETAIN }))))
}

/// Each phase is a method that states its conditions in order, and returns the write that ends it.
struct Planner<'a> {
    request: &'a Request,
    observed: &'a Observed,
    memory: &'a Memory,
    journal: &'a Journal,
    source: &'a Value,
}

impl<'a> Planner<'a> {
    fn take_over(&self) -> Result<Write, Stop> {
        if self.memory.journal.is_some() {
            return Err(Refusal::TakenOver.into());
        }

        let mut journal = self.journal.clone();
        journal.runner.clone_from(&self.memory.runner);
        journal.keeps_source |= self.request.keeps_source;
        let mut spec = json!({});

        match (&self.journal.phase, self.request.rolls_back) {
            (Phase::Switching { .. }, true) => return Err(Refusal::Committed.into()),
            (Phase::RollingBack, false) => return Err(Refusal::RollingBack.into()),
            (_, true) => {
                journal.phase = Phase::RollingBack;
                journal.target = journal.target.take().or_else(|| self.supplied_volume().map(saved));
                spec["claimRef"] = objects::claim_reference(&journal, &journal.claim, Some(&journal.claim_uid));
            }
            _ if self.request.destination(&journal.destination) != journal.destination => {
                return Err(Refusal::OtherDestination(journal.destination).into());
            }
            // Any time may have passed since the copy was verified.
            (Phase::Verified, false) => journal.phase = Phase::Stopping { pods: Vec::new() },
            _ => {}
        }

        Ok(record(self.source, &journal, &spec))
    }

    fn first_pass(&self) -> Result<Write, Stop> {
        let claim = self.original_claim()?;
        let source_pod = self.pod_name("live");
        self.require_no_helpers_but(&[&source_pod, &self.target_pod().0])?;

        // Both claims come first, so that a quota refuses them before any pod is stopped.
        require(self.observed, Kind::Claim, objects::target_claim(self.journal, claim))?;
        let source_claim = require(self.observed, Kind::Claim, objects::source_claim(self.journal, claim))?;
        let target_pod = self.require_target()?;

        // A claim for one pod is copied in one pass.
        if !is_exclusive(claim) {
            let node = self.application_pods().find_map(pod::scheduled_node);
            self.require_running(&self.source_pod(&source_pod, &self.journal.claim, node))?;
            self.require_done(Task::Copy { source: source_pod, target: target_pod })?;
        }
        check_restartable(self.request, self.application_pods())?;

        let holder = objects::claim_reference(self.journal, meta::name(source_claim), Some(meta::uid(source_claim)));
        Ok(record(self.source, &self.journal.in_phase(Phase::Withheld), &json!({ "claimRef": holder })))
    }

    /// A pod that reaches a node later cannot mount the volume. Waiting for those too would never end if their template
    /// sets `nodeName`.
    fn list_pods(&self) -> Write {
        let scheduled = self.application_pods().filter(|pod| pod::scheduled_node(pod).is_some());
        let pods = scheduled.map(|pod| meta::uid(pod).to_owned()).collect();

        self.enter(Phase::Stopping { pods })
    }

    fn last_pass(&self, listed: &[String]) -> Result<Write, Stop> {
        self.original_claim()?;
        let source_pod = self.pod_name("final");
        let is_listed = |pod: &Value| listed.iter().any(|uid| uid == meta::uid(pod));
        let writers = self.application_pods().filter(|pod| is_listed(pod) || has_started_container(pod));

        check_restartable(self.request, writers.clone())?;
        require_gone(Kind::Pod, writers.chain(self.helpers_but(&[&source_pod, &self.pod_name("target")])))?;

        let target = self.require_target()?;
        self.require_running(&self.source_pod(&source_pod, &self.journal.source_claim(), None))?;
        self.require_done(Task::Copy { source: source_pod.clone(), target: target.clone() })?;
        self.require_done(Task::Verify { source: source_pod, target })?;

        let keeps_source = self.journal.keeps_source || self.memory.source_has_unread_files;
        Ok(record(self.source, &Journal { keeps_source, ..self.journal.in_phase(Phase::Verified) }, &json!({})))
    }

    fn commit(&self) -> Result<Write, Stop> {
        let claim = self.original_claim()?;
        self.require_no_helpers_but(&[])?;

        let target = self.bound_target()?;
        self.require_marked_as_filled(target)?;

        let volume = meta::name(target);
        require(self.observed, Kind::Policy, objects::policy(self.journal, volume))?;
        require(self.observed, Kind::PolicyBinding, objects::policy_binding(self.journal))?;

        Ok(self.enter(Phase::Switching { claim: objects::final_claim(self.journal, claim, volume) }))
    }

    /// Backups skip the new volume during the move. With these annotations, a restore onto new machines keeps the pods off it
    /// until it has the old volume's copy.
    fn require_marked_as_filled(&self, target: &Value) -> Result<(), Stop> {
        let earlier = meta::annotation(self.source, MOVED_FROM).into_iter().flat_map(|uids| uids.split(','));
        let predecessors: Vec<&str> =
            [meta::uid(self.source)].into_iter().chain(earlier).take(MAX_PREDECESSORS).collect();
        let predecessors = predecessors.join(",");
        if meta::annotation(target, MOVED_FROM) == Some(predecessors.as_str()) {
            return Ok(());
        }

        let mut annotations = json!({ MOVED_FROM: predecessors });
        // The node reports the directory too, but perhaps only after the switch.
        if target.text("spec.csi.driver") == LOCAL_PATH {
            annotations[DIRECTORY_CREATED] = "true".into();
        }
        write(Write::patch(Kind::Volume, target, json!({ "metadata": { "annotations": annotations } })))
    }

    fn switch(&self, new_claim: &Value) -> Result<Write, Stop> {
        let journal = self.journal;
        let (saved_target, target) = self.recorded_target()?;
        let claim = self.observed.get(Kind::Claim, &journal.claim);

        let is_released = claim.is_none() && target.has("spec.claimRef.uid");
        if target.text("spec.claimRef.name") != journal.claim || is_released {
            let reservation = objects::claim_reference(journal, &journal.claim, None);
            return write(Write::patch(Kind::Volume, target, json!({ "spec": { "claimRef": reservation } })));
        }

        require_deleted(Kind::Claim, self.observed.get(Kind::Claim, &journal.target_claim()))?;
        if let Some(old) = claim.filter(|claim| meta::uid(claim) == journal.claim_uid) {
            return self.remove_claim(old);
        }

        let claim = require(self.observed, Kind::Claim, new_claim.clone())?;
        let volume = claim.text("spec.volumeName");
        if !volume.is_empty() && volume != saved_target.name {
            return Err(Refusal::NameTaken(volume.to_owned()).into());
        } else if !is_bound(target, claim) || claim.text("status.phase") != "Bound" {
            return wait(format!("claim {} to be bound", journal.claim));
        }

        self.require_no_policy()?;
        require_gone(Kind::Claim, self.observed.get(Kind::Claim, &journal.source_claim()))?;

        // Data that was to outlive its claim still does.
        if journal.source.reclaim_policy != RETAIN {
            require_reclaim_policy(target, &saved_target.reclaim_policy)?;
        }
        Ok(self.end(if journal.keeps_source { RETAIN } else { &journal.source.reclaim_policy }))
    }

    /// Waits for nothing, so it works while either node is down. It keeps the copy, which may be all that is left: the source's
    /// disk may have failed, or the journal may come from a backup that was taken during a move that then finished.
    fn roll_back(&self) -> Result<Write, Stop> {
        let journal = self.journal;
        self.require_no_policy()?;
        require_deleted(Kind::Pod, self.helpers_but(&[]))?;

        if let Ok((_, target)) = self.recorded_target() {
            require_reclaim_policy(target, RETAIN)?;
        }

        // After a restore, the class may still bind the temporary claim to the volume that it supplied before. That volume
        // is not retained, so deleting the claim would delete it.
        let mut claims = vec![journal.source_claim()];
        if journal.target.is_some() || !self.observed.may_be_restored() {
            claims.push(journal.target_claim());
        }
        require_deleted(Kind::Claim, claims.iter().filter_map(|name| self.observed.get(Kind::Claim, name)))?;

        // A claim may have been deleted only because it looked lost. That is no order to delete its data.
        Ok(self.end(if self.original_claim().is_ok() { &journal.source.reclaim_policy } else { RETAIN }))
    }

    fn enter(&self, phase: Phase) -> Write {
        record(self.source, &self.journal.in_phase(phase), &json!({}))
    }

    fn end(&self, reclaim_policy: &str) -> Write {
        // After a restore on new machines, the new volume has at most the source's last backup.
        let reclaim_policy = if self.observed.may_be_restored() { RETAIN } else { reclaim_policy };

        let metadata = json!({ "labels": { MOVE_LABEL: null }, "annotations": { JOURNAL_ANNOTATION: null } });
        let spec = json!({ "persistentVolumeReclaimPolicy": reclaim_policy });

        Write::patch(Kind::Volume, self.source, json!({ "metadata": metadata, "spec": spec }))
    }

    fn original_claim(&self) -> Result<&'a Value, Refusal> {
        let claim = self.observed.get(Kind::Claim, &self.journal.claim);
        let claim = claim.filter(|claim| meta::uid(claim) == self.journal.claim_uid && !meta::is_deleting(claim));

        claim.ok_or_else(|| Refusal::ClaimDeleted(self.journal.source.name.clone()))
    }

    /// A pod that waits on a node protects the claim, although it cannot mount it, and its owner would replace it at once.
    fn remove_claim(&self, claim: &Value) -> Result<Write, Stop> {
        require_deleted(Kind::Claim, Some(claim))?;

        let finalizers = meta::finalizers(claim);
        let others: Vec<&str> = finalizers.iter().copied().filter(|name| *name != CLAIM_PROTECTION).collect();
        if others.len() == finalizers.len() {
            return wait(format!("the finalizers {others:?} to release claim {}", self.journal.claim));
        }
        Ok(Write::patch(Kind::Claim, claim, json!({ "metadata": { "finalizers": others } })))
    }

    /// The volume that the class has bound to the temporary claim.
    fn supplied_volume(&self) -> Option<&'a Value> {
        let claim = self.observed.get(Kind::Claim, &self.journal.target_claim())?;
        self.observed.get(Kind::Volume, claim.text("spec.volumeName")).filter(|volume| is_bound(volume, claim))
    }

    fn recorded_target(&self) -> Result<(&'a SavedVolume, &'a Value), Refusal> {
        let saved = self.journal.target.as_ref();
        let volume = saved.and_then(|saved| self.observed.get(Kind::Volume, &saved.name));

        let target = saved.zip(volume.filter(|volume| !meta::is_deleting(volume)));
        target.ok_or_else(|| Refusal::TargetLost(saved.map(|saved| saved.name.clone()).unwrap_or_default()))
    }

    fn bound_target(&self) -> Result<&'a Value, Refusal> {
        let (saved, volume) = self.recorded_target()?;
        let claim = self.observed.get(Kind::Claim, &self.journal.target_claim());

        if !claim.is_some_and(|claim| is_bound(volume, claim)) {
            return Err(Refusal::TargetLost(saved.name.clone()));
        }
        if self.journal.target_held_files {
            return Err(Refusal::TargetNotEmpty(saved.name.clone()));
        }
        Ok(volume)
    }

    /// Requires a running pod on a new volume that is retained and held nothing before. Returns the pod's name.
    fn require_target(&self) -> Result<String, Stop> {
        let (name, access) = self.target_pod();
        let claim_name = self.journal.target_claim();
        let volume = self.supplied_volume();

        if self.journal.target.is_some() {
            require_reclaim_policy(self.recorded_target()?.1, RETAIN)?;
            self.bound_target()?;
        }

        self.require_running(&HelperPod {
            name: &name,
            claim: &claim_name,
            access,
            run_as: self.request.run_as.as_ref(),
            node: self.journal.destination.node.as_deref(),
            volume,
            neighbor: self.application_pods().next(),
        })?;
        if self.journal.target.is_some() {
            return Ok(name);
        }

        // A class without a provisioner supplies existing volumes, and a pass deletes what the source lacks.
        let Some(volume) = volume else {
            return wait(format!("claim {claim_name} to be bound"));
        };
        let Some(content) = self.memory.target_content else {
            return Err(Stop::Step(Step::Run(Task::Inspect { target: name })));
        };

        let target_held_files = content == Content::Files;
        let journal = Journal { target: Some(saved(volume)), target_held_files, ..self.journal.clone() };
        write(record(self.source, &journal, &json!({})))
    }

    fn pod_name(&self, role: &str) -> String {
        format!("{}-{role}-{}-{}", self.journal.name(), self.memory.runner, self.memory.attempt)
    }

    /// With `--run-as`, the pod that writes changes the group of all files. Another must first find that there are none.
    fn target_pod(&self) -> (String, Access) {
        if self.request.run_as.is_some() && self.journal.target.is_none() {
            (self.pod_name("inspect"), Access::Write)
        } else {
            (self.pod_name("target"), Access::WriteNew)
        }
    }

    fn source_pod<'b>(&'b self, name: &'b str, claim: &'b str, node: Option<&'b str>) -> HelperPod<'b> {
        let run_as = self.request.run_as.as_ref();
        let neighbor = self.application_pods().next();

        HelperPod { name, claim, access: Access::Read, run_as, node, volume: Some(self.source), neighbor }
    }

    fn is_own(&self, pod: &Value) -> bool {
        meta::label(pod, MOVE_LABEL) == Some(&self.journal.id)
    }

    fn application_pods(&self) -> impl Iterator<Item = &Value> + Clone {
        pod::users(self.observed.all(Kind::Pod), &self.journal.claim).filter(|pod| !self.is_own(pod))
    }

    fn helpers_but(&self, wanted: &[&str]) -> Vec<&Value> {
        let pods = self.observed.all(Kind::Pod).iter();
        pods.filter(|pod| self.is_own(pod) && !wanted.contains(&meta::name(pod))).collect()
    }

    fn require_no_helpers_but(&self, wanted: &[&str]) -> Result<(), Stop> {
        require_gone(Kind::Pod, self.helpers_but(wanted))
    }

    fn require_no_policy(&self) -> Result<(), Stop> {
        let delete = |kind| require_deleted(kind, self.observed.get(kind, &self.journal.name()));
        [Kind::PolicyBinding, Kind::Policy].into_iter().try_for_each(delete)
    }

    fn require_running(&self, helper: &HelperPod<'_>) -> Result<(), Stop> {
        let mut manifest = helper.manifest();
        manifest["metadata"]["labels"][MOVE_LABEL] = self.journal.id.as_str().into();

        match pod::state(require(self.observed, Kind::Pod, manifest)?) {
            HelperState::Running => Ok(()),
            HelperState::Starting(awaited) => wait(awaited),
            HelperState::Ended(reason) => Err(Stop::Step(Step::Retry(reason))),
        }
    }

    fn require_done(&self, task: Task) -> Result<(), Stop> {
        if self.memory.completed.contains(&task) { Ok(()) } else { Err(Stop::Step(Step::Run(task))) }
    }
}
