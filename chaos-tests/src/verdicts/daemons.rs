//! No node ever has two pods of the DaemonSet, and at the end each has one that is ready.

use super::Verdict;
use crate::record::Record;
use std::collections::BTreeMap;

/// See the module.
pub(super) struct Daemons;

impl Verdict for Daemons {
    fn name(&self) -> &'static str {
        "every node has one daemon, and never two"
    }

    fn check(&self, record: &Record) -> Result<String, String> {
        // The nodes of those that are to run, by their names.
        let mut live: BTreeMap<&str, &str> = BTreeMap::new();
        for pod in record.pods.iter().filter(|pod| pod.app == "daemon" && !pod.node.is_empty()) {
            live.remove(pod.name.as_str());
            if pod.gone || pod.deleting || pod.ended {
                continue;
            }
            if let Some((other, node)) = live.iter().find(|(_, node)| **node == pod.node) {
                return Err(format!("{node} had both {other} and {} at {:.1} s", pod.name, pod.at.as_secs_f64()));
            }
            live.insert(&pod.name, &pod.node);
        }
        match record.daemons.iter().find(|(_, ready)| **ready != 1) {
            Some((node, ready)) => Err(format!("{node} has {ready} that are ready at the end")),
            None if record.daemons.is_empty() => Err("no node was looked at".to_owned()),
            None => Ok(format!("{} nodes", record.daemons.len())),
        }
    }
}
