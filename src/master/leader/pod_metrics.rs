//! Collects the resource usage of autoscaled pods from their nodes while this member is leader.

use raftsman_apiserver::ContainerMeasurement;
use raftsman_apiserver::write::Api;
use raftsman_apiserver::{NodeClients, pod_usage};
use raftsman_controllers::{ContainerUsage, PodUsage, UsageTable, autoscaled_pods};
use raftsman_util::panic_guard;
use std::sync::Arc;
use std::time::Duration;

/// Matches the HPA sync interval.
const SCRAPE_INTERVAL: Duration = Duration::from_secs(15);

/// Refreshes the table until leadership ends.
pub async fn run(api: Arc<Api>, nodes: Arc<NodeClients>, table: Arc<UsageTable>) {
    let mut ticks = tokio::time::interval(SCRAPE_INTERVAL);
    loop {
        ticks.tick().await;

        // This may read the labels of every pod.
        let view = api.store().view();
        let pods = match panic_guard::try_catch_blocking(move || autoscaled_pods(&view)).await {
            Ok(pods) => pods,
            Err(panicked) => {
                panicked.record("usages", "listing the autoscaled pods");
                Vec::new()
            }
        };

        let measured = if pods.is_empty() { Vec::new() } else { pod_usage(&api, &nodes, &pods).await };
        table.replace(measured.into_iter().map(|usage| {
            let containers = usage.containers.into_iter();
            let containers = containers
                .map(|ContainerMeasurement { name, cpu, memory }| ContainerUsage { name, cpu, memory })
                .collect();
            (usage.pod, PodUsage { time: usage.time, window: usage.window, containers })
        }));
    }
}
