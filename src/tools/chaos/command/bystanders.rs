//! Asks before faults hit pods outside the application that the user named.

use super::hosts::HostAccess;
use super::inventory::{elements, text};
use super::kinds::FaultKind;
use super::scenario::Scenario;
use super::step::Step;
use super::testbed::Testbed;
use anyhow::Context;
use raftsman_cli::confirm::Question;
use std::collections::BTreeSet;

/// The most namespaces that a question lists.
const MAX_NAMESPACES: usize = 10;

/// Asks once for each way in which `steps` reach beyond the targets.
pub async fn confirm(testbed: &Testbed, scenario: &Scenario, steps: &[Step]) -> anyhow::Result<()> {
    let mut questions = Vec::new();

    if kills_any_pod(scenario, steps) {
        let pods = testbed.api.read("/api/v1/pods").await.context("failed to list the pods that pod-kill could hit")?;
        let namespaces = elements(&pods["items"]).iter().map(|pod| text(&pod["metadata"]["namespace"]));
        questions.push(pod_kill_question(namespaces.filter(|namespace| *namespace != "kube-system").collect()));
    }

    // The hosts of a local cluster exist to be killed, as `raftsman host kill` does without asking.
    if !matches!(testbed.access, HostAccess::Local(_)) {
        questions.extend(host_fault_question(steps));
    }

    questions.iter().try_for_each(Question::ask).context("nothing was changed")
}

fn kills_any_pod(scenario: &Scenario, steps: &[Step]) -> bool {
    !scenario.has_targets() && steps.iter().any(|step| step.fault == FaultKind::PodKill && step.target.is_none())
}

fn pod_kill_question(namespaces: BTreeSet<&str>) -> Question {
    let mut listed: Vec<&str> = namespaces.iter().copied().take(MAX_NAMESPACES).collect();
    listed.extend((namespaces.len() > MAX_NAMESPACES).then_some("…"));

    Question::new(format!(
        "no application is named with -f, -n, -l or --workload, so pod-kill may kill any pod outside kube-system (now in: {})",
        listed.join(", ")
    ))
}

fn host_fault_question(steps: &[Step]) -> Option<Question> {
    // The others need only the API, or kill a master's process, which stops no pod.
    let hits_host = |kind: &FaultKind| !kind.needs_only_api() && *kind != FaultKind::LeaderKill;
    let names: BTreeSet<String> =
        steps.iter().map(|step| step.fault).filter(hits_host).map(FaultKind::flag_name).collect();
    if names.is_empty() {
        return None;
    }

    Some(Question::new(format!(
        "host faults ({}) hit all pods of a machine, also those of other applications; --dry-run lists the machines",
        names.into_iter().collect::<Vec<_>>().join(", ")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_kill_asks_unless_something_names_its_pods() {
        let mut steps = Step::one_of_each(&[FaultKind::LeaderTransfer, FaultKind::PodKill]);
        let named = Scenario { manifests: vec!["app.yaml".to_owned()], ..Scenario::default() };

        assert!(kills_any_pod(&Scenario::default(), &steps));
        assert!(!kills_any_pod(&Scenario::default(), &steps[..1]));
        assert!(!kills_any_pod(&named, &steps));

        steps[1].target = Some("deployment/web".parse().unwrap());
        assert!(!kills_any_pod(&Scenario::default(), &steps));
    }

    #[test]
    fn only_faults_of_whole_hosts_hit_other_pods() {
        let question = |kinds: &[FaultKind]| host_fault_question(&Step::one_of_each(kinds));

        assert_eq!(question(&[FaultKind::LeaderKill, FaultKind::PodKill, FaultKind::Drain]), None);

        let consequence = question(&FaultKind::DEFAULT).unwrap().consequence;
        assert!(consequence.contains("(master-loss, node-cut, node-loss)"), "{consequence}");
    }
}
