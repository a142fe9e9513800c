//! Quota usage of a pod.
//!
//! Mirrors Kubernetes' `pkg/quota/v1/evaluator/core/pods.go`.

use super::parse_quantity;
use super::rules::selects;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::ScopedResourceSelectorRequirement as Scope;
use raftsman_api::fencing::REPLACED_CONDITION;
use raftsman_api::pod::{self, Resources};
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::value::{At, ensure, list_mut, set};
use raftsman_apimachinery::{meta, time};
use serde_json::Value;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// Resources for which both requests and limits are counted.
const COMPUTE_RESOURCES: &[&str] = &["cpu", "ephemeral-storage", "memory"];
/// A quota on one of these requires every container to specify it.
const REQUIRED: &[&str] = &["cpu", "limits.cpu", "limits.memory", "memory", "requests.cpu", "requests.memory"];

/// Whether `name` is an extended resource, such as a device.
fn is_extended(name: &str) -> bool {
    name.contains('/') && !name.contains("kubernetes.io/") || name.starts_with("deviceclass.resource.kubernetes.io/")
}

fn is_huge_pages(name: &str) -> bool {
    name.starts_with("hugepages-")
}

pub(super) fn covers(name: &str) -> bool {
    match (name.strip_prefix("requests."), name.strip_prefix("limits.")) {
        (Some(requested), _) => {
            COMPUTE_RESOURCES.contains(&requested) || is_huge_pages(requested) || is_extended(requested)
        }
        (_, Some(limited)) => COMPUTE_RESOURCES.contains(&limited),
        _ => name == "pods" || COMPUTE_RESOURCES.contains(&name) || is_huge_pages(name),
    }
}

/// A terminal pod uses nothing. Nor does a deleted pod past its grace period whose node has not confirmed the deletion,
/// or a replaced pod on a lost node, which would otherwise keep its replacement out.
pub(super) fn usage(pod: &Value, now: Timestamp) -> Resources {
    let mut used = Resources::new();
    let is_replaced = meta::condition(pod, REPLACED_CONDITION).is_some_and(|found| found.text("status") == "True");
    if pod::is_terminal(pod) || is_replaced || expires_at(pod).is_some_and(|at| now > at) {
        return used;
    }

    used.insert("pods".to_owned(), Quantity::from_units(1));
    let spec = spec(pod);
    for (name, amount) in pod::requests(&spec) {
        if COMPUTE_RESOURCES.contains(&name.as_str()) || is_huge_pages(&name) {
            used.insert(format!("requests.{name}"), amount);
            used.insert(name, amount);
        } else if is_extended(&name) {
            used.insert(format!("requests.{name}"), amount);
        }
    }

    let limits = pod::limits(&spec).into_iter().filter(|(name, _)| COMPUTE_RESOURCES.contains(&name.as_str()));
    used.extend(limits.map(|(name, amount)| (format!("limits.{name}"), amount)));
    used
}

/// When a terminating pod stops counting: its deletion timestamp plus another grace period.
pub(super) fn expires_at(pod: &Value) -> Option<Timestamp> {
    if pod::is_terminal(pod) {
        return None;
    }
    let grace = pod.int("metadata.deletionGracePeriodSeconds")?;
    time::parse(meta::deletion_timestamp(pod)?)?.checked_add(SignedDuration::from_secs(grace)).ok()
}

/// The spec with the actual resources where these exceed the desired ones. A pod being resized down is
/// charged its actual size until the node reports the change; after an infeasible resize it is charged only its actual
/// size.
fn spec(pod: &Value) -> Cow<'_, Value> {
    let mut spec = Cow::Borrowed(pod.at("spec"));
    let pending = meta::condition(pod, "PodResizePending");
    let infeasible = pending.is_some_and(|pending| pending.text("reason") == "Infeasible");

    for (list, statuses) in
        [("containers", "status.containerStatuses"), ("initContainers", "status.initContainerStatuses")]
    {
        for (index, container) in pod.at("spec").list(list).iter().enumerate() {
            let name = container.text("name");
            let Some(status) = pod.list(statuses).iter().find(|status| status.text("name") == name) else { continue };
            if let Some(charged) = charged_resources(container, status, infeasible, |_, _| true)
                && let Some(container) = list_mut(spec.to_mut(), list).get_mut(index)
            {
                set(container, "resources", charged);
            }
        }
    }

    // The pod's status also has totals for what the spec leaves to the containers.
    let is_pod_level = |field: &str, name: &str| pod.at("spec.resources")[field].get(name).is_some();
    if let Some(charged) = charged_resources(pod.at("spec"), pod.at("status"), infeasible, is_pod_level) {
        set(spec.to_mut(), "resources", charged);
    }

    spec
}

/// The `resources` to charge for a container or a pod spec, if its status makes them differ from the desired ones.
/// `counts` selects amounts by field and resource name.
fn charged_resources(
    owner: &Value,
    status: &Value,
    infeasible: bool,
    counts: impl Fn(&str, &str) -> bool,
) -> Option<Value> {
    let desired = || Value::Object(owner.map("resources").cloned().unwrap_or_default());

    let mut charged: Option<Value> = None;
    for (field, status_field) in
        [("requests", "resources.requests"), ("limits", "resources.limits"), ("requests", "allocatedResources")]
    {
        for (name, text) in status.map(status_field).into_iter().flatten().filter(|(name, _)| counts(field, name)) {
            let current = charged.as_ref().unwrap_or(owner.at("resources"))[field].get(name);
            let is_larger = parse_quantity(Some(text)) > parse_quantity(current);
            let use_actual = infeasible && status_field != "allocatedResources" && current != Some(text);
            if (is_larger || use_actual)
                && let Some(all) = ensure(charged.get_or_insert_with(desired), field)
            {
                all.insert(name.clone(), text.clone());
            }
        }
    }

    charged
}

pub(super) fn matches_scope(scope: &Scope, pod: &Value) -> bool {
    let spec = pod.at("spec");
    let is_terminating = || spec.int("activeDeadlineSeconds").is_some_and(|seconds| seconds >= 0);

    match scope.scope_name.as_str() {
        "Terminating" => is_terminating(),
        "NotTerminating" => !is_terminating(),
        "BestEffort" => pod::qos_class(spec) == "BestEffort",
        "NotBestEffort" => pod::qos_class(spec) != "BestEffort",
        "PriorityClass" => match spec.text("priorityClassName") {
            "" => selects(scope, &[]),
            class => selects(scope, &[class]),
        },
        "CrossNamespacePodAffinity" => has_cross_namespace_affinity(spec),
        _ => false,
    }
}

fn has_cross_namespace_affinity(spec: &Value) -> bool {
    affinity_terms(spec).any(|term| !term.list("namespaces").is_empty() || term.has("namespaceSelector"))
}

/// The required and preferred terms of a pod spec's affinity and anti-affinity to other pods.
pub fn affinity_terms(spec: &Value) -> impl Iterator<Item = &Value> {
    [spec.at("affinity.podAffinity"), spec.at("affinity.podAntiAffinity")].into_iter().flat_map(|rules| {
        let required = rules.list("requiredDuringSchedulingIgnoredDuringExecution").iter();
        let preferred = rules.list("preferredDuringSchedulingIgnoredDuringExecution").iter();
        required.chain(preferred.map(|term| term.at("podAffinityTerm")))
    })
}

/// The [`affinity_terms`] that may select pods outside `namespace`.
pub fn foreign_affinity_terms<'a>(spec: &'a Value, namespace: &'a str) -> impl Iterator<Item = &'a Value> {
    affinity_terms(spec).filter(move |term| {
        term.has("namespaceSelector") || term.list("namespaces").iter().any(|name| name.as_str() != Some(namespace))
    })
}

/// Lists the resources in `names` that containers fail to specify: `must specify cpu for: a,b; memory for: a`.
pub(super) fn missing_constraints<'a>(pod: &Value, names: impl Iterator<Item = &'a str>) -> Option<String> {
    let spec = pod.at("spec");
    let specifies =
        |owner: &Value, field: &str| owner["resources"][field].as_object().is_some_and(|all| !all.is_empty());
    if specifies(spec, "requests") || specifies(spec, "limits") {
        // Pod-level resources are set.
        return None;
    }

    let mut missing: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for name in names.filter(|name| REQUIRED.contains(name)) {
        let (field, resource) = name.split_once('.').unwrap_or(("requests", name));
        for container in spec.list("containers").iter().chain(spec.list("initContainers")) {
            if container["resources"][field].get(resource).is_none() {
                missing.entry(name).or_default().insert(container.text("name"));
            }
        }
    }

    let listed = missing.into_iter().map(|(name, containers)| {
        let containers: Vec<&str> = containers.into_iter().collect();
        format!("{name} for: {}", containers.join(","))
    });
    let listed: Vec<String> = listed.collect();
    (!listed.is_empty()).then(|| format!("must specify {}", listed.join("; ")))
}
