//! The list of controllers, and what they must be told.

use crate::autoscaler::Autoscalers;
use crate::bootstrap_tokens::{BootstrapSigner, TokenCleaner};
use crate::cluster_roles::ClusterRoleAggregation;
use crate::cron_job::CronJobs;
use crate::daemon_set::DaemonSets;
use crate::definitions::Definitions;
use crate::deployment::Deployments;
use crate::devices::DeviceClaims;
use crate::disruption::Disruptions;
use crate::endpoints::{self, EndpointSliceMirroring};
use crate::event_ttl::EventTtl;
use crate::fencing_witnesses::FencingWitnesses;
use crate::first_objects::FirstObjects;
use crate::flow_control::FlowControl;
use crate::garbage::Garbage;
use crate::ingress_class::IngressClasses;
use crate::job::Jobs;
use crate::job_ttl::JobTtl;
use crate::load_balancer::LoadBalancers;
use crate::namespace::Namespaces;
use crate::node_ipam::NodeIpam;
use crate::node_leases::NodeLeases;
use crate::node_lifecycle::NodeLifecycle;
use crate::pod_gc::PodGc;
use crate::policy_types::PolicyTypes;
use crate::replicas::Replicas;
use crate::resource_quota::ResourceQuotas;
use crate::root_ca::RootCa;
use crate::service_accounts::ServiceAccounts;
use crate::service_cidrs::ServiceCidrs;
use crate::simulation::Simulation;
use crate::stateful_set::StatefulSets;
use crate::taint_eviction::TaintEviction;
use crate::token_secrets::{SignToken, TokenSecrets};
use crate::volumes::{Attachments, EphemeralClaims, OrphanedPods, Volumes};
use crate::{Controller, Heartbeats, Key, Readings, Usages};
use ipnet::IpNet;
use raftsman_api::config::LoadBalancerConfig;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// What controllers must be told.
pub struct Settings {
    /// Objects that are made again when they were deleted.
    pub first_objects: Vec<(Key, Value)>,
    /// PEM of the cluster's CA certificates.
    pub ca_pem: String,
    /// Signs the tokens that Secrets hold.
    pub sign_token: SignToken,
    /// Signs of life of nodes under this leadership.
    pub heartbeats: Arc<dyn Heartbeats>,
    /// What pods use, as far as it was measured under this leadership.
    pub usages: Arc<dyn Usages>,
    /// What adapters of metrics said under this leadership.
    pub readings: Arc<Readings>,
    /// A node that was not heard of for so long is lost.
    pub node_grace: Duration,
    /// A fenced pod runs for so long after its node was last acknowledged, or for as long as its Node says if that is longer.
    pub fencing_deadline: Duration,
    /// Range of all pods' addresses, or one of each family, with the prefix length of one node's part of it.
    pub pod_ranges: Vec<(IpNet, u8)>,
    /// Addresses that Services of type LoadBalancer are given.
    pub load_balancer: LoadBalancerConfig,
    /// How long Events are kept.
    pub event_ttl: Duration,
    /// Ended pods kept.
    pub terminated_pods: usize,
}

/// All controllers of a new leadership.
pub fn all(settings: Settings) -> Vec<Arc<dyn Controller>> {
    let (endpoints, slices) = endpoints::of_services();
    vec![
        Arc::new(FirstObjects { objects: settings.first_objects }),
        Arc::new(FlowControl::default()),
        Arc::new(Namespaces),
        Arc::new(Definitions),
        Arc::new(PolicyTypes),
        Arc::new(ServiceAccounts),
        Arc::new(TokenSecrets { ca_pem: settings.ca_pem.clone(), sign: settings.sign_token }),
        Arc::new(RootCa { pem: settings.ca_pem }),
        Arc::new(ClusterRoleAggregation),
        Arc::new(NodeLeases { heartbeats: settings.heartbeats.clone() }),
        Arc::new(NodeLifecycle { heartbeats: settings.heartbeats.clone(), grace: settings.node_grace }),
        Arc::new(FencingWitnesses { heartbeats: settings.heartbeats.clone() }),
        Arc::new(NodeIpam::new(&settings.pod_ranges)),
        Arc::new(ServiceCidrs),
        Arc::new(TaintEviction),
        Arc::new(Deployments),
        Arc::new(Replicas::replica_sets()),
        Arc::new(Replicas::replication_controllers()),
        Arc::new(StatefulSets),
        Arc::new(DaemonSets),
        Arc::new(Jobs),
        Arc::new(JobTtl),
        Arc::new(CronJobs),
        Arc::new(Disruptions::default()),
        Arc::new(ResourceQuotas::default()),
        Arc::new(Autoscalers::new(settings.usages, settings.readings)),
        Arc::new(Volumes),
        Arc::new(Attachments),
        Arc::new(EphemeralClaims),
        Arc::new(OrphanedPods),
        Arc::new(DeviceClaims),
        Arc::new(LoadBalancers { config: settings.load_balancer }),
        Arc::new(IngressClasses),
        Arc::new(endpoints),
        Arc::new(slices),
        Arc::new(EndpointSliceMirroring),
        Arc::new(Garbage),
        Arc::new(Simulation { heartbeats: settings.heartbeats.clone() }),
        Arc::new(PodGc {
            terminated_threshold: settings.terminated_pods,
            heartbeats: settings.heartbeats,
            fencing_deadline: settings.fencing_deadline,
        }),
        Arc::new(TokenCleaner),
        Arc::new(BootstrapSigner),
        Arc::new(EventTtl { ttl: settings.event_ttl }),
    ]
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::testing::extremes;
    use crate::{HeartbeatTable, Now, UsageTable};

    /// Finished in seconds, or not at all: who goes through all numbers up to a user's takes hours.
    #[test]
    fn no_planner_overflows_or_plans_more_for_a_number_than_for_what_exists() {
        let mut asked = std::collections::BTreeMap::new();
        for seed in 0..16 {
            let mut cluster = extremes::cluster(seed);
            let mut dice = extremes::Dice(seed);
            let heartbeats = Arc::new(HeartbeatTable::default());
            let usages = Arc::new(UsageTable::default());
            let controllers = all(Settings {
                first_objects: Vec::new(),
                ca_pem: String::new(),
                sign_token: Arc::new(|_, _| None),
                heartbeats: heartbeats.clone(),
                usages: usages.clone(),
                readings: Arc::default(),
                node_grace: Duration::from_secs(5),
                fencing_deadline: Duration::from_secs(30),
                pod_ranges: vec![("10.244.0.0/16".parse().unwrap(), 24), ("fd00::/56".parse().unwrap(), 64)],
                load_balancer: serde_json::from_str(r#"{"pools": ["192.0.2.1-192.0.2.3", "::/0"]}"#).unwrap(),
                event_ttl: Duration::from_secs(3600),
                terminated_pods: 1,
            });
            for _ in 0..4 {
                for controller in &controllers {
                    let keys = controller.all(&cluster.view());
                    *asked.entry(controller.name()).or_insert(0) += keys.len();
                    for key in keys {
                        let now = Now { seed: dice.roll(), ..cluster.now() };
                        let plan = controller.plan(&cluster.view(), &key, &now);
                        extremes::check_size(&cluster, &plan, &format!("seed {seed}, {}, {key}", controller.name()));
                        extremes::begin(&mut cluster, &plan);
                    }
                }
                usages.replace(extremes::usage(&mut dice, &mut cluster));
                cluster.pass(dice.roll() % 100);
                heartbeats.beat("n0", cluster.mono);
            }
        }
        let without_numbers = [
            "customresourcedefinition-controller",
            "first-objects-controller",
            "ingress-class-controller",
            "orphaned-pod-controller",
            "serviceaccount-token-controller",
            "validatingadmissionpolicy-status-controller",
        ];
        asked.retain(|name, keys| *keys == 0 && !without_numbers.contains(name));
        assert!(asked.is_empty(), "give `extremes::cluster` something to plan for {:?}", asked.keys());
    }
}
