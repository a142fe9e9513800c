//! The plan.

use super::container::{Containers, Kind};
use super::next::{Next, next};
use super::restart::{Reset, restarts_all};
use super::status::is_final;
use super::{
    ImageState, Input, Memory, Message, Plan, PodAction, PodEvent, Rejection, Run, StopCause, VolumeState,
    pull_error_shown, resize, runs,
};
use crate::spec::forbidden_sysctl;
use crate::time::{after, given, until};
use k8s_openapi::api::core::v1::Container;
use std::time::Duration;

const GRACE: i64 = 30;
/// A network that is not ready for so long is worth an Event.
const NETWORK_PATIENCE: Duration = Duration::from_secs(1);

/// A pod that goes waits so long for a volume that is being prepared.
const VOLUME_PATIENCE: Duration = Duration::from_secs(30);

/// A pod that ran is shown as terminating for at least so long: clients that delete it and look again expect to find it.
const TERMINATING: Duration = Duration::from_millis(250);

/// `status.reason` of a pod that would change its node's kernel.
pub const SYSCTL_FORBIDDEN: &str = "SysctlForbidden";

/// What a removed run is remembered by: it is tried once.
pub const FORGOTTEN: &str = "Forgotten";

/// What to do now for this pod, and when to look again.
pub fn plan(input: &Input<'_>) -> Plan {
    let mut plan = Plan::default();
    if input.memory.gone {
        return plan;
    }
    if !input.observed.is_some_and(|pod| pod.released) {
        super::fence::seek(input, &mut plan);
    }
    if input.held() && frozen(input, &mut plan) {
        return plan;
    }
    if input.ending() {
        end(input, &mut plan);
    } else if input.memory.ended.is_some() || terminal(input) {
        if stop_all(input, &mut plan, "Stopping container") {
            release(input, &mut plan);
        }
    } else if let Some(message) = overdue(input, &mut plan) {
        announce(&mut plan, None, Message::deadline(), 0);
        plan.act(PodAction::End { reason: "DeadlineExceeded".to_owned(), message });
    } else if let Some(Rejection { reason, message: why }) = rejection(input).filter(|_| input.observed.is_none()) {
        announce(&mut plan, None, Message::rejected(reason.clone(), why.clone()), 0);
        plan.act(PodAction::End { reason, message: format!("Pod was rejected: {why}") });
    } else {
        run(input, &mut plan);
    }
    plan
}

/// Why the node does not take this pod, if it does not.
fn rejection(input: &Input<'_>) -> Option<Rejection> {
    let forbidden = || {
        let message = forbidden_sysctl(input.pod)?;
        Some(Rejection { reason: SYSCTL_FORBIDDEN.to_owned(), message })
    };
    input.memory.rejected.clone().or_else(forbidden)
}

/// A fenced pod that may not run and has something that would: nothing is started, asked or stopped in it. Only one that is
/// no longer this node's goes, and does not run again before. True if that is all there is to do.
fn frozen(input: &Input<'_>, plan: &mut Plan) -> bool {
    let mut names = input.observed.iter().flat_map(|pod| &pod.containers).map(|container| &container.name);
    let runs = names.any(|name| runs(input.observed, input.memory, name).iter().any(Run::running));
    if !runs {
        return false;
    }
    if input.orphan {
        match &input.memory.removal {
            Some(retry) if retry.at > input.now => plan.wake(retry.at),
            _ => plan.act(PodAction::RemoveRoot),
        }
    }
    true
}

/// Whether what the pod has may be taken away: while its volumes are being prepared something would be left, so that is waited
/// for, but not for ever.
fn removable(input: &Input<'_>, plan: &mut Plan) -> bool {
    let VolumeState::Working { since, .. } = &input.memory.volumes else { return true };
    let over = after(*since, VOLUME_PATIENCE);
    if over > input.now {
        plan.wake(over);
    }
    over <= input.now
}

/// Nothing of it runs, and the masters know that nothing ever will: what it has is others' now.
fn release(input: &Input<'_>, plan: &mut Plan) {
    let kept = input.observed.is_some_and(|pod| !pod.released);
    if kept && terminal(input) && removable(input, plan) && due(input.memory.release.as_ref(), input, plan) {
        plan.act(PodAction::Release);
    }
}

/// The masters hold a final phase of it.
pub(super) fn terminal(input: &Input<'_>) -> bool {
    input.pod.status.as_ref().is_some_and(is_final)
}

fn overdue(input: &Input<'_>, plan: &mut Plan) -> Option<String> {
    let limit = input.pod.spec.as_ref().and_then(|spec| spec.active_deadline_seconds)?;
    let known = input.pod.status.as_ref().and_then(|status| status.start_time.as_ref()).map(|time| time.0);
    let start = known.unwrap_or(input.memory.first_seen);
    let at = after(start, given(limit));
    if at > input.now {
        plan.wake(at);
        return None;
    }
    Some("Pod was active on the node longer than the specified deadline".to_owned())
}

/// Its deletion was asked for.
fn end(input: &Input<'_>, plan: &mut Plan) {
    if input.observed.is_none() && input.memory.removal.is_none() && input.memory.announced.contains(&removed()) {
        match input.memory.ending_since.map(|since| after(since, TERMINATING)) {
            Some(shown) if shown > input.now && !input.orphan => plan.wake(shown),
            _ => plan.act(PodAction::Gone),
        }
        return;
    }
    if !stop_all(input, plan, "Stopping container") || !removable(input, plan) {
        return;
    }
    match &input.memory.removal {
        Some(retry) if retry.at > input.now => plan.wake(retry.at),
        _ => plan.act(PodAction::RemoveRoot),
    }
}

/// The mark that a pod's root was removed in this life of the agent.
pub(crate) fn removed() -> (String, String, u32) {
    (String::new(), "Removed".to_owned(), 0)
}

/// `status.reason` of a pod that the node had to end.
pub const EVICTED: &str = "Evicted";
/// As the kubelet ends those at once.
const EVICTION_GRACE: Duration = Duration::from_secs(1);
/// A sidecar has this however long the others took, if its pod has any grace at all.
const LEAST_GRACE: Duration = Duration::from_secs(2);
/// A stop begins a moment after it was planned: so much less of grace is no news.
const SLACK: Duration = Duration::from_secs(1);

fn grace(input: &Input<'_>) -> Duration {
    let evicted = input.memory.ended.as_ref().is_some_and(|(reason, _)| reason == EVICTED);
    let most = input.memory.ending.as_ref().map(|ending| ending.grace).or(evicted.then_some(EVICTION_GRACE));
    let grace = asked_grace(input);
    most.map_or(grace, |most| grace.min(most))
}

fn asked_grace(input: &Input<'_>) -> Duration {
    let metadata = &input.pod.metadata;
    let asked = metadata.deletion_timestamp.as_ref().and(metadata.deletion_grace_period_seconds);
    let own = input.pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds);
    given(asked.or(own).unwrap_or(GRACE))
}

/// Stops what runs, sidecars after the others and in reverse order. True when nothing runs.
fn stop_all(input: &Input<'_>, plan: &mut Plan, why: &str) -> bool {
    let mut rows: Vec<(Kind, String, Run)> = Vec::new();
    for (kind, container) in Containers::of(input.pod) {
        if let Some(run) = runs(input.observed, input.memory, &container.name).into_iter().find(Run::running) {
            rows.push((kind, container.name.clone(), run));
        }
    }
    for status in input.observed.iter().flat_map(|pod| &pod.containers) {
        if Containers::find(input.pod, &status.name).is_none() {
            let run = runs(input.observed, input.memory, &status.name).into_iter().find(Run::running);
            rows.extend(run.map(|run| (Kind::Main, status.name.clone(), run)));
        }
    }
    if rows.is_empty() {
        return true;
    }
    let only_sidecars = rows.iter().all(|(kind, ..)| *kind == Kind::Sidecar);
    let last = rows.len() - 1;
    for (at, (kind, name, run)) in rows.iter().enumerate() {
        let grace = match kind {
            Kind::Sidecar if only_sidecars && at == last => what_is_left(input),
            Kind::Sidecar => continue,
            _ => grace(input),
        };
        stop(input, plan, name, run, grace, format!("{why} {name}"), StopCause::PodEnds);
    }
    false
}

/// All share one grace; who comes last has a little of it still.
fn what_is_left(input: &Input<'_>) -> Duration {
    let grace = grace(input);
    let spent = input.memory.ending_since.map_or(Duration::ZERO, |since| until(input.now, since));
    grace.saturating_sub(spent).max(LEAST_GRACE.min(grace))
}

/// Stops a run, unless that is under way with no longer a grace.
fn stop(input: &Input<'_>, plan: &mut Plan, name: &str, run: &Run, grace: Duration, why: String, cause: StopCause) {
    let kill_at = after(input.now, grace);
    let under_way = input.memory.container(name).and_then(|container| container.stop.as_ref());
    let under_way = under_way.is_some_and(|stop| stop.attempt == run.attempt && stop.kill_at <= after(kill_at, SLACK));
    if !under_way {
        plan.act(PodAction::Stop { container: name.to_owned(), attempt: run.attempt, grace, why, cause });
    }
}

fn due(retry: Option<&super::Retry>, input: &Input<'_>, plan: &mut Plan) -> bool {
    match retry {
        Some(retry) if retry.at > input.now => {
            plan.wake(retry.at);
            false
        }
        _ => true,
    }
}

/// Everything that a pod which should run needs.
fn run(input: &Input<'_>, plan: &mut Plan) {
    let memory = input.memory;
    let retry = match &memory.volumes {
        VolumeState::Failed(retry) => Some(retry),
        _ => None,
    };
    if memory.volumes != VolumeState::Ready {
        if !matches!(memory.volumes, VolumeState::Working { .. }) && due(retry, input, plan) {
            plan.act(PodAction::SetUpVolumes);
        }
        // What runs goes on: an adopted pod's volumes are there.
        if input.observed.is_none() {
            return;
        }
    }
    if input.observed.is_none_or(|pod| !pod.ready) {
        if !input.host_network() && !input.network_ready {
            // The first moments of an agent are no news.
            let told_at = after(memory.first_seen, NETWORK_PATIENCE);
            if told_at > input.now {
                plan.wake(told_at);
            } else if !memory.was_announced("", "NetworkNotReady", 0) {
                announce(plan, None, Message::no_network(), 0);
            }
        } else if due(memory.root.as_ref(), input, plan) {
            plan.act(PodAction::CreateRoot);
        }
        return;
    }
    resize::plan(input, plan);
    let unattached = !memory.attached && !input.host_network() && input.network_ready;
    if unattached && due(memory.network.as_ref(), input, plan) {
        plan.act(PodAction::AttachNetwork);
    }
    let addressed =
        input.host_network() || (memory.attached && input.observed.is_some_and(|pod| !pod.addresses.is_empty()));
    containers(input, plan, addressed);
}

/// Kills what still runs of the time before a reset. True when nothing does.
fn clear(input: &Input<'_>, plan: &mut Plan, reset: Reset) -> bool {
    let mut clear = true;
    for (_, container) in Containers::of(input.pod).filter(|(kind, _)| *kind != Kind::Ephemeral) {
        let name = &container.name;
        for run in runs(input.observed, input.memory, name).iter().filter(|run| run.running() && reset.undoes(run)) {
            let why = format!("Container {name} is killed, for all containers of the pod start again");
            stop(input, plan, name, run, Duration::ZERO, why, StopCause::Replaced);
            clear = false;
        }
    }
    clear
}

fn containers(input: &Input<'_>, plan: &mut Plan, addressed: bool) {
    let reset = Reset::of(input);
    if reset.is_some_and(|reset| !clear(input, plan, reset)) {
        return;
    }
    let counts = |run: &Run| input.of_this_root(run) && reset.is_none_or(|reset| !reset.undoes(run));
    let mut initialized = true;
    let (mut mains, mut over, mut broken) = (0, 0, false);
    let mut busy = Containers::of(input.pod).any(|(_, container)| {
        let all = runs(input.observed, input.memory, &container.name);
        all.first().is_some_and(|run| hooked(input.memory, &container.name, run))
    });
    let later_ran = |name: &str| {
        let after = Containers::of(input.pod).skip_while(|(_, other)| other.name != name).skip(1);
        after
            .filter(|(kind, _)| *kind != Kind::Ephemeral)
            .any(|(_, other)| runs(input.observed, input.memory, &other.name).iter().any(counts))
    };
    for (kind, container) in Containers::of(input.pod) {
        let name = &container.name;
        let all = runs(input.observed, input.memory, name);
        // A reset is known by the run that asked for it.
        let kept = all.iter().find(|run| restarts_all(container, run).is_some());
        for old in all.iter().skip(2).filter(|run| run.id.is_some() && Some(*run) != kept) {
            if input.memory.was_announced(name, FORGOTTEN, old.attempt) {
                continue;
            }
            plan.act(PodAction::Forget { container: name.clone(), attempt: old.attempt });
        }
        let next = next(input, kind, container, all.first());
        if kind == Kind::Main {
            mains += 1;
            over += usize::from(matches!(next, Next::Done | Next::Failed));
        }
        broken |= kind == Kind::Init && next == Next::Failed;
        if !initialized && kind != Kind::Ephemeral {
            continue;
        }
        // An init container whose record was lost, though later ones ran, is not run again.
        let lost = kind == Kind::Init && all.is_empty() && later_ran(name);
        if !lost {
            step(input, plan, (kind, container), all.first(), &next, addressed && !busy);
            let begins =
                matches!(plan.actions.last(), Some(PodAction::Start { container: begun, .. }) if begun == name);
            busy |= (begins && has_hook(container)) || is_next(input, kind, name, &next);
        }
        initialized = match (kind, &next) {
            _ if lost => true,
            (Kind::Ephemeral, _) => initialized,
            (Kind::Main, _) | (Kind::Init, Next::Done) => true,
            (Kind::Init, _) => false,
            (Kind::Sidecar, Next::Running) => started(input, container, all.first()) || later_ran(name),
            (Kind::Sidecar, _) => later_ran(name),
        };
    }
    if broken || (mains > 0 && mains == over) {
        // All work is done: sidecars have nothing left to serve.
        plan.actions.retain(|action| !matches!(action, PodAction::Start { .. } | PodAction::EnsureImage { .. }));
        stop_all(input, plan, "Stopping container");
    }
}

/// The run's `postStart` hook has not ended well yet. The kubelet starts no other container of the pod meanwhile, and calls
/// the run itself not started.
pub(crate) fn hooked(memory: &Memory, name: &str, run: &Run) -> bool {
    run.running() && memory.container(name).is_some_and(|memory| memory.hook == Some(run.attempt))
}

/// It is about to begin, once its image is here: those behind it wait. One whose image cannot be had holds up nobody.
fn is_next(input: &Input<'_>, kind: Kind, name: &str, next: &Next) -> bool {
    let looked_for = matches!(input.memory.images.get(name), None | Some(ImageState::Working));
    kind != Kind::Ephemeral && matches!(next, Next::Start(_)) && looked_for && !input.memory.pulls.contains_key(name)
}

fn has_hook(container: &Container) -> bool {
    container.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.post_start.is_some())
}

/// Whether the startup probe lets the container count as started.
pub(super) fn started(input: &Input<'_>, container: &Container, run: Option<&Run>) -> bool {
    let Some(run) = run.filter(|run| run.running() && !hooked(input.memory, &container.name, run)) else {
        return false;
    };
    container.startup_probe.is_none()
        || input.memory.container(&container.name).is_some_and(|memory| memory.started == Some(run.attempt))
}

/// The run is of another image than the one that is asked for now.
fn outdated(kind: Kind, container: &Container, run: &Run) -> bool {
    let asked = container.image.as_deref().unwrap_or_default();
    kind != Kind::Init && !run.image.is_empty() && run.image != asked
}

fn step(
    input: &Input<'_>,
    plan: &mut Plan,
    (kind, container): (Kind, &Container),
    run: Option<&Run>,
    next: &Next,
    addressed: bool,
) {
    let name = &container.name;
    let memory = input.memory.container(name);
    match next {
        Next::Done | Next::Failed => {}
        Next::Running => {
            let condemned = memory.and_then(|memory| memory.condemned.as_ref());
            if let Some(run) = run.filter(|run| outdated(kind, container, run)) {
                let why = format!("Container {name} definition changed, will be restarted");
                stop(input, plan, name, run, grace(input), why, StopCause::Replaced);
            } else if let Some(run) = run.filter(|_| resize::restarts(input, kind, container)) {
                let why = format!("Container {name} resize requires restart");
                stop(input, plan, name, run, grace(input), why, StopCause::Replaced);
            } else if let (Some(run), Some((attempt, why, own))) = (run, condemned)
                && *attempt == run.attempt
            {
                let grace = own.unwrap_or_else(|| grace(input));
                stop(input, plan, name, run, grace, why.clone(), StopCause::Condemned);
            }
        }
        Next::BackOff { at, .. } => {
            plan.wake(*at);
            let attempt = run.map_or(0, |run| run.attempt);
            if !input.memory.was_announced(name, "BackOff", attempt) {
                let message = Message::back_off(name, &full_name(input.pod));
                announce(plan, Some(name), message, attempt);
            }
        }
        Next::Start(attempt) => start(input, plan, container, *attempt, addressed),
    }
}

fn start(input: &Input<'_>, plan: &mut Plan, container: &Container, attempt: u32, addressed: bool) {
    let name = &container.name;
    match input.memory.images.get(name) {
        Some(ImageState::Working) => {}
        Some(ImageState::Failed(retry)) if retry.at > input.now => {
            plan.wake(retry.at);
            let shown = after(retry.failed_at, pull_error_shown(retry.failures));
            if shown > input.now {
                plan.wake(shown);
            } else if retry.reason == "ErrImagePull" && !input.memory.was_announced(name, "PullBackOff", retry.failures)
            {
                let message = Message::pull_back_off(container.image.as_deref().unwrap_or_default());
                let event = PodEvent { container: Some(name.clone()), message };
                let once = (name.clone(), "PullBackOff".to_owned(), retry.failures);
                plan.act(PodAction::Announce { event, once });
            }
        }
        Some(ImageState::Present(_)) if input.held() => {}
        Some(ImageState::Present(_)) => {
            let unmade = input.memory.container(name).and_then(|memory| memory.unmade.as_ref());
            if addressed && input.memory.volumes == VolumeState::Ready && due(unmade, input, plan) {
                plan.act(PodAction::Start { container: name.clone(), attempt });
            }
        }
        None | Some(ImageState::Failed(_)) => plan.act(PodAction::EnsureImage { container: name.clone() }),
    }
}

pub(super) fn announce(plan: &mut Plan, container: Option<&str>, message: Message, number: u32) {
    let once = (container.unwrap_or_default().to_owned(), message.reason.to_string(), number);
    let event = PodEvent { container: container.map(str::to_owned), message };
    plan.act(PodAction::Announce { event, once });
}

/// `name_namespace(uid)`, as messages name pods.
pub(crate) fn full_name(pod: &k8s_openapi::api::core::v1::Pod) -> String {
    let metadata = &pod.metadata;
    let part = |part: &Option<String>| part.clone().unwrap_or_default();
    format!("{}_{}({})", part(&metadata.name), part(&metadata.namespace), part(&metadata.uid))
}
