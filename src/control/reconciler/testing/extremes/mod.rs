//! Generates clusters with the most extreme numbers that the API accepts. Planners must neither overflow nor use time
//! or memory in proportion to such a number.

mod placement;
mod plans;
mod rng;
mod system_objects;
mod workloads;

use super::Cluster;
use serde_json::json;

pub use plans::{check_size, execute_some};
pub use rng::Rng;

/// A small cluster with an object of every kind that has numeric fields.
pub fn cluster(seed: u64) -> Cluster {
    let mut rng = Rng::new(seed);
    let rng = &mut rng;
    let mut cluster = Cluster::default();

    let deleting = rng.next_u64().is_multiple_of(8);
    let mut namespace = json!({
        "apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "x"}, "spec": {"finalizers": ["kubernetes"]},
    });
    if deleting {
        namespace["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:00Z".into();
    }
    cluster.put(namespace);

    system_objects::nodes(rng, &mut cluster);
    workloads::replicas(rng, &mut cluster);
    workloads::stateful_set(rng, &mut cluster);
    workloads::daemon_set(rng, &mut cluster);
    workloads::job(rng, &mut cluster);
    workloads::cron_job(rng, &mut cluster);
    workloads::budget(rng, &mut cluster);
    system_objects::quota(rng, &mut cluster);
    workloads::autoscaler(rng, &mut cluster);
    system_objects::service(rng, &mut cluster);
    system_objects::volumes(rng, &mut cluster);
    placement::constrained_pods(rng, &mut cluster);
    placement::csi_volumes(rng, &mut cluster);
    placement::devices(rng, &mut cluster);
    system_objects::addresses(rng, &mut cluster);
    system_objects::expiring(rng, &mut cluster);

    cluster
}
