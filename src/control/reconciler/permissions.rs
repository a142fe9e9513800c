//! Write permissions of each leader task. They are compiled in rather than read from RBAC roles: a deleted role, or one
//! from an older release, must not stop the controllers.

use crate::Action;
use crate::objects::EVENTS;
use raftsman_resources::kind::Subresource;

/// For controllers that handle objects of every kind.
const ANY: &[&str] = &["*"];

/// The resources (plural names) that a controller may write, besides Events.
fn writable_resources(controller: &str) -> &'static [&'static str] {
    match controller {
        "default-scheduler" => &["pods", "persistentvolumeclaims", "persistentvolumes", "resourceclaims"],

        "deployment-controller" => &["deployments", "replicasets"],
        "replicaset-controller" => &["replicasets", "pods"],
        "replication-controller" => &["replicationcontrollers", "pods"],
        "rebalance-controller" => &["replicasets", "replicationcontrollers", "pods", "poddisruptionbudgets"],
        "pod-protection-controller" => &["pods"],
        "statefulset-controller" => &["statefulsets", "controllerrevisions", "pods", "persistentvolumeclaims"],
        "daemonset-controller" => &["daemonsets", "controllerrevisions", "pods"],
        "job-controller" => &["jobs", "pods"],
        "cronjob-controller" => &["cronjobs", "jobs"],
        "ttl-after-finished-controller" => &["jobs"],
        "disruption-controller" => &["poddisruptionbudgets", "pods"],
        "resource-claim-controller" => &["resourceclaims", "pods"],
        "federation-report-controller" => &["clusterreports", "peerreports"],
        "federation-revocation-controller" => &["serviceaccounts"],
        "federation-network-export" => &["clusterreports"],
        "federation-network-import" => &["clusternetworks"],
        "federation-service-export-controller" => &["serviceexports", "clusterreports"],
        "federation-service-import-controller" => &["serviceimports", "services", "endpointslices"],
        "federation-history-controller" => &["deployments", "replicasets", "controllerrevisions"],
        "federation-placement-controller" | "federation-work-controller" => &["works"],

        "node-controller" | "taint-eviction-controller" | "simulation-controller" => &["nodes", "pods"],
        "node-lease-controller" => &["leases"],
        "node-ipam-controller" | "fencing-witness-controller" => &["nodes"],
        "pod-garbage-collector" => &["pods", "leases"],

        "persistentvolume-binder" => &["persistentvolumes", "persistentvolumeclaims"],
        "replicated-volume-controller" => &["persistentvolumes", "persistentvolumeclaims", "storageclasses"],
        "attachdetach-controller" => &["volumeattachments"],
        "ephemeral-volume-controller" => &["persistentvolumeclaims"],
        "volumeattributesclass-protection-controller" => &["volumeattributesclasses"],
        "orphaned-pod-controller" => &["nodes"],

        "endpoint-controller" => &["endpoints"],
        "endpointslice-controller" | "endpointslicemirroring-controller" => &["endpointslices"],
        "kubernetes-endpoints" | "tenant-endpoints-controller" => &["endpoints", "endpointslices"],
        "service-controller" => &["services"],
        "service-cidr-controller" => &["servicecidrs"],

        "service-account-controller" => &["serviceaccounts"],
        "serviceaccount-token-controller" => &["secrets", "serviceaccounts"],
        "token-cleaner" => &["secrets"],
        "bootstrap-signer" | "root-ca-certificate-publisher-controller" => &["configmaps"],
        "certificate-controller" => &["certificatesigningrequests", "podcertificaterequests"],
        "clusterrole-aggregation-controller" => &["clusterroles"],
        "resourcequota-controller" => &["resourcequotas"],
        "flow-control-controller" => &["flowschemas", "prioritylevelconfigurations"],
        "validatingadmissionpolicy-status-controller" => &["validatingadmissionpolicies"],
        "apiservice-status-available-controller" => &["apiservices", "configmaps"],
        "first-objects-controller" => {
            &["namespaces", "priorityclasses", "servicecidrs", "services", "storageclasses", "configmaps"]
        }

        "garbage-collector-controller"
        | "namespace-controller"
        | "customresourcedefinition-controller"
        | "horizontal-pod-autoscaler" => ANY,
        _ => &[],
    }
}

impl Action {
    /// Whether the named controller may execute this action.
    pub fn is_allowed_for(&self, controller: &str) -> bool {
        let resource = &self.key().resource;
        if matches!(self, Self::Event(_) | Self::Query { .. }) || *resource == *EVENTS {
            return true;
        }

        // Templates can be of any kind.
        if controller == "federation-summary-controller" {
            return matches!(self, Self::Patch { subresource: Some(Subresource::Status), .. });
        }

        match writable_resources(controller) {
            // These controllers only scale, release and delete existing objects.
            ANY => !matches!(self, Self::Create { .. } | Self::Bind { .. }),
            plurals => plurals.contains(&resource.plural()),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::Action;
    use crate::objects::{EVENTS, PODS, SECRETS};
    use raftsman_state::Key;
    use serde_json::json;

    #[test]
    fn controller_may_write_only_its_own_resources() {
        let create = |resource| Action::Create { key: Key::new(resource, "default", "a"), object: json!({}) };
        assert!(create(&PODS).is_allowed_for("job-controller"));
        assert!(!create(&SECRETS).is_allowed_for("job-controller"));
        assert!(!create(&PODS).is_allowed_for("garbage-collector-controller"));
        assert!(!create(&PODS).is_allowed_for("kubelet"));
        assert!(create(&EVENTS).is_allowed_for("kubelet"));
    }
}
