//! Verifies every supported algorithm against signatures made by other implementations.

use crate::auth::oidc::keys::{KeySet, SignatureError};
use crate::auth::oidc::token::Token;
use serde_json::Value;

/// Public keys, and a token for each algorithm.
const SIGNED: &str = include_str!("../signatures.json");

#[test]
fn each_algorithm_verifies_only_its_own_signature() {
    let signed: Value = serde_json::from_str(SIGNED).unwrap();
    let keys = KeySet::parse(SIGNED.as_bytes()).unwrap();
    assert_eq!(keys.len(), 4);

    let tokens: Vec<&str> = signed["tokens"].as_array().unwrap().iter().map(|token| token.as_str().unwrap()).collect();
    assert_eq!(tokens.len(), 9);

    for text in &tokens {
        let token = Token::parse(text).unwrap();
        let algorithm = token.header().unwrap().alg;
        assert!(keys.verify(&token).is_ok(), "{algorithm}");

        // The signature of another token.
        for other in tokens.iter().filter(|other| *other != text) {
            let forged = Token { signature: other.rsplit_once('.').unwrap().1, ..Token::parse(text).unwrap() };
            assert!(matches!(keys.verify(&forged), Err(SignatureError::NoMatchingKey)), "{algorithm}");
        }

        assert!(matches!(KeySet::default().verify(&token), Err(SignatureError::NoMatchingKey)));
    }
}

#[test]
fn modulus_may_have_a_leading_zero() {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;

    let mut signed: Value = serde_json::from_str(SIGNED).unwrap();
    let modulus = URL_SAFE_NO_PAD.decode(signed["keys"][0]["n"].as_str().unwrap()).unwrap();
    signed["keys"][0]["n"] = URL_SAFE_NO_PAD.encode([&[0], modulus.as_slice()].concat()).into();
    signed["keys"][0]["crv"] = Value::Null;

    let keys = KeySet::parse(signed.to_string().as_bytes()).unwrap();
    for text in signed["tokens"].as_array().unwrap() {
        keys.verify(&Token::parse(text.as_str().unwrap()).unwrap()).unwrap();
    }
}

#[test]
fn rejects_unsigned_and_malformed_tokens() {
    use base64::Engine as _;

    let encode = |text: &str| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(text);
    let keys = KeySet::parse(SIGNED.as_bytes()).unwrap();

    for header in [r#"{"alg":"none"}"#, r#"{"alg":"HS256","kid":"rsa"}"#, r#"{"alg":"RS256","crit":["b64"]}"#, "{}"] {
        let text = format!("{}.{}.", encode(header), encode("{}"));
        let verification = keys.verify(&Token::parse(&text).unwrap());
        let is_malformed =
            matches!(verification, Err(SignatureError::Header(_) | SignatureError::UnsupportedAlgorithm { .. }));
        assert!(is_malformed, "{header}: {verification:?}");
    }

    for text in ["", "a", "a.b", "a.b.c", "a.b.c.d", "..", ".e30.", "e30.W10.e30"] {
        assert!(Token::parse(text).is_none(), "{text}");
    }
}

#[test]
fn ignores_unsupported_keys() {
    let set = r#"{"keys":[{"kty":"oct","k":"AA"},{"kty":"EC","crv":"P-256","x":"?","y":""},{"kty":5},7,
        {"kty":"OKP","crv":"Ed25519","x":"AA"},{"kty":"RSA","alg":"RSA-OAEP","n":"AQ==","e":"AQAB"}]}"#;
    assert_eq!(KeySet::parse(set.as_bytes()).unwrap().len(), 1);
    assert!(KeySet::parse(b"{}").is_err() && KeySet::parse(b"<html>").is_err());
}
