//! Why a pod fails, and which workload that counts for.

mod partial;

use super::{LONG_GRACE, NEWS_PERIOD, SHORT_GRACE, Timing, add, describe, reference, shell_word, workloads};
use jiff::Timestamp;
use partial::{Container, Detail, Owner, Pod, timestamp};
use raftsman_api::fencing::REPLACED_CONDITION;
use raftsman_api::problems::{ObjectRef, Problem, Scope, Severity};
use raftsman_apimachinery::plural::guess_plural;
use raftsman_state::Object;
use std::time::Duration;

pub const RESOURCE: &str = "pods";

/// The kubelet resets a container's back-off after it has run for this long.
const STABLE_RUN: Duration = Duration::from_secs(600);
/// A container has recovered when it has run this many times as long as before its last crash, and at least a minute.
const RECOVERY_FACTOR: u32 = 3;
const MIN_RECOVERY: Duration = Duration::from_secs(60);

/// Why containers wait while all is well.
const STARTING_REASONS: [&str; 3] = ["", "ContainerCreating", "PodInitializing"];
/// Why a run ended with its host, and not by itself.
const INTERRUPTED_REASONS: [&str; 2] = ["Unknown", "ContainerStatusUnknown"];
const CRASH_LOOP: &str = "in a crash loop";

/// How one pod fails.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodFailure {
    pub severity: Severity,
    pub timing: Timing,
    /// Completes "2 pods ...".
    state: String,
    cause: String,
    /// The arguments with which `logs` shows the run that failed.
    log_arguments: Option<String>,
    /// Warnings from before this time are about an earlier phase or run.
    pub causes_since: Option<Timestamp>,
    pub workload: Option<ObjectRef>,
}

impl PodFailure {
    fn new(state: &str, cause: impl Into<String>) -> Self {
        Self {
            severity: Severity::Problem,
            timing: Timing::default(),
            state: state.to_owned(),
            cause: cause.into(),
            log_arguments: None,
            causes_since: None,
            workload: None,
        }
    }

    fn after(self, grace: Duration, since: Option<Timestamp>) -> Self {
        Self { timing: Timing { since, grace, ..self.timing }, ..self }
    }

    fn notice(self) -> Self {
        Self { severity: Severity::Notice, ..self }
    }

    /// The problem of a workload that has `count` failing pods, of which `pod` is the one with this failure.
    pub fn problem(&self, pod: &Object, count: usize) -> Problem {
        let own = reference(pod, "Pod");
        let next = match &self.log_arguments {
            Some(arguments) => format!("raftsman logs -n {} {} {arguments}", own.namespace, own.name),
            None => describe(&own),
        };

        let state = &self.state;
        let problem = match self.workload.clone() {
            None => Problem::new("PodFailing", Scope::Workload, own, state),
            Some(workload) => {
                let others = if count > 1 { format!(", and {} more failing", count - 1) } else { String::new() };
                Problem::new(
                    workloads::REASON,
                    Scope::Workload,
                    workload,
                    format!("pod {} is {state}{others}", own.name),
                )
            }
        };

        Problem { severity: self.severity, ..problem.cause(&self.cause).next(next) }
    }
}

/// `None` if the pod is well.
pub fn judge(object: &Object) -> Option<PodFailure> {
    if object.meta.field("status.phase") == Some("Succeeded") && !object.meta.deleting {
        return None;
    }

    let pod: Pod = match serde_json::from_slice(&object.json()) {
        Ok(pod) => pod,
        Err(error) => return Some(PodFailure::new("unreadable", error.to_string()).notice()),
    };

    let last_runs = pod.containers().filter_map(|container| container.last_state.terminated.as_ref());
    let causes_since = last_runs.map(|run| timestamp(&run.started_at)).chain([timestamp(&pod.status.start_time)]).max();

    Some(PodFailure { causes_since: causes_since.flatten(), workload: workload(object, &pod), ..failure(&pod)? })
}

fn failure(pod: &Pod) -> Option<PodFailure> {
    if let Some(deadline) = timestamp(&pod.metadata.deletion_timestamp) {
        let stuck = PodFailure::new("stuck terminating", "its node or a finalizer holds it").notice();
        return Some(PodFailure {
            timing: Timing { not_before: Some(add(deadline, LONG_GRACE)), ..stuck.timing },
            ..stuck
        });
    }

    match pod.status.phase.as_str() {
        "Succeeded" => return None,
        "Failed" => return Some(terminal_failure(pod)),
        _ => {}
    }

    let failures = pod.containers().filter_map(|container| container_failure(pod, container));
    let crash = failures.max_by_key(|failure| failure.timing.until.unwrap_or(Timestamp::MAX));
    match (crash, unreadiness(pod)) {
        // The end of a crash loop does not end the problem of a pod that is not ready either.
        (Some(crash), Some(_)) => Some(PodFailure { timing: Timing { until: None, ..crash.timing }, ..crash }),
        (crash, unreadiness) => crash.or(unreadiness),
    }
}

/// A controller replaces such a pod or fails itself, but the pod's object can stay for ever.
fn terminal_failure(pod: &Pod) -> PodFailure {
    let runs = || pod.containers().filter_map(|container| Some((container, container.state.terminated.as_ref()?)));

    let failure = match runs().find(|(_, run)| run.exit_code != 0) {
        Some((container, run)) if pod.status.reason.is_empty() => exited(container, run, "Failed"),
        _ if pod.status.reason.is_empty() => PodFailure::new("Failed", &pod.status.message),
        _ => PodFailure::new(&pod.status.reason, &pod.status.message),
    };

    let changes = pod.status.conditions.iter().map(|condition| &condition.last_transition_time);
    let times = changes.chain(runs().map(|(_, run)| &run.finished_at)).chain([&pod.metadata.creation_timestamp]);
    let since = times.filter_map(timestamp).max();

    match pod.controller() {
        None => failure.after(Duration::ZERO, since),
        Some(_) => {
            let timing = Timing { since, until: since.map(|end| add(end, NEWS_PERIOD)), ..Timing::default() };
            PodFailure { timing, ..failure.notice() }
        }
    }
}

fn container_failure(pod: &Pod, container: &Container) -> Option<PodFailure> {
    let last_run = container.last_state.terminated.as_ref();

    if let Some(waiting) = &container.state.waiting {
        return match (waiting.reason.as_str(), last_run) {
            ("CrashLoopBackOff", Some(run)) => Some(crashed(container, run)),
            (reason, Some(run)) if STARTING_REASONS.contains(&reason) => {
                is_crash_loop(container, run).then(|| crashed(container, run))
            }
            (reason, None) if STARTING_REASONS.contains(&reason) => None,
            (reason, _) => Some(PodFailure::new(
                &format!("in {reason}"),
                format!("container {}: {}", container.name, waiting.message),
            )),
        };
    }

    if let Some(run) = &container.state.terminated {
        let is_main = pod.status.container_statuses.iter().any(|main| main.name == container.name);
        let must_keep_running = is_main && pod.spec.restart_policy == "Always";
        let state = if container.restart_count > 0 { CRASH_LOOP } else { "failing" };

        return (run.exit_code != 0 || must_keep_running).then(|| exited(container, run, state));
    }

    let started = timestamp(&container.state.running.as_ref()?.started_at)?;
    let run = last_run.filter(|run| is_crash_loop(container, run))?;

    let recovery = run_time(run)?.saturating_mul(RECOVERY_FACTOR).clamp(MIN_RECOVERY, STABLE_RUN);
    let mut failure = crashed(container, run);
    failure.timing.until = Some(add(started, recovery));
    Some(failure)
}

fn run_time(run: &Detail) -> Option<Duration> {
    timestamp(&run.finished_at)?.duration_since(timestamp(&run.started_at)?).try_into().ok()
}

/// One restart after a longer run, as after a reboot, is no loop.
fn is_crash_loop(container: &Container, last_run: &Detail) -> bool {
    let limit = if container.restart_count > 1 { STABLE_RUN } else { MIN_RECOVERY };

    !INTERRUPTED_REASONS.contains(&last_run.reason.as_str()) && run_time(last_run).is_some_and(|time| time < limit)
}

fn exited(container: &Container, run: &Detail, state: &str) -> PodFailure {
    let mut cause = format!("container {} exited with code {}", container.name, run.exit_code);
    if !run.reason.is_empty() {
        cause.push_str(&format!(" ({})", run.reason));
    }
    if !run.message.is_empty() {
        cause.push_str(&format!(": {}", run.message));
    }

    let failure = PodFailure::new(state, cause).after(Duration::ZERO, timestamp(&run.finished_at));
    PodFailure { log_arguments: Some(format!("-c {}", shell_word(&container.name))), ..failure }
}

fn crashed(container: &Container, last_run: &Detail) -> PodFailure {
    let failure = exited(container, last_run, CRASH_LOOP);

    PodFailure { log_arguments: failure.log_arguments.as_ref().map(|flag| format!("{flag} --previous")), ..failure }
}

fn unreadiness(pod: &Pod) -> Option<PodFailure> {
    let created = timestamp(&pod.metadata.creation_timestamp);
    // The status of a built-in controller tells if none of its pods is ready. That of another kind is not read.
    let grace = if pod.controller().is_some_and(Owner::is_built_in) { LONG_GRACE } else { SHORT_GRACE };

    if pod.spec.node_name.is_empty() {
        return Some(match pod.failed_condition("PodScheduled") {
            Some(gated) if gated.reason == "SchedulingGated" => {
                PodFailure::new("SchedulingGated", &gated.message).notice().after(LONG_GRACE, created)
            }
            Some(refusal) => PodFailure::new("Pending", &refusal.message).after(SHORT_GRACE, created),
            None => {
                let cause = format!("it waits for the scheduler {}", pod.spec.scheduler_name);
                PodFailure::new("Pending", cause).after(grace, created)
            }
        });
    }

    let ready = pod.condition("Ready");
    if ready.is_some_and(|ready| ready.status == "True") {
        return None;
    }

    // A Job's pod is not ready once one of its containers has finished.
    let containers = &pod.status.container_statuses;
    if pod.spec.restart_policy != "Always" && containers.iter().any(|container| container.state.terminated.is_some()) {
        return None;
    }

    let since = ready.and_then(|ready| timestamp(&ready.last_transition_time)).or(created);

    // A lost node no longer updates the containers.
    if !containers.is_empty()
        && containers.iter().all(|container| container.ready)
        && pod.spec.readiness_gates.is_empty()
    {
        let mut cause = format!("its node {} is not ready", pod.spec.node_name);
        if let Some(failover) = pod.condition(REPLACED_CONDITION).filter(|failover| !failover.message.is_empty()) {
            cause.push_str(&format!("; {}", failover.message));
        }
        return Some(PodFailure::new("not ready", cause).after(SHORT_GRACE, since));
    }

    let messages =
        ["Initialized", "ContainersReady", "Ready"].into_iter().filter_map(|kind| pod.failed_condition(kind));
    let cause = messages.map(|condition| condition.message.as_str()).find(|message| !message.is_empty());
    let state = if pod.status.phase == "Running" { "not ready" } else { "Pending" };

    Some(PodFailure::new(state, cause.unwrap_or_default()).after(grace, since))
}

/// What the pod belongs to, by the name that people gave it.
fn workload(object: &Object, pod: &Pod) -> Option<ObjectRef> {
    let owner = pod.controller()?;
    let namespace = object.key.namespace();

    let hash = object.meta.label("pod-template-hash").filter(|_| owner.kind == "ReplicaSet");
    if let Some(name) = hash.and_then(|hash| owner.name.strip_suffix(hash)?.strip_suffix('-')) {
        return Some(ObjectRef::api("apps", "deployments", "Deployment", namespace, name));
    }

    // An owner reference does not name a resource. That of a custom kind is left out.
    let resource = if owner.is_built_in() { guess_plural(&owner.kind) } else { String::new() };

    Some(ObjectRef::api(owner.group(), &resource, &owner.kind, namespace, &owner.name))
}
