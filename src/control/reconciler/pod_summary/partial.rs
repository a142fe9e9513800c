//! Parses only the fields of a pod that its summary needs, borrowing strings from the JSON.

use super::{DnsName, FailoverState, JOB_TRACKING_FINALIZER, NamedPort, Phase, PodNetwork, PodSummary};
use crate::pods::DISRUPTION_TARGET;
use jiff::Timestamp;
use raftsman_api::fencing::{REPLACED_CONDITION, RETURNED_REASON};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::borrow::Cow;

/// A string that is borrowed unless it has escapes. Serde does not borrow a `Cow` inside an `Option` or a `Vec`.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// Empty if absent.
fn text<'a>(field: &'a Option<Text<'_>>) -> &'a str {
    field.as_ref().map_or("", |text| &*text.0)
}

fn time(field: &Option<Text<'_>>) -> Option<Timestamp> {
    field.as_ref()?.0.parse().ok()
}

#[derive(Deserialize)]
struct Pod<'a> {
    #[serde(borrow)]
    metadata: Option<Metadata<'a>>,
    #[serde(borrow)]
    spec: Option<Spec<'a>>,
    #[serde(borrow)]
    status: Option<Status<'a>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata<'a> {
    #[serde(borrow)]
    annotations: Option<Annotations<'a>>,
    #[serde(borrow)]
    creation_timestamp: Option<Text<'a>>,
    deletion_timestamp: Option<IgnoredAny>,
    #[serde(borrow)]
    finalizers: Option<Vec<Text<'a>>>,
}

#[derive(Default, Deserialize)]
struct Annotations<'a> {
    #[serde(borrow, rename = "controller.kubernetes.io/pod-deletion-cost")]
    deletion_cost: Option<Text<'a>>,
    #[serde(borrow, rename = "batch.kubernetes.io/job-completion-index")]
    completion_index: Option<Text<'a>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec<'a> {
    #[serde(borrow)]
    affinity: Option<Affinity<'a>>,
    #[serde(borrow)]
    containers: Option<Vec<Container<'a>>>,
    #[serde(borrow)]
    init_containers: Option<Vec<Container<'a>>>,
    #[serde(borrow)]
    hostname: Option<Text<'a>>,
    #[serde(borrow)]
    subdomain: Option<Text<'a>>,
    #[serde(borrow)]
    node_name: Option<Text<'a>>,
}

#[derive(Deserialize)]
struct Affinity<'a> {
    #[serde(borrow, rename = "nodeAffinity")]
    node: Option<NodeAffinity<'a>>,
}

#[derive(Deserialize)]
struct NodeAffinity<'a> {
    #[serde(borrow, rename = "requiredDuringSchedulingIgnoredDuringExecution")]
    required: Option<NodeSelector<'a>>,
}

#[derive(Deserialize)]
struct NodeSelector<'a> {
    #[serde(borrow, rename = "nodeSelectorTerms")]
    terms: Option<Vec<Term<'a>>>,
}

#[derive(Deserialize)]
struct Term<'a> {
    #[serde(borrow, rename = "matchFields")]
    fields: Option<Vec<Requirement<'a>>>,
}

#[derive(Deserialize)]
struct Requirement<'a> {
    #[serde(borrow)]
    key: Option<Text<'a>>,
    #[serde(borrow)]
    operator: Option<Text<'a>>,
    #[serde(borrow)]
    values: Option<Vec<Text<'a>>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Container<'a> {
    #[serde(borrow)]
    ports: Option<Vec<Port<'a>>>,
    #[serde(borrow)]
    restart_policy: Option<Text<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Port<'a> {
    #[serde(borrow)]
    name: Option<Text<'a>>,
    #[serde(borrow)]
    protocol: Option<Text<'a>>,
    container_port: Option<i32>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status<'a> {
    #[serde(borrow)]
    phase: Option<Text<'a>>,
    #[serde(borrow)]
    conditions: Option<Vec<Condition<'a>>>,
    container_statuses: Option<Vec<ContainerStatus>>,
    init_container_statuses: Option<Vec<ContainerStatus>>,
    #[serde(borrow, rename = "podIP")]
    pod_ip: Option<Text<'a>>,
    #[serde(borrow, rename = "podIPs")]
    pod_ips: Option<Vec<PodIp<'a>>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Condition<'a> {
    #[serde(borrow, rename = "type")]
    kind: Option<Text<'a>>,
    #[serde(borrow)]
    status: Option<Text<'a>>,
    #[serde(borrow)]
    reason: Option<Text<'a>>,
    #[serde(borrow)]
    last_transition_time: Option<Text<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ContainerStatus {
    restart_count: Option<i32>,
}

#[derive(Deserialize)]
struct PodIp<'a> {
    #[serde(borrow)]
    ip: Option<Text<'a>>,
}

pub(super) fn summarize(json: &[u8]) -> Result<PodSummary, serde_json::Error> {
    let pod: Pod<'_> = serde_json::from_slice(json)?;
    let metadata = pod.metadata.unwrap_or_default();
    let spec = pod.spec.unwrap_or_default();
    let status = pod.status.unwrap_or_default();
    let annotations = metadata.annotations.unwrap_or_default();

    let ready = true_condition(&status, "Ready");
    let disrupted = true_condition(&status, DISRUPTION_TARGET)
        .filter(|condition| text(&condition.reason) != "TerminationByKubelet");
    let bound = !text(&spec.node_name).is_empty();
    let all_restarts = restarts(&status.container_statuses).chain(restarts(&status.init_container_statuses));

    let mut summary = PodSummary {
        phase: match text(&status.phase) {
            "Pending" => Phase::Pending,
            "Running" => Phase::Running,
            "Succeeded" => Phase::Succeeded,
            "Failed" => Phase::Failed,
            _ => Phase::Unknown,
        },
        ready: ready.is_some(),
        deleting: metadata.deletion_timestamp.is_some(),
        bound,
        job_tracked: metadata.finalizers.iter().flatten().any(|name| name.0 == JOB_TRACKING_FINALIZER),
        created: time(&metadata.creation_timestamp),
        ready_since: ready.and_then(|condition| time(&condition.last_transition_time)),
        disrupted_since: disrupted.and_then(|condition| time(&condition.last_transition_time)),
        failover: failover_state(&status),
        max_restarts: restarts(&status.container_statuses).max().unwrap_or(0),
        total_restarts: all_restarts.map(|count| u32::try_from(count).unwrap_or(0)).fold(0, u32::saturating_add),
        deletion_cost: text(&annotations.deletion_cost).parse().unwrap_or(0),
        completion_index: text(&annotations.completion_index).parse().ok(),
        required_node: if bound { None } else { required_node(&spec) },
        network: None,
    };

    if !summary.is_terminal() {
        summary.network = network(&spec, &status).map(Box::new);
    }

    Ok(summary)
}

fn true_condition<'a, 'json>(status: &'a Status<'json>, kind: &str) -> Option<&'a Condition<'json>> {
    let matching = status.conditions.iter().flatten().find(|condition| text(&condition.kind) == kind);
    matching.filter(|condition| text(&condition.status) == "True")
}

fn failover_state(status: &Status<'_>) -> Option<FailoverState> {
    let condition = status.conditions.iter().flatten().find(|condition| text(&condition.kind) == REPLACED_CONDITION)?;

    Some(match (text(&condition.status), text(&condition.reason)) {
        ("True", _) => FailoverState::Replaced,
        (_, RETURNED_REASON) => FailoverState::Returned,
        _ => FailoverState::Waiting,
    })
}

fn restarts(containers: &Option<Vec<ContainerStatus>>) -> impl Iterator<Item = i32> {
    containers.iter().flatten().map(|container| container.restart_count.unwrap_or(0))
}

fn required_node(spec: &Spec<'_>) -> Option<Box<str>> {
    let required = spec.affinity.as_ref()?.node.as_ref()?.required.as_ref()?;
    let mut fields = required.terms.iter().flatten().flat_map(|term| term.fields.iter().flatten());
    let names = fields.find(|field| text(&field.key) == "metadata.name" && text(&field.operator) == "In")?;
    names.values.as_ref()?.first().map(|name| Box::from(&*name.0))
}

fn network(spec: &Spec<'_>, status: &Status<'_>) -> Option<PodNetwork> {
    let mut ips: Vec<&str> = status.pod_ips.iter().flatten().map(|entry| text(&entry.ip)).collect();
    if ips.is_empty() {
        ips.push(text(&status.pod_ip));
    }
    ips.retain(|ip| !ip.is_empty());
    if ips.is_empty() {
        return None;
    }

    let sidecars =
        spec.init_containers.iter().flatten().filter(|container| text(&container.restart_policy) == "Always");
    let containers = spec.containers.iter().flatten().chain(sidecars);
    let named_ports = containers.flat_map(|container| container.ports.iter().flatten()).filter_map(|port| {
        Some(NamedPort {
            name: Box::from(&*port.name.as_ref()?.0),
            protocol: Box::from(port.protocol.as_ref().map_or("TCP", |protocol| &*protocol.0)),
            number: port.container_port.unwrap_or(0),
        })
    });

    let hostname = text(&spec.hostname);
    let subdomain = text(&spec.subdomain);
    let has_dns_name = !hostname.is_empty() && !subdomain.is_empty();

    Some(PodNetwork {
        ips: ips.join(" ").into_boxed_str(),
        dns_name: has_dns_name
            .then(|| Box::new(DnsName { hostname: hostname.to_owned(), subdomain: subdomain.to_owned() })),
        named_ports: named_ports.collect(),
    })
}
