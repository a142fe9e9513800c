//! `raftsman volume move`: reads the API's objects, asks [`plan`] for the next step, and carries it out.

mod conditions;
mod journal;
mod objects;
mod plan;
mod preflight;
mod state;
#[cfg(test)]
mod tests;

pub(super) use journal::Journal;

use super::ClaimOptions;
use super::api::{self, Kind, Write};
use super::helper::Operation;
use super::pod::explain_rejection;
use super::remote::{self, RemoteError, mebibytes};
use crate::members::MEMBERS_PATH;
use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use journal::{MOVE_LABEL, Phase, SavedVolume};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::value::At;
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::outln;
use state::{Content, Memory, Observed, Outcome, Refusal, Request, Step, Task};
use std::time::{Duration, Instant};

const MAX_ATTEMPTS: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The objects are read again after a quarter of the time waited so far, within these bounds.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A wait is reported once it has lasted this long.
const QUIET_WAIT: Duration = Duration::from_secs(5);

/// Options of `move`.
#[derive(Debug, Args)]
pub struct MoveOptions {
    /// Create the new volume on this node
    #[arg(long, value_name = "NODE", value_parser = api::parse_name)]
    node: Option<String>,
    /// Create the new volume in this storage class [default: the claim's]
    #[arg(long, value_name = "CLASS", value_parser = api::parse_name)]
    class: Option<String>,
    /// The size of the new volume [default: the claim's request]
    #[arg(long, value_name = "QUANTITY", value_parser = parse_size)]
    size: Option<String>,
    /// The access mode of the new volume [default: the claim's]
    #[arg(long, value_name = "MODE", value_parser = ["ReadWriteOnce", "ReadWriteOncePod", "ReadWriteMany"])]
    access_mode: Option<String>,
    /// Keep the old volume afterwards, whatever its reclaim policy
    #[arg(long)]
    keep_source: bool,
    /// Also stop pods that have no controller; they are not started again
    #[arg(long)]
    delete_unowned_pods: bool,
    /// Abandon an unfinished move, and return the claim to its old volume
    #[arg(long)]
    rollback: bool,
    #[command(flatten)]
    claim: ClaimOptions,
}

fn parse_size(text: &str) -> Result<String, &'static str> {
    let size = text.parse::<Quantity>().ok().filter(|size| *size > Quantity::default());
    size.map(|size| size.to_string()).ok_or("expected a size such as 10Gi")
}

pub(super) async fn run(options: &MoveOptions) -> anyhow::Result<()> {
    let cluster = options.claim.cluster.open().await?;
    let request = Request {
        namespace: cluster.namespace().to_owned(),
        claim: options.claim.claim.clone(),
        node: options.node.clone(),
        class: options.class.clone(),
        size: options.size.clone(),
        access_mode: options.access_mode.clone(),
        run_as: options.claim.run_as.clone(),
        keeps_source: options.keep_source,
        deletes_unowned_pods: options.delete_unowned_pods,
        rolls_back: options.rollback,
    };
    let memory = Memory { runner: format!("{:08x}", rand::random::<u32>()), ..Memory::default() };

    let mut executor = Executor {
        cluster,
        request,
        memory,
        journal: None,
        timeout: options.claim.timeout,
        last_progress: Instant::now(),
        last_report: String::new(),
    };
    let result = tokio::select! {
        result = executor.run() => result,
        _ = tokio::signal::ctrl_c() => Err(anyhow!("interrupted")),
    };

    match result {
        Ok(outcome) => outln!("{}", executor.summary(outcome)),
        Err(error) => {
            let remedy = executor.remedy(&error);
            bail!("cannot move claim {}: {error:#}{remedy}", executor.request.claim);
        }
    }
    Ok(())
}

async fn observe(cluster: &Cluster, request: &Request) -> anyhow::Result<Observed> {
    let mut observed = Observed::default();
    let mut volumes = Vec::new();

    for volume in api::list(cluster, &format!("{}?labelSelector={MOVE_LABEL}", Kind::Volume.path(None))).await? {
        let journal = Journal::of(&volume).transpose();
        let journal =
            journal.with_context(|| format!("volume {} records a move of another release", meta::name(&volume)))?;

        if let Some(journal) =
            journal.filter(|journal| journal.namespace == request.namespace && journal.claim == request.claim)
        {
            observed.journal = Some(journal);
            volumes.push(volume);
        }
    }

    for kind in [Kind::Pod, Kind::Claim] {
        observed.objects.insert(kind, api::list(cluster, &api::collection(cluster, kind)).await?);
    }

    let volume_of = |claim: &str| observed.get(Kind::Claim, claim).map_or("", |claim| claim.text("spec.volumeName"));
    let other_volume = match &observed.journal {
        Some(Journal { target: Some(target), .. }) => target.name.as_str(),
        Some(journal) => volume_of(&journal.target_claim()),
        None => volume_of(&request.claim),
    };
    volumes.extend(api::find(cluster, Kind::Volume, other_volume).await?);
    observed.objects.insert(Kind::Volume, volumes);

    if let Some(name) = observed.journal.as_ref().map(Journal::name) {
        for kind in [Kind::Policy, Kind::PolicyBinding] {
            observed.objects.insert(kind, Vec::from_iter(api::find(cluster, kind, &name).await?));
        }
    }

    // Read last, so that a restored journal is never paired with the epoch before the restore.
    observed.epoch = cluster.read(MEMBERS_PATH).await?["epoch"].as_u64();
    Ok(observed)
}

/// Replaces the usual summary, which would suggest deleting a volume.
fn restored_summary(journal: &Journal, outcome: Outcome) -> String {
    let source = &journal.source.name;
    let target = match &journal.target {
        Some(target) => format!("volume {}", target.name),
        None => format!("the volume of claim {}, if it exists,", journal.target_claim()),
    };
    let result = if outcome == Outcome::Moved {
        format!("Moved claim {} to {target}. Its old volume {source} is kept.", journal.claim)
    } else {
        format!("Rolled back: claim {} uses volume {source}, and {target} is kept.", journal.claim)
    };

    format!(
        "{result}\nThe cluster may have been restored since the move began, so either volume may hold the only current \
         data. Check both before you delete one."
    )
}

fn kept_copy_notice(SavedVolume { name, reclaim_policy }: &SavedVolume) -> String {
    if reclaim_policy == plan::RETAIN {
        return format!("\nThe new volume {name} is kept until you remove it.");
    }

    let patch = serde_json::json!({ "spec": { "persistentVolumeReclaimPolicy": reclaim_policy } });
    format!("\nThe new volume is kept. Once the claim works again, delete it:\n  kubectl patch pv {name} -p '{patch}'")
}

struct Executor {
    cluster: Cluster,
    request: Request,
    memory: Memory,
    /// The last journal that was read, whoever its runner is.
    journal: Option<Journal>,
    timeout: Duration,
    last_progress: Instant,
    last_report: String,
}

impl Executor {
    async fn run(&mut self) -> anyhow::Result<Outcome> {
        preflight::check_permissions(&self.cluster).await?;

        loop {
            match self.step().await {
                Ok(Some(outcome)) => return Ok(outcome),
                Ok(None) => {}
                Err(error) => match error.downcast::<ClientError>()? {
                    error if self.is_transient(&error) => {
                        self.wait(&format!("the API server ({})", error.message())).await?
                    }
                    error => return Err(explain_rejection(error)),
                },
            }
        }
    }

    fn is_transient(&self, error: &ClientError) -> bool {
        // The quota still counts a deleted claim for a moment.
        let is_switching = matches!(self.journal, Some(Journal { phase: Phase::Switching { .. }, .. }));
        let is_stale_quota = is_switching && error.message().contains("exceeded quota");

        is_stale_quota || error.code().is_none_or(|code| matches!(code, 404 | 409 | 429 | 500..))
    }

    async fn step(&mut self) -> anyhow::Result<Option<Outcome>> {
        let observed = observe(&self.cluster, &self.request).await?;
        self.report_phase(observed.journal.as_ref());
        self.journal.clone_from(&observed.journal);
        self.memory.observe(&observed);

        match plan::plan(&self.request, &observed, &self.memory)? {
            Step::Done(outcome) => return Ok(Some(outcome)),
            Step::Wait(awaited) => return self.wait(&awaited).await.map(|()| None),
            Step::Retry(reason) => self.retry(&reason).await?,
            Step::Write(write) => {
                if observed.journal.is_none() {
                    preflight::check_destination(&self.cluster, &self.request, observed.all(Kind::Pod)).await?;
                }
                write.send(&self.cluster).await?;

                if let Write::Delete { kind: Kind::Pod, name, .. } = &write
                    && !observed.get(Kind::Pod, name).is_some_and(super::pod::is_helper)
                {
                    outln!("Stopping pod {name} …");
                }
            }
            Step::Run(task) => match self.run_task(&task).await {
                Ok(()) => self.memory.completed.push(task),
                Err(RemoteError::Failed(reason)) => bail!(reason),
                Err(RemoteError::Finding(difference)) => {
                    self.retry(&format!("the copy is not exact: {difference}")).await?
                }
                Err(RemoteError::Interrupted(reason)) => self.retry(&reason).await?,
            },
        }

        self.last_progress = Instant::now();
        Ok(None)
    }

    async fn run_task(&mut self, task: &Task) -> Result<(), RemoteError> {
        let start = Instant::now();

        match task {
            Task::Inspect { target } => {
                let has_files = remote::inspect(&self.cluster, target).await?;
                self.memory.target_content = Some(if has_files { Content::Files } else { Content::Empty });
            }
            Task::Copy { source, target } => {
                let bytes = remote::copy(&self.cluster, source, target).await?;
                outln!("Sent {} in {:.1} s.", mebibytes(bytes), start.elapsed().as_secs_f64());
            }
            Task::Verify { source, target } => {
                remote::verify(&self.cluster, source, target).await?;
                outln!("Verified the copy in {:.1} s.", start.elapsed().as_secs_f64());

                match remote::run(&self.cluster, source, Operation::CheckAccess, None, tokio::io::sink()).await {
                    Err(RemoteError::Finding(finding)) => {
                        eprintln!("Warning: {finding}; the old volume is kept.");
                        self.memory.source_has_unread_files = true;
                    }
                    result => result?,
                }
            }
        }
        Ok(())
    }

    async fn retry(&mut self, reason: &str) -> anyhow::Result<()> {
        self.memory.start_next_attempt();
        ensure!(self.memory.attempt < MAX_ATTEMPTS, "{reason}");

        eprintln!("Warning: {}; trying again.", raftsman_client::output::escape(reason));
        tokio::time::sleep(RETRY_DELAY).await;
        Ok(())
    }

    async fn wait(&mut self, awaited: &str) -> anyhow::Result<()> {
        let waited = self.last_progress.elapsed();
        ensure!(waited < self.timeout, "timed out waiting for {awaited}");

        if waited >= QUIET_WAIT && self.last_report != awaited {
            outln!("Waiting for {awaited} …");
            awaited.clone_into(&mut self.last_report);
        }
        tokio::time::sleep((waited / 4).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
        Ok(())
    }

    fn report_phase(&self, journal: Option<&Journal>) {
        let Some(journal) = journal.filter(|journal| journal.runner == self.memory.runner) else { return };
        let phase = journal.phase.to_string();

        if self.memory.journal.as_ref().is_none_or(|last| last.phase.to_string() != phase) {
            outln!("Moving claim {} to {}: {phase} …", journal.claim, journal.destination);
        }
    }

    fn summary(&self, outcome: Outcome) -> String {
        let claim = &self.request.claim;

        match (outcome, &self.memory.journal) {
            (_, Some(journal)) if self.memory.may_be_restored => restored_summary(journal, outcome),
            (Outcome::Moved, Some(Journal { destination, source, keeps_source, .. })) => {
                let is_kept = *keeps_source || source.reclaim_policy == plan::RETAIN;
                let fate = if is_kept { "is kept until you remove it" } else { "is being reclaimed" };
                format!("Moved claim {claim} to {destination}. Its old volume {} {fate}.", source.name)
            }
            (Outcome::RolledBack, Some(Journal { source, target, target_held_files, .. })) => {
                let copy = target.as_ref().filter(|_| !target_held_files).map(kept_copy_notice).unwrap_or_default();
                format!("Rolled back: the data of claim {claim} stays in volume {}.{copy}", source.name)
            }
            (Outcome::AlreadyThere, _) => format!("Claim {claim} is already there."),
            _ => format!("Claim {claim} has no unfinished move."),
        }
    }

    /// What the user must know and do after a failure.
    fn remedy(&self, error: &anyhow::Error) -> String {
        let refusal = error.downcast_ref::<Refusal>();
        let Some(journal) = self.journal.as_ref().filter(|_| refusal != Some(&Refusal::TakenOver)) else {
            return String::new();
        };

        let command = format!("raftsman volume move {} -n {}", journal.claim, journal.namespace);
        let state = if journal.phase.stops_pods() { "The claim's pods cannot start" } else { "The move is unfinished" };
        let cannot_finish = matches!(
            refusal,
            Some(Refusal::ClaimDeleted(_) | Refusal::TargetNotEmpty(_) | Refusal::TargetLost(_) | Refusal::Restored)
        );

        match journal.phase {
            Phase::Switching { .. } => format!("\n{state} until you run `{command}`."),
            Phase::RollingBack => format!("\n{state} until you run `{command} --rollback`."),
            _ if cannot_finish => format!("\n{state} until you run `{command} --rollback`."),
            _ => format!("\n{state} until you run `{command}`, or abandon the move with --rollback."),
        }
    }
}
