//! How many pods there should be by one metric (upstream's replica calculator).
//!
//! Pods that cannot be judged yet are taken for what keeps the size nearest to what it is.

use crate::ownership::PodObject;
use crate::pods;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::quantity::Quantity;
use std::collections::BTreeMap;
use std::time::Duration;

/// So long after its start a pod's processor time is believed only when it was ready all the while.
const STARTING: Duration = Duration::from_secs(300);
/// A pod that was never ready later than this after its start still starts.
const FIRST_READY: Duration = Duration::from_secs(30);

/// Why nothing follows from a target without pods.
pub(super) const NO_PODS: &str = "no pods returned by selector while calculating replica count";

/// How far the usage may be from the target before anything is done.
#[derive(Debug, Clone, Copy)]
pub(super) struct Tolerance {
    pub up: f64,
    pub down: f64,
}

impl Tolerance {
    pub fn holds(self, ratio: f64) -> bool {
        (1.0 - self.down..=1.0 + self.up).contains(&ratio)
    }
}

/// One pod's value of a metric, in thousandths.
#[derive(Debug, Clone, Copy)]
pub(super) struct Value {
    pub used: i64,
    pub time: Timestamp,
    pub window: Duration,
}

/// What is wanted of the metric, in thousandths.
pub(super) enum Goal {
    /// So much a pod.
    Average(i64),
    /// So much a hundred of what pods ask for, by their names.
    Utilization(i32, BTreeMap<String, i64>),
}

/// What is known.
pub(super) struct Question<'a> {
    pub pods: &'a [PodObject],
    pub value: &'a dyn Fn(&PodObject) -> Option<Value>,
    pub is_cpu: bool,
    pub current: i32,
    pub tolerance: Tolerance,
    pub now: Timestamp,
}

/// What follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Answer {
    pub replicas: i32,
    /// Used by a pod.
    pub average: i64,
    /// In a hundred of what is asked for.
    pub utilization: Option<i32>,
}

type Measured<'a> = BTreeMap<&'a str, i64>;

/// Usage as a part of the goal, then as the status tells it.
fn ratio(measured: &Measured<'_>, goal: &Goal) -> Result<(f64, i64, Option<i32>), String> {
    let total: i128 = measured.values().map(|used| i128::from(*used)).sum();
    let count = i128::try_from(measured.len()).unwrap_or(1).max(1);
    let average = i64::try_from(total / count).unwrap_or(i64::MAX);
    match goal {
        Goal::Average(target) => Ok((average as f64 / (*target).max(1) as f64, average, None)),
        Goal::Utilization(target, requests) => {
            let asked: i128 =
                measured.keys().filter_map(|pod| requests.get(*pod)).map(|asked| i128::from(*asked)).sum();
            if asked <= 0 {
                return Err("no metrics returned matched known pods".to_owned());
            }
            let utilization = i32::try_from(total.saturating_mul(100) / asked).unwrap_or(i32::MAX);
            Ok((f64::from(utilization) / f64::from((*target).max(1)), average, Some(utilization)))
        }
    }
}

/// So many pods; casts of what is out of range end at its bounds.
pub(super) fn count(ratio: f64, pods: usize) -> i32 {
    (ratio * pods as f64).ceil() as i32
}

/// Answers by one metric.
///
/// # Errors
/// Why nothing can be said.
pub(super) fn answer(question: &Question<'_>, goal: &Goal) -> Result<Answer, String> {
    if question.pods.is_empty() {
        return Err(NO_PODS.to_owned());
    }
    let (mut measured, mut unready, mut missing) = (Measured::new(), Vec::new(), Vec::new());
    for held in question.pods {
        let (object, pod) = held;
        if object.meta.deleting || pods::phase(pod) == "Failed" {
            continue;
        }
        let name = object.key.name();
        match (question.value)(held) {
            _ if pods::phase(pod) == "Pending" => unready.push(name),
            None => missing.push(name),
            Some(value) if question.is_cpu && starts(pod, &value, question.now) => unready.push(name),
            Some(value) => {
                measured.insert(name, value.used);
            }
        }
    }
    if measured.is_empty() {
        return Err("did not receive metrics for targeted pods (pods might be unready)".to_owned());
    }
    let (before, average, utilization) = ratio(&measured, goal)?;
    let answer = |replicas: i32| Answer { replicas, average, utilization };
    let grows = before > 1.0;
    if missing.is_empty() && (unready.is_empty() || !grows) {
        let stays = question.tolerance.holds(before);
        return Ok(answer(if stays { question.current } else { count(before, measured.len()) }));
    }
    for pod in missing {
        let most = match goal {
            Goal::Average(target) => *target,
            Goal::Utilization(target, requests) => {
                let asked = requests.get(pod).copied().unwrap_or(0);
                asked.saturating_mul(i64::from((*target).max(100))) / 100
            }
        };
        if before < 1.0 {
            measured.insert(pod, most);
        } else if grows {
            measured.insert(pod, 0);
        }
    }
    if grows {
        measured.extend(unready.into_iter().map(|pod| (pod, 0)));
    }
    let (after, _, _) = ratio(&measured, goal)?;
    let turned = before < 1.0 && after > 1.0 || before > 1.0 && after < 1.0;
    let replicas = count(after, measured.len());
    let wrong_way = after < 1.0 && replicas > question.current || after > 1.0 && replicas < question.current;
    let stays = question.tolerance.holds(after) || turned || wrong_way;
    Ok(answer(if stays { question.current } else { replicas }))
}

/// The pod's processor time says more of its start than of its work.
fn starts(pod: &Pod, value: &Value, now: Timestamp) -> bool {
    let started = pod.status.as_ref().and_then(|status| status.start_time.as_ref()).map(|time| time.0);
    let (Some(ready), Some(started)) = (pods::condition(pod, "Ready"), started) else {
        return true;
    };
    let changed = ready.last_transition_time.as_ref().map_or(started, |time| time.0);
    let after = |then: Timestamp, by: Duration| then.checked_add(by).unwrap_or(Timestamp::MAX);
    let unready = ready.status == "False";
    if after(started, STARTING) > now {
        unready || value.time < after(changed, value.window)
    } else {
        unready && after(started, FIRST_READY) > changed
    }
}

/// What pods ask for of a resource, by their names: as a whole, or one of their containers.
///
/// # Errors
/// One asks for nothing.
pub(super) fn requests(
    pods: &[PodObject],
    resource: &str,
    container: Option<&str>,
) -> Result<BTreeMap<String, i64>, String> {
    let milli = |text: &str| text.parse::<Quantity>().map_or(0, Quantity::milli_value);
    let mut all = BTreeMap::new();
    for (object, pod) in pods {
        let Some(spec) = &pod.spec else { continue };
        let name = object.key.name();
        let whole = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
        if let Some(whole) = whole.filter(|whole| container.is_none() && !whole.is_empty()) {
            let asked = whole.get(resource);
            let asked = asked.ok_or_else(|| format!("missing pod-level request for {resource} in Pod {name}"))?;
            all.insert(name.to_owned(), milli(&asked.0));
            continue;
        }
        let sidecars = spec.init_containers.iter().flatten();
        let sidecars = sidecars.filter(|container| container.restart_policy.as_deref() == Some("Always"));
        let mut containers = spec.containers.iter().chain(sidecars);
        let mut asked = 0_i64;
        let counted: Vec<_> = match container {
            None => containers.collect(),
            Some(only) => {
                let found = containers.find(|container| container.name == only);
                vec![found.ok_or_else(|| format!("container {only} not found in Pod {name}"))?]
            }
        };
        for container in counted {
            let requests = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
            let request = requests.and_then(|requests| requests.get(resource)).ok_or_else(|| {
                format!("missing request for {resource} in container {} of Pod {name}", container.name)
            })?;
            asked = asked.saturating_add(milli(&request.0));
        }
        all.insert(name.to_owned(), asked);
    }
    Ok(all)
}
