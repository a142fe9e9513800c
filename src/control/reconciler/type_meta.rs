//! The types of the objects that controllers refer to.

/// An object's `apiVersion` and `kind`, which Events and owner references state but a stored object's key does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TypeMeta {
    pub api_version: &'static str,
    pub kind: &'static str,
}

impl TypeMeta {
    pub const CRON_JOB: Self = Self::new("batch/v1", "CronJob");
    pub const DAEMON_SET: Self = Self::new("apps/v1", "DaemonSet");
    pub const DEPLOYMENT: Self = Self::new("apps/v1", "Deployment");
    pub const ENDPOINTS: Self = Self::new("v1", "Endpoints");
    pub const ENDPOINT_SLICE: Self = Self::new("discovery.k8s.io/v1", "EndpointSlice");
    pub const HORIZONTAL_POD_AUTOSCALER: Self = Self::new("autoscaling/v2", "HorizontalPodAutoscaler");
    pub const INGRESS: Self = Self::new("networking.k8s.io/v1", "Ingress");
    pub const JOB: Self = Self::new("batch/v1", "Job");
    pub const NODE: Self = Self::new("v1", "Node");
    pub const PERSISTENT_VOLUME: Self = Self::new("v1", "PersistentVolume");
    pub const PERSISTENT_VOLUME_CLAIM: Self = Self::new("v1", "PersistentVolumeClaim");
    pub const POD: Self = Self::new("v1", "Pod");
    pub const POD_DISRUPTION_BUDGET: Self = Self::new("policy/v1", "PodDisruptionBudget");
    pub const REPLICATION_CONTROLLER: Self = Self::new("v1", "ReplicationController");
    pub const REPLICA_SET: Self = Self::new("apps/v1", "ReplicaSet");
    pub const SERVICE: Self = Self::new("v1", "Service");
    pub const STATEFUL_SET: Self = Self::new("apps/v1", "StatefulSet");

    const fn new(api_version: &'static str, kind: &'static str) -> Self {
        Self { api_version, kind }
    }
}
