//! Rewrites the faults of a failed trial, so that they hit the same roles in a new copy of the application. Pure.
//!
//! A trial picks replicas by number and hits whatever shares their node. Neither holds in a replay, where another replica
//! may be the primary and the pods may be spread differently.

use super::explain::InjectedFault;
use super::inventory::{OwnedPod, text};
use super::step::Step;

/// `faults` are the injections of `steps`, and `targets` the application's pods.
pub fn with_roles(steps: &[Step], faults: &[InjectedFault], targets: &[OwnedPod]) -> Vec<Step> {
    if let ([step], [fault]) = (steps, faults)
        && let [first, others @ ..] = suspects(fault, targets).as_slice()
    {
        // If the trial cannot tell which of a node's pods mattered, the replay tries one after the other.
        let later = others.iter().map(|pod| Step { at: None, ..aimed_at(step, pod, targets) });
        return std::iter::once(aimed_at(step, first, targets)).chain(later).collect();
    }

    let rewritten = |(step, fault): (&Step, &InjectedFault)| {
        let is_named = |pod: &&OwnedPod| step.target.as_ref() == Some(&pod.workload());
        let named = fault.pods.iter().find(is_named);

        // Faults that hit the same pod belong together, as a partition and the failover that follows it.
        let hits =
            |other: &&InjectedFault| named.is_some_and(|named| other.pods.iter().any(|pod| pod.uid() == named.uid()));
        let is_shared = faults.iter().filter(hits).count() > 1;

        let pod = if is_shared { named } else { suspects(fault, targets).first().copied() };
        pod.map_or_else(|| step.clone(), |pod| aimed_at(step, pod, targets))
    };

    if steps.len() == faults.len() { steps.iter().zip(faults).map(rewritten).collect() } else { steps.to_vec() }
}

/// The pods whose loss most likely broke the application, one for each workload.
fn suspects<'a>(fault: &'a InjectedFault, targets: &[OwnedPod]) -> Vec<&'a OwnedPod> {
    if !fault.kind.is_aimed() {
        return Vec::new();
    }

    let weight = |pod: &OwnedPod| {
        let is_only_replica = targets.iter().filter(|other| other.workload() == pod.workload()).count() <= 1;
        (is_only_replica || pod.may_hold_data(), pod.may_hold_data())
    };
    let (is_critical, _) = fault.pods.iter().map(weight).max().unwrap_or_default();

    let mut suspects: Vec<&OwnedPod> = fault.pods.iter().filter(|pod| weight(pod).0 == is_critical).collect();
    suspects.sort_by_key(|pod| (std::cmp::Reverse(weight(pod)), pod.workload()));
    suspects.dedup_by_key(|pod| pod.workload());
    suspects
}

fn aimed_at(step: &Step, pod: &OwnedPod, targets: &[OwnedPod]) -> Step {
    let target = Some(pod.workload());
    if let Some(selector) = role_selector(pod) {
        return Step { target, selector: Some(selector), pick: None, ..step.clone() };
    }
    if target == step.target {
        return step.clone();
    }

    let mut replicas = targets.iter().filter(|other| other.workload() == pod.workload());
    Step { target, pick: replicas.position(|other| other.name() == pod.name()), ..step.clone() }
}

/// Selects the pod's role by labels such as Patroni's `role` and CloudNativePG's `cnpg.io/instanceRole`.
fn role_selector(pod: &OwnedPod) -> Option<String> {
    let labels = pod.object["metadata"]["labels"].as_object()?;
    let roles = labels.iter().filter(|(key, _)| key.to_ascii_lowercase().ends_with("role"));
    let terms: Vec<String> = roles.map(|(key, value)| format!("{key}={}", text(value))).collect();

    (!terms.is_empty()).then(|| terms.join(","))
}

#[cfg(test)]
mod tests {
    use super::super::inventory::test_pod;
    use super::super::kinds::FaultKind;
    use super::*;
    use serde_json::json;
    use std::time::Duration;

    fn step(kind: FaultKind, pod: &OwnedPod, pick: usize) -> Step {
        let step = Step::new(kind, Duration::from_secs(2), Duration::from_secs(12));
        Step { target: Some(pod.workload()), pick: Some(pick), ..step }
    }

    fn aims(steps: &[Step]) -> Vec<(String, Option<String>, Option<usize>)> {
        steps.iter().map(|step| (step.target.clone().unwrap().name, step.selector.clone(), step.pick)).collect()
    }

    fn database(name: &str, node: &str) -> OwnedPod {
        let mut pod = test_pod("db", name, node);
        pod.object["spec"]["containers"][0]["image"] = json!("postgres:15");
        pod
    }

    #[test]
    fn a_lost_node_is_named_by_the_database_that_it_ran() {
        let pods =
            [test_pod("cache", "a", "n1"), test_pod("cache", "b", "n2"), database("c", "n2"), database("d", "n1")];
        let fault = InjectedFault::of(FaultKind::NodeLoss, &[pods[0].clone(), pods[3].clone()]);

        let saved = with_roles(&[step(FaultKind::NodeLoss, &pods[0], 0)], &[fault], &pods);

        assert_eq!(aims(&saved), [("db".to_owned(), None, Some(1))]);
    }

    #[test]
    fn each_pod_without_a_replica_is_tried_in_turn() {
        let pods = [test_pod("cache", "a", "n1"), database("b", "n1")];
        let fault = InjectedFault::of(FaultKind::NodeLoss, &pods);

        let saved = with_roles(&[step(FaultKind::NodeLoss, &pods[0], 0)], &[fault], &pods);

        assert_eq!(aims(&saved), [("db".to_owned(), None, Some(0)), ("cache".to_owned(), None, Some(0))]);
        assert_eq!(saved[1].at, None);
    }

    #[test]
    fn faults_on_one_pod_keep_it_and_name_its_role() {
        let mut pods = [test_pod("auth", "a", "n2"), database("b", "n1"), database("c", "n2")];
        pods[0].object["spec"]["volumes"] = json!([{ "emptyDir": {} }]);
        pods[2].object["metadata"]["labels"]["cnpg.io/instanceRole"] = json!("primary");
        let steps = [FaultKind::Partition, FaultKind::NodeLoss].map(|kind| step(kind, &pods[2], 1));
        let faults = [
            InjectedFault::of(FaultKind::Partition, &pods[2..]),
            InjectedFault::of(FaultKind::NodeLoss, &[pods[0].clone(), pods[2].clone()]),
        ];

        let primary = ("db".to_owned(), Some("cnpg.io/instanceRole=primary".to_owned()), None);
        assert_eq!(aims(&with_roles(&steps, &faults, &pods)), [primary.clone(), primary]);
    }
}
