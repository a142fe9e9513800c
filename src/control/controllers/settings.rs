//! The list of all controllers, and their configuration.

use crate::autoscaler::HpaController;
use crate::bootstrap_objects::BootstrapObjects;
use crate::bootstrap_tokens::{BootstrapSigner, TokenCleaner};
use crate::cluster_roles::ClusterRoleAggregation;
use crate::crd::CrdController;
use crate::cron_job::CronJobController;
use crate::daemon_set::DaemonSetController;
use crate::deployment::DeploymentController;
use crate::disruption::DisruptionController;
use crate::endpoints::{self, EndpointSliceMirroring, TenantEndpoints};
use crate::event_ttl::EventTtl;
use crate::fencing_witnesses::FencingWitnesses;
use crate::flow_control::FlowControl;
use crate::garbage_collector::GarbageCollector;
use crate::ingress_class::IngressClassController;
use crate::job::JobController;
use crate::job_ttl::JobTtl;
use crate::load_balancer::LoadBalancerController;
use crate::machines::Machines;
use crate::namespace::NamespaceController;
use crate::node_ipam::NodeIpam;
use crate::node_leases::NodeLeases;
use crate::node_lifecycle::NodeLifecycle;
use crate::pod_gc::PodGc;
use crate::pod_protection::PodProtection;
use crate::policy_type_checking::PolicyTypeChecker;
use crate::replicas::ReplicasController;
use crate::replicas::rebalance::Rebalancer;
use crate::resource_claim::ResourceClaimController;
use crate::resource_quota::ResourceQuotaController;
use crate::root_ca::RootCaPublisher;
use crate::service_accounts::ServiceAccountController;
use crate::service_cidrs::ServiceCidrController;
use crate::simulation::SimulationController;
use crate::stateful_set::StatefulSetController;
use crate::taint_eviction::TaintEviction;
use crate::token_secrets::{SignToken, TokenSecretController};
use crate::volumes::{
    AttachDetachController, AttributesClassProtection, EphemeralVolumeController, OrphanedPodController,
    ReplicatedVolumeController, VolumeBinder,
};
use crate::{AdapterMetrics, Heartbeats, UsageSource};
use ipnet::IpNet;
use raftsman_config::{FencingMode, LoadBalancerConfig};
use raftsman_reconciler::Controller;
use raftsman_reconciler::objects::STORAGE_CLASSES;
use raftsman_reconciler::placement::PlacementCheck;
use raftsman_state::Key;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

pub struct Settings {
    /// Objects that are recreated when deleted.
    pub bootstrap_objects: Vec<(Key, Value)>,
    /// Node heartbeats under this leadership.
    pub heartbeats: Arc<dyn Heartbeats>,
    /// Pod resource usage measured under this leadership.
    pub usage: Arc<dyn UsageSource>,
    /// Responses of metrics adapters under this leadership.
    pub adapter_metrics: Arc<AdapterMetrics>,
    /// A node without a heartbeat for this long is considered lost. If `None`, it follows the heartbeat interval.
    pub node_grace_period: Option<Duration>,
    /// `tolerationSeconds` of the not-ready and unreachable tolerations that admission adds to pods.
    pub default_toleration_seconds: i64,
    /// How long a fenced pod keeps running after its node's last acknowledged renewal. A Node may declare a longer
    /// deadline.
    pub fencing_deadline: Duration,
    pub fencing_mode: FencingMode,
    pub rebalance_after_failover: bool,
    /// The scheduler of this leadership.
    pub placement: Arc<dyn PlacementCheck>,
    /// The cluster CIDR, or one per IP family, each with the prefix length of a node's subnet.
    pub cluster_cidrs: Vec<(IpNet, u8)>,
    /// Address pools for Services of type LoadBalancer.
    pub load_balancer: LoadBalancerConfig,
    /// The first and the last NodePort.
    pub node_ports: (u16, u16),
    /// How long Events are kept.
    pub event_ttl: Duration,
    /// The number of terminated pods to keep.
    pub terminated_pod_threshold: usize,
}

/// The controllers that write the cluster's CA certificates (PEM) into ConfigMaps and service account token Secrets.
pub fn ca_publishers(ca: &str, sign: SignToken) -> Vec<Arc<dyn Controller>> {
    vec![Arc::new(TokenSecretController::new(ca, sign)), Arc::new(RootCaPublisher { pem: ca.to_owned() })]
}

/// All other controllers of a new leadership.
pub fn all(settings: Settings) -> Vec<Arc<dyn Controller>> {
    let (endpoints, slices) = endpoints::controllers();
    let creates_class = settings.bootstrap_objects.iter().any(|(key, _)| key.resource == *STORAGE_CLASSES);

    vec![
        Arc::new(BootstrapObjects { objects: settings.bootstrap_objects }),
        Arc::new(FlowControl::default()),
        Arc::new(NamespaceController),
        Arc::new(CrdController::default()),
        Arc::new(PolicyTypeChecker),
        Arc::new(ServiceAccountController),
        Arc::new(ClusterRoleAggregation::default()),
        Arc::new(NodeLeases { heartbeats: settings.heartbeats.clone() }),
        Arc::new(NodeLifecycle {
            heartbeats: settings.heartbeats.clone(),
            configured_grace_period: settings.node_grace_period,
        }),
        Arc::new(FencingWitnesses { heartbeats: settings.heartbeats.clone() }),
        Arc::new(NodeIpam::new(&settings.cluster_cidrs)),
        Arc::new(ServiceCidrController),
        Arc::new(TaintEviction::new(
            settings.default_toleration_seconds,
            settings.fencing_mode,
            Machines { heartbeats: settings.heartbeats.clone(), configured_grace_period: settings.node_grace_period },
            settings.placement.clone(),
        )),
        Arc::new(DeploymentController::default()),
        Arc::new(ReplicasController::replica_sets()),
        Arc::new(ReplicasController::replication_controllers()),
        Arc::new(StatefulSetController::default()),
        Arc::new(DaemonSetController::default()),
        Arc::new(JobController::default()),
        Arc::new(JobTtl),
        Arc::new(CronJobController),
        Arc::new(DisruptionController::default()),
        Arc::new(ResourceQuotaController::default()),
        Arc::new(HpaController::new(settings.usage, settings.adapter_metrics)),
        Arc::new(VolumeBinder::default()),
        Arc::new(AttachDetachController {
            heartbeats: settings.heartbeats.clone(),
            fencing_deadline: settings.fencing_deadline,
        }),
        Arc::new(ReplicatedVolumeController::new(
            Machines { heartbeats: settings.heartbeats.clone(), configured_grace_period: settings.node_grace_period },
            settings.fencing_mode,
            creates_class,
        )),
        Arc::new(AttributesClassProtection::default()),
        Arc::new(EphemeralVolumeController),
        Arc::new(OrphanedPodController::default()),
        Arc::new(ResourceClaimController),
        Arc::new(LoadBalancerController::new(settings.load_balancer, settings.node_ports.0..=settings.node_ports.1)),
        Arc::new(IngressClassController),
        Arc::new(endpoints),
        Arc::new(slices),
        Arc::new(EndpointSliceMirroring::default()),
        Arc::new(TenantEndpoints { pod_cidrs: settings.cluster_cidrs.iter().map(|(cidr, _)| *cidr).collect() }),
        Arc::new(GarbageCollector),
        Arc::new(SimulationController { heartbeats: settings.heartbeats.clone() }),
        Arc::new(PodGc {
            terminated_threshold: settings.terminated_pod_threshold,
            heartbeats: settings.heartbeats,
            fencing_mode: settings.fencing_mode,
            fencing_deadline: settings.fencing_deadline,
        }),
        Arc::new(PodProtection { fencing_mode: settings.fencing_mode }),
        Arc::new(Rebalancer::new(settings.rebalance_after_failover, settings.placement)),
        Arc::new(TokenCleaner),
        Arc::new(BootstrapSigner),
        Arc::new(EventTtl::new(settings.event_ttl)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{HeartbeatTable, UsageTable};
    use raftsman_reconciler::Now;
    use raftsman_reconciler::testing::extremes;

    /// Finishes in seconds or effectively never: a planner that loops up to a user-supplied number takes hours.
    #[test]
    fn planners_handle_extreme_numbers_with_bounded_work() {
        let mut key_counts = std::collections::BTreeMap::new();
        for seed in 0..16 {
            let mut cluster = extremes::cluster(seed);
            let mut rng = extremes::Rng::new(seed);
            let heartbeats = Arc::new(HeartbeatTable::default());
            let usage = Arc::new(UsageTable::default());

            let mut controllers = all(Settings {
                bootstrap_objects: Vec::new(),
                heartbeats: heartbeats.clone(),
                usage: usage.clone(),
                adapter_metrics: Arc::default(),
                node_grace_period: None,
                default_toleration_seconds: 0,
                fencing_mode: FencingMode::Auto,
                rebalance_after_failover: true,
                placement: Arc::new(raftsman_reconciler::placement::FixedPlacement { fits: true }),
                fencing_deadline: Duration::from_secs(30),
                cluster_cidrs: vec![("10.244.0.0/16".parse().unwrap(), 24), ("fd00::/56".parse().unwrap(), 64)],
                node_ports: (30000, 32767),
                load_balancer: serde_json::from_str(r#"{"pools": ["192.0.2.1-192.0.2.3", "::/0"]}"#).unwrap(),
                event_ttl: Duration::from_secs(3600),
                terminated_pod_threshold: 1,
            });
            controllers.extend(ca_publishers("", Arc::new(|_, _| None)));

            for _ in 0..4 {
                for controller in &controllers {
                    let keys = controller.all_keys(&cluster.view());
                    *key_counts.entry(controller.name()).or_insert(0) += keys.len();
                    for key in keys {
                        let now = Now { seed: rng.next_u64(), ..cluster.now() };
                        let plan = controller.plan(&cluster.view(), &key, &now);
                        extremes::check_size(&cluster, &plan, &format!("seed {seed}, {}, {key}", controller.name()));
                        extremes::execute_some(&mut cluster, &plan);
                    }
                }

                usage.replace(crate::fixtures::extreme_usage(&mut rng, &mut cluster));
                cluster.advance(rng.next_u64() % 100);
                heartbeats.record("n0", cluster.mono);
            }
        }

        let without_numbers = [
            "clusterrole-aggregation-controller",
            "customresourcedefinition-controller",
            "first-objects-controller",
            "ingress-class-controller",
            "orphaned-pod-controller",
            "pod-protection-controller",
            "serviceaccount-token-controller",
            "tenant-endpoints-controller",
            "validatingadmissionpolicy-status-controller",
            "volumeattributesclass-protection-controller",
        ];
        key_counts.retain(|name, keys| *keys == 0 && !without_numbers.contains(name));
        assert!(key_counts.is_empty(), "give `extremes::cluster` something to plan for {:?}", key_counts.keys());
    }
}
