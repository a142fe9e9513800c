//! Finds the times during which any workload of the cluster certainly had no ready pod.
//!
//! The evidence is a pair of linearizable reads that return the same version of the workload. A watch would report the end of an
//! outage late on a busy machine, and a correct all-clear would then count as a false one. Slow reads only shorten an outage.

use super::Context;
use crate::record::{KnownOutage, OutageKind};
use anyhow::Result;
use raftsman_apimachinery::value::At as _;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Each resource, with the fields that hold its desired and its ready pods.
const RESOURCES: [(&str, &str, &str); 3] = [
    ("deployments", "spec.replicas", "status.readyReplicas"),
    ("statefulsets", "spec.replicas", "status.readyReplicas"),
    ("daemonsets", "status.desiredNumberScheduled", "status.numberReady"),
];

/// One version of a workload that wants pods and has no ready one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Unready {
    pub name: String,
    uid: String,
    version: String,
}

/// Reads the workloads of all namespaces from the master at `index`.
pub(super) async fn read(c: &Context, index: usize) -> Result<Vec<Unready>> {
    let mut unready = Vec::new();

    for (resource, desired, ready) in RESOURCES {
        let list = c.api.get(index, &format!("/apis/apps/v1/{resource}")).await?;
        let is_unready = |workload: &&Value| {
            let count = |field: &str| workload.int(field).unwrap_or(0);
            count(desired) > 0 && count(ready) == 0 && !workload.has("metadata.deletionTimestamp")
        };

        unready.extend(list.list("items").iter().filter(is_unready).map(|workload| Unready {
            name: workload.text("metadata.name").to_owned(),
            uid: workload.text("metadata.uid").to_owned(),
            version: workload.text("metadata.resourceVersion").to_owned(),
        }));
    }

    Ok(unready)
}

/// Turns successive reads into outages.
#[derive(Default)]
pub(super) struct UnreadyWorkloads {
    /// What the last read found, each with the index of its outage.
    open: BTreeMap<Unready, usize>,
}

impl UnreadyWorkloads {
    /// Records a read that took effect at some time from `began` to `ended`.
    pub(super) fn observe(
        &mut self,
        found: Vec<Unready>,
        began: Duration,
        ended: Duration,
        outages: &mut Vec<KnownOutage>,
    ) {
        let before = std::mem::take(&mut self.open);

        for workload in found {
            let index = before.get(&workload).copied().unwrap_or_else(|| {
                let subject = workload.name.clone();
                let kind = OutageKind::UnreadyWorkload;
                outages.push(KnownOutage { kind, subject, fault: None, from: ended, until: ended });
                outages.len() - 1
            });

            outages[index].until = outages[index].until.max(began);
            self.open.insert(workload, index);
        }
    }

    /// The start of the oldest outage that may still last.
    pub(super) fn oldest(&self, outages: &[KnownOutage]) -> Option<Duration> {
        self.open.values().map(|index| outages[*index].from).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_spans_only_the_time_between_reads_of_one_version() {
        let mut workloads = UnreadyWorkloads::default();
        let mut outages = Vec::new();

        for (began, ended, version) in
            [(0, 3, Some(1)), (5, 6, Some(1)), (20, 29, Some(1)), (30, 31, Some(2)), (40, 41, None)]
        {
            let found = version.map(|version| Unready {
                name: "db".to_owned(),
                uid: "u".to_owned(),
                version: format!("{version}"),
            });
            workloads.observe(
                Vec::from_iter(found),
                Duration::from_secs(began),
                Duration::from_secs(ended),
                &mut outages,
            );
        }

        let spans: Vec<_> = outages.iter().map(|outage| (outage.from.as_secs(), outage.until.as_secs())).collect();
        assert_eq!(spans, [(3, 20), (31, 31)]);
        assert_eq!(workloads.oldest(&outages), None);
    }
}
