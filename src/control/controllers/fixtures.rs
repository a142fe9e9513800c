//! Fixtures shared by the tests of several controllers.

use crate::{ContainerUsage, PodUsage};
use raftsman_reconciler::objects::PODS;
use raftsman_reconciler::testing::Cluster;
use raftsman_reconciler::testing::extremes::Rng;
use std::sync::Arc;
use std::time::Duration;

/// A pod garbage collector. Test nodes declare no fencing policy, so it behaves as in Kubernetes.
pub(crate) fn pod_gc() -> crate::pod_gc::PodGc {
    let heartbeats = Arc::new(crate::HeartbeatTable::default());
    crate::pod_gc::PodGc {
        terminated_threshold: 0,
        fencing_mode: Default::default(),
        heartbeats,
        fencing_deadline: Duration::from_secs(30),
    }
}

/// A taint eviction controller with default settings, for which every pod fits elsewhere and every silent machine is lost.
pub(crate) fn taint_eviction(fencing_mode: raftsman_config::FencingMode) -> crate::taint_eviction::TaintEviction {
    let placement = Arc::new(raftsman_reconciler::placement::FixedPlacement { fits: true });
    crate::taint_eviction::TaintEviction::new(0, fencing_mode, lost_machines(), placement)
}

/// Without a grace period, every machine is lost.
pub(crate) fn lost_machines() -> crate::machines::Machines {
    let heartbeats = Arc::new(crate::HeartbeatTable::default());
    crate::machines::Machines { heartbeats, configured_grace_period: Some(Duration::ZERO) }
}

/// Extreme resource usage for the cluster's pods.
pub(crate) fn extreme_usage(rng: &mut Rng, cluster: &mut Cluster) -> Vec<(String, PodUsage)> {
    let pods: Vec<String> = cluster.view().list(&PODS, None).map(|pod| pod.meta.uid.to_string()).collect();
    let time = cluster.now().time;
    let mut used = || {
        let cpu = rng.choose(&[0, 1, u64::MAX]);
        let memory = rng.choose(&[0, 1, u64::MAX]);
        let containers = vec![ContainerUsage { name: "c".to_owned(), cpu, memory }];
        PodUsage { time, window: Duration::from_secs(15), containers }
    };
    pods.into_iter().map(|pod| (pod, used())).collect()
}
