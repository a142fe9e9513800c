//! Checks a host's certificate against its configuration, so that mismatches are reported at startup.

use crate::HostIdentity;
use crate::csr::with_certificate;
use crate::revocation::role_name;
use raftsman_config::{HostConfig, Role};
use rcgen::{KeyPair, PublicKeyData as _};
use x509_parser::prelude::X509Certificate;

/// A certificate that expires within this many days is reported.
const EXPIRY_WARNING_DAYS: i64 = 30;

/// Returns the problems of the host's certificate and key (both PEM) at `now` (Unix seconds), each with its
/// consequence.
pub fn diagnose(config: &HostConfig, certificate: &str, key: &str, now: i64) -> Vec<String> {
    let problems = with_certificate(certificate, |certificate| {
        let mut problems = Vec::from_iter(check_validity(certificate, now));
        if KeyPair::from_pem(key).is_ok_and(|key| key.subject_public_key_info() != certificate.public_key().raw) {
            problems.push("the certificate does not match host.key".to_owned());
        }
        problems.extend(check_subject(config, &HostIdentity::from_certificate(certificate).unwrap_or_default()));
        problems
    });
    problems.unwrap_or_else(|error| vec![format!("cannot read {error}")])
}

fn check_validity(certificate: &X509Certificate<'_>, now: i64) -> Option<String> {
    let from = certificate.validity().not_before;
    let until = certificate.validity().not_after;
    if until.timestamp() < now {
        Some(format!("the certificate expired on {until}; other hosts refuse this one"))
    } else if now < from.timestamp() {
        Some(format!("the certificate is not valid before {from}; check this host's clock"))
    } else if until.timestamp() - now < EXPIRY_WARNING_DAYS * 86_400 {
        Some(format!("the certificate expires on {until}"))
    } else {
        None
    }
}

fn check_subject(config: &HostConfig, host: &HostIdentity) -> Vec<String> {
    let mut problems = Vec::new();
    if host.name != config.name {
        problems.push(format!("the certificate is for host {:?}, but `name` is {:?}", host.name, config.name));
    }

    for role in config.roles.iter().filter(|role| !host.roles.contains(role)) {
        problems.push(format!("the certificate does not grant the role {}", role_name(*role)));
    }

    if !config.address.is_unspecified() && !host.addresses.contains(&config.address) {
        let effect =
            if config.has_role(Role::Node) { "logs, exec and port-forward" } else { "connections to this master" };
        problems.push(format!(
            "the certificate names the addresses {:?}, but `address` is {}; {effect} will fail",
            host.addresses, config.address
        ));
    }

    match config.vip.map(|vip| (vip, host.addresses.contains(&vip), config.has_role(Role::Master))) {
        Some((vip, false, true)) => problems.push(format!(
            "the certificate does not name the virtual address {vip}; clients cannot use it while this master leads"
        )),
        Some((vip, true, false)) => problems.push(format!(
            "the certificate names the virtual address {vip}, so its key can impersonate the control plane"
        )),
        _ => {}
    }

    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CertificateAuthority, HOST_VALIDITY_DAYS, HostProfile};

    #[test]
    fn reports_mismatches_between_certificate_and_configuration() {
        let config: HostConfig = serde_json::from_value(serde_json::json!({
            "cluster": "c", "clusterId": "c-1", "name": "n1", "roles": ["node"], "address": "192.0.2.21",
            "vip": "192.0.2.100", "dataDir": "/d", "pki": { "dir": "/d/pki" }, "masters": [],
        }))
        .unwrap();
        let profile = HostProfile {
            name: "n1".to_owned(),
            roles: vec![Role::Node],
            addresses: vec![config.address],
            kubernetes_service_ip: None,
            domain: "cluster.local".to_owned(),
            extra_sans: Vec::new(),
        };

        let ca = CertificateAuthority::generate("c").unwrap();
        let own = ca.issue_host(&profile).unwrap();
        let with_vip = ca.issue_host(&HostProfile { extra_sans: vec!["192.0.2.100".to_owned()], ..profile }).unwrap();

        let now = jiff::Timestamp::now().as_second();
        let day = 86_400;
        let at = |config: &HostConfig, time| diagnose(config, &own.certificate, &own.key, time);

        assert_eq!(at(&config, now), Vec::<String>::new());
        for (problems, expected) in [
            (at(&config, now + (HOST_VALIDITY_DAYS + 1) * day), "expired on"),
            (at(&config, now + (HOST_VALIDITY_DAYS - 10) * day), "expires on"),
            (at(&config, now - 3 * day), "clock"),
            (at(&HostConfig { address: [192, 0, 2, 150].into(), ..config.clone() }, now), "`address` is 192.0.2.150"),
            (at(&HostConfig { name: "n2".to_owned(), ..config.clone() }, now), "`name` is \"n2\""),
            (at(&HostConfig { roles: vec![Role::Master], vip: None, ..config.clone() }, now), "role master"),
            (diagnose(&config, &own.certificate, &with_vip.key, now), "host.key"),
            (diagnose(&config, &with_vip.certificate, &with_vip.key, now), "impersonate"),
            (diagnose(&config, "", "", now), "cannot read"),
        ] {
            assert!(problems.len() == 1 && problems[0].contains(expected), "{expected}: {problems:?}");
        }
    }
}
