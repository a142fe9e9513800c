//! What a run's faults hit, and what they left out. Pure.

use super::dependencies::Dependency;
use super::explain::InjectedFault;
use super::inventory::OwnedPod;
use super::kinds::FaultKind;
use super::reference::Reference;
use crate::measure::{CheckResult, NOT_EXERCISED};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

/// The application's workloads, the nodes that they ran on and what they called, each with whether a fault hit it.
#[derive(Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Coverage {
    workloads: BTreeMap<Reference, bool>,
    nodes: BTreeMap<String, bool>,
    dependencies: BTreeMap<Dependency, bool>,
    /// Why the dependencies could not be observed.
    dependencies_unknown: Option<String>,
}

impl Coverage {
    /// `pods` are the targets before the first fault.
    pub fn new(pods: &[OwnedPod]) -> Self {
        let running = || pods.iter().filter(|pod| pod.is_running());

        Self {
            workloads: running().map(|pod| (pod.workload(), false)).collect(),
            nodes: running().map(|pod| (pod.node().to_owned(), false)).collect(),
            ..Self::default()
        }
    }

    pub fn with_dependencies(self, observed: Result<BTreeSet<Dependency>, String>) -> Self {
        match observed {
            Ok(all) => Self { dependencies: all.into_iter().map(|dependency| (dependency, false)).collect(), ..self },
            Err(reason) => Self { dependencies_unknown: Some(reason), ..self },
        }
    }

    pub fn add(&mut self, fault: &InjectedFault) {
        self.workloads.extend(fault.pods.iter().map(|pod| (pod.workload(), true)));

        // A fault of one pod names no host: it says nothing about the loss of its node.
        let nodes = fault.pods.iter().map(OwnedPod::node).filter(|node| fault.span.targets.contains(*node));
        self.nodes.extend(nodes.map(|node| (node.to_owned(), true)));

        for (dependency, is_cut) in &mut self.dependencies {
            *is_cut |= cuts(fault, dependency);
        }
    }

    pub fn workload_count(&self) -> usize {
        self.workloads.len()
    }

    /// How many workloads of these pods no fault has hit yet.
    pub fn untested_among(&self, pods: &[OwnedPod]) -> usize {
        let untested = self.workloads.iter().filter(|(_, is_hit)| !**is_hit);

        untested.filter(|(workload, _)| pods.iter().any(|pod| pod.workload() == **workload)).count()
    }

    /// What was left out fails no run, but is never reported as tested.
    pub fn checks(&self) -> Vec<CheckResult> {
        let name = "every dependency in use was cut";
        let dependencies = match &self.dependencies_unknown {
            Some(reason) => {
                let outcome = Ok(format!("{NOT_EXERCISED}: the dependencies are unknown: {reason}"));
                Some(CheckResult { name: name.to_owned(), outcome })
            }
            None => check(name, &self.dependencies),
        };

        [
            check("every workload was hit", &self.workloads),
            check("every node of the application was hit", &self.nodes),
            dependencies,
        ]
        .into_iter()
        .flatten()
        .collect()
    }
}

/// Only a partition counts. After the loss of one of its pods, a callee may go on responding from the others.
fn cuts(fault: &InjectedFault, dependency: &Dependency) -> bool {
    let isolates = |workload: &Reference, from: &Reference| {
        // A scenario may leave out the peer's namespace.
        let is_peer = |peer: &Reference| {
            (&peer.kind, &peer.name) == (&from.kind, &from.name)
                && peer.namespace.as_ref().or(workload.namespace.as_ref()) == from.namespace.as_ref()
        };

        fault.pods.iter().any(|pod| pod.workload() == *workload) && fault.peer.as_ref().is_none_or(is_peer)
    };

    let Dependency { caller, callee } = dependency;
    fault.kind == FaultKind::Partition && (isolates(caller, callee) || isolates(callee, caller))
}

fn check(name: &str, items: &BTreeMap<impl Display, bool>) -> Option<CheckResult> {
    let list = |wanted: bool| {
        let names = items.iter().filter(|(_, is_hit)| **is_hit == wanted).map(|(item, _)| item.to_string());
        names.collect::<Vec<_>>().join(", ")
    };

    let evidence = match (list(true).as_str(), list(false).as_str()) {
        ("", "") => return None,
        (hit, "") => hit.to_owned(),
        ("", missed) => format!("{NOT_EXERCISED}: {missed}"),
        (hit, missed) => format!("{NOT_EXERCISED}: {missed}; hit: {hit}"),
    };
    Some(CheckResult { name: name.to_owned(), outcome: Ok(evidence) })
}

/// Fails for the faults that the user named and that never ran, each given with the reason.
pub fn check_requested(missed: &[String]) -> Option<CheckResult> {
    let outcome = Err(format!("{NOT_EXERCISED}: {}", missed.join("; ")));

    (!missed.is_empty()).then(|| CheckResult { name: "every requested fault ran".to_owned(), outcome })
}

#[cfg(test)]
mod tests {
    use super::super::inventory::test_pod;
    use super::*;
    use crate::record::FaultSpan;

    #[test]
    fn only_a_partition_between_its_ends_cuts_a_dependency() {
        let pods = ["web", "cache", "db"].map(|name| test_pod(name, name, "n1"));
        let dependency = |callee: &OwnedPod| Dependency { caller: pods[0].workload(), callee: callee.workload() };
        let mut coverage = Coverage::new(&[]).with_dependencies(Ok(pods[1..].iter().map(dependency).collect()));

        coverage.add(&InjectedFault::of(FaultKind::PodKill, &pods));
        let peer = Some("deployment/cache".parse().unwrap());
        coverage.add(&InjectedFault { peer, ..InjectedFault::of(FaultKind::Partition, &pods[..1]) });

        assert_eq!(
            coverage.checks().pop().unwrap().outcome.unwrap(),
            "not exercised: shop/deployment/web to shop/deployment/db; hit: shop/deployment/web to shop/deployment/cache"
        );
    }

    #[test]
    fn names_what_no_fault_hit() {
        let pods = [test_pod("web", "a", "n1"), test_pod("db", "b", "n2")];
        let evidence = |coverage: &Coverage| -> Vec<String> {
            coverage.checks().into_iter().map(|check| check.outcome.unwrap()).collect()
        };
        let mut coverage = Coverage::new(&pods);

        coverage.add(&InjectedFault {
            kind: FaultKind::PodKill,
            span: FaultSpan::default(),
            pods: pods[..1].to_vec(),
            peer: None,
        });
        assert_eq!(
            evidence(&coverage),
            ["not exercised: shop/deployment/db; hit: shop/deployment/web", "not exercised: n1, n2"]
        );
        assert_eq!((coverage.untested_among(&pods[..1]), coverage.untested_among(&pods)), (0, 1));

        let span = FaultSpan { targets: ["n2".to_owned()].into(), ..FaultSpan::default() };
        coverage.add(&InjectedFault { kind: FaultKind::NodeLoss, span, pods: pods[1..].to_vec(), peer: None });
        assert_eq!(evidence(&coverage), ["shop/deployment/db, shop/deployment/web", "not exercised: n1; hit: n2"]);
    }
}
