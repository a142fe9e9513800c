//! Fuzz target for bearer tokens.

use raftsman_api::bootstrap_token;
use raftsman_apiserver::fuzzing::{SigningKey, is_oidc_token};
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use std::sync::LazyLock;

static KEY: LazyLock<SigningKey> = LazyLock::new(|| {
    let key = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &ring::rand::SystemRandom::new()).unwrap();
    SigningKey::new(&pem::encode(&pem::Pem::new("PRIVATE KEY", key.as_ref())), "https://cluster.test").unwrap()
});

/// Parses the input as each kind of token. JSON claims are signed first, since no mutation finds a valid signature.
/// Returns whether the input was well-formed for any kind.
pub fn token(data: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(data) else { return false };
    assert!(!KEY.accepts(text), "accepted a token that this key did not sign");
    let claims = serde_json::from_str::<serde_json::Value>(text);
    let is_service_account = claims.is_ok_and(|claims| KEY.accepts(&KEY.sign(&claims).unwrap()));
    is_oidc_token(text) || is_service_account || bootstrap_token::parse(text).is_some()
}
