//! Writes unique IDs with the user's command during a run, and finds the acknowledged ones that are lost after it.

use super::progress::Progress;
use super::scenario::WritesSpec;
use super::shell::Shell;
use anyhow::{Context, ensure};
use serde::Serialize;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

pub const ID_PLACEHOLDER: &str = "{id}";
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// A replica may lag, so a write is lost only if this many reads miss it.
const READ_ATTEMPTS: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AcknowledgedWrite {
    pub id: u64,
    pub at_seconds: f64,
}

pub struct Writer {
    spec: WritesSpec,
    shell: Shell,
    timeout: Duration,
    next_id: AtomicU64,
}

impl Writer {
    pub fn new(spec: WritesSpec, shell: Shell, timeout: Duration) -> Self {
        // IDs follow the clock, so that the data of an earlier run cannot hide a loss.
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self { spec, shell, timeout, next_id: AtomicU64::new(now.as_millis() as u64) }
    }

    pub async fn write(&self) -> anyhow::Result<u64> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let command = self.spec.write.replace(ID_PLACEHOLDER, &id.to_string());
        self.shell.run(&command, self.timeout).await.context("the write command")?;
        Ok(id)
    }

    pub async fn write_until(
        &self,
        progress: &Progress,
        start: Instant,
        finished: watch::Receiver<bool>,
    ) -> Vec<AcknowledgedWrite> {
        let mut acknowledged = Vec::new();
        let mut tick = tokio::time::interval(WRITE_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);

        while !*finished.borrow() {
            tick.tick().await;
            if let Ok(id) = self.write().await {
                progress.acknowledged_writes.fetch_add(1, Ordering::Relaxed);
                acknowledged.push(AcknowledgedWrite { id, at_seconds: start.elapsed().as_secs_f64() });
            }
        }
        acknowledged
    }

    pub async fn find_lost(
        &self,
        acknowledged: &[AcknowledgedWrite],
        retry_delay: Duration,
    ) -> anyhow::Result<Vec<AcknowledgedWrite>> {
        ensure!(!acknowledged.is_empty(), "no write was acknowledged");
        let mut missing = acknowledged.to_vec();

        for _ in 1..READ_ATTEMPTS {
            if self.remove_stored(&mut missing).await.is_ok() && missing.is_empty() {
                return Ok(missing);
            }
            tokio::time::sleep(retry_delay).await;
        }

        // A read that misses even a write that is known to be stored proves no loss.
        let stored =
            acknowledged.iter().find(|write| missing.binary_search_by_key(&write.id, |other| other.id).is_err());
        let control = match stored {
            Some(write) => *write,
            None => {
                let id = self.write().await.context("no write can be read, and a new one fails")?;
                tokio::time::sleep(retry_delay).await;
                AcknowledgedWrite { id, at_seconds: 0.0 }
            }
        };
        missing.push(control);

        self.remove_stored(&mut missing).await.context("the read command")?;
        ensure!(
            !missing.contains(&control),
            "the read command does not print {}, which was just written or read; check it",
            control.id
        );
        Ok(missing)
    }

    async fn remove_stored(&self, missing: &mut Vec<AcknowledgedWrite>) -> anyhow::Result<()> {
        let mut stored = BTreeSet::new();
        if self.spec.read.contains(ID_PLACEHOLDER) {
            for write in missing.iter() {
                let command = self.spec.read.replace(ID_PLACEHOLDER, &write.id.to_string());
                let output = self.shell.output(&command, READ_TIMEOUT).await?;
                if output.failure.is_none() && numbers(&output.stdout).contains(&write.id) {
                    stored.insert(write.id);
                }
            }
        } else {
            stored = numbers(&self.shell.run(&self.spec.read, READ_TIMEOUT).await?);
        }

        missing.retain(|write| !stored.contains(&write.id));
        Ok(())
    }
}

fn numbers(output: &str) -> BTreeSet<u64> {
    output.split(|character: char| !character.is_ascii_digit()).filter_map(|digits| digits.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn lost(read: &str) -> anyhow::Result<Vec<u64>> {
        let spec = WritesSpec { write: "false {id}".to_owned(), read: read.to_owned(), from: None };
        let writer = Writer::new(spec, Shell::Local, READ_TIMEOUT);
        assert!(writer.write().await.is_err());

        let acknowledged = [1, 2, 3].map(|id| AcknowledgedWrite { id, at_seconds: 0.0 });
        Ok(writer.find_lost(&acknowledged, Duration::ZERO).await?.iter().map(|write| write.id).collect())
    }

    #[tokio::test]
    async fn reports_exactly_the_writes_that_are_not_read() {
        assert!(lost("echo 3,2,1").await.unwrap().is_empty());
        assert_eq!(lost("echo key1 23").await.unwrap(), [2, 3]);
        assert_eq!(lost("echo {id}; test {id} != 2").await.unwrap(), [2]);
        assert!(lost("echo 1 2 3; false").await.is_err());
        assert!(lost("false {id}").await.is_err());
    }

    #[tokio::test]
    async fn all_writes_are_lost_only_if_a_new_one_can_be_read() {
        let acknowledged = [AcknowledgedWrite { id: 1, at_seconds: 0.0 }];
        for (read, expected) in
            [("test {id} != 1 && echo {id}", Some(acknowledged.to_vec())), ("echo unavailable", None)]
        {
            let spec = WritesSpec { write: "true {id}".to_owned(), read: read.to_owned(), from: None };
            let writer = Writer::new(spec, Shell::Local, READ_TIMEOUT);
            assert_eq!(writer.find_lost(&acknowledged, Duration::ZERO).await.ok(), expected);
        }
    }
}
