//! What each duty of the leader may write. This is part of the program, not read from roles in the cluster: a role that somebody
//! deletes, or that an older release made, must not stop the controllers.

use crate::Action;
use crate::objects::EVENTS;

/// For those whose work is about objects of every kind.
const ANY: &[&str] = &["*"];

/// The plurals that a duty writes, beside Events.
fn written_by(duty: &str) -> &'static [&'static str] {
    match duty {
        "default-scheduler" => &["pods", "persistentvolumeclaims", "persistentvolumes", "resourceclaims"],

        "deployment-controller" => &["deployments", "replicasets"],
        "replicaset-controller" => &["replicasets", "pods"],
        "replication-controller" => &["replicationcontrollers", "pods"],
        "statefulset-controller" => &["statefulsets", "controllerrevisions", "pods", "persistentvolumeclaims"],
        "daemonset-controller" => &["daemonsets", "controllerrevisions", "pods"],
        "job-controller" => &["jobs", "pods"],
        "cronjob-controller" => &["cronjobs", "jobs"],
        "ttl-after-finished-controller" => &["jobs"],
        "disruption-controller" => &["poddisruptionbudgets", "pods"],
        "resource-claim-controller" => &["resourceclaims", "pods"],

        "node-controller" | "taint-eviction-controller" | "simulation-controller" => &["nodes", "pods"],
        "node-lease-controller" => &["leases"],
        "node-ipam-controller" | "fencing-witness-controller" => &["nodes"],
        "pod-garbage-collector" => &["pods", "leases"],

        "persistentvolume-binder" => &["persistentvolumes", "persistentvolumeclaims"],
        "attachdetach-controller" => &["volumeattachments"],
        "ephemeral-volume-controller" => &["persistentvolumeclaims"],
        "orphaned-pod-controller" => &["nodes"],

        "endpoint-controller" => &["endpoints"],
        "endpointslice-controller" | "endpointslicemirroring-controller" => &["endpointslices"],
        "kubernetes-endpoints" => &["endpoints", "endpointslices"],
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
    /// Whether the duty of this name may do it.
    pub fn is_allowed_to(&self, duty: &str) -> bool {
        let resource = &self.key().resource;
        if matches!(self, Self::Event(_) | Self::Ask { .. }) || *resource == *EVENTS {
            return true;
        }
        match written_by(duty) {
            // They scale, release and delete what others have made.
            ANY => !matches!(self, Self::Create { .. } | Self::Bind { .. }),
            plurals => plurals.contains(&resource.plural()),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::objects::{EVENTS, PODS, SECRETS};
    use crate::{Action, Key};
    use serde_json::json;

    #[test]
    fn a_duty_writes_what_its_work_is_about_and_nothing_else() {
        let create = |resource| Action::Create { key: Key::new(resource, "default", "a"), object: json!({}) };
        assert!(create(&PODS).is_allowed_to("job-controller"));
        assert!(!create(&SECRETS).is_allowed_to("job-controller"));
        assert!(!create(&PODS).is_allowed_to("garbage-collector-controller"));
        assert!(!create(&PODS).is_allowed_to("kubelet"));
        assert!(create(&EVENTS).is_allowed_to("kubelet"));
    }
}
