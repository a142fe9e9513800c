//! Fixtures shared by the tests of several controllers.

use crate::{ContainerUsage, PodUsage};
use raftsman_reconciler::Controller;
use raftsman_reconciler::objects::PODS;
use raftsman_reconciler::testing::Cluster;
use raftsman_reconciler::testing::extremes::Rng;
use std::collections::BTreeSet;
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

/// Plans only the keys that the changes after `revision` affect, the controller's own writes included, until there are
/// none. Returns the number of plans.
pub(crate) fn follow_changes(cluster: &mut Cluster, controller: &dyn Controller, mut revision: u64) -> usize {
    let mut plans = 0;
    for _ in 0..200 {
        let view = cluster.view();
        let watched = view.tables().filter(|(resource, _)| controller.watches(resource));
        let changes = watched.flat_map(|(_, table)| table.changes_after(revision).unwrap());
        let keys: BTreeSet<_> = changes.flat_map(|change| controller.affected_keys(change, &view)).collect();
        if keys.is_empty() {
            return plans;
        }

        revision = view.revision();
        plans += keys.len();
        keys.iter().for_each(|key| drop(cluster.step(controller, key)));
    }

    panic!("the controller did not converge");
}

/// Asserts that a resync by a new instance of a controller would find nothing to do.
pub(crate) fn assert_settled<C: Controller + Default>(cluster: &mut Cluster) {
    let controller = C::default();
    let view = cluster.view();

    for key in controller.all_keys(&view) {
        let plan = controller.plan(&view, &key, &cluster.now());
        assert!(plan.is_empty(), "{key}: {plan}");
    }
}
