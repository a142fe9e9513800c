use super::{PodTokens, TokenClient, saved_token_files};
use crate::encryption::SecretCipher;
use crate::stream::Identity;
use crate::testing::{Cluster, FakeMaster, TestPki};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_proto::v1::PodCertificateResponse;
use serde_json::json;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_util::task::TaskTracker;

#[tokio::test]
async fn keeps_certificate_until_next_is_issued_for_new_key() {
    let dir = tempfile::tempdir().unwrap();
    let pki = TestPki::new();
    let cluster = Arc::new(Cluster::default());
    pki.write(dir.path());
    let master = FakeMaster::start(&pki, Arc::clone(&cluster), mpsc::unbounded_channel().0).await;
    let masters = Arc::new(RwLock::new(vec![master.address.to_string()]));
    let client =
        TokenClient::new(Identity::load(dir.path()).unwrap(), "id".into(), "n1".into(), masters, Arc::default());
    let tokens = PodTokens::new(Arc::new(client), Arc::default(), TaskTracker::new());
    let source = json!({"signerName": "example.org/pods", "keyType": "ED25519", "credentialBundlePath": "bundle"});
    let volume = json!({"name": "v", "projected": {"sources": [{"podCertificate": source}]}});
    let pod: Pod = serde_json::from_value(json!({"spec": {"containers": [], "volumes": [volume]}})).unwrap();
    let signer = |issues: Option<(&str, i64)>| {
        *cluster.certificate.lock() =
            issues.map(|(chain, refresh_at)| PodCertificateResponse { chain: chain.to_owned(), refresh_at });
    };
    let second = |second| Timestamp::from_second(second).unwrap();
    let credential_at =
        async |at| tokens.refresh(&pod, dir.path(), second(at)).await.certificates.pop_first().unwrap().1.unwrap();

    signer(Some(("first", 1000)));
    let first = credential_at(0).await;
    assert!(tokens.next_refresh_in(second(400)).is_some_and(|wait| (600..=610).contains(&wait.as_secs())));
    signer(Some(("too early", 2000)));
    assert_eq!(credential_at(999).await, first);

    signer(None);
    assert_eq!(credential_at(1000).await, first, "the old certificate is kept if the refresh fails");
    signer(Some(("next", 2000)));
    let next = credential_at(1001).await;
    assert_eq!((next.chain.as_str(), next.refresh_at), ("next", second(2000)));
    assert_ne!(next.key, first.key);
    let stubs = cluster.stub_csrs.lock();
    assert!(
        matches!(&stubs[..], [_, waiting, retried] if waiting == retried),
        "a retry must reuse the pending key: {stubs:?}"
    );
}

#[tokio::test]
async fn token_survives_a_boot_without_masters() {
    let dir = tempfile::tempdir().unwrap();
    let pki = TestPki::new();
    pki.write(dir.path());

    let text = format!("e30.{}.c2ln", URL_SAFE_NO_PAD.encode(r#"{"iat": 0, "exp": 3600}"#));
    let cluster = Arc::new(Cluster::default());
    *cluster.token.lock() = Some(text.clone());
    let master = FakeMaster::start(&pki, cluster, mpsc::unbounded_channel().0).await;

    let volume = json!({"name": "v", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}});
    let pod: Pod = serde_json::from_value(json!({"spec": {"containers": [], "volumes": [volume]}})).unwrap();
    let pod_dir = dir.path().join("new-pod");
    let cipher = Arc::new(SecretCipher::default());
    cipher.enable();
    let token_after_boot = async |masters: Vec<String>| {
        let identity = Identity::load(dir.path()).unwrap();
        let masters = Arc::new(RwLock::new(masters));
        let client = TokenClient::new(identity, "id".into(), "n1".into(), masters, Arc::default());
        let tokens = PodTokens::new(Arc::new(client), Arc::clone(&cipher), TaskTracker::new());

        let mut issued = tokens.refresh(&pod, &pod_dir, Timestamp::from_second(3000).unwrap()).await;
        issued.tokens.pop_first().unwrap().1
    };

    assert!(token_after_boot(Vec::new()).await.is_err());
    assert_eq!(token_after_boot(vec![master.address.to_string()]).await.unwrap().text, text);
    assert_eq!(token_after_boot(Vec::new()).await.unwrap().text, text);

    let saved = std::fs::metadata(pod_dir.join("volumes/.token-v-0")).unwrap();
    assert_eq!(saved.permissions().mode() & 0o777, 0o600);

    let [saved] = &saved_token_files(&pod_dir)[..] else { panic!("not exactly one token was saved") };
    assert!(SecretCipher::is_encrypted(&std::fs::read(saved).unwrap()));
}
