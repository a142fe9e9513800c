//! A leader change creates no duplicates, and costs at most one request per keep-alive connection.

use super::recovery::leader_losses;
use super::times::{isolated_until, next_fault_start};
use super::{Check, FaultWindows, NOT_EXERCISED};
use crate::record::{PodChange, RunRecord};
use std::collections::{BTreeMap, BTreeSet};

/// Each single-replica ReplicaSet created during a leader failure has only one pod.
pub(super) struct NoDuplicatePods;
/// Each keep-alive connection loses at most one request.
pub(super) struct KeepAliveLoss;

/// The prefix of the `app` label of the scheduling probes' pods.
const PROBE_APP_PREFIX: &str = "beat-";

impl Check for NoDuplicatePods {
    fn name(&self) -> &'static str {
        "a pod requested during a leader failure is created once"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let windows = FaultWindows::new(record);
        let mut active: BTreeMap<&str, BTreeMap<&str, &PodChange>> = BTreeMap::new();
        for change in record.pods.iter().filter(|pod| pod.app.starts_with(PROBE_APP_PREFIX)) {
            let pods = active.entry(&change.app).or_default();
            match change.deleted || change.deleting || change.terminated {
                true => {
                    pods.remove(change.uid.as_str());
                }
                false => {
                    pods.insert(&change.uid, change);
                }
            }

            if pods.len() > 1 && windows.pod_disruption(change.at).is_none() {
                let names: BTreeSet<&str> = pods.values().map(|pod| pod.name.as_str()).collect();
                return Err(format!("{} has {names:?} at {:.2} s", change.app, change.at.as_secs_f64()));
            }
        }

        if active.is_empty() {
            return Ok(NOT_EXERCISED.to_owned());
        }
        Ok(format!("{} pods requested, none duplicated", active.len()))
    }
}

impl Check for KeepAliveLoss {
    fn name(&self) -> &'static str {
        "an isolated leader failure costs at most one request per connection"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let mut count = 0;
        let mut lost = 0;
        for (_, span) in leader_losses(record) {
            let until = isolated_until(record, span);
            let next_fault = next_fault_start(record, span);

            let mut failed: BTreeMap<(&str, u64), usize> = BTreeMap::new();
            for request in record.requests.iter().filter(|r| r.error.is_some() && r.end() <= next_fault) {
                let overlaps = request.end() >= span.started && request.at < until;
                let Some(client) =
                    request.keep_alive_client.filter(|_| overlaps && !span.impact.hosts.contains(&request.through))
                else {
                    continue;
                };
                *failed.entry((&request.through, client)).or_default() += 1;
            }

            if let Some(((through, client), times)) = failed.iter().find(|(_, times)| **times > 1) {
                let through = if through.is_empty() { "the virtual IP" } else { through };
                let at = span.started.as_secs_f64();
                return Err(format!(
                    "{}, {at:.1} s: client {client} of {through} lost {times} requests",
                    span.description
                ));
            }

            count += 1;
            lost += failed.len();
        }

        Ok(if count == 0 { NOT_EXERCISED.to_owned() } else { format!("{count} times, {lost} requests lost in total") })
    }
}
