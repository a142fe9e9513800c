//! At most one instance of each StatefulSet pod runs at a time: no instance writes before the previous one has stopped.

use super::Check;
use crate::record::{PodLogLine, RunRecord};
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) struct UniqueIdentities;

/// The first and last write time of each container instance, ordered by the first.
fn instances(lines: &[PodLogLine]) -> Vec<(Duration, Duration, &PodLogLine)> {
    let mut instances: BTreeMap<&str, (Duration, Duration, &PodLogLine)> = BTreeMap::new();
    for line in lines {
        let instance = instances.entry(&line.instance).or_insert((line.at, line.at, line));
        instance.0 = instance.0.min(line.at);
        instance.1 = instance.1.max(line.at);
    }
    let mut all: Vec<_> = instances.into_values().collect();
    all.sort_by_key(|instance| instance.0);
    all
}

impl Check for UniqueIdentities {
    fn name(&self) -> &'static str {
        "no two pods of one name run at once"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let mut lines = 0;
        let mut count = 0;
        let mut moved = 0;
        for (name, log) in &record.pod_logs {
            let instances = instances(log);
            lines = lines + log.len();
            count = count + instances.len();

            let mut latest: Option<&(Duration, Duration, &PodLogLine)> = None;
            for instance in &instances {
                if let Some(before) = latest.filter(|before| before.1 > instance.0) {
                    let node = &before.2.node;
                    let other = &instance.2.node;
                    return Err(format!(
                        "{name} wrote on {node} until {:.2} s, and another {name} on {other} from {:.2} s on",
                        before.1.as_secs_f64(),
                        instance.0.as_secs_f64()
                    ));
                }

                moved += usize::from(latest.is_some_and(|before| before.2.node != instance.2.node));
                latest = Some(instance);
            }
        }

        if record.must_move && moved == 0 {
            return Err("no pod moved to another node: no identity was released".to_owned());
        }

        let names = record.pod_logs.len();
        Ok(format!("{names} names, {count} instances, {moved} moves to another node, {lines} lines"))
    }
}
