//! Validates a joining host's addresses, because others trust whatever its certificate names. Pure.

use raftsman_api::backend::is_public;
use raftsman_apimachinery::status::Status;
use raftsman_config::{BackendName, HostConfig, JoinRequest, NetworkConfig, Role};
use raftsman_master_base::backend::effective_settings;
use raftsman_master_base::host_of;
use raftsman_state::store::Members;
use raftsman_state::{Resource, View};
use serde_json::Value;
use std::net::IpAddr;

/// Checks an address against the configuration alone.
///
/// # Errors
/// 400.
pub fn check(config: &HostConfig, address: IpAddr) -> Result<(), Status> {
    let invalid = |reason: &str| Err(Status::bad_request(format!("address {address}: {reason}")));
    if config.vip == Some(address) {
        return invalid("it is the control plane's virtual IP");
    }
    // Go's TLS clients treat it as the IPv4 address, which the other checks would miss.
    if address != address.to_canonical() {
        return invalid("it is an IPv4-mapped address; give the IPv4 address itself");
    }
    if address.is_loopback() || address.is_unspecified() || address.is_multicast() {
        return invalid("other hosts cannot reach it");
    }
    if config.network.service_cidr.contains(&address) {
        return invalid(&format!("it is in the Service CIDR, {}", config.network.service_cidr));
    }
    if config.network.pod_cidr.contains(&address) {
        return invalid(&format!("it is in the pod CIDR, {}", config.network.pod_cidr));
    }

    Ok(())
}

/// Refuses a node with a public address if the backend was detected, not configured, and does not encrypt.
///
/// # Errors
/// 400.
pub fn check_encryption(view: &View, network: &NetworkConfig, request: &JoinRequest) -> Result<(), Status> {
    if request.role != Role::Node || network.backend.is_some() || network.detected.is_none() {
        return Ok(());
    }

    let backend = effective_settings(view, network).name;
    if matches!(backend, BackendName::HostGw | BackendName::Vxlan)
        && let Some(address) = request.addresses().find(|address| is_public(*address))
    {
        return Err(Status::bad_request(format!(
            "address {address} is public, and the backend {backend} does not encrypt; on the masters, set \
             network.backend to wireguard, or to {backend} to accept unencrypted pod traffic"
        )));
    }

    Ok(())
}

/// The addresses for the host's certificate. Masters also get the virtual IP, which any of them may hold.
pub fn certificate_addresses(config: &HostConfig, request: &JoinRequest) -> Vec<IpAddr> {
    request.addresses().chain(config.vip.filter(|_| request.role == Role::Master)).collect()
}

/// Checks that no other host has the name or address. A master's name is checked by the membership change instead, and
/// a master may take the place of the one named `replaces`.
///
/// # Errors
/// 409.
pub fn check_unused(
    view: &View,
    members: &Members,
    request: &JoinRequest,
    replaces: Option<&str>,
) -> Result<(), Status> {
    let node = request.role == Role::Node;
    let other = |name: &str| name != request.name && Some(name) != replaces;

    let taken_by = |name: &str, address: &str| {
        let has_address = request.addresses().any(|own| host_of(address) == Some(own));
        if node { has_address || name == request.name } else { has_address && other(name) }
    };

    if let Some(master) = members.all.iter().find(|master| taken_by(&master.name, &master.address)) {
        return Err(conflict(format!("{:?} at {} is a master", master.name, master.address)));
    }

    let Some(nodes) = view.table(&Resource::from("nodes")) else { return Ok(()) };
    for object in nodes.list(None, None) {
        let name = object.key.name();
        if node && name == request.name {
            return Err(conflict(format!(
                "node {name:?} already exists; if it is gone, run `kubectl delete node {name}` first, or choose another name"
            )));
        }
        if let Some(address) =
            request.addresses().find(|address| other(name) && node_has_address(&object.json(), *address))
        {
            return Err(conflict(format!(
                "{address} is the address of node {name:?}; if that node is gone, run `kubectl delete node {name}` first"
            )));
        }
    }

    Ok(())
}

/// Checks the addresses that a registered node is to get instead of its current ones.
///
/// # Errors
/// 400 or 409.
pub fn check_new_addresses(
    config: &HostConfig,
    view: &View,
    members: &Members,
    node: &str,
    addresses: &[IpAddr],
) -> Result<(), Status> {
    if addresses.iter().filter(|address| address.is_ipv4()).count() > 1
        || addresses.iter().filter(|address| address.is_ipv6()).count() > 1
    {
        return Err(Status::bad_request("a node has at most one address of each IP family"));
    }

    let nodes = Resource::from("nodes");
    for &address in addresses {
        check(config, address)?;
        let master = members.all.iter().find(|master| host_of(&master.address) == Some(address));
        let other =
            view.list(&nodes, None).find(|other| other.key.name() != node && node_has_address(&other.json(), address));
        if let Some(name) = master.map(|master| master.name.as_str()).or(other.map(|other| other.key.name())) {
            return Err(conflict(format!("{address} is the address of host {name:?}")));
        }
    }

    Ok(())
}

pub fn node_has_address(node: &[u8], address: IpAddr) -> bool {
    let node: Value = serde_json::from_slice(node).unwrap_or_default();
    let mut addresses = node["status"]["addresses"].as_array().into_iter().flatten();
    addresses.any(|item| item["address"].as_str().and_then(|text| text.parse().ok()) == Some(address))
}

pub fn conflict(reason: String) -> Status {
    Status::new(409, "Conflict", reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::store::MemberInfo;
    use raftsman_state::{Body, Key, Meta, Op, State, Txn};
    use serde_json::json;
    use std::sync::Arc;

    fn config() -> HostConfig {
        let config = json!({
            "cluster": "c", "clusterId": "c-1", "name": "m1", "roles": ["master"], "address": "10.0.0.1",
            "dataDir": "/d", "pki": { "dir": "/d/pki" }, "vip": "10.0.0.100",
            "masters": [{ "name": "m1", "id": 1, "address": "10.0.0.1" }],
        });
        serde_json::from_value(config).unwrap()
    }

    #[test]
    fn rejects_addresses_that_cannot_be_a_hosts() {
        let config = config();
        let checked = |text: &str| check(&config, text.parse().unwrap()).map_err(|status| status.code);
        assert_eq!(checked("10.0.0.7"), Ok(()));
        let kubernetes = config.network.kubernetes_ip().unwrap().to_string();
        for invalid in ["10.0.0.100", "127.0.0.1", "0.0.0.0", "224.0.0.1", "10.244.3.4", "10.96.200.1", &kubernetes] {
            assert_eq!(checked(invalid), Err(400), "{invalid}");
        }
    }

    #[test]
    fn a_second_address_is_certified_and_checked_like_the_first() {
        let request: JoinRequest = serde_json::from_value(json!({
            "name": "n1", "address": "fd00::7", "secondAddress": "10.0.0.2", "role": "node", "request": "", "time": 0,
        }))
        .unwrap();
        let expected: [IpAddr; 2] = ["fd00::7", "10.0.0.2"].map(|text| text.parse().unwrap());
        assert_eq!(certificate_addresses(&config(), &request), expected);
        let master = MemberInfo { id: 2, name: "m2".to_owned(), address: "10.0.0.2:6444".to_owned(), voter: true };
        let error = check_unused(&State::default().view(), &Members { all: vec![master] }, &request, None).unwrap_err();
        assert_eq!(error.code, 409);
        assert_eq!(check(&config(), "::ffff:10.0.0.100".parse().unwrap()).unwrap_err().code, 400);
    }

    #[test]
    fn rejects_names_and_addresses_in_use() {
        let mut state = State::default();
        let body = json!({ "status": { "addresses": [{ "type": "InternalIP", "address": "10.0.0.8" }] } });
        let key = Key::new(&Resource::from("nodes"), "", "n8");
        let op = Op::Put { key, meta: Arc::new(Meta::default()), body: Body::plain(body.to_string()) };
        state.apply(1, &Txn { ops: vec![op], ..Txn::default() });

        let master =
            |id: u64| MemberInfo { id, name: format!("m{id}"), address: format!("10.0.0.{id}:6444"), voter: true };
        let members = Members { all: vec![master(1), master(2)] };

        let check_join = |role: Role, name: &str, address: &str, replaces: Option<&str>| {
            let request = JoinRequest {
                name: name.to_owned(),
                address: address.parse().unwrap(),
                second_address: None,
                role,
                learner: false,
                request: String::new(),
                time: 0,
            };
            check_unused(&state.view(), &members, &request, replaces).map_err(|status| status.code)
        };

        for role in [Role::Master, Role::Node] {
            assert_eq!(check_join(role, "x", "10.0.0.9", None), Ok(()));
            assert_eq!(check_join(role, "x", "10.0.0.2", None), Err(409), "a master's");
            assert_eq!(check_join(role, "x", "10.0.0.8", None), Err(409), "a node's");
        }

        assert_eq!(check_join(Role::Node, "m2", "10.0.0.9", None), Err(409));
        assert_eq!(check_join(Role::Node, "n8", "10.0.0.9", None), Err(409));

        // A repeated join, a replacement, and a master on its own node's machine.
        assert_eq!(check_join(Role::Master, "m2", "10.0.0.2", None), Ok(()));
        assert_eq!(check_join(Role::Master, "x", "10.0.0.2", Some("m2")), Ok(()));
        assert_eq!(check_join(Role::Master, "n8", "10.0.0.8", None), Ok(()));
    }

    #[test]
    fn public_node_is_refused_only_on_a_detected_unencrypted_backend() {
        let mut request: JoinRequest = serde_json::from_value(json!({
            "name": "n1", "address": "fd00::7", "secondAddress": "203.0.114.1", "role": "node", "request": "", "time": 0,
        })).unwrap();
        let admits = |request: &JoinRequest, network: Value| {
            check_encryption(&State::default().view(), &serde_json::from_value(network).unwrap(), request).is_ok()
        };

        assert!(!admits(&request, json!({ "detected": { "backend": "vxlan" } })));
        assert!(admits(&request, json!({ "detected": { "backend": "tunnel" } })));
        assert!(admits(&request, json!({ "detected": {}, "backend": "vxlan" })));
        assert!(admits(&request, json!({})));

        request.second_address = None;
        assert!(admits(&request, json!({ "detected": {} })));
    }
}
