//! `status` of a pod, as the agent reports it.

use super::conditions::conditions;
use super::container::{Containers, Kind};
use super::container_status::{Seen, container_status};
use super::phase::phase;
use super::planner::terminal;
use super::{Input, runs};
use crate::spec::resources;
use crate::time::seconds;
use k8s_openapi::api::core::v1::{HostIP, PodIP, PodStatus};

/// What became of the pod.
pub fn status(input: &Input<'_>) -> PodStatus {
    // What the masters hold stands in for what this agent said before it was started again.
    let before = input.memory.status.as_ref().or(input.pod.status.as_ref());
    let stopped = !Containers::of(input.pod)
        .any(|(_, container)| runs(input.observed, input.memory, &container.name).iter().any(super::Run::running));
    let ended = input.memory.ended.is_some() || terminal(input);
    let ending = input.ending() || ended;
    let mut seen: Vec<Seen> = Vec::new();
    for (kind, container) in Containers::of(input.pod) {
        seen.push(container_status(input, kind, container, ending));
    }
    // A pod without a trace here that has ended elsewhere in time keeps what is known of it.
    let said = [input.memory.status.as_ref(), input.pod.status.as_ref()];
    if ended
        && input.observed.is_none()
        && let Some(last) = said.into_iter().flatten().find(|said| said.container_statuses.is_some() && is_final(said))
    {
        return last.clone();
    }
    let phase = phase(input, &seen, stopped);
    let conditions = conditions(input, &seen, phase, before);
    // A final phase lets controllers replace the pod and the scheduler reuse its resources, so it waits for the last container.
    let phase = match !stopped && !terminal(input) && raftsman_api::pod::is_terminal_phase(phase) {
        true => {
            before.filter(|before| !is_final(before)).and_then(|before| before.phase.as_deref()).unwrap_or("Running")
        }
        false => phase,
    };
    let host_ips: Vec<String> = input.host_ips.iter().map(ToString::to_string).collect();
    let mut pod_ips: Vec<PodIP> = match input.observed {
        Some(_) if input.host_network() => host_ips.iter().map(|ip| PodIP { ip: ip.clone() }).collect(),
        Some(pod) => pod.addresses.iter().map(|ip| PodIP { ip: ip.to_string() }).collect(),
        None => Vec::new(),
    };
    if pod_ips.is_empty() && ending {
        pod_ips = before.and_then(|before| before.pod_ips.clone()).unwrap_or_default();
    }
    let known_start = input.pod.status.as_ref().and_then(|status| status.start_time.clone());
    let started = before.and_then(|before| before.start_time.clone()).or(known_start);
    // One that waits for its first word has not begun: a leader may give it away.
    let started = started.or_else(|| (!input.held()).then(|| seconds(input.memory.first_seen)));
    let (reason, message) = match &input.memory.ended {
        Some((reason, message)) => (Some(reason.clone()), Some(message.clone())),
        None if ended => before.map_or((None, None), |before| (before.reason.clone(), before.message.clone())),
        None => (None, None),
    };
    // One that never ran has only its own reason, which people are shown in place of its containers'.
    let tried = |seen: &Seen| {
        seen.status.container_id.is_some() || seen.status.state.as_ref().is_some_and(|state| state.terminated.is_some())
    };
    let shown = !ended || seen.iter().any(tried);
    let (ephemeral, seen): (Vec<Seen>, Vec<Seen>) = seen.into_iter().partition(|seen| seen.kind == Kind::Ephemeral);
    let (init, main): (Vec<Seen>, Vec<Seen>) = seen.into_iter().partition(|seen| seen.kind != Kind::Main);
    let statuses = |seen: Vec<Seen>| seen.into_iter().map(|seen| seen.status).collect::<Vec<_>>();
    PodStatus {
        conditions: Some(conditions),
        container_statuses: shown.then(|| statuses(main)),
        ephemeral_container_statuses: Some(statuses(ephemeral)).filter(|all| shown && !all.is_empty()),
        host_ip: host_ips.first().cloned(),
        host_ips: Some(host_ips.into_iter().map(|ip| HostIP { ip }).collect()),
        init_container_statuses: Some(statuses(init)).filter(|all| shown && !all.is_empty()),
        message,
        observed_generation: input.pod.metadata.generation,
        phase: Some(phase.to_owned()),
        pod_ip: pod_ips.first().map(|first| first.ip.clone()),
        pod_ips: Some(pod_ips).filter(|ips| !ips.is_empty()),
        qos_class: Some(resources::qos_name(resources::qos(input.pod)).to_owned()),
        reason,
        start_time: started,
        ..PodStatus::default()
    }
}

/// Nothing of it runs any more, nor will.
pub(crate) fn is_final(status: &PodStatus) -> bool {
    status.phase.as_deref().is_some_and(raftsman_api::pod::is_terminal_phase)
}
