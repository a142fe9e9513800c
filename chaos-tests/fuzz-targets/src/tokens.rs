//! Bearer tokens.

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

/// A token, read as each kind of them; or claims in JSON, which are signed first, since no mutation finds a signature. Says whether
/// it had the form of any kind.
pub fn token(data: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(data) else { return false };
    assert!(KEYS.read(text).is_err(), "accepted, though this key has not signed it");
    let of_issuer = oidc::Token::parse(text).is_some_and(|token| token.header().is_ok() && !token.issuer().is_empty());
    let claims = serde_json::from_str::<serde_json::Value>(text);
    let of_account = claims.is_ok_and(|claims| KEYS.read(&KEYS.sign(&claims).unwrap()).is_ok());
    of_issuer || of_account || bootstrap_token::parse(text).is_some()
}
