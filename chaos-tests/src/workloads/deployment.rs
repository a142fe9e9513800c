//! A Deployment that is scaled up and down, and rolled out whenever it is fully available.

use super::{Context, NAMESPACE, Workload, setup};
use crate::lab::ApiResult;
use crate::record::{DeploymentTarget, RecoveryResult};
use anyhow::{Result, ensure};
use async_trait::async_trait;
use http::Method;
use rand::RngExt;
use serde_json::{Value, json};
use std::time::Duration;

pub const NAME: &str = "scaled";
/// Longer than it takes to replace a lost node's pods.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);

pub(super) struct Deployment;

fn path() -> String {
    format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments/{NAME}")
}

fn manifest() -> String {
    format!(
        r#"
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {NAME}}}
spec:
  replicas: 3
  strategy: {{rollingUpdate: {{maxUnavailable: 1, maxSurge: 1}}}}
  selector: {{matchLabels: {{app: {NAME}}}}}
  template:
    metadata: {{labels: {{app: {NAME}}}}}
    spec:
      terminationGracePeriodSeconds: 3
      containers: [{}]
"#,
        setup::web_container()
    )
}

/// Whether the Deployment has exactly `replicas` pods, all updated and available.
fn is_settled(object: &Value, replicas: u32) -> bool {
    let status = &object["status"];
    let counts = ["replicas", "updatedReplicas", "readyReplicas", "availableReplicas"];
    status["observedGeneration"] == object["metadata"]["generation"]
        && object["spec"]["replicas"] == replicas
        && counts.iter().all(|count| status[count].as_u64() == Some(replicas.into()))
}

/// Tries each master in turn until one accepts the patch. Returns `false` if the workloads are stopped first.
async fn patch(c: &Context, body: &Value) -> bool {
    let mut master = 0;
    while !c.is_stopped() {
        if let ApiResult::Response(200, _) = c.api.request(master, Method::PATCH, &path(), Some(body)).await {
            return true;
        }
        master = (master + 1) % c.api.names().len().max(1);
        c.pause(Duration::from_millis(200)).await;
    }
    false
}

async fn settle(c: &Context, replicas: u32) -> Option<Duration> {
    let deadline = c.now() + SETTLE_TIMEOUT;
    let mut master = 0;
    while !c.is_stopped() && c.now() < deadline {
        match c.api.get(master, &path()).await {
            Ok(object) if is_settled(&object, replicas) => return Some(c.now()),
            Ok(_) => {}
            Err(_) => master = (master + 1) % c.api.names().len().max(1),
        }
        c.pause(Duration::from_millis(300)).await;
    }
    None
}

/// Checks both the Deployment's status and the actual number of pods.
async fn ensure_exact_replicas(c: &Context, replicas: u32) -> Result<()> {
    let object = c.get_from_any_master(&path()).await?;
    ensure!(is_settled(&object, replicas), "its status is {}", object["status"]);
    let pods =
        c.get_from_any_master(&format!("/api/v1/namespaces/{NAMESPACE}/pods?labelSelector=app%3D{NAME}")).await?;
    let is_terminating = |pod: &&Value| pod["metadata"]["deletionTimestamp"].is_string();
    let all: Vec<&Value> = pods["items"].as_array().into_iter().flatten().filter(|pod| !is_terminating(pod)).collect();
    ensure!(all.len() == replicas as usize, "there are {} pods", all.len());
    Ok(())
}

#[derive(PartialEq, Eq)]
enum Change {
    Scale,
    Rollout,
}

/// Applies one change and waits for it to settle. The target is recorded before the patch is sent.
async fn step(c: &Context, replicas: u32, change: Change, body: &Value) -> bool {
    let target = DeploymentTarget { at: c.now(), replicas, rollout: change == Change::Rollout, reached: None };
    c.record.lock().targets.push(target);

    if !patch(c, body).await {
        return false;
    }

    let reached = settle(c, replicas).await;
    if let Some(last) = c.record.lock().targets.last_mut() {
        last.reached = reached;
    }
    if reached.is_none() && !c.is_stopped() {
        c.note(format!("Deployment {NAME} was not at {replicas} within {} s", SETTLE_TIMEOUT.as_secs()));
    }

    reached.is_some()
}

#[async_trait]
impl Workload for Deployment {
    fn name(&self) -> &'static str {
        "deployment"
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        c.apply(manifest()).await?;
        c.kubectl(&format!("rollout status deployment/{NAME} --timeout=120s --request-timeout=0")).await?;
        let target =
            DeploymentTarget { at: Duration::ZERO, replicas: 3, rollout: false, reached: Some(Duration::ZERO) };
        c.record.lock().targets.push(target);
        Ok(())
    }

    async fn run(&self, c: &Context) -> Result<()> {
        let mut rng = c.rng(100);
        let mut round = 0;

        while !c.is_stopped() {
            let replicas = rng.random_range(2..=6);
            let scaled = step(c, replicas, Change::Scale, &json!({"spec": {"replicas": replicas}})).await;
            c.think(Duration::from_secs(2)).await;

            // A rollout's guarantees only hold from a fully available state.
            if scaled && !c.is_stopped() {
                round += 1;
                let annotation = json!({"chaos/round": round.to_string()});
                let template = json!({"spec": {"template": {"metadata": {"annotations": annotation}}}});
                step(c, replicas, Change::Rollout, &template).await;
                c.think(Duration::from_secs(2)).await;
            }
        }

        Ok(())
    }

    /// Checks that the Deployment ends with exactly the last requested size.
    async fn finish(&self, c: &Context) -> Result<()> {
        let Some(replicas) = c.record.lock().targets.last().map(|target| target.replicas) else { return Ok(()) };
        let start = c.now();

        // The last patch may not have been applied before the workloads stopped, so repeat it.
        let body = json!({"spec": {"replicas": replicas}});
        let try_patch = async |master: usize| {
            matches!(c.api.request(master, Method::PATCH, &path(), Some(&body)).await, ApiResult::Response(200, _))
        };
        let mut master = 0;
        while !try_patch(master).await && c.now() < start + SETTLE_TIMEOUT {
            master = (master + 1) % c.api.names().len().max(1);
            tokio::time::sleep(Duration::from_millis(200)).await;
        }

        let name = format!("deployment {NAME} ends with exactly {replicas} pods");
        let mut last_error = String::new();
        let mut after = None;
        while after.is_none() && c.now() < start + SETTLE_TIMEOUT {
            match ensure_exact_replicas(c, replicas).await {
                Ok(()) => after = Some(c.now() - start),
                Err(error) => last_error = format!("{error:#}"),
            }
            tokio::time::sleep(Duration::from_millis(300)).await;
        }

        c.record.lock().recovery_checks.push(RecoveryResult { name, after, last_error });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settled_requires_exact_counts_and_observed_generation() {
        let object = |observed: u32, ready: u32| {
            json!({"metadata": {"generation": 4}, "spec": {"replicas": 3},
                "status": {"observedGeneration": observed, "replicas": 3, "updatedReplicas": 3, "readyReplicas": ready,
                           "availableReplicas": ready}})
        };
        assert!(is_settled(&object(4, 3), 3));
        assert!(!is_settled(&object(3, 3), 3) && !is_settled(&object(4, 2), 3) && !is_settled(&object(4, 3), 4));
    }
}
