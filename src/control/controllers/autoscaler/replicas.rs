//! Computes the desired replicas for one metric.
//!
//! Pods that are unready or lack metrics are assumed to have the value that changes the replica count least.
//!
//! Mirrors Kubernetes' `pkg/controller/podautoscaler/replica_calculator.go`.

use super::PodObject;
use super::error::ReplicaError;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_reconciler::pods;
use std::collections::BTreeMap;
use std::time::Duration;

/// For this long after a pod starts, its CPU usage counts only if it was ready for the whole sample window.
const CPU_INITIALIZATION_PERIOD: Duration = Duration::from_secs(300);
/// An unready pod whose readiness last changed within this long of its start has never been ready.
const INITIAL_READINESS_DELAY: Duration = Duration::from_secs(30);

/// The deviation from the target that causes no scaling.
#[derive(Debug, Clone, Copy)]
pub(super) struct Tolerance {
    pub up: f64,
    pub down: f64,
}

impl Tolerance {
    pub fn contains(self, ratio: f64) -> bool {
        (1.0 - self.down..=1.0 + self.up).contains(&ratio)
    }
}

/// One pod's value of a metric, in milli-units.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub usage: i64,
    pub time: Timestamp,
    pub window: Duration,
}

/// The target of a metric, in milli-units.
pub(super) enum UsageTarget {
    /// Average value per pod.
    Average(i64),
    /// Percentage of the pods' requests, which are given by pod name.
    Utilization(i32, BTreeMap<String, i64>),
}

/// The inputs of [`result`].
pub(super) struct ReplicaRequest<'a> {
    pub pods: &'a [PodObject],
    pub value: &'a dyn Fn(&PodObject) -> Option<Sample>,
    pub is_cpu: bool,
    pub current: i32,
    pub tolerance: Tolerance,
    pub now: Timestamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReplicaResult {
    pub replicas: i32,
    /// Average usage per pod.
    pub average: i64,
    /// Usage as a percentage of the requests.
    pub utilization: Option<i32>,
}

type PodValues<'a> = BTreeMap<&'a str, i64>;

/// The usage of some pods, relative to the target.
struct Usage {
    /// The ratio of usage to target.
    ratio: f64,
    average: i64,
    utilization: Option<i32>,
}

fn usage(measured: &PodValues<'_>, usage_target: &UsageTarget) -> Result<Usage, ReplicaError> {
    let total: i128 = measured.values().map(|usage| i128::from(*usage)).sum();
    let count = i128::try_from(measured.len()).unwrap_or(1).max(1);
    let average = i64::try_from(total / count).unwrap_or(i64::MAX);

    match usage_target {
        UsageTarget::Average(target) => {
            let ratio = average as f64 / (*target).max(1) as f64;
            Ok(Usage { ratio, average, utilization: None })
        }
        UsageTarget::Utilization(target, requests) => {
            let requested: i128 =
                measured.keys().filter_map(|pod| requests.get(*pod)).map(|requested| i128::from(*requested)).sum();
            if requested <= 0 {
                return Err(ReplicaError::NothingRequested);
            }

            let utilization = i32::try_from(total.saturating_mul(100) / requested).unwrap_or(i32::MAX);
            let ratio = f64::from(utilization) / f64::from((*target).max(1));
            Ok(Usage { ratio, average, utilization: Some(utilization) })
        }
    }
}

/// `ratio * pods`, rounded up; the cast saturates.
pub(super) fn count(ratio: f64, pods: usize) -> i32 {
    (ratio * pods as f64).ceil() as i32
}

/// Computes the desired replicas.
pub(super) fn result(request: &ReplicaRequest<'_>, usage_target: &UsageTarget) -> Result<ReplicaResult, ReplicaError> {
    if request.pods.is_empty() {
        return Err(ReplicaError::NoPods);
    }

    let mut measured = PodValues::new();
    let mut unready = Vec::new();
    let mut missing = Vec::new();
    for entry in request.pods {
        let (object, pod) = entry;
        if object.meta.deleting || pods::phase(pod) == "Failed" {
            continue;
        }

        let name = object.key.name();
        match (request.value)(entry) {
            _ if pods::phase(pod) == "Pending" => unready.push(name),
            None => missing.push(name),
            Some(value) if request.is_cpu && is_initializing(pod, &value, request.now) => unready.push(name),
            Some(value) => {
                measured.insert(name, value.usage);
            }
        }
    }

    if measured.is_empty() {
        return Err(ReplicaError::NoMeasuredPods);
    }

    let Usage { ratio: before, average, utilization } = usage(&measured, usage_target)?;
    let result = |replicas: i32| ReplicaResult { replicas, average, utilization };
    let scaling_up = before > 1.0;
    if missing.is_empty() && (unready.is_empty() || !scaling_up) {
        let unchanged = request.tolerance.contains(before);
        return Ok(result(if unchanged { request.current } else { count(before, measured.len()) }));
    }

    for pod in missing {
        let fallback = match usage_target {
            UsageTarget::Average(target) => *target,
            UsageTarget::Utilization(target, requests) => {
                let requested = requests.get(pod).copied().unwrap_or(0);
                requested.saturating_mul(i64::from((*target).max(100))) / 100
            }
        };
        if before < 1.0 {
            measured.insert(pod, fallback);
        } else if scaling_up {
            measured.insert(pod, 0);
        }
    }

    if scaling_up {
        measured.extend(unready.into_iter().map(|pod| (pod, 0)));
    }

    let after = usage(&measured, usage_target)?.ratio;
    let reversed = before < 1.0 && after > 1.0 || before > 1.0 && after < 1.0;
    let replicas = count(after, measured.len());
    let wrong_way = after < 1.0 && replicas > request.current || after > 1.0 && replicas < request.current;
    let unchanged = request.tolerance.contains(after) || reversed || wrong_way;
    Ok(result(if unchanged { request.current } else { replicas }))
}

/// Whether the pod's CPU usage reflects its startup rather than its load.
fn is_initializing(pod: &Pod, value: &Sample, now: Timestamp) -> bool {
    let started = pod.status.as_ref().and_then(|status| status.start_time.as_ref()).map(|time| time.0);
    let (Some(ready), Some(started)) = (pods::condition(pod, "Ready"), started) else {
        return true;
    };

    let changed = ready.last_transition_time.as_ref().map_or(started, |time| time.0);
    let after = |then: Timestamp, by: Duration| then.checked_add(by).unwrap_or(Timestamp::MAX);
    let unready = ready.status == "False";

    if after(started, CPU_INITIALIZATION_PERIOD) > now {
        unready || value.time < after(changed, value.window)
    } else {
        unready && after(started, INITIAL_READINESS_DELAY) > changed
    }
}

/// Each pod's request for a resource, by pod name: of the whole pod, or of one container.
pub(super) fn requests(
    pods: &[PodObject],
    resource: &str,
    container: Option<&str>,
) -> Result<BTreeMap<String, i64>, ReplicaError> {
    let milli = |text: &str| text.parse::<Quantity>().map_or(0, Quantity::milli_value);
    let mut all = BTreeMap::new();

    for (object, pod) in pods {
        let Some(spec) = &pod.spec else { continue };
        let name = object.key.name();
        let pod_level = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
        if let Some(pod_level) = pod_level.filter(|pod_level| container.is_none() && !pod_level.is_empty()) {
            let requested = pod_level.get(resource);
            let requested = requested.ok_or_else(|| ReplicaError::MissingPodRequest {
                resource: resource.to_owned(),
                pod: name.to_owned(),
            })?;
            all.insert(name.to_owned(), milli(&requested.0));
            continue;
        }

        let sidecars = spec.init_containers.iter().flatten();
        let sidecars = sidecars.filter(|container| container.restart_policy.as_deref() == Some("Always"));
        let mut containers = spec.containers.iter().chain(sidecars);
        let mut requested = 0_i64;
        let selected: Vec<_> = match container {
            None => containers.collect(),
            Some(only) => {
                let named = containers.find(|container| container.name == only);
                vec![named.ok_or_else(|| ReplicaError::UnknownContainer {
                    container: only.to_owned(),
                    pod: name.to_owned(),
                })?]
            }
        };

        for container in selected {
            let requests = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
            let request = requests.and_then(|requests| requests.get(resource)).ok_or_else(|| {
                ReplicaError::MissingContainerRequest {
                    resource: resource.to_owned(),
                    container: container.name.clone(),
                    pod: name.to_owned(),
                }
            })?;
            requested = requested.saturating_add(milli(&request.0));
        }

        all.insert(name.to_owned(), requested);
    }

    Ok(all)
}
