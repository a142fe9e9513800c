//! Starts and stops the workloads of a run.

use crate::invariants::{Event, Observation};
use crate::workloads::{Context, Workload};
use anyhow::{Context as _, Result};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

/// Timeout for watchers to see the last change.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// The running workloads.
pub struct WorkloadTasks {
    writers: Vec<JoinHandle<()>>,
    watchers: Vec<JoinHandle<()>>,
}

impl WorkloadTasks {
    pub fn spawn(workloads: &[Arc<dyn Workload>], context: &Context) -> Self {
        let mut tasks = Self { writers: Vec::new(), watchers: Vec::new() };

        for workload in workloads {
            let group = if workload.is_watcher() { &mut tasks.watchers } else { &mut tasks.writers };
            group.push(tokio::spawn(run_workload(Arc::clone(workload), context.clone())));
        }

        tasks
    }

    /// Stops the writers, and then the watchers, once they have seen the last write.
    pub async fn stop(self, context: &Context) -> Result<()> {
        context.stop();
        for task in self.writers {
            task.await.context("a workload task failed")?;
        }

        // No more writes happen from here on.
        let end = context.now() + CATCH_UP_TIMEOUT;
        while context.now() < end && !caught_up(&context.record.lock().events) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        // Command-line watchers see a change about as soon as these do.
        tokio::time::sleep(Duration::from_secs(1)).await;

        context.close();
        for task in self.watchers {
            task.await.context("a watcher task failed")?;
        }

        Ok(())
    }
}

/// Whether every watcher has seen the latest change that any watcher has seen.
fn caught_up(events: &[Event]) -> bool {
    let mut last = 0;
    let mut progress = BTreeMap::new();
    for event in events {
        match &event.observation {
            Observation::Change { revision, .. } => last = last.max(*revision),
            Observation::Watching { watcher, after } => {
                progress.insert(*watcher, *after);
            }
            Observation::Watched { watcher, revision, .. } => {
                progress.insert(*watcher, *revision);
            }
            _ => {}
        }
    }
    progress.values().all(|revision| *revision >= last)
}

async fn run_workload(workload: Arc<dyn Workload>, context: Context) {
    if let Err(error) = workload.run(&context).await {
        context.record.lock().workload_errors.push(format!("{}: {error:#}", workload.name()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caught_up_once_every_watcher_saw_the_last_change() {
        let event = |observation| Event { at: Duration::ZERO, observation };
        let delivered = |watcher, revision| {
            let key = "r-0".to_owned();
            let member = 0;
            let value = Some(1);
            [
                event(Observation::Change { member, revision, key: key.clone(), value }),
                event(Observation::Watched { watcher, member, revision, key, value }),
            ]
        };

        let mut events: Vec<Event> = (0..2).map(|watcher| event(Observation::Watching { watcher, after: 5 })).collect();
        assert!(caught_up(&events));

        events.extend(delivered(0, 7));
        assert!(!caught_up(&events));

        events.extend(delivered(1, 7));
        assert!(caught_up(&events));
    }
}
