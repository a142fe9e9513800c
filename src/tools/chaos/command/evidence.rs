//! Collects from the cluster what is needed to explain outages. What cannot be read is left out of the explanation.

use super::budgets::covers;
use super::explain::{Evidence, PodSample};
use super::injector::FaultInjector;
use super::inventory::{OwnedPod, elements, pods_path, text};
use super::kinds::FaultKind;
use raftsman_api::volumes::LOCAL_PATH;
use raftsman_client::connect::Cluster;
use serde_json::Value;
use std::convert::Infallible;
use std::time::{Duration, Instant};
use tokio::sync::watch;

const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// A little longer than the default grace period.
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(35);
const SIGKILL_EXIT_CODE: i64 = 137;

pub type PodSamples = watch::Sender<Vec<PodSample>>;

/// Records every change of a target.
pub async fn record_pods(injector: &FaultInjector, start: Instant, samples: &PodSamples) -> Infallible {
    loop {
        // Faults break the watch. The next one starts with the current state.
        let _ = watch_pods(injector, start, samples).await;
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

async fn watch_pods(injector: &FaultInjector, start: Instant, samples: &PodSamples) -> anyhow::Result<()> {
    let path = format!("{}?watch=true", pods_path(injector.application.namespace()));
    let mut lines = injector.testbed.api.lines(&path, "application/json").await?;

    while let Some(line) = lines.next().await? {
        let at = start.elapsed();
        let event: Value = serde_json::from_slice(&line)?;
        let pod = injector.inventory.with_owners(event["object"].clone()).await?;
        if !injector.application.includes(&pod) {
            continue;
        }

        let containers = elements(&pod.object["status"]["containerStatuses"]);
        let deleted = event["type"] == "DELETED";
        let sample = PodSample {
            at,
            uid: pod.uid().to_owned(),
            workload: pod.workload(),
            node: pod.node().to_owned(),
            started: pod.is_running() && containers.iter().all(|status| status["state"]["running"].is_object()),
            start_times: containers
                .iter()
                .map(|status| text(&status["state"]["running"]["startedAt"]).to_owned())
                .collect(),
            ready: pod.is_ready() && !deleted,
            killed: pod.is_terminating()
                && pod.object["spec"]["terminationGracePeriodSeconds"] != 0
                && containers.iter().any(|status| status["state"]["terminated"]["exitCode"] == SIGKILL_EXIT_CODE),
            deleted,
        };
        samples.send_modify(|samples| samples.push(sample));
    }
    Ok(())
}

/// Adds the budgets, volumes and strategies of the pods that were hit, and waits to see how those that got SIGTERM end.
pub async fn complete(injector: &FaultInjector, evidence: &mut Evidence, samples: &PodSamples) {
    let budgets = injector.budgets(injector.application.namespace()).await;
    for pod in evidence.faults.iter().flat_map(|fault| &fault.pods) {
        if let (Ok(budgets), Ok(typed)) = (&budgets, pod.typed())
            && !budgets.iter().any(|budget| covers(budget, &typed))
        {
            evidence.without_budget.insert(pod.workload());
        }
        if has_local_volume(&injector.testbed.api, pod).await.unwrap_or_default() {
            evidence.with_local_volume.insert(pod.workload());
        }
    }

    let restarts = evidence.faults.iter().filter(|fault| fault.kind == FaultKind::RollingRestart);
    for workload in restarts.filter_map(|fault| Some(fault.pods.first()?.workload())) {
        let object = injector.inventory.read(&workload).await.unwrap_or_default();
        if object["spec"]["strategy"]["type"] == "Recreate" {
            evidence.with_recreate_strategy.insert(workload);
        }
    }

    let graceful = evidence.faults.iter().filter(|fault| fault.kind.is_graceful());
    let uids: Vec<&str> = graceful.flat_map(|fault| &fault.pods).map(OwnedPod::uid).collect();
    let mut changes = samples.subscribe();
    let terminated = changes.wait_for(|samples| {
        let mut latest = uids.iter().filter_map(|uid| samples.iter().rfind(|sample| sample.uid == *uid));
        latest.all(|sample| sample.deleted || sample.ready)
    });
    let _ = tokio::time::timeout(TERMINATION_TIMEOUT, terminated).await;
}

async fn has_local_volume(api: &Cluster, pod: &OwnedPod) -> anyhow::Result<bool> {
    for volume in elements(&pod.object["spec"]["volumes"]) {
        let Some(claim) = volume["persistentVolumeClaim"]["claimName"].as_str() else { continue };
        let claim = api.read(&format!("/api/v1/namespaces/{}/persistentvolumeclaims/{claim}", pod.namespace())).await?;
        let bound = api.read(&format!("/api/v1/persistentvolumes/{}", text(&claim["spec"]["volumeName"]))).await?;

        if is_local(&bound["spec"]) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_local(volume_spec: &Value) -> bool {
    let is_directory = volume_spec["local"].is_object() || volume_spec["hostPath"].is_object();
    volume_spec["csi"]["driver"] == LOCAL_PATH || (is_directory && volume_spec["nodeAffinity"].is_object())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn volumes_of_the_default_class_are_local() {
        assert!(is_local(&json!({ "csi": { "driver": LOCAL_PATH } })));
        assert!(is_local(&json!({ "local": {}, "nodeAffinity": {} })));
        assert!(!is_local(&json!({ "csi": { "driver": "zonal.example.com" }, "nodeAffinity": {} })));
    }
}
