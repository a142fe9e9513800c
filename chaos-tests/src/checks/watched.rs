//! Every watcher has received all changes by the end of the run.

use super::Check;
use super::ranks::ranked;
use crate::invariants::Observation;
use crate::record::RunRecord;
use std::collections::BTreeMap;

pub(super) struct WatchersCaughtUp;

impl Check for WatchersCaughtUp {
    fn name(&self) -> &'static str {
        "every watcher has received the last change"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let mut reached: BTreeMap<u64, u64> = BTreeMap::new();
        let mut last = 0;
        for event in ranked(&record.events) {
            match event.observation {
                Observation::Watching { watcher, after } => {
                    reached.insert(watcher, after);
                }
                Observation::Watched { watcher, revision, .. } => {
                    reached.insert(watcher, revision);
                }
                Observation::Change { revision, .. } => last = last.max(revision),
                _ => {}
            }
        }

        match reached.iter().find(|(_, at)| **at != last) {
            Some((watcher, at)) => Err(format!("watcher {watcher} has received {at} of {last} changes")),
            None => Ok(format!("{} watchers, {last} changes each", reached.len())),
        }
    }
}
