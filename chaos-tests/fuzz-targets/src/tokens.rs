//! Fuzz target for bearer tokens.

#[path = "../../../src/apiserver/auth/tokens/claims.rs"]
mod claims;
#[path = "../../../src/apiserver/auth/tokens/keys.rs"]
mod keys;
#[path = "../../../src/apiserver/auth/oidc/token.rs"]
mod oidc;

use keys::TokenKeys;
use raftsman_api::bootstrap_token;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use std::sync::LazyLock;

static KEYS: LazyLock<TokenKeys> = LazyLock::new(|| {
    let key = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &ring::rand::SystemRandom::new()).unwrap();
    TokenKeys::new(&pem::encode(&pem::Pem::new("PRIVATE KEY", key.as_ref())), "https://cluster.test").unwrap()
});

/// Parses the input as each kind of token. JSON claims are signed first, since no mutation finds a valid signature.
/// Returns whether the input was well-formed for any kind.
pub fn token(data: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(data) else { return false };
    assert!(KEYS.verify(text).is_err(), "accepted a token that this key did not sign");
    let is_oidc = oidc::Token::parse(text).is_some_and(|token| token.header().is_ok() && !token.issuer().is_empty());
    let claims = serde_json::from_str::<serde_json::Value>(text);
    let is_service_account = claims.is_ok_and(|claims| KEYS.verify(&KEYS.sign(&claims).unwrap()).is_ok());
    is_oidc || is_service_account || bootstrap_token::parse(text).is_some()
}
