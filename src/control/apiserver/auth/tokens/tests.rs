//! Tests of issuing and authenticating service account tokens.

use super::legacy;
use super::projected::token_request;
use super::request::{IssueRequest, issue};
use super::{AccountTokenError, KeyFile, PodTokenParams, ServiceAccountTokens, TokenKeys};
use crate::auth::UserInfo;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use raftsman_apimachinery::value::At;
use raftsman_state::{Body, Key, Meta, Op, State, Txn, View};
use serde_json::{Value, json};
use std::sync::Arc;

const NOW: i64 = 1_800_000_000;

fn keys() -> Arc<KeyFile> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
    Arc::new(KeyFile::from_keys(TokenKeys::new(&key, "https://kubernetes.default.svc.cluster.local").unwrap()))
}

fn put(state: &mut State, plural: &str, name: &str, uid: &str, object: Value) {
    let meta = Meta { uid: uid.into(), ..Meta::default() };
    let namespace = if plural == "nodes" { "" } else { "a" };
    let key = Key::new(&plural.into(), namespace, name);
    let op = Op::Put { key, meta: Arc::new(meta), body: Body::plain(object.to_string()) };
    state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
}

fn state() -> State {
    let mut state = State::default();
    put(&mut state, "serviceaccounts", "web", "u1", json!({}));
    put(&mut state, "nodes", "n1", "u3", json!({}));
    put(&mut state, "pods", "web-1", "u2", json!({ "spec": { "serviceAccountName": "web", "nodeName": "n1" } }));
    state
}

fn request_token(keys: &KeyFile, state: &State, spec: Value) -> Result<Value, raftsman_apimachinery::status::Status> {
    let body = json!({ "spec": spec });
    issue(
        &keys.keys().unwrap(),
        &state.view(),
        IssueRequest { namespace: "a", name: "web", body: &body, now: NOW, id: "id".into() },
    )
}

fn authenticate(
    authenticator: &ServiceAccountTokens,
    response: &Value,
    view: &View,
    now: i64,
) -> Option<Result<UserInfo, AccountTokenError>> {
    let audience = "https://kubernetes.default.svc.cluster.local".to_owned();
    let authentication = authenticator.authenticate(response.text("status.token"), &[audience], view, now)?;
    Some(authentication.map(|(user, _)| user))
}

#[test]
fn token_authenticates_service_account_until_expiry() {
    let keys = keys();
    let mut state = state();

    let response = request_token(&keys, &state, json!({})).unwrap();
    assert_eq!(response.int("spec.expirationSeconds"), Some(3600));
    assert_eq!(response.text("status.expirationTimestamp"), "2027-01-15T09:00:00Z");

    let authenticator = ServiceAccountTokens::new(keys.clone());
    let user = authenticate(&authenticator, &response, &state.view(), NOW + 3599).unwrap().unwrap();
    assert_eq!((user.name.as_str(), user.uid.as_str()), ("system:serviceaccount:a:web", "u1"));
    assert!(user.is_in_group("system:serviceaccounts:a"));
    assert!(authenticate(&authenticator, &response, &state.view(), NOW + 3600).unwrap().is_err());

    // A recreated account of the same name has a different UID.
    put(&mut state, "serviceaccounts", "web", "u9", json!({}));
    assert!(authenticate(&authenticator, &response, &state.view(), NOW).unwrap().is_err());

    let foreign = request_token(&self::keys(), &state, json!({})).unwrap();
    assert!(authenticate(&authenticator, &foreign, &state.view(), NOW).unwrap().is_err(), "another cluster's key");

    let other_audience = request_token(&keys, &state, json!({ "audiences": ["vault"] })).unwrap();
    assert!(authenticate(&authenticator, &other_audience, &state.view(), NOW).unwrap().is_err(), "wrong audience");
}

#[test]
fn tokens_of_an_earlier_period_leave_the_cache_and_stay_valid() {
    let keys = keys();
    let state = state();
    let tokens = [1000, 2000, 3000]
        .map(|seconds| request_token(&keys, &state, json!({ "expirationSeconds": seconds })).unwrap());
    let authenticator = ServiceAccountTokens::new(keys.clone());
    let cached = [(0, NOW), (1, NOW + 299), (2, NOW + 300), (0, NOW + 301)].map(|(token, now)| {
        authenticate(&authenticator, &tokens[token], &state.view(), now).unwrap().unwrap();
        authenticator.cached_tokens()
    });
    assert_eq!(cached, [1, 2, 1, 2]);
}

#[test]
fn pod_bound_token_is_invalid_after_pod_is_replaced() {
    let keys = keys();
    let mut state = state();
    let bound = json!({ "kind": "Pod", "name": "web-1", "uid": "u2" });
    let response = request_token(&keys, &state, json!({ "expirationSeconds": 3607, "boundObjectRef": bound })).unwrap();
    let authenticator = ServiceAccountTokens::new(keys.clone());

    // For clients that read their file only once.
    let user = authenticate(&authenticator, &response, &state.view(), NOW + 360 * 24 * 3600).unwrap().unwrap();
    assert_eq!(user.extra["authentication.kubernetes.io/pod-name"], ["web-1"]);
    assert_eq!(user.extra["authentication.kubernetes.io/node-name"], ["n1"]);

    put(&mut state, "pods", "web-1", "u7", json!({ "spec": { "serviceAccountName": "web" } }));
    assert!(authenticate(&authenticator, &response, &state.view(), NOW).unwrap().is_err());
    assert_eq!(request_token(&keys, &state, json!({ "boundObjectRef": bound })).unwrap_err().code, 409);
}

#[test]
fn legacy_token_requires_its_secret_and_account() {
    let keys = keys();
    let mut state = state();
    let account = state.view().get(&Key::new(&"serviceaccounts".into(), "a", "web")).unwrap().clone();

    let sign = |keys: &KeyFile| legacy::sign_legacy(&keys.keys().unwrap(), &account, "t").unwrap();
    let store_token = |state: &mut State, token: &str| {
        put(state, "secrets", "t", "u4", json!({ "data": { "token": STANDARD.encode(token) } }));
    };
    let authenticator = ServiceAccountTokens::new(keys.clone());
    let verify = |state: &State, token: &str| {
        authenticate(&authenticator, &json!({ "status": { "token": token } }), &state.view(), i64::MAX).unwrap()
    };

    let token = sign(&keys);
    let next = sign(&keys);
    let foreign = sign(&self::keys());
    assert!(verify(&state, &token).is_err(), "no Secret");

    store_token(&mut state, &token);
    let user = verify(&state, &token).unwrap();
    assert_eq!((user.name.as_str(), user.uid.as_str()), ("system:serviceaccount:a:web", "u1"));
    assert!(
        authenticator.authenticate(&token, &["vault".to_owned()], &state.view(), NOW).unwrap().is_err(),
        "valid only for the API audience"
    );

    store_token(&mut state, &foreign);
    assert!(verify(&state, &foreign).is_err(), "another cluster's key");

    store_token(&mut state, &next);
    assert!(verify(&state, &token).is_err() && verify(&state, &next).is_ok(), "replaced");

    put(&mut state, "serviceaccounts", "web", "u9", json!({}));
    assert!(verify(&state, &next).is_err(), "another account of that name");
}

#[test]
fn rejects_expiration_out_of_range() {
    let keys = keys();
    let state = state();
    for seconds in [-1, 0, 599, (1 << 32) + 1, i64::MAX, i64::MIN] {
        assert_eq!(
            request_token(&keys, &state, json!({ "expirationSeconds": seconds })).unwrap_err().code,
            422,
            "{seconds}"
        );
    }
}

#[test]
fn node_gets_only_tokens_that_its_pods_project() {
    let keys = keys();
    let mut state = state();
    let source = |audience: &str| json!({ "serviceAccountToken": { "audience": audience, "path": "token" } });
    let volumes = json!([{ "name": "t", "projected": { "sources": [source(""), source("vault")] } }]);
    let spec = json!({ "serviceAccountName": "web", "nodeName": "n1", "volumes": volumes });
    put(&mut state, "pods", "web-1", "u2", json!({ "spec": spec }));

    let params =
        PodTokenParams { node: "n1", namespace: "a", name: "web-1", uid: "u2", audience: "", expiration_seconds: 3607 };
    let issued = |params: &PodTokenParams<'_>| {
        let (name, body) = token_request(&state.view(), params).map_err(|error| error.code)?;
        let requested =
            IssueRequest { namespace: params.namespace, name: &name, body: &body, now: NOW, id: "id".into() };
        let response = issue(&keys.keys().unwrap(), &state.view(), requested).map_err(|error| error.code)?;
        Ok::<_, u16>(response.text("status.token").to_owned())
    };

    let token = issued(&params).unwrap();
    let authenticator = ServiceAccountTokens::new(keys.clone());
    let user = authenticate(&authenticator, &json!({ "status": { "token": token } }), &state.view(), NOW).unwrap();
    assert_eq!(user.unwrap().name, "system:serviceaccount:a:web");

    assert!(issued(&PodTokenParams { audience: "vault", ..params }).is_ok());
    assert_eq!(issued(&PodTokenParams { audience: "bank", ..params }), Err(403), "no volume requests this audience");
    assert_eq!(issued(&PodTokenParams { node: "n2", ..params }), Err(403), "another node's pod");
    assert_eq!(issued(&PodTokenParams { uid: "u1", ..params }), Err(409), "an earlier pod of that name");
    assert_eq!(issued(&PodTokenParams { name: "web-2", ..params }), Err(404));

    let (_, body) = token_request(&state.view(), &PodTokenParams { uid: "", ..params }).unwrap();
    assert_eq!(body.text("spec.boundObjectRef.uid"), "u2", "a token is always bound to the pod that was checked");
}

#[test]
fn token_expires_a_minute_after_deletion_blocked_by_finalizer() {
    let keys = keys();
    let authenticator = ServiceAccountTokens::new(keys.clone());
    for (plural, name, uid) in [("serviceaccounts", "web", "u1"), ("pods", "web-1", "u2")] {
        let mut state = state();
        let response =
            request_token(&keys, &state, json!({ "boundObjectRef": { "kind": "Pod", "name": "web-1" } })).unwrap();

        let deleted_at = jiff::Timestamp::from_second(NOW + 30).unwrap().to_string();
        let body = Body::plain(json!({ "metadata": { "deletionTimestamp": deleted_at } }).to_string());
        let meta = Arc::new(Meta { uid: uid.into(), deleting: true, ..Meta::default() });
        let op = Op::Put { key: Key::new(&plural.into(), "a", name), meta, body };
        state.apply(1, &Txn { ops: vec![op], ..Txn::default() });

        let is_valid = |now| authenticate(&authenticator, &response, &state.view(), now).unwrap().is_ok();
        assert!(is_valid(NOW + 90) && !is_valid(NOW + 91), "{plural}");
    }
}

#[test]
fn a_token_is_valid_while_its_key_is_in_the_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let state = state();
    let [old, new] = [(); 2].map(|()| raftsman_pki::generate_token_key().unwrap());
    let keys = Arc::new(KeyFile::new(Some(file.path().to_owned()), "issuer".to_owned()));
    let authenticator = ServiceAccountTokens::new(keys.clone());

    let load_and_sign = |text: &str| {
        std::fs::write(file.path(), text).unwrap();
        keys.reload();
        request_token(&keys, &state, json!({})).unwrap()["status"]["token"].as_str().unwrap().to_owned()
    };
    let is_valid =
        |token: &String| authenticator.authenticate(token, &["issuer".to_owned()], &state.view(), NOW).unwrap().is_ok();

    let tokens = [load_and_sign(&format!("{old}{new}")), load_and_sign(&format!("{new}{old}"))];
    assert_eq!(tokens.each_ref().map(is_valid), [true, true]);

    load_and_sign(&new);
    assert_eq!(tokens.each_ref().map(is_valid), [false, true]);
    assert!(is_valid(&load_and_sign("damaged")), "the loaded key stays");
}

#[test]
fn a_retired_key_is_not_used_although_it_is_in_the_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let state = state();
    let [old, new] = [(); 2].map(|()| raftsman_pki::generate_token_key().unwrap());
    std::fs::write(file.path(), &old).unwrap();
    let keys = Arc::new(KeyFile::new(Some(file.path().to_owned()), "issuer".to_owned()));
    let authenticator = ServiceAccountTokens::new(keys.clone());
    let sign = || request_token(&keys, &state, json!({})).unwrap()["status"]["token"].as_str().unwrap().to_owned();
    let is_valid = |token: &str| {
        matches!(authenticator.authenticate(token, &["issuer".to_owned()], &state.view(), NOW), Some(Ok(_)))
    };
    let token = sign();
    assert!(is_valid(&token));

    keys.set_retired([super::token_key_id(&token).unwrap()].into());
    assert!(!is_valid(&token) && keys.keys().is_none());
    std::fs::write(file.path(), format!("{old}{new}")).unwrap();
    keys.reload();
    assert!(!is_valid(&token) && is_valid(&sign()));
}

#[test]
fn a_token_has_a_fixed_header_and_no_part_of_it_can_be_replaced() {
    let key_file = keys();
    let keys = key_file.keys().unwrap();
    let response = request_token(&key_file, &state(), json!({})).unwrap();
    let token = response["status"]["token"].as_str().unwrap();
    let [header, claims, signature] = token.split('.').collect::<Vec<_>>().try_into().unwrap();

    let id = super::token_key_id(token).unwrap();
    assert_eq!(header, URL_SAFE_NO_PAD.encode(format!(r#"{{"alg":"ES256","kid":"{id}"}}"#)));
    assert!(keys.accepts(token));

    let unsigned = URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#);
    let other = request_token(&key_file, &state(), json!({ "audiences": ["other"] })).unwrap();
    let other_claims = other["status"]["token"].as_str().unwrap().split('.').nth(1).unwrap();
    for changed in [
        format!("{unsigned}.{claims}."),
        format!("{unsigned}.{claims}.{signature}"),
        format!("{header}.{other_claims}.{signature}"),
        format!("{header}.{claims}."),
        format!("{header}.{claims}"),
        format!("{header}.{token}"),
        format!("{token}="),
    ] {
        assert!(!keys.accepts(&changed), "{changed}");
    }
}
