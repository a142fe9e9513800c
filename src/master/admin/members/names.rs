//! The extra certificate names that a joining master inherits, such as a load balancer's. Pure.

use raftsman_config::HostConfig;
use raftsman_master_base::host_of;
use raftsman_pki::CertificateInfo;
use raftsman_state::store::Members;
use std::net::IpAddr;

/// The names and addresses in this master's certificate (PEM), except those of one particular host: `m1`, `m1.example.com`, its
/// addresses.
pub(super) fn shared(certificate: &str, config: &HostConfig, members: &Members) -> Vec<String> {
    let is_host = |name: &String| match name.parse::<IpAddr>() {
        Ok(address) => {
            address == config.address
                || Some(address) == config.second_address
                || members.all.iter().any(|member| host_of(&member.address) == Some(address))
        }
        Err(_) => {
            let label = name.split('.').next().unwrap_or_default();
            label == config.name || members.all.iter().any(|member| member.name == label)
        }
    };
    alternative_names(certificate).into_iter().flatten().filter(|name| !is_host(name)).collect()
}

fn alternative_names(certificate: &str) -> Option<Vec<String>> {
    CertificateInfo::parse(certificate).ok().map(|certificate| certificate.names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_config::Role;
    use raftsman_pki::{CertificateAuthority, HostKey, HostProfile};
    use raftsman_state::store::MemberInfo;
    use serde_json::json;

    #[test]
    fn a_joining_master_gets_the_load_balancers_names_and_no_other_hosts() {
        let config: HostConfig = serde_json::from_value(json!({
            "cluster": "c", "clusterId": "c-1", "name": "m1", "roles": ["master"], "address": "10.0.0.1",
            "dataDir": "/d", "pki": { "dir": "/d/pki" }, "masters": [{ "name": "m1", "id": 1, "address": "10.0.0.1" }],
        }))
        .unwrap();
        let profile = |name: &str, address: &str, extra_sans: Vec<String>| HostProfile {
            name: name.to_owned(),
            roles: vec![Role::Master],
            addresses: vec![address.parse().unwrap()],
            kubernetes_service_ip: None,
            domain: "cluster.local".to_owned(),
            extra_sans,
        };
        let common = ["api.example.test", "192.0.2.7", "2001:db8::7"].map(str::to_owned);
        let particular = ["m1.example.test", "m2", "10.0.0.2"].map(str::to_owned);
        let ca = CertificateAuthority::generate("c").unwrap();
        let own = ca.issue_host(&profile("m1", "10.0.0.1", [common.clone(), particular].concat())).unwrap();
        let other = MemberInfo { id: 2, name: "m2".to_owned(), address: "10.0.0.2:6444".to_owned(), voter: true };

        let inherited = shared(&own.certificate, &config, &Members { all: vec![other] });
        let request = HostKey::generate("m4").unwrap().request;
        let signed = ca.sign_host(&request, &profile("m4", "10.0.0.4", inherited)).unwrap();
        assert_eq!(alternative_names(&signed).unwrap(), profile("m4", "10.0.0.4", common.to_vec()).subject_alt_names());
    }
}
