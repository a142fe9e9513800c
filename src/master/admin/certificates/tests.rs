use super::names::ApiNames;
use super::own::wanted_names;
use super::*;
use raftsman_apiserver::auth::{UserInfo, check_host};
use raftsman_apiserver::write::Api;
use raftsman_apiserver::{ApiConfig, Operation};
use raftsman_controllers::NodeSummary;
use raftsman_master_base::Peers;
use raftsman_master_base::revocations::revoke;
use raftsman_pki::{CaBundle, CertificateInfo, Credentials, HostKey, HostProfile, MEMBER_RECORDS, RENEWAL_ORDERS};
use raftsman_reconciler::objects::NODES;
use raftsman_state::memory::MemoryStore;
use raftsman_state::store::MemberInfo;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::pin::pin;

struct Fixture {
    dir: tempfile::TempDir,
    ca: CertificateAuthority,
    certificates: Arc<Certificates>,
}

fn profile(name: &str, roles: &[Role], addresses: &[&str]) -> HostProfile {
    HostProfile {
        name: name.to_owned(),
        roles: roles.to_vec(),
        addresses: addresses.iter().map(|address| address.parse().unwrap()).collect(),
        kubernetes_service_ip: "10.96.0.1".parse().ok(),
        domain: "cluster.local".to_owned(),
        extra_sans: vec![format!("{name}.example.test")],
    }
}

fn info(certificate: &str) -> CertificateInfo {
    CertificateInfo::parse(certificate).unwrap()
}

impl Fixture {
    /// Master m1, which is also a node, with the registered nodes n1 and n2.
    async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ca = CertificateAuthority::generate("c").unwrap();
        ca.write_host(dir.path(), &profile("m1", &[Role::Master, Role::Node], &["10.0.0.1", "10.0.0.100"])).unwrap();

        let config: HostConfig = serde_json::from_value(json!({
            "cluster": "c", "clusterId": "c-1", "name": "m1", "roles": ["master", "node"], "address": "10.0.0.1",
            "dataDir": "/d", "pki": { "dir": dir.path() }, "vip": "10.0.0.100", "masters": [],
        }))
        .unwrap();

        let me = MemberInfo { id: 1, name: "m1".to_owned(), address: "10.0.0.1:6444".to_owned(), voter: true };
        let members = watch::channel(Arc::new(Members { all: vec![me] })).1;
        let directory = PkiDirectory::open(&config.pki).unwrap();
        let certificates = Certificates::new(&config, directory, Arc::new(MemoryStore::default()), members);
        let fixture = Self { dir, ca, certificates: Arc::new(certificates) };

        for (name, address) in [("n1", "10.0.0.21"), ("n2", "10.0.0.22")] {
            let metadata = json!({ "annotations": { "raftsman.io/certificate-end": "1970-01-02T00:00:00Z" } });
            let node = json!({ "metadata": metadata, "status": { "addresses": [{ "address": address }] } });
            fixture.put("nodes", name, node).await;
        }

        fixture
    }

    async fn put(&self, table: &str, name: &str, record: Value) {
        let put = records::put(records::key(table, name), &record);
        records::commit(&*self.certificates.store, Vec::new(), vec![put]).await.unwrap();
    }

    async fn post_as(&self, user: Option<UserInfo>, path: &str, body: Value) -> Result<Value, Status> {
        let path = vec!["certificates".to_owned(), path.to_owned()];
        let body = body.to_string().into();
        let operation = Operation { method: http::Method::POST, path, user, bearer: None, body };
        self.certificates.execute(&operation).await.map(Option::unwrap)
    }

    async fn post(&self, path: &str, body: Value) -> Result<Value, Status> {
        self.post_as(None, path, body).await
    }

    /// Places an order without waiting for the host.
    async fn order(&self, body: Value) {
        assert_eq!(self.post("renewals", body).await.unwrap()["pending"].as_array().unwrap().len(), 1);
    }

    fn node(&self, name: &str) -> Credentials {
        self.ca.issue_host(&profile(name, &[Role::Node], &["10.0.0.21"])).unwrap()
    }

    /// The same certificate with a validity of `days` relative to now.
    fn redated(&self, host: &Credentials, days: std::ops::Range<i64>) -> Credentials {
        let read = |name: &str| std::fs::read_to_string(self.dir.path().join(name)).unwrap();
        let ca_key = rcgen::KeyPair::from_pem(&read("ca.key")).unwrap();
        let issuer = rcgen::Issuer::from_ca_cert_pem(&read("ca.crt"), ca_key).unwrap();

        let old = info(&host.certificate);
        let mut params = rcgen::CertificateParams::new(old.names).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, old.common_name);
        params.distinguished_name.push(rcgen::DnType::OrganizationName, old.organizations[0].clone());
        params.extended_key_usages =
            vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth, rcgen::ExtendedKeyUsagePurpose::ClientAuth];

        let seconds = |day: i64| u64::try_from(jiff::Timestamp::now().as_second() + day * 86_400).unwrap();
        let time = |day: i64| rcgen::date_time_ymd(1970, 1, 1) + std::time::Duration::from_secs(seconds(day));
        params.not_before = time(days.start);
        params.not_after = time(days.end);

        let certificate = params.signed_by(&rcgen::KeyPair::from_pem(&host.key).unwrap(), &issuer).unwrap().pem();
        Credentials { certificate, key: host.key.clone() }
    }

    async fn renew(&self, host: &Credentials) -> Result<CertificateInfo, String> {
        let body =
            json!({ "certificate": host.certificate, "request": HostKey::with_key("", &host.key).unwrap().request });
        let response = self.post("node", body).await.map_err(|status| status.message)?;
        Ok(info(response["certificate"].as_str().unwrap()))
    }

    fn own_file(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("host.crt")).unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_renews_when_due_and_after_expiry_only_once_per_order() {
    let fixture = Fixture::new().await;
    let node = fixture.node("n1");
    assert!(fixture.renew(&node).await.unwrap_err().contains("not due"));
    let renewed = fixture.renew(&fixture.redated(&node, -70..30)).await.unwrap();
    assert_eq!(BTreeSet::from_iter(renewed.names), BTreeSet::from_iter(info(&node.certificate).names));
    assert!(renewed.not_after >= info(&node.certificate).not_after);

    let expired = fixture.redated(&node, -70..-1);
    fixture.put(RENEWAL_ORDERS, "n1", json!({ "orderedAt": 1 })).await;
    assert!(fixture.renew(&expired).await.unwrap_err().contains("raftsman pki renew n1"), "the order has lapsed");
    let next_year = jiff::Timestamp::now().as_millisecond() + 365 * 86_400_000;
    fixture.put(RENEWAL_ORDERS, "n1", json!({ "orderedAt": next_year })).await;
    assert!(fixture.renew(&expired).await.unwrap_err().contains("has expired"), "the order is from a wrong clock");
    fixture.order(json!({ "hosts": ["n1"] })).await;
    fixture.renew(&expired).await.unwrap();
    assert!(fixture.renew(&expired).await.unwrap_err().contains("has expired"));
}

#[tokio::test(start_paused = true)]
async fn a_revocation_prevents_renewal_and_covers_earlier_renewals() {
    let fixture = Fixture::new().await;
    let node = fixture.redated(&fixture.node("n1"), -70..30);
    let store = &*fixture.certificates.store;
    let renewed = fixture.renew(&node).await.unwrap().host.unwrap();
    // As if revoked by a master whose clock is an hour behind.
    let cutoff = jiff::Timestamp::now().as_millisecond() - 3_600_000;
    fixture.put(raftsman_pki::REVOCATIONS, "node.n1", json!({ "issuedUntil": cutoff })).await;
    assert!(check_host(&store.view(), &renewed, Role::Node).is_err());
    revoke(store, Role::Node, "n1", "").await.unwrap();
    fixture.order(json!({ "hosts": ["n1"] })).await;
    assert!(fixture.renew(&node).await.unwrap_err().contains("revoked"));
}

#[tokio::test(start_paused = true)]
async fn a_node_gets_a_new_address_only_by_a_valid_order() {
    let fixture = Fixture::new().await;
    let node = fixture.node("n1");
    fixture.put(SETTINGS, "api-names", json!({ "added": ["192.0.2.7"] })).await;

    for (host, address, code) in [
        ("n1", "192.0.2.7", 409),
        ("n1", "10.0.0.100", 400),
        ("n1", "10.0.0.1", 409),
        ("n1", "10.0.0.22", 409),
        ("m1", "10.0.0.9", 400),
        ("n9", "10.0.0.9", 404),
    ] {
        let error = fixture.post("renewals", json!({ "hosts": [host], "addresses": [address] })).await.unwrap_err();
        assert_eq!(error.code, code, "{host} {address}");
    }

    fixture.order(json!({ "hosts": ["n1"], "addresses": ["10.0.0.8"] })).await;
    fixture.put("nodes", "n3", json!({ "status": { "addresses": [{ "address": "10.0.0.8" }] } })).await;
    assert!(fixture.renew(&node).await.unwrap_err().contains("address of host \"n3\""));

    fixture.order(json!({ "hosts": ["n1"], "addresses": ["10.0.0.9"] })).await;
    fixture.order(json!({ "hosts": ["n1"] })).await;
    assert_eq!(
        fixture.renew(&node).await.unwrap().names,
        ["n1", "10.0.0.9", "localhost", "127.0.0.1", "n1.example.test"]
    );
}

#[tokio::test(start_paused = true)]
async fn the_node_of_a_removed_master_loses_the_role_and_the_names_of_the_api() {
    let fixture = Fixture::new().await;
    let both = profile("n1", &[Role::Master, Role::Node], &["10.0.0.21", "10.0.0.100", "192.0.2.7"]);
    let host = fixture.ca.issue_host(&both).unwrap();
    fixture.order(json!({ "hosts": ["n1"] })).await;
    let renewed = fixture.renew(&host).await.unwrap();
    assert_eq!(renewed.organizations, ["system:nodes"]);
    assert_eq!(renewed.names, ["n1", "10.0.0.21", "localhost", "127.0.0.1"]);
}

#[tokio::test]
async fn a_master_renews_its_expired_certificate_unless_it_was_removed() {
    let fixture = Fixture::new().await;
    let certificates = &fixture.certificates;
    let pems = certificates.directory.credentials().current();
    let fresh = fixture.own_file();
    certificates.renew_own(&certificates.store.view(), false).await.unwrap();
    assert_eq!(fixture.own_file(), fresh);

    let own = Credentials { certificate: fresh, key: pems.key.clone() };
    let certificate = fixture.redated(&own, -70..-1).certificate;
    std::fs::write(fixture.dir.path().join("host.crt"), &certificate).unwrap();
    certificates.directory.credentials().replace(Pems { certificate, ..Pems::clone(&pems) });
    certificates.renew_own(&certificates.store.view(), false).await.unwrap();
    let renewed = fixture.own_file();
    assert!(info(&renewed).not_after > jiff::Timestamp::now().as_second());
    assert_eq!(certificates.directory.credentials().current().certificate, renewed);

    fixture.put(MEMBER_RECORDS, "1", json!({ "name": "m1", "wants": "gone" })).await;
    let error = certificates.renew_own(&certificates.store.view(), true).await.unwrap_err();
    assert!(error.to_string().contains("removed") && fixture.own_file() == renewed, "{error}");
}

/// Has the master go through a whole rotation, as one does that gets the files by hand.
async fn retire_first_ca(fixture: &Fixture) {
    let (second, keys) = raftsman_pki::generate_ca("raftsman-ca:c", 2).unwrap();
    let directory = &fixture.certificates.directory;
    keys.write(fixture.dir.path()).unwrap();
    directory.install_ca(&directory.credentials().current(), &second).await.unwrap();
    let retired = second.with(fixture.ca.bundle()).to_string();
    fixture.put(raftsman_pki::CA_RECORDS, "cluster", json!({ "bundle": second.to_string(), "retired": retired })).await;
}

#[tokio::test(start_paused = true)]
async fn a_retired_ca_readmits_only_a_node_that_was_skipped_and_only_on_an_order() {
    let fixture = Fixture::new().await;
    let trust = json!({ "bundle": { "generation": 2, "phase": "complete" }, "issuer": 2 }).to_string();
    fixture.put("nodes", "n2", json!({ "metadata": { "annotations": { "raftsman.io/ca-trust": trust } } })).await;
    retire_first_ca(&fixture).await;
    let node = fixture.node("n1");
    assert!(fixture.renew(&node).await.unwrap_err().contains("is from a retired CA"));
    fixture.post("renewals", json!({ "all": true })).await.unwrap();
    assert!(fixture.renew(&node).await.unwrap_err().contains("is from a retired CA"), "the order must name it");

    let mut forged = profile("n1", &[Role::Node], &["10.0.0.21", "10.0.0.1"]);
    forged.extra_sans = vec!["m1".to_owned(), "kubernetes.default.svc".to_owned()];
    let forged = fixture.ca.issue_host(&forged).unwrap();
    fixture.order(json!({ "hosts": ["n1"] })).await;
    let renewed = fixture.renew(&forged).await.unwrap();
    assert_eq!(renewed.issuer_generation, 2);
    assert_eq!(renewed.names, ["n1", "10.0.0.21", "localhost", "127.0.0.1"]);

    revoke(&*fixture.certificates.store, Role::Node, "n1", "").await.unwrap();
    fixture.order(json!({ "hosts": ["n1"] })).await;
    assert!(fixture.renew(&node).await.unwrap_err().contains("revoked"));

    fixture.order(json!({ "hosts": ["n2"] })).await;
    assert!(fixture.renew(&fixture.node("n2")).await.unwrap_err().contains("not valid for this cluster's CA"));
}

#[tokio::test]
async fn a_master_with_the_new_ca_replaces_its_certificate_of_the_retired_one() {
    let fixture = Fixture::new().await;
    retire_first_ca(&fixture).await;
    fixture.certificates.renew_own(&fixture.certificates.store.view(), false).await.unwrap();
    assert_eq!(info(&fixture.own_file()).issuer_generation, 2);
}

impl Fixture {
    fn rotation(&self) -> CaRotation {
        let certificates = self.certificates.clone();
        let peers = Peers::new(certificates.directory.credentials(), certificates.members.clone());
        let api = Api::new(certificates.store.clone(), ApiConfig::default());
        CaRotation::new(certificates, Arc::new(peers), 1, api)
    }

    /// Runs `test` beside the master's background tasks.
    async fn maintaining(&self, rotation: &CaRotation, test: impl Future<Output = ()>) {
        tokio::select! {
            never = self.certificates.maintain() => match never {},
            never = rotation.maintain() => match never {},
            () = test => {}
        }
    }

    /// The generations in `ca.crt`, the number of keys, and the issuer of `host.crt`.
    fn ca_files(&self) -> (Vec<u32>, usize, u32) {
        let read = |name: &str| std::fs::read_to_string(self.dir.path().join(name)).unwrap();
        let generations = CaBundle::parse(&read("ca.crt")).unwrap().iter().map(|ca| ca.info.generation).collect();
        (generations, read("ca.key").matches("BEGIN").count(), info(&self.own_file()).issuer_generation)
    }

    async fn set_ready(&self, node: &str, status: &str) {
        self.put("nodes", node, json!({ "status": { "conditions": [{ "type": "Ready", "status": status }] } })).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_rotation_skips_only_hosts_that_are_off_and_only_by_force() {
    let fixture = Fixture::new().await;
    let rotation = fixture.rotation();
    let force = br#"{"force": true}"#;
    let test = async {
        assert!(rotation.retire(force).await.unwrap_err().message.contains("rotate-ca"));
        assert!(rotation.rotate(b"{}").await.unwrap_err().message.contains("n1 (not ready), n2 (not ready)"));
        fixture.set_ready("n1", "True").await;
        assert!(rotation.rotate(force).await.unwrap_err().message.contains("n1 (has not reported its CAs)"));
        assert_eq!(ca_files::record(&fixture.certificates.store.view()).unwrap(), raftsman_pki::CaRecord::default());

        fixture.set_ready("n1", "Unknown").await;
        for _ in 0..2 {
            assert_eq!(rotation.rotate(force).await.unwrap()["skipped"], json!(["n1", "n2"]));
            assert_eq!(fixture.ca_files(), (vec![1, 2], 2, 1));
        }
        assert!(rotation.retire(b"{}").await.unwrap_err().message.contains("--force"));
        fixture.set_ready("n1", "True").await;
        assert!(rotation.retire(force).await.unwrap_err().message.contains("n1 (has not reported its CAs)"));
        assert_eq!(fixture.ca_files(), (vec![1, 2], 2, 1));

        fixture.set_ready("n1", "Unknown").await;
        let during = ca_files::record(&fixture.certificates.store.view()).unwrap();
        rotation.retire(force).await.unwrap();
        // A restore of a backup from before the retirement.
        fixture.put(raftsman_pki::CA_RECORDS, "cluster", json!(during)).await;
        let _locked = rotation.files.lock().await;
        rotation.sync(&fixture.certificates.store.view()).await.unwrap();
        assert_eq!(fixture.ca_files(), (vec![2], 1, 2));
        let published = CaBundle::parse(&ca_files::record(&fixture.certificates.store.view()).unwrap().bundle).unwrap();
        assert!(published.has_retired(1));
    };
    fixture.maintaining(&rotation, test).await;
}

#[tokio::test]
async fn a_master_follows_a_retirement_that_it_has_missed_only_if_it_has_the_key() {
    let fixture = Fixture::new().await;
    let rotation = fixture.rotation();
    let certificates = &fixture.certificates;
    let (second, key) = raftsman_pki::generate_ca("raftsman-ca:c", 2).unwrap();
    fixture.put(raftsman_pki::CA_RECORDS, "cluster", json!({ "bundle": second.to_string() })).await;
    let view = certificates.store.view();
    assert!(rotation.sync(&view).await.unwrap_err().to_string().contains("whose key this master lacks"));
    assert_eq!(fixture.ca_files(), (vec![1], 1, 1));

    fixture.ca.keys().with(&key).write(fixture.dir.path()).unwrap();
    rotation.sync(&view).await.unwrap();
    certificates.renew_own(&view, false).await.unwrap();
    rotation.sync(&view).await.unwrap();
    assert_eq!(fixture.ca_files(), (vec![2], 1, 2));
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_ca_record_is_reported_and_only_a_rotation_replaces_it() {
    for damaged in [json!({ "bundle": 1 }), json!({ "bundle": "not PEM" })] {
        let fixture = Fixture::new().await;
        let rotation = fixture.rotation();
        let store = &*fixture.certificates.store;
        let force = br#"{"force": true}"#;
        fixture.put(raftsman_pki::CA_RECORDS, "cluster", damaged).await;

        let error = rotation.sync(&store.view()).await.unwrap_err().to_string();
        assert!(error.contains("is unreadable") && error.contains("raftsman pki rotate-ca"), "{error}");
        assert!(rotation.retire(force).await.unwrap_err().message.contains("is unreadable"));
        assert!(client_ca(fixture.dir.path(), &store.view()).is_ok(), "administrators can still renew");

        let repair = async {
            rotation.rotate(force).await.unwrap();
        };
        fixture.maintaining(&rotation, repair).await;

        assert!(ca_files::is_newest_trusted(&store.view()));
        assert_eq!(fixture.ca_files(), (vec![1, 2], 2, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn unreadable_extra_names_are_reported_and_stop_no_renewal() {
    let fixture = Fixture::new().await;
    let certificates = &fixture.certificates;
    fixture.put(SETTINGS, "api-names", json!({ "added": 1 })).await;

    certificates.renew_own(&certificates.store.view(), true).await.unwrap();
    assert!(info(&fixture.own_file()).names.iter().any(|name| name == "m1.example.test"));
    assert!(certificates.problems.warnings().concat().contains("raftsman pki names --add"));

    fixture.order(json!({ "hosts": ["n1"] })).await;
    fixture.renew(&fixture.node("n1")).await.unwrap();

    let new_address = json!({ "hosts": ["n1"], "addresses": ["192.0.2.7"] });
    assert!(fixture.post("renewals", new_address).await.unwrap_err().message.contains("is unreadable"));

    fixture.post("names", json!({ "add": ["api.example.test"] })).await.unwrap();
    certificates.renew_own(&certificates.store.view(), false).await.unwrap();
    assert!(certificates.problems.warnings().is_empty());
}

#[tokio::test]
async fn an_extension_keeps_warning_of_the_original_end() {
    let fixture = Fixture::new().await;
    let end = fixture.ca.bundle().signer().info.not_after;
    assert_eq!(fixture.rotation().notice().await, None);
    fixture.certificates.extend_ca(end - 86_400).await.unwrap();
    assert!(fixture.certificates.metrics().contains(&format!("{{kind=\"ca-before-extension\",name=\"c\"}} {end}\n")));
    assert!(fixture.rotation().notice().await.unwrap().contains("Update all kubeconfigs"));
}

#[tokio::test]
async fn extra_names_are_served_and_survive_renewal() {
    let fixture = Fixture::new().await;
    let has = |name: &str| info(&fixture.own_file()).names.iter().any(|own| own == name);

    let requests = pin!(async {
        let change = json!({ "add": ["API.example.test.", "192.0.2.7"], "remove": ["m1.example.test"] });
        assert_eq!(fixture.post("names", change).await.unwrap()["renewed"], json!(["m1"]));

        let before = fixture.own_file();
        let front_proxy = fixture.certificates.front_proxy.current();
        assert_eq!(fixture.post("renewals", json!({ "hosts": ["m1"] })).await.unwrap()["renewed"], json!(["m1"]));
        assert!(fixture.own_file() != before && fixture.certificates.front_proxy.current() != front_proxy);
        assert_eq!(info(&front_proxy.certificate).common_name, "raftsman:master:m1");
        assert!(has("api.example.test") && has("192.0.2.7") && has("10.96.0.1") && !has("m1.example.test"));

        for (verb, name, code) in [
            ("add", "https://api.example.test", 400),
            ("add", "192.0.2.256", 400),
            ("add", "", 400),
            ("remove", "kubernetes.default", 400),
            ("remove", "10.0.0.100", 400),
            ("remove", "typo.example.test", 404),
        ] {
            assert_eq!(fixture.post("names", json!({ verb: [name] })).await.unwrap_err().code, code, "{name}");
        }
    });

    tokio::select! {
        never = fixture.certificates.maintain() => match never {},
        () = requests => {}
    }
}

#[tokio::test]
async fn a_master_with_a_new_address_drops_the_previous_one() {
    let config = HostConfig { address: [10, 0, 0, 9].into(), ..Fixture::new().await.certificates.config.clone() };
    let current = ["m1", "10.0.0.1", "10.0.0.100", "192.0.2.7"].map(String::from);
    assert_eq!(wanted_names(&config, &current, &ApiNames::default()), ["10.0.0.9", "10.0.0.100", "m1", "192.0.2.7"]);
}

#[tokio::test]
async fn only_an_administrator_gets_an_administrators_certificate() {
    let fixture = Fixture::new().await;
    let body = json!({ "request": HostKey::generate("").unwrap().request });
    let post = |group: &str| fixture.post_as(Some(UserInfo::new("jane", [group.to_owned()])), "admin", body.clone());
    assert_eq!(post("cluster-admins").await.unwrap_err().code, 403);
    let issued = info(post("system:masters").await.unwrap()["certificate"].as_str().unwrap());
    assert_eq!((issued.common_name.as_str(), issued.organizations), ("jane", vec!["system:masters".to_owned()]));
}

#[tokio::test]
async fn metrics_have_the_expiry_of_each_certificate() {
    let fixture = Fixture::new().await;
    let text = fixture.certificates.metrics();
    let ca = info(fixture.ca.certificate()).not_after;
    let own = info(&fixture.own_file()).not_after;
    for (kind, name, end) in [("ca", "c", ca), ("master", "m1", own), ("node", "n2", 86_400)] {
        assert!(text.contains(&format!("_seconds{{kind=\"{kind}\",name=\"{name}\"}} {end}\n")), "{text}");
    }
}

#[tokio::test]
async fn metrics_read_node_summaries_instead_of_parsing_nodes() {
    let fixture = Fixture::new().await;
    // The summaries differ from the JSON, so the metrics show which of the two was read.
    let certificate_expiry = jiff::Timestamp::from_second(12_345).ok();
    for node in fixture.certificates.store.view().list(&NODES, None) {
        node.summary(|_| NodeSummary { certificate_expiry, ..NodeSummary::default() });
    }
    let text = fixture.certificates.metrics();
    assert_eq!(text.matches("} 12345\n").count(), 2, "{text}");
}
