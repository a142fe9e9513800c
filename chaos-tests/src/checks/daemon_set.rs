//! No node ever has two pods of the DaemonSet, and each has one ready pod at the end.

use super::Check;
use crate::record::RunRecord;
use std::collections::BTreeMap;

pub(super) struct OneDaemonPerNode;

impl Check for OneDaemonPerNode {
    fn name(&self) -> &'static str {
        "every node has one DaemonSet pod, and never two"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        // The node of each live pod, by pod name.
        let mut live: BTreeMap<&str, &str> = BTreeMap::new();
        for pod in record.pods.iter().filter(|pod| pod.app == "daemon" && !pod.node.is_empty()) {
            live.remove(pod.name.as_str());
            if pod.deleted || pod.deleting || pod.terminated {
                continue;
            }

            if let Some((other, node)) = live.iter().find(|(_, node)| **node == pod.node) {
                return Err(format!("{node} had both {other} and {} at {:.1} s", pod.name, pod.at.as_secs_f64()));
            }
            live.insert(&pod.name, &pod.node);
        }

        match record.daemon_pods.iter().find(|(_, ready)| **ready != 1) {
            Some((node, ready)) => Err(format!("{node} has {ready} ready DaemonSet pods at the end")),
            None if record.daemon_pods.is_empty() => Err("no node was checked".to_owned()),
            None => Ok(format!("{} nodes", record.daemon_pods.len())),
        }
    }
}
