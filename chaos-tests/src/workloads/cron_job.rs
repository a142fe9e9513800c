//! A CronJob that runs every minute, recording which minutes got a Job. Its Jobs go through the Job checks too, which
//! detect duplicate runs.

use super::{Context, NAMESPACE, PodLogDir, Workload, jobs};
use crate::record::CronTick;
use anyhow::Result;
use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::time::{Duration, SystemTime};

/// Counted from when all faults are healed.
const FINISH_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

pub(super) struct CronJob {
    log_dir: PodLogDir,
    /// The creation time, since the Unix epoch.
    created: Mutex<Duration>,
}

fn unix_time() -> Result<Duration> {
    Ok(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?)
}

impl CronJob {
    pub(super) fn new(log_dir: &PodLogDir) -> Self {
        Self { log_dir: log_dir.clone(), created: Mutex::default() }
    }
}

/// The scheduled minute of a Job, from the suffix of its name.
fn minute_of(job: &Value) -> Option<u64> {
    job["metadata"]["name"].as_str()?.strip_prefix("cron-")?.parse().ok()
}

/// The Jobs of all minutes up to `last`.
async fn jobs_until(c: &Context, last: u64) -> Result<Vec<Value>> {
    let path = format!("/apis/batch/v1/namespaces/{NAMESPACE}/jobs?labelSelector=app%3Dcron");
    let mut created = c.get_from_any_master(&path).await?["items"].as_array().cloned().unwrap_or_default();

    created.retain(|job| minute_of(job).is_some_and(|minute| minute <= last));
    Ok(created)
}

#[async_trait]
impl Workload for CronJob {
    fn name(&self) -> &'static str {
        "cron job"
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        let spec = jobs::spec(&self.log_dir, 1, jobs::CompletionMode::NonIndexed);
        let job = json!({ "metadata": { "labels": { "app": "cron" } }, "spec": spec });
        // Keep all Jobs, to count them at the end.
        let spec = json!({ "schedule": "* * * * *", "successfulJobsHistoryLimit": 100_000, "jobTemplate": job });
        let manifest =
            json!({ "apiVersion": "batch/v1", "kind": "CronJob", "metadata": { "name": "cron" }, "spec": spec });
        c.apply(manifest.to_string()).await?;
        *self.created.lock() = unix_time()?;
        Ok(())
    }

    async fn run(&self, _: &Context) -> Result<()> {
        Ok(())
    }

    async fn finish(&self, c: &Context) -> Result<()> {
        let now = unix_time()?;
        let at = c.now();
        let first = self.created.lock().as_secs() / 60 + 1;
        let last = now.as_secs() / 60;

        let is_finished = |created: &Vec<Value>| {
            let has_last = last < first || created.iter().any(|job| minute_of(job) == Some(last));
            has_last && created.iter().all(jobs::is_complete)
        };
        let created = c.sample_until(FINISH_TIMEOUT, POLL_INTERVAL, || jobs_until(c, last), is_finished).await?;

        let minute = |minute: u64| CronTick {
            at: at.saturating_sub(now.saturating_sub(Duration::from_secs(minute * 60))),
            has_job: created.iter().any(|job| minute_of(job) == Some(minute)),
        };
        let results: Vec<_> = created
            .iter()
            .map(|job| jobs::job_result(&self.log_dir, job["metadata"]["name"].as_str().unwrap_or(""), job, c))
            .collect();

        let mut record = c.record.lock();
        record.cron_ticks = (first..=last).map(minute).collect();
        record.jobs.extend(results);
        Ok(())
    }
}
