//! Template namespaces of a federation's hub: what admission, the controllers and placement must agree on.

/// On a Namespace: its objects are templates for the namespace of this name on the members. Empty means the same name.
pub const TEMPLATE_LABEL: &str = "federation.raftsman.io/template-for";

/// The user with whose permissions a member applies the objects for a namespace.
pub fn user_name(target_namespace: &str) -> String {
    format!("raftsman:federation:{target_namespace}")
}

/// Whether a PlacementPolicy may select this resource. Excludes what describes one cluster, and the masters' records.
pub fn is_placeable(group: &str, plural: &str) -> bool {
    match group {
        "" => !["pods", "nodes", "namespaces", "persistentvolumes", "events", "endpoints"].contains(&plural),
        "raftsman" | "raftsman.io" | "federation.raftsman.io" | "about.k8s.io" => false,
        "events.k8s.io" | "coordination.k8s.io" | "discovery.k8s.io" | "certificates.k8s.io" => false,
        "networking.k8s.io" => !["ipaddresses", "servicecidrs"].contains(&plural),
        "multicluster.x-k8s.io" => plural == "serviceexports",
        _ => true,
    }
}
