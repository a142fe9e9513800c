use crate::*;
use raftsman_config::Role;
use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use x509_parser::prelude::*;

fn profile(roles: &[Role]) -> HostProfile {
    HostProfile {
        name: "m1".to_owned(),
        roles: roles.to_vec(),
        addresses: vec!["10.89.0.11".parse().unwrap()],
        kubernetes_service_ip: Some("10.96.0.1".parse().unwrap()),
        domain: "cluster.local".to_owned(),
        extra_sans: vec!["api.example.org".to_owned(), "10.89.0.11".to_owned()],
    }
}

#[test]
fn master_certificate_has_the_api_server_sans() {
    let cluster_ca = CertificateAuthority::generate("local").unwrap();
    let issued = cluster_ca.issue_host(&profile(&[Role::Master])).unwrap();
    let (_, pem) = parse_x509_pem(issued.certificate.as_bytes()).unwrap();
    let certificate = pem.parse_x509().unwrap();

    let mut names: Vec<String> = Vec::new();
    for name in &certificate.subject_alternative_name().unwrap().unwrap().value.general_names {
        match name {
            GeneralName::DNSName(dns) => names.push((*dns).to_owned()),
            GeneralName::IPAddress(ip) => names.push(ip.iter().map(u8::to_string).collect::<Vec<_>>().join(".")),
            other => unreachable!("{other:?}"),
        }
    }
    names.sort();

    let mut expected = vec![
        "10.89.0.11",
        "10.96.0.1",
        "127.0.0.1",
        "api.example.org",
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        "kubernetes.default.svc.cluster.local",
        "localhost",
        "m1",
    ];
    expected.sort_unstable();
    assert_eq!(names, expected);

    assert_eq!(certificate.subject().to_string(), "O=raftsman:masters, CN=raftsman:master:m1");
    let usage = certificate.extended_key_usage().unwrap().unwrap().value;
    assert!(usage.server_auth && usage.client_auth);

    let (_, ca) = parse_x509_pem(cluster_ca.certificate().as_bytes()).unwrap();
    let ca = ca.parse_x509().unwrap();
    assert!(ca.is_ca());
    assert_eq!(certificate.issuer(), ca.subject());
    let years = (ca.validity().not_after.timestamp() - ca.validity().not_before.timestamp()) / (365 * 24 * 3600);
    assert_eq!(years, 10);
}

#[test]
fn master_and_node_host_has_two_organizations_and_the_node_name() {
    let ca = CertificateAuthority::generate("local").unwrap();
    let issued = ca.issue_host(&profile(&[Role::Master, Role::Node])).unwrap();
    let (_, pem) = parse_x509_pem(issued.certificate.as_bytes()).unwrap();
    let certificate = pem.parse_x509().unwrap();
    let organizations: Vec<&str> = certificate.subject().iter_organization().map(|o| o.as_str().unwrap()).collect();
    assert_eq!(organizations, ["raftsman:masters", "system:nodes"]);
    assert_eq!(certificate.subject().iter_common_name().next().unwrap().as_str().unwrap(), "system:node:m1");
}

#[test]
fn node_gets_no_signing_keys_and_keys_are_private() {
    let dir = tempfile::tempdir().unwrap();
    let ca = CertificateAuthority::load_or_generate(&dir.path().join("ca"), "local").unwrap();
    let again = CertificateAuthority::load_or_generate(&dir.path().join("ca"), "local").unwrap();
    assert_eq!(ca.certificate(), again.certificate());
    ca.write_host(dir.path(), &profile(&[Role::Node])).unwrap();
    assert!(!dir.path().join("ca.key").exists() && !dir.path().join("sa.key").exists());
    for key in ["host.key", "ca/ca.key", "ca/sa.key"] {
        let mode = std::fs::metadata(dir.path().join(key)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{key}");
    }
}

#[test]
fn master_whose_keys_cannot_be_written_gets_no_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let ca = CertificateAuthority::generate("local").unwrap();
    std::fs::create_dir(dir.path().join("sa.key")).unwrap();

    ca.write_host(dir.path(), &profile(&[Role::Master])).unwrap_err();

    assert!(!dir.path().join("host.crt").exists());
}

#[test]
fn ca_with_an_unreadable_certificate_is_not_generated_again() {
    // A link to itself cannot be read even by root; the other link is to a disk that is not mounted.
    for target in ["ca.crt", "unmounted/ca.crt"] {
        let dir = tempfile::tempdir().unwrap();
        let certificate = dir.path().join("ca.crt");
        CertificateAuthority::load_or_generate(dir.path(), "local").unwrap();
        let key = std::fs::read(dir.path().join("ca.key")).unwrap();

        std::fs::remove_file(&certificate).unwrap();
        std::os::unix::fs::symlink(target, &certificate).unwrap();

        let result = CertificateAuthority::load_or_generate(dir.path(), "local");
        assert!(matches!(result, Err(PkiError::File { path, .. }) if path == certificate), "{target}");
        assert_eq!(std::fs::read(dir.path().join("ca.key")).unwrap(), key);
    }
}

#[test]
fn signed_csr_gets_only_the_host_profile() {
    let ca = CertificateAuthority::generate("local").unwrap();
    let host = HostKey::generate("m4").unwrap();
    let certificate = ca.sign_host(&host.request, &profile(&[Role::Master])).unwrap();
    let (_, pem) = parse_x509_pem(certificate.as_bytes()).unwrap();
    let certificate = pem.parse_x509().unwrap();
    assert_eq!(certificate.subject().to_string(), "O=raftsman:masters, CN=raftsman:master:m1");
    let usage = certificate.extended_key_usage().unwrap().unwrap().value;
    assert!(usage.server_auth && usage.client_auth && !certificate.is_ca());
    let again = HostKey::with_key("m4", &host.key).unwrap();
    assert_eq!(csr_key_hash(&host.request).unwrap(), csr_key_hash(&again.request).unwrap());
    assert_ne!(csr_key_hash(&host.request).unwrap(), csr_key_hash(&HostKey::generate("m4").unwrap().request).unwrap());
}

#[test]
fn rejects_csr_with_invalid_signature() {
    let ca = CertificateAuthority::generate("local").unwrap();
    let host = HostKey::generate("m4").unwrap();
    let (_, pem) = parse_x509_pem(host.request.as_bytes()).unwrap();
    let mut der = pem.contents.clone();
    let last = der.len() - 1;
    der[last] ^= 1;
    let text = pem_text(&der);
    assert!(ca.sign_host(&text, &profile(&[Role::Master])).is_err());
    assert!(csr_key_hash("nonsense").is_err());
}

fn pem_text(der: &[u8]) -> String {
    let mut text = String::from("-----BEGIN CERTIFICATE REQUEST-----\n");
    let alphabet = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

    for chunk in der.chunks(3) {
        let mut bytes = [0u8; 3];
        bytes[..chunk.len()].copy_from_slice(chunk);
        let bits = u32::from_be_bytes([0, bytes[0], bytes[1], bytes[2]]);
        for at in 0..4 {
            let six = (bits >> (18 - 6 * at)) & 63;
            text.push(if at <= chunk.len() { alphabet[six as usize] as char } else { '=' });
        }
    }

    text + "\n-----END CERTIFICATE REQUEST-----\n"
}

#[test]
fn ca_pin_depends_on_its_key() {
    let one = CertificateAuthority::generate("a").unwrap();
    let other = CertificateAuthority::generate("a").unwrap();
    let pinned = pin(one.certificate()).unwrap();
    assert_eq!(pinned.len(), 64);
    assert_ne!(pinned, pin(other.certificate()).unwrap());
    let left = days_left(one.certificate(), jiff::Timestamp::now().as_second()).unwrap();
    assert!((3648..=3650).contains(&left), "{left}");
}

#[test]
fn a_certificate_records_when_it_was_issued() {
    let identity = |ca: &CertificateAuthority| {
        let issued = ca.issue_host(&profile(&[Role::Master, Role::Node])).unwrap();
        HostIdentity::from_der(&parse_x509_pem(issued.certificate.as_bytes()).unwrap().1.contents).unwrap()
    };
    let ca = CertificateAuthority::generate("local").unwrap();
    let before = jiff::Timestamp::now().as_millisecond();
    let host = identity(&ca);
    assert_eq!((host.name.as_str(), host.roles), ("m1", vec![Role::Master, Role::Node]));
    assert!(host.issued_at >= before);
    let cutoff = before + 86_400_000;
    assert_eq!(identity(&ca.issuing_after(cutoff)).issued_at, cutoff + 1);
}

#[test]
fn node_name_cannot_claim_an_api_server_san() {
    let name = "kubernetes.default.svc".to_owned();
    assert!(!HostProfile { name: name.clone(), ..profile(&[Role::Node]) }.subject_alt_names().contains(&name));
}

#[test]
fn only_master_certificates_contain_vip() {
    let cluster: raftsman_config::ClusterFile = serde_json::from_value(serde_json::json!({
        "cluster": "prod",
        "vip": "192.0.2.100",
        "hosts": [
            { "name": "m1", "address": "192.0.2.1", "roles": ["master"] },
            { "name": "n1", "address": "192.0.2.21", "roles": ["node"] },
        ],
    }))
    .unwrap();

    let vip = cluster.vip.unwrap();
    let named: Vec<bool> =
        cluster.hosts.iter().map(|host| HostProfile::for_host(&cluster, host).addresses.contains(&vip)).collect();
    assert_eq!(named, [true, false]);
}

fn now() -> i64 {
    jiff::Timestamp::now().as_second()
}

fn request_for(certificate: &str, key: &str) -> RenewalRequest {
    RenewalRequest { certificate: certificate.to_owned(), request: HostKey::with_key("m1", key).unwrap().request }
}

/// A node's certificate that ends at `not_after`.
fn ending_at(ca: &CertificateAuthority, not_after: i64) -> Credentials {
    let host = profile(&[Role::Node]);
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateAuthority::host_params("m1", &host).unwrap();
    crate::ca::set_period(&mut params, now() - 1000, not_after);
    let certificate = ca.issue("m1", params, &host.common_name(), &host.organizations(), &key).unwrap();
    Credentials { certificate, key: key.serialize_pem() }
}

#[test]
fn a_renewal_extends_an_expired_certificate_and_keeps_its_identity() {
    let ca = CertificateAuthority::generate("c").unwrap().issuing_after(i64::MAX / 2);
    let old = ending_at(&ca, now() - 10);
    let ca = ca.issuing_after(0);
    let host = VerifiedHost::from_request(ca.certificate(), &request_for(&old.certificate, &old.key)).unwrap();
    let certificate = ca.renew_host(&host, &host.profile("cluster.local")).unwrap();
    let renewed = CertificateInfo::parse(&certificate).unwrap();
    assert_eq!(renewed.host, Some(host.identity));
    assert_eq!(BTreeSet::from_iter(renewed.names), BTreeSet::from_iter(host.certificate.names));
    assert_eq!(days_left(&certificate, now() - 60).unwrap(), HOST_VALIDITY_DAYS);
    Pems { ca: ca.certificate().to_owned(), certificate, key: old.key }.check().unwrap();
}

#[test]
fn only_the_holder_of_a_host_certificate_of_this_ca_is_verified() {
    let ca = CertificateAuthority::generate("c").unwrap();
    let other = CertificateAuthority::generate("c").unwrap();
    let own = ending_at(&ca, now());
    let foreign = ending_at(&other, now());
    let client = ca.issue_client("system:node:m1", &[NODES_GROUP]).unwrap();

    for (certificate, key, expected) in [
        (&own.certificate, &foreign.key, "not signed with the certificate's key"),
        (&foreign.certificate, &foreign.key, "not valid for this cluster's CA"),
        (&client.certificate, &client.key, "not a host certificate"),
    ] {
        let error =
            VerifiedHost::from_request(ca.certificate(), &request_for(certificate, key)).err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_section_with_another_label_is_not_read_as_the_certificate() {
    let ca = CertificateAuthority::generate("c").unwrap();
    let other = CertificateAuthority::generate("c").unwrap();
    let own = ending_at(&ca, now() + 1000);
    let foreign = ending_at(&other, now());
    let relabeled = |pem: &str| pem.replace(" CERTIFICATE-", " OTHER-");
    let both = relabeled(&foreign.certificate) + &own.certificate;
    let error =
        VerifiedHost::from_request(ca.certificate(), &request_for(&both, &foreign.key)).err().unwrap().to_string();
    assert!(error.contains("not signed with the certificate's key"), "{error}");

    let both = relabeled(ca.certificate()) + other.certificate();
    assert_eq!(pin(&both).unwrap(), pin(other.certificate()).unwrap(), "the pin must be that of the trusted CA");
    assert!(pin(&relabeled(ca.certificate())).is_err());
}

#[test]
fn a_certificate_is_due_after_two_thirds_unless_it_ends_with_the_ca() {
    let ca = CertificateAuthority::generate("c").unwrap();
    let root = CertificateInfo::parse(ca.certificate()).unwrap();
    let host = CertificateInfo::parse(&ca.issue_host(&profile(&[Role::Node])).unwrap().certificate).unwrap();
    let is_due_at = |percent: i64| host.is_due(&root, now() + HOST_VALIDITY_DAYS * 864 * percent);
    assert_eq!([0, 61, 67, 150].map(is_due_at), [false, false, true, true]);
    let last = CertificateInfo::parse(&ending_at(&ca, root.not_after + 86_400).certificate).unwrap();
    assert_eq!(last.not_after, root.not_after);
    assert!(!last.is_due(&root, root.not_after - 1));
}

#[tokio::test]
async fn replaced_files_are_used_once_they_form_a_valid_set() {
    let dir = tempfile::tempdir().unwrap();
    let ca = CertificateAuthority::generate("c").unwrap();
    ca.write_host(dir.path(), &profile(&[Role::Node])).unwrap();
    let directory = PkiDirectory::open(&raftsman_config::Pki { dir: dir.path().to_owned() }).unwrap();
    let derived = Derived::new(directory.credentials().clone());
    let in_use = || derived.get(|pems| Ok::<_, ()>(pems.certificate.clone())).unwrap();
    let first = directory.credentials().current();

    let foreign = ending_at(&CertificateAuthority::generate("c").unwrap(), now() + 1000);
    for invalid in [foreign, ending_at(&ca, now() - 10)] {
        write_private(&dir.path().join("host.key"), &invalid.key).unwrap();
        write_public(&dir.path().join("host.crt"), &invalid.certificate).unwrap();
        assert!(directory.reload().is_err());
    }

    let next = ending_at(&ca, now() + 1000);
    write_public(&dir.path().join("host.crt"), &next.certificate).unwrap();
    assert!(directory.reload().unwrap_err().to_string().contains("host.key"));
    assert!(directory.install(&first, first.certificate.clone()).await.is_err(), "a copy is in progress");
    assert_eq!(in_use(), first.certificate);

    let mut changes = directory.credentials().subscribe();
    let finish_copy = async {
        write_private(&dir.path().join("host.key"), &next.key).unwrap();
        tokio::time::timeout(std::time::Duration::from_secs(30), changes.changed()).await.unwrap().unwrap();
    };
    tokio::select! {
        biased;
        never = directory.follow() => match never {},
        () = finish_copy => {}
    }
    assert_eq!(in_use(), next.certificate);
}

/// A first CA, and the bundle and keys after a second one was added.
fn rotated() -> (CertificateAuthority, CaBundle, CaKeys) {
    let first = CertificateAuthority::generate("c").unwrap();
    let (second, key) = generate_ca("raftsman-ca:c", 2).unwrap();
    let added = first.bundle().with(&second);
    let keys = first.keys().with(&key);
    (first, added, keys)
}

fn ca_with(bundle: &CaBundle, keys: &CaKeys) -> Result<CertificateAuthority, PkiError> {
    let dir = tempfile::tempdir().unwrap();
    keys.write(dir.path()).unwrap();
    write_public(&dir.path().join("ca.crt"), &bundle.to_string().replace('\n', "\r\n")).unwrap();
    write_private(&dir.path().join("sa.key"), "").unwrap();
    CertificateAuthority::load(dir.path())
}

#[test]
fn bundles_only_move_forward() {
    let (first, added, _) = rotated();
    let sequence = [first.bundle().clone(), added.clone(), added.switched(), added.completed()];
    let positions = sequence.each_ref().map(|bundle| (bundle.position().generation, bundle.position().phase));
    assert_eq!(positions, [(1, Phase::Complete), (2, Phase::Added), (2, Phase::Switched), (2, Phase::Complete)]);
    for (own, published) in (0..4).flat_map(|own| (0..4).map(move |published| (own, published))) {
        assert_eq!(sequence[own].merged(&sequence[published]), sequence[own.max(published)], "{own} {published}");
    }
    assert_eq!(sequence.each_ref().map(|bundle| bundle.has_retired(1)), [false, false, false, true]);
    assert_eq!(sequence.each_ref().map(CaBundle::has_changed), [false, true, true, true]);
}

#[test]
fn the_first_ca_signs_whatever_the_order_of_the_keys() {
    let (first, added, keys) = rotated();
    let issuer = |ca: CertificateAuthority| {
        ca.verify_issued(&ca.issue_client("jane", &[]).unwrap().certificate).unwrap().issuer_generation
    };
    assert_eq!(issuer(ca_with(&added, &keys.of(&added.switched())).unwrap()), 1);
    assert_eq!(issuer(ca_with(&added.switched(), &keys).unwrap()), 2);
    assert_eq!(issuer(ca_with(&added, &keys).unwrap().signing_with_newest()), 2);
    assert_eq!(issuer(ca_with(&added, first.keys()).unwrap().signing_with_newest()), 1);
    assert!(ca_with(&added.switched(), first.keys()).err().unwrap().to_string().contains("ca.key"));

    let host = CertificateInfo::parse(&ending_at(&first, i64::from(u32::MAX)).certificate).unwrap();
    assert!(!host.is_due(&added.signer().info, now()) && host.is_due(&added.switched().signer().info, now()));
}

#[test]
fn a_ca_is_extended_shortly_before_its_end_and_after_it() {
    let ca = CertificateAuthority::generate("c").unwrap();
    let bundle = ca.bundle();
    let day = 86_400;
    let end = bundle.signer().info.not_after;

    assert_eq!(bundle.extended(ca.keys(), end - 31 * day).unwrap(), *bundle);
    assert_eq!(bundle.extended(&CaKeys::default(), end).unwrap(), *bundle);

    for at in [end - 29 * day, end + 5000 * day] {
        let extended = bundle.extended(ca.keys(), at).unwrap();
        assert_eq!(days_left(&extended.to_string(), at).unwrap(), 364);
        assert_eq!(extended.signer().end_before_extension(), Some(end));
        assert!(extended.has_changed() && extended.has_issued(&ending_at(&ca, end).certificate));
        assert!(bundle.merged(&extended) == extended && extended.merged(bundle) == extended);
    }
}

#[test]
fn a_client_keeps_other_cas_and_never_goes_back() {
    let (first, added, _) = rotated();
    let proxy = CertificateAuthority::generate("proxy").unwrap().certificate().to_owned();
    assert_eq!(
        added.update_client(&format!("{proxy}{}", first.certificate())).unwrap(),
        Some(format!("{added}{proxy}"))
    );
    assert_eq!(added.update_client(&proxy).unwrap(), None);
    assert_eq!(first.bundle().update_client(&added.to_string()).unwrap(), None);
}

#[test]
fn a_copy_follows_rotations() {
    let dir = tempfile::tempdir().unwrap();
    let (first, added, keys) = rotated();
    first.write_host(dir.path(), &profile(&[Role::Master])).unwrap();
    let current = ca_with(&added.completed(), &keys.of(&added.completed())).unwrap();
    for source in [&current, &first] {
        source.update_copy(dir.path()).unwrap();
        let copy = CertificateAuthority::load(dir.path()).unwrap();
        assert!(copy.bundle() == current.bundle() && copy.keys() == current.keys());
    }
}

#[tokio::test]
async fn an_open_connection_ends_when_its_ca_is_retired() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let (first, added, _) = rotated();
    let Credentials { certificate, key } = first.issue_host(&profile(&[Role::Master])).unwrap();
    let pems = Pems { ca: added.to_string(), certificate, key };
    let credentials = HostCredentials::from(pems.clone());
    let (near, far) = tokio::io::duplex(1 << 16);
    let connector = tokio_rustls::TlsConnector::from(pems.client_config(&[]).unwrap());
    let acceptor = tokio_rustls::TlsAcceptor::from(pems.grpc_server_config().unwrap());
    let (client, server) = tokio::join!(connector.connect("m1".try_into().unwrap(), near), acceptor.accept(far));
    let mut client = client.unwrap();
    let mut server = RetirementGuard::new(server.unwrap(), &credentials);

    credentials.replace(Pems { ca: added.switched().to_string(), ..pems.clone() });
    client.write_u8(7).await.unwrap();
    client.flush().await.unwrap();
    assert_eq!(server.read_u8().await.unwrap(), 7);
    let retire = async { credentials.replace(Pems { ca: added.completed().to_string(), ..pems }) };
    let (read, _) = tokio::join!(server.read_u8(), retire);
    assert!(read.unwrap_err().to_string().contains("retired"));
}
