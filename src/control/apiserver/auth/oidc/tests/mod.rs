//! Tests of OIDC authentication, from key fetching to user mapping.

mod signatures;

use super::Issuers;
use super::mapping::ClaimMapper;
use super::mock::{MockIssuer, SigningKey};
use crate::auth::bearer::TokenAuthenticator as _;
use crate::auth::{Access, AuthnError, UserInfo};
use crate::config::ApiConfig;
use http::{HeaderMap, HeaderValue};
use raftsman_config::{AuthenticationConfig, JwtAuthenticator};
use raftsman_state::View;
use serde_json::{Value, json};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

fn config(issuer: &MockIssuer) -> JwtAuthenticator {
    let config = json!({
        "issuer": { "url": issuer.url, "certificateAuthority": issuer.certificate, "audiences": ["raftsman", "other"] },
        "claimMappings": {
            "username": { "claim": "sub", "prefix": "oidc:" },
            "groups": { "claim": "roles", "prefix": "oidc:" },
        },
    });
    serde_json::from_value(config).unwrap()
}

fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs().try_into().unwrap()
}

fn claims(issuer: &MockIssuer) -> Value {
    json!({ "iss": issuer.url, "aud": "raftsman", "sub": "jane", "roles": ["dev"], "exp": now() + 600, "jti": "7" })
}

fn with(mut claims: Value, name: &str, value: impl Into<Value>) -> Value {
    claims[name] = value.into();
    claims
}

async fn authenticate(access: &Access, token: &str) -> Result<UserInfo, AuthnError> {
    let value = HeaderValue::from_str(&format!("Bearer {token}")).unwrap();
    let headers = HeaderMap::from_iter([(http::header::AUTHORIZATION, value)]);
    access.authenticate_request(&View::default(), &Err(AuthnError::NoCredentials), &headers, "/api").await
}

fn access(jwt: Vec<JwtAuthenticator>) -> Access {
    let authentication = AuthenticationConfig { jwt, ..AuthenticationConfig::default() };
    Access::new(&ApiConfig { authentication, ..ApiConfig::default() })
}

#[tokio::test]
async fn authenticates_users_of_several_issuers_from_the_first_request() {
    let first = MockIssuer::start().await;
    let second = MockIssuer::start().await;
    let key = SigningKey::new("a");
    first.set_keys(&[&key]);
    second.set_keys(&[&key]);
    let access = access(vec![config(&first), config(&second)]);

    let jane = authenticate(&access, &key.sign(&claims(&first))).await.unwrap();
    assert_eq!(
        (jane.name.as_str(), &*jane.groups),
        ("oidc:jane", ["oidc:dev", "system:authenticated"].map(String::from).as_slice())
    );
    assert_eq!(jane.extra["authentication.kubernetes.io/credential-id"], ["JTI=7"]);
    assert!(authenticate(&access, &key.sign(&claims(&second))).await.is_ok());

    let rejection = async |claims: Value| match authenticate(&access, &key.sign(&claims)).await {
        Err(AuthnError::Rejected(reason)) => reason.to_string(),
        other => format!("{other:?}"),
    };
    for (claims, expected) in [
        (with(claims(&first), "exp", now() - 1), "expired"),
        (with(claims(&first), "exp", Value::Null), "missing exp claim"),
        (with(claims(&first), "nbf", now() + 400), "not valid before"),
        (with(claims(&first), "aud", json!(["x"])), "expected audience in [\"raftsman\", \"other\"] got [\"x\"]"),
        (with(claims(&first), "iss", "https://example.com"), "invalid bearer token"),
        (with(claims(&first), "sub", 5), "parse username claims"),
    ] {
        let reason = rejection(claims).await;
        assert!(reason.contains(expected), "{reason}");
    }

    // Five minutes of clock skew are allowed, and one matching audience is enough.
    let late = with(with(claims(&first), "nbf", now() + 200), "aud", json!(["x", "other"]));
    assert!(authenticate(&access, &key.sign(&late)).await.is_ok());

    assert!(access.metrics().contains(&format!("raftsman_token_issuer_up{{issuer=\"{}\"}} 1", first.url)));
}

#[tokio::test]
async fn unknown_key_triggers_refresh_and_old_keys_are_dropped() {
    let issuer = MockIssuer::start().await;
    let old = SigningKey::new("old");
    let new = SigningKey::new("new");
    issuer.set_keys(&[&old]);
    let access = access(vec![config(&issuer)]);
    let before = old.sign(&claims(&issuer));
    let after = new.sign(&claims(&issuer));

    assert!(authenticate(&access, &before).await.is_ok());

    issuer.set_keys(&[&new]);
    assert!(authenticate(&access, &before).await.is_ok(), "the keys have not been refreshed yet");
    assert!(authenticate(&access, &after).await.is_ok());
    assert!(authenticate(&access, &before).await.is_err());
}

#[tokio::test]
async fn unreachable_issuer_does_not_delay_requests() {
    let issuer = MockIssuer::start().await;
    let known = SigningKey::new("known");
    let unknown = SigningKey::new("unknown");
    issuer.set_keys(&[&known]);
    let config = config(&issuer);
    let issuers = Issuers::new(std::slice::from_ref(&config)).unwrap();
    let [known, unknown] = [&known, &unknown].map(|key| key.sign(&claims(&issuer)));

    assert!(issuers.refresh_keys(&known).await);

    drop(issuer);
    // The first request detects the outage; the next one does not wait.
    issuers.refresh_keys(&unknown).await;
    let start = Instant::now();
    assert!(!issuers.refresh_keys(&unknown).await);
    assert!(start.elapsed() < Duration::from_secs(1), "{:?}", start.elapsed());

    let view = View::default();
    assert!(issuers.authenticate_token(&known, &view, now()).unwrap().is_ok(), "the cached keys still work");
    assert!(issuers.authenticate_token(&unknown, &view, now()).unwrap().is_err());

    let metrics = issuers.metrics();
    assert!(metrics.contains("\"} 0\n") && metrics.contains("\"} 1\n"), "{metrics}");
}

#[test]
fn maps_claims_like_upstream() {
    let user = |config: &str, claims: Value| {
        let text = format!("{{ issuer: {{ url: 'https://x', audiences: [a] }}, {config} }}");
        let config: JwtAuthenticator = serde_yaml::from_str(&text).unwrap();
        ClaimMapper::new(&config).unwrap().map_user(&claims)
    };

    let by_expression = "claimMappings: {
        username: { expression: 'claims.sub + \"@x\"' }, groups: { expression: 'claims.roles.map(r, \"x:\" + r)' },
        uid: { expression: 'claims.id' }, extra: [{ key: x.io/team, valueExpression: 'claims.?team.orValue(\"\")' }] },
        claimValidationRules: [{ claim: hd, requiredValue: x }, { expression: 'claims.level > 1', message: too low }],
        userValidationRules: [{ expression: '!user.username.startsWith(\"system:\")', message: reserved },
            { expression: 'user.extra.size() < 2 && user.groups.size() < 3' }]";
    let good = json!({ "sub": "jane", "roles": ["a", "b"], "id": "7", "hd": "x", "level": 2, "team": "t" });

    let jane = user(by_expression, good.clone()).unwrap();
    assert_eq!((jane.name.as_str(), jane.uid.as_str()), ("jane@x", "7"));
    assert_eq!(jane.groups, ["x:a", "x:b", "system:authenticated"]);
    assert_eq!(jane.extra["x.io/team"], ["t"]);
    assert!(user(by_expression, with(good.clone(), "team", "")).unwrap().extra.is_empty());

    let by_email = "claimMappings: { username: { claim: email, prefix: '' }, groups: { claim: role, prefix: 'x:' } }";
    for (config, claims, expected) in [
        (by_expression, with(good.clone(), "hd", "y"), "required claim hd value does not match"),
        (by_expression, with(good.clone(), "level", 1), "validation expression 'claims.level > 1' failed: too low"),
        (by_expression, with(good.clone(), "sub", "system:a"), "failed: reserved"),
        (by_expression, with(good.clone(), "roles", Value::Null), "error evaluating group claim expression"),
        (by_expression, with(good, "id", 7), "uid claim expression must return a string"),
        (by_email, json!({ "email": "a@x", "email_verified": false }), "email not verified"),
        (by_email, json!({ "email": "a@x", "role": [5] }), "parse groups claim"),
        (by_email, json!({ "email": "a@x", "_claim_names": { "role": "src1" } }), "distributed claims"),
        (by_email, json!({}), "claim not present"),
    ] {
        let reason = user(config, claims).unwrap_err().to_string();
        assert!(reason.contains(expected), "{reason}");
    }

    let verified = user(by_email, json!({ "email": "a@x", "email_verified": true, "role": "dev" })).unwrap();
    assert_eq!((verified.name.as_str(), verified.groups[0].as_str()), ("a@x", "x:dev"));
}
