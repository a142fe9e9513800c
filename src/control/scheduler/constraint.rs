//! `v1 TopologySpreadConstraint`, compiled.

use crate::term::{self, Term};
use k8s_openapi::api::core::v1::TopologySpreadConstraint;
use raftsman_apimachinery::selector::{Operator, Selector};
use raftsman_state::Key;
use raftsman_state::Meta;

/// How evenly pods are to be spread over the values of a node label.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpreadConstraint {
    /// `topologyKey`, and the pods of the same namespace that are counted.
    pub term: Term,
    /// `maxSkew`.
    pub max_skew: i64,
    /// `minDomains`: with fewer domains than this, the global minimum is zero.
    pub min_domains: i64,
    /// `whenUnsatisfiable: DoNotSchedule`.
    pub required: bool,
    /// Nodes that the pod's node affinity excludes do not count.
    pub honors_affinity: bool,
    /// Nodes with taints that the pod does not tolerate do not count.
    pub honors_taints: bool,
}

impl SpreadConstraint {
    /// Compiles one of a pod's constraints.
    pub fn new(constraint: &TopologySpreadConstraint, pod: &Key, meta: &Meta) -> Self {
        let with_pod_labels =
            |selector| term::with_own_labels(selector, constraint.match_label_keys.as_ref(), meta, Operator::In);
        let selector = term::selector(constraint.label_selector.as_ref()).map(with_pod_labels);
        Self {
            term: Term::in_namespace(pod.namespace(), selector, &constraint.topology_key),
            max_skew: constraint.max_skew.into(),
            min_domains: constraint.min_domains.unwrap_or(1).into(),
            required: constraint.when_unsatisfiable == "DoNotSchedule",
            honors_affinity: constraint.node_affinity_policy.as_deref() != Some("Ignore"),
            honors_taints: constraint.node_taints_policy.as_deref() == Some("Honor"),
        }
    }

    /// Upstream's default constraints for pods that have none.
    pub fn system_defaults() -> [TopologySpreadConstraint; 2] {
        let preference = |key: &str, max_skew| TopologySpreadConstraint {
            topology_key: key.to_owned(),
            max_skew,
            when_unsatisfiable: "ScheduleAnyway".to_owned(),
            ..TopologySpreadConstraint::default()
        };
        [preference(HOSTNAME, 3), preference(ZONE, 5)]
    }

    /// The constraint with this pod selector.
    pub fn with_selector(mut self, selector: &Selector) -> Self {
        self.term.selector = Some(selector.clone());
        self
    }

    /// The topology key.
    pub fn key(&self) -> &str {
        &self.term.topology_key
    }

    /// Whether the constraint counts a pod of its namespace.
    pub fn selects(&self, meta: &Meta) -> bool {
        self.term.selector.as_ref().is_some_and(|selector| selector.matches(|key| meta.label(key)))
    }
}

pub const HOSTNAME: &str = raftsman_api::volumes::HOSTNAME;
pub const ZONE: &str = "topology.kubernetes.io/zone";
pub const REGION: &str = "topology.kubernetes.io/region";
