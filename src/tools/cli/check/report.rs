//! Formats the results of `raftsman check`. Pure.

use crate::check::links;
use crate::check::plan::{Node, Outcome, Probe, Topic};
use std::collections::BTreeSet;

/// Returns the report text and whether all checks passed.
pub(super) fn report(nodes: &[Node], outcomes: &[(Probe, Outcome)]) -> (String, bool) {
    let mut text = String::new();
    for node in nodes {
        if let Some(problem) = &node.problem {
            text.push_str(&format!("FAILED  node {}: {problem}\n", node.name));
        }
        if let Some(problem) = &node.reach.problem {
            text.push_str(&format!("FAILED  network of node {}: {problem}\n", node.name));
        }
    }

    let topics: BTreeSet<_> = outcomes.iter().map(|(probe, _)| probe.topic).collect();
    for topic in topics {
        let of_topic = || outcomes.iter().filter(|(probe, _)| probe.topic == topic);
        let failed: Vec<String> = of_topic()
            .filter_map(|(probe, outcome)| {
                let reason = outcome.as_ref().err()?;
                Some(format!("          from {} to {}: {reason}\n", probe.from, probe.to))
            })
            .collect();
        let total = of_topic().count();

        if failed.is_empty() {
            text.push_str(&format!("ok      {topic} ({total} of {total})\n"));
        } else {
            text.push_str(&format!("FAILED  {topic} ({} of {total})\n", total - failed.len()));
            text.push_str(&failed.concat());
            text.push_str(&format!("        {}\n", topic.advice()));
            if topic == Topic::CrossNode {
                text.push_str(&links::advice(nodes));
            }
        }
    }

    let is_healthy = |node: &Node| node.problem.is_none() && node.reach.problem.is_none();
    let passed = outcomes.iter().all(|(_, outcome)| outcome.is_ok()) && nodes.iter().all(is_healthy);
    (text, passed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_api::backend::Reachability;

    #[test]
    fn reports_failures_with_advice() {
        let node = |name: &str, problem: Option<&str>| Node {
            name: name.into(),
            problem: problem.map(str::to_owned),
            reach: Reachability::host_gw_only(),
        };
        let probe = |topic, from: &str, to: &str| Probe {
            topic,
            from: from.into(),
            to: to.into(),
            command: String::new(),
            expect: String::new(),
        };

        let nodes = [node("a", None), node("b", None), node("c", Some("not ready: the agent stopped posting status"))];
        let outcomes = [
            (probe(Topic::SameNode, "a", "server-a"), Ok(())),
            (probe(Topic::SameNode, "b", "server-b"), Ok(())),
            (probe(Topic::Service, "a", "10.96.0.7"), Err("wget: download timed out".to_owned())),
            (probe(Topic::Service, "b", "10.96.0.7"), Ok(())),
        ];

        let golden = format!(
            "\
FAILED  node c: not ready: the agent stopped posting status
ok      pod to pod, same node (2 of 2)
FAILED  Service by address (1 of 2)
          from a to 10.96.0.7: wget: download timed out
        {}
",
            Topic::Service.advice()
        );
        assert_eq!(report(&nodes, &outcomes), (golden, false));

        assert!(report(&nodes[..2], &outcomes[..2]).1);
        assert!(!report(&nodes, &outcomes[..2]).1, "a skipped node fails the check");

        let reach =
            Reachability { problem: Some("this kernel has no VXLAN".to_owned()), ..Reachability::host_gw_only() };
        let (output, passed) = report(&[Node { reach, ..node("a", None) }], &outcomes[..2]);
        assert!(output.starts_with("FAILED  network of node a: this kernel has no VXLAN\n") && !passed, "{output}");

        let across = (probe(Topic::CrossNode, "a", "server-b"), Err("no response".to_owned()));
        let output = report(&nodes[..2], &[across]).0;
        assert!(output.contains("from a to server-b: no response") && output.contains("host-gw: "), "{output}");
    }
}
