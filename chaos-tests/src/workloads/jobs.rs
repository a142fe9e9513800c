//! Jobs whose pods log their completion. The Job's status must agree with the log.

use super::{Context, NAMESPACE, PodLogDir, Workload};
use crate::lab::ApiResult;
use crate::record::{JobResult, PodLogLine};
use crate::steps::BUSYBOX;
use anyhow::Result;
use async_trait::async_trait;
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const COMPLETIONS: u32 = 4;
/// Kept low, because the test machine may have only two CPUs.
const MAX_ACTIVE_JOBS: usize = 2;
const JOB_INTERVAL: Duration = Duration::from_secs(6);
/// Counted from when all faults are healed.
const FINISH_TIMEOUT: Duration = Duration::from_secs(90);

pub(super) struct Jobs(pub(super) PodLogDir);

fn jobs_path() -> String {
    format!("/apis/batch/v1/namespaces/{NAMESPACE}/jobs")
}

/// Every second Job is indexed.
fn indexed(number: u64) -> bool {
    number.is_multiple_of(2)
}

/// A Job's `completionMode`.
#[derive(Clone, Copy)]
pub(super) enum CompletionMode {
    Indexed,
    NonIndexed,
}

/// The spec of a Job whose pods write to the log file named after it.
pub(super) fn spec(log_dir: &PodLogDir, completions: u32, mode: CompletionMode) -> Value {
    let script = "instance=$(cat /proc/sys/kernel/random/uuid); sleep 1; read up rest < /proc/uptime; \
                  echo \"$up $NODE $instance ${JOB_COMPLETION_INDEX:-0}\" >> /podlogs/$JOB";
    let mode = match mode {
        CompletionMode::Indexed => "Indexed",
        CompletionMode::NonIndexed => "NonIndexed",
    };
    let variable = |name: &str, field: &str| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": field}}});

    json!({
        "completions": completions, "parallelism": 2, "completionMode": mode, "backoffLimit": 100,
        "template": {"spec": {
            "restartPolicy": "Never", "terminationGracePeriodSeconds": 1,
            "volumes": [{"name": "podlogs", "hostPath": {"path": log_dir.dir()}}],
            "containers": [{
                "name": "c", "image": BUSYBOX, "command": ["sh", "-c", script],
                "env": [variable("NODE", "spec.nodeName"), variable("JOB", "metadata.labels['job-name']")],
                "volumeMounts": [{"name": "podlogs", "mountPath": "/podlogs"}],
            }],
        }},
    })
}

pub(super) fn is_complete(job: &Value) -> bool {
    let conditions = job["status"]["conditions"].as_array().into_iter().flatten();
    conditions.into_iter().any(|condition| condition["type"] == "Complete" && condition["status"] == "True")
}

/// Combines a Job's status with what its pods have logged.
pub(super) fn job_result(log_dir: &PodLogDir, name: &str, job: &Value, c: &Context) -> JobResult {
    let status = &job["status"];
    let lines = log_dir.read(c.uptime()).remove(name).unwrap_or_default();

    let mut ran: BTreeMap<u32, Vec<PodLogLine>> = BTreeMap::new();
    for line in lines {
        if let Ok(index) = line.message.trim().parse() {
            ran.entry(index).or_default().push(line);
        }
    }

    JobResult {
        name: name.to_owned(),
        completions: job["spec"]["completions"].as_u64().map_or(COMPLETIONS, |count| count as u32),
        indexed: job["spec"]["completionMode"] == "Indexed",
        complete: is_complete(job),
        succeeded: status["succeeded"].as_u64().unwrap_or(0) as u32,
        indexes: status["completedIndexes"].as_str().unwrap_or_default().to_owned(),
        uncounted: status["uncountedTerminatedPods"].as_object().is_some_and(|pods| !pods.is_empty()),
        ran,
    }
}

impl Jobs {
    /// Records and deletes the pending Jobs that are complete.
    async fn collect_completed(&self, c: &Context, pending: &mut Vec<String>, master: usize) {
        for name in std::mem::take(pending) {
            let path = format!("{}/{name}", jobs_path());
            match c.api.get(master, &path).await {
                Ok(job) if is_complete(&job) => {
                    let result = job_result(&self.0, &name, &job, c);
                    c.record.lock().jobs.push(result);

                    let options = json!({"propagationPolicy": "Background"});
                    // A Job left behind by a failed request does no harm.
                    let _ = c.api.request(master, Method::DELETE, &path, Some(&options)).await;
                }
                _ => pending.push(name),
            }
        }
    }
}

#[async_trait]
impl Workload for Jobs {
    fn name(&self) -> &'static str {
        "jobs"
    }

    async fn prepare(&self, _: &Context) -> Result<()> {
        Ok(())
    }

    async fn run(&self, c: &Context) -> Result<()> {
        let mut pending = Vec::new();
        let mut created = 0;
        let mut master = 0;

        while !c.is_stopped() {
            master = (master + 1) % c.api.names().len().max(1);
            self.collect_completed(c, &mut pending, master).await;

            if pending.len() < MAX_ACTIVE_JOBS {
                let name = format!("job-{created}");
                // If an earlier request created the Job without a response, the retry gets 409.
                let mode = if indexed(created) { CompletionMode::Indexed } else { CompletionMode::NonIndexed };
                let spec = spec(&self.0, COMPLETIONS, mode);
                let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec});
                if let ApiResult::Response(201 | 409, _) =
                    c.api.request(master, Method::POST, &jobs_path(), Some(&job)).await
                {
                    created += 1;
                    pending.push(name);
                }
            }

            c.think(JOB_INTERVAL / 2).await;
        }

        c.set_pending_jobs(pending);
        Ok(())
    }

    async fn finish(&self, c: &Context) -> Result<()> {
        let mut pending = c.take_pending_jobs();
        let deadline = c.now() + FINISH_TIMEOUT;
        let mut master = 0;
        while !pending.is_empty() && c.now() < deadline {
            master = (master + 1) % c.api.names().len().max(1);
            self.collect_completed(c, &mut pending, master).await;
            tokio::time::sleep(Duration::from_millis(300)).await;
        }

        for name in pending {
            let job = c.api.get(master, &format!("{}/{name}", jobs_path())).await.unwrap_or_default();
            let result = job_result(&self.0, &name, &job, c);
            c.record.lock().jobs.push(result);
        }

        Ok(())
    }
}
