//! A CronJob of every minute: which minutes got their Job. These are judged as all Jobs are, so that no run is doubled either.

use super::{Context, Diary, NAMESPACE, Workload, jobs};
use crate::record::Minute;
use anyhow::Result;
use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::time::{Duration, SystemTime};

/// Once everything is healed.
const PATIENCE: Duration = Duration::from_secs(90);

/// See the module.
pub(super) struct CronJob {
    diary: Diary,
    /// When it was made, since 1970.
    made: Mutex<Duration>,
}

fn wall() -> Result<Duration> {
    Ok(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?)
}

impl CronJob {
    pub(super) fn new(diary: &Diary) -> Self {
        Self { diary: diary.clone(), made: Mutex::default() }
    }
}

/// The minute that a Job is for: its name ends in it.
fn minute_of(job: &Value) -> Option<u64> {
    job["metadata"]["name"].as_str()?.strip_prefix("cron-")?.parse().ok()
}

#[async_trait]
impl Workload for CronJob {
    fn name(&self) -> &'static str {
        "cron job"
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        let job = json!({ "metadata": { "labels": { "app": "cron" } }, "spec": jobs::spec(&self.diary, 1, false) });
        // All are kept: they are counted at the end.
        let spec = json!({ "schedule": "* * * * *", "successfulJobsHistoryLimit": 100_000, "jobTemplate": job });
        let manifest =
            json!({ "apiVersion": "batch/v1", "kind": "CronJob", "metadata": { "name": "cron" }, "spec": spec });
        c.apply(manifest.to_string()).await?;
        *self.made.lock() = wall()?;
        Ok(())
    }

    async fn run(&self, _: &Context) -> Result<()> {
        Ok(())
    }

    async fn finish(&self, c: &Context) -> Result<()> {
        let (now, at) = (wall()?, c.now());
        let (first, last) = (self.made.lock().as_secs() / 60 + 1, now.as_secs() / 60);
        let path = format!("/apis/batch/v1/namespaces/{NAMESPACE}/jobs?labelSelector=app%3Dcron");
        let made = loop {
            let mut made = c.any(&path).await?["items"].as_array().cloned().unwrap_or_default();
            made.retain(|job| minute_of(job).is_some_and(|minute| minute <= last));
            let has_last = last < first || made.iter().any(|job| minute_of(job) == Some(last));
            if has_last && made.iter().all(jobs::complete) || c.now() >= at + PATIENCE {
                break made;
            }
            tokio::time::sleep(Duration::from_millis(300)).await;
        };
        let minute = |minute: u64| Minute {
            at: at.saturating_sub(now.saturating_sub(Duration::from_secs(minute * 60))),
            has_job: made.iter().any(|job| minute_of(job) == Some(minute)),
        };
        let ends: Vec<_> = made
            .iter()
            .map(|job| jobs::end(&self.diary, job["metadata"]["name"].as_str().unwrap_or(""), job, c))
            .collect();
        let mut record = c.record.lock();
        record.minutes = (first..=last).map(minute).collect();
        record.jobs.extend(ends);
        Ok(())
    }
}
