//! At most one instance of each StatefulSet pod runs at a time: no instance writes before the previous one has stopped.

use super::Check;
use crate::record::{PodLogLine, RunRecord};
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) struct UniqueIdentities;

/// A container instance, and when it wrote.
struct Instance<'a> {
    node: &'a str,
    first_write: Duration,
    last_write: Duration,
}

/// The instances, ordered by their first write.
fn instances(lines: &[PodLogLine]) -> Vec<Instance<'_>> {
    let mut by_id: BTreeMap<&str, Instance<'_>> = BTreeMap::new();
    for line in lines {
        let new = Instance { node: &line.node, first_write: line.at, last_write: line.at };
        let instance = by_id.entry(&line.instance).or_insert(new);
        instance.first_write = instance.first_write.min(line.at);
        instance.last_write = instance.last_write.max(line.at);
    }

    let mut instances: Vec<_> = by_id.into_values().collect();
    instances.sort_by_key(|instance| instance.first_write);

    instances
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
            lines += log.len();
            count += instances.len();

            let mut latest: Option<&Instance<'_>> = None;
            for instance in &instances {
                if let Some(before) = latest.filter(|before| before.last_write > instance.first_write) {
                    let node = before.node;
                    let other = instance.node;
                    return Err(format!(
                        "{name} wrote on {node} until {:.2} s, and another {name} on {other} from {:.2} s on",
                        before.last_write.as_secs_f64(),
                        instance.first_write.as_secs_f64()
                    ));
                }

                moved += usize::from(latest.is_some_and(|before| before.node != instance.node));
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
