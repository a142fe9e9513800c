//! Which clusters the hub admits, and the objects that make one a member.

use super::api::{NewCluster, PATH};
use super::{Member, REGISTRATION_ANNOTATION, Registration};
use crate::model::{GROUP, NAMESPACE, SHARED_NAMESPACE, member_namespace};
use ipnet::IpNet;
use raftsman_api::federation::check_pod_cidr;
use raftsman_apimachinery::format;
use raftsman_reconciler::objects::SERVICE_ACCOUNTS;
use raftsman_state::{Key, Resource};
use serde_json::{Value, json};
use std::net::IpAddr;

/// The ServiceAccount, in a member's namespace, as which the member calls the hub.
pub const MEMBER_ACCOUNT: &str = "member";
/// With the prefix of [`member_namespace`], the name must fit in a DNS label.
const MAX_NAME_LEN: usize = 47;
/// One for each IP family.
const MAX_RANGES: usize = 2;
const MAX_CLUSTER_ID_LEN: usize = 253;
const RBAC_GROUP: &str = "rbac.authorization.k8s.io";
const RBAC_VERSION: &str = "rbac.authorization.k8s.io/v1";
const OWN_OBJECTS_ROLE: &str = "raftsman:federation:member";
const PEER_REPORTS_ROLE: &str = "raftsman:federation:peer-reports";
const ROUTES_ROLE: &str = "raftsman:federation:routes";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegistrationError {
    #[error(
        "invalid cluster name {0:?}: use at most {MAX_NAME_LEN} lowercase letters, digits and '-', with a letter or digit at each end"
    )]
    InvalidName(String),
    #[error("invalid label {0:?}: {1}")]
    InvalidLabel(String, String),
    #[error("a cluster must state its ID, one or two pod ranges and at most two Service ranges")]
    Incomplete,
    #[error("{0}")]
    NotPrivate(String),
    #[error(
        "the name {0:?} is taken by a member; choose another, or on the hub run `raftsman federation remove {0}`; to give that member new credentials, use `raftsman federation token {0} --rejoin`"
    )]
    NameTaken(String),
    #[error("this cluster is already the member {0:?}; on the hub, run `raftsman federation remove {0}` first")]
    AlreadyMember(String),
    #[error(
        "this cluster's range {own} overlaps {other} of {owner}; pod ranges must not overlap any range of another member: create the cluster with another `network.podCidr` or `network.serviceCidr`"
    )]
    Overlap { own: IpNet, other: IpNet, owner: String },
}

/// # Errors
/// The name or a label is invalid.
pub fn check_cluster(cluster: &NewCluster) -> Result<(), RegistrationError> {
    if cluster.name.len() > MAX_NAME_LEN || !format::dns_label(&cluster.name).is_empty() {
        return Err(RegistrationError::InvalidName(cluster.name.clone()));
    }
    for (key, value) in &cluster.labels {
        if let Some(problem) = format::qualified_name(key).into_iter().chain(format::label_value(value)).next() {
            return Err(RegistrationError::InvalidLabel(format!("{key}={value}"), problem));
        }
    }
    Ok(())
}

/// Checks a cluster against the members. Service ranges may overlap each other, because they are never routed between
/// clusters. A member may register again under its name.
///
/// # Errors
/// See [`RegistrationError`].
pub fn check_registration(
    name: &str,
    new: &Registration,
    members: &[Member],
    hub_addresses: &[IpAddr],
) -> Result<(), RegistrationError> {
    let has_ranges = (1..=MAX_RANGES).contains(&new.pod_cidrs.len()) && new.service_cidrs.len() <= MAX_RANGES;
    if !(1..=MAX_CLUSTER_ID_LEN).contains(&new.cluster_id.len()) || !has_ranges {
        return Err(RegistrationError::Incomplete);
    }
    new.pod_cidrs.iter().copied().try_for_each(check_pod_cidr).map_err(RegistrationError::NotPrivate)?;

    for member in members {
        match (member.name == name, member.cluster_id == new.cluster_id) {
            (true, false) => return Err(RegistrationError::NameTaken(name.to_owned())),
            (false, true) => return Err(RegistrationError::AlreadyMember(member.name.clone())),
            _ => {}
        }
    }

    for member in members.iter().filter(|member| member.name != name) {
        let owner = format!("cluster {:?}", member.name);
        check_disjoint(&new.pod_cidrs, &member.pod_cidrs, &owner)?;
        check_disjoint(&new.pod_cidrs, &member.service_cidrs, &owner)?;
        check_disjoint(&new.service_cidrs, &member.pod_cidrs, &owner)?;
    }

    let hub: Vec<IpNet> = hub_addresses.iter().copied().map(IpNet::from).collect();
    check_disjoint(&new.pod_cidrs, &hub, "a master of the hub")
}

fn check_disjoint(own: &[IpNet], others: &[IpNet], owner: &str) -> Result<(), RegistrationError> {
    for own in own {
        if let Some(other) =
            others.iter().find(|other| own.contains(&other.network()) || other.contains(&own.network()))
        {
            return Err(RegistrationError::Overlap { own: *own, other: *other, owner: owner.to_owned() });
        }
    }
    Ok(())
}

/// The cluster whose namespace this is.
pub fn cluster_of_namespace(namespace: &str) -> Option<&str> {
    namespace.strip_prefix(member_namespace("").as_str())
}

/// The member that a user of the hub is.
pub fn cluster_of_user(user: &str) -> Option<&str> {
    let (namespace, account) = user.strip_prefix("system:serviceaccount:")?.split_once(':')?;
    cluster_of_namespace(namespace).filter(|_| account == MEMBER_ACCOUNT)
}

pub fn account_key(cluster: &str) -> Key {
    Key::new(&SERVICE_ACCOUNTS, &member_namespace(cluster), MEMBER_ACCOUNT)
}

/// A member's ClusterRoleBinding. Only administrators can create one, so it proves that the hub admitted the member.
pub fn binding_key(cluster: &str) -> Key {
    Key::new(&Resource::new(RBAC_GROUP, "clusterrolebindings"), "", &member_namespace(cluster))
}

pub fn namespace(name: &str) -> Value {
    json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } })
}

/// The shared namespace, and the roles that limit every member.
pub fn hub_objects() -> Vec<Value> {
    let role = |name: &str, rules: Value| json!({ "apiVersion": RBAC_VERSION, "kind": "ClusterRole", "metadata": { "name": name }, "rules": rules });
    let rule =
        |resource: &str, verbs: &[&str]| json!({ "apiGroups": [GROUP], "resources": [resource], "verbs": verbs });

    let own_objects = json!([
        rule("works", &["get", "list", "watch"]),
        rule("works/status", &["update"]),
        rule("clusterreports", &["get", "list", "watch", "create", "update"]),
    ]);
    let routes = [format!("{PATH}/heartbeat"), format!("{PATH}/unregister")];

    vec![
        namespace(SHARED_NAMESPACE),
        role(OWN_OBJECTS_ROLE, own_objects),
        role(PEER_REPORTS_ROLE, json!([rule("peerreports", &["get", "list", "watch"])])),
        role(ROUTES_ROLE, json!([{ "nonResourceURLs": routes, "verbs": ["post"] }])),
    ]
}

pub fn profile(cluster: &NewCluster, registration: &Registration) -> Value {
    let mut labels = cluster.labels.clone();
    labels.insert("x-k8s.io/cluster-manager".to_owned(), "raftsman".to_owned());
    json!({
        "apiVersion": "multicluster.x-k8s.io/v1alpha1",
        "kind": "ClusterProfile",
        "metadata": {
            "name": cluster.name,
            "namespace": NAMESPACE,
            "labels": labels,
            "annotations": { REGISTRATION_ANNOTATION: json!(registration).to_string() },
        },
        "spec": { "displayName": cluster.name, "clusterManager": { "name": "raftsman" } },
    })
}

/// A member's namespace, identity and bindings, in the order of creation.
pub fn member_objects(cluster: &str) -> Vec<Value> {
    let own = member_namespace(cluster);
    let binding = |kind: &str, metadata: Value, role: &str| {
        json!({
            "apiVersion": RBAC_VERSION,
            "kind": kind,
            "metadata": metadata,
            "roleRef": { "apiGroup": RBAC_GROUP, "kind": "ClusterRole", "name": role },
            "subjects": [{ "kind": "ServiceAccount", "namespace": own, "name": MEMBER_ACCOUNT }],
        })
    };

    vec![
        namespace(&own),
        json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": MEMBER_ACCOUNT, "namespace": own } }),
        binding("RoleBinding", json!({ "name": own, "namespace": own }), OWN_OBJECTS_ROLE),
        binding("RoleBinding", json!({ "name": own, "namespace": SHARED_NAMESPACE }), PEER_REPORTS_ROLE),
        binding("ClusterRoleBinding", json!({ "name": own }), ROUTES_ROLE),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registration(id: &str, pods: &str, services: &str) -> Registration {
        Registration {
            cluster_id: id.to_owned(),
            pod_cidrs: vec![pods.parse().unwrap()],
            service_cidrs: vec![services.parse().unwrap()],
        }
    }

    fn check(name: &str, id: &str, pods: &str, services: &str) -> Result<(), RegistrationError> {
        let east = NewCluster { name: "east".to_owned(), ..NewCluster::default() };
        let east = Member::from_profile(&profile(&east, &registration("e", "10.244.0.0/16", "10.96.0.0/16"))).unwrap();
        check_registration(name, &registration(id, pods, services), &[east], &["192.168.2.1".parse().unwrap()])
    }

    #[test]
    fn only_service_ranges_may_overlap() {
        assert_eq!(check("west", "w", "10.245.0.0/16", "10.96.0.0/16"), Ok(()));
        for (pods, services) in [
            ("10.244.7.0/24", "10.97.0.0/16"),
            ("10.0.0.0/8", "172.16.0.0/16"),
            ("10.96.0.0/16", "10.97.0.0/16"),
            ("10.245.0.0/16", "10.244.0.0/24"),
            ("192.168.2.0/24", "10.97.0.0/16"),
        ] {
            assert!(matches!(check("west", "w", pods, services), Err(RegistrationError::Overlap { .. })), "{pods}");
        }
    }

    #[test]
    fn a_pod_range_must_be_private() {
        for pods in ["169.254.0.0/16", "203.0.113.0/24", "::/0"] {
            assert!(
                matches!(check("west", "w", pods, "10.97.0.0/16"), Err(RegistrationError::NotPrivate(_))),
                "{pods}"
            );
        }
    }

    #[test]
    fn a_name_belongs_to_one_cluster() {
        let pods = "10.244.0.0/16";
        let services = "10.96.0.0/16";
        assert_eq!(check("east", "e", pods, services), Ok(()));
        assert_eq!(check("east", "w", pods, services), Err(RegistrationError::NameTaken("east".to_owned())));
        assert_eq!(check("west", "e", pods, services), Err(RegistrationError::AlreadyMember("east".to_owned())));
    }

    #[test]
    fn names_fit_into_a_namespace_name() {
        let is_valid =
            |name: &str| check_cluster(&NewCluster { name: name.to_owned(), ..NewCluster::default() }).is_ok();
        assert!(is_valid(&"a".repeat(MAX_NAME_LEN)));
        assert_eq!(member_namespace(&"a".repeat(MAX_NAME_LEN)).len(), 63);
        for name in ["", "a.b", "East", &"a".repeat(MAX_NAME_LEN + 1)] {
            assert!(!is_valid(name), "{name}");
        }
    }

    #[test]
    fn only_the_member_account_is_a_member() {
        assert_eq!(cluster_of_user("system:serviceaccount:raftsman-member-east:member"), Some("east"));
        assert_eq!(cluster_of_user("system:serviceaccount:raftsman-member-east:default"), None);
        assert_eq!(cluster_of_user("system:serviceaccount:east:member"), None);
    }
}
