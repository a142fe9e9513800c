//! Tokens from their request to the user that they prove.
#![allow(clippy::unwrap_used)]

use super::of_pod::token_request;
use super::of_secret;
use super::request::{Requested, issue};
use super::{KeyFile, PodToken, ServiceAccountTokens, TokenKeys};
use crate::auth::UserInfo;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_api::value::At;
use raftsman_state::{Body, Key, Meta, Op, State, Txn, View};
use serde_json::{Value, json};
use std::sync::Arc;

const NOW: i64 = 1_800_000_000;

fn keys() -> Arc<KeyFile> {
    let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
    Arc::new(KeyFile::of(TokenKeys::new(&key, "https://kubernetes.default.svc.cluster.local").unwrap()))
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

fn ask(keys: &KeyFile, state: &State, spec: Value) -> Result<Value, raftsman_api::status::Status> {
    let body = json!({ "spec": spec });
    issue(
        keys.keys().unwrap(),
        &state.view(),
        Requested { namespace: "a", name: "web", body: &body, now: NOW, id: "id".into() },
    )
}

fn sender(who: &ServiceAccountTokens, answer: &Value, view: &View, now: i64) -> Option<Result<UserInfo, String>> {
    let audience = "https://kubernetes.default.svc.cluster.local".to_owned();
    let found = who.user(answer.text("status.token"), &[audience], view, now)?;
    Some(found.map(|(user, _)| user))
}

#[test]
fn a_token_proves_its_service_account_until_it_ends() {
    let (keys, mut state) = (keys(), state());
    let answer = ask(&keys, &state, json!({})).unwrap();
    assert_eq!(answer.int("spec.expirationSeconds"), Some(3600));
    assert_eq!(answer.text("status.expirationTimestamp"), "2027-01-15T09:00:00Z");
    let who = ServiceAccountTokens::new(keys.clone());
    let user = sender(&who, &answer, &state.view(), NOW + 3599).unwrap().unwrap();
    assert_eq!((user.name.as_str(), user.uid.as_str()), ("system:serviceaccount:a:web", "u1"));
    assert!(user.is_in("system:serviceaccounts:a"));
    assert!(sender(&who, &answer, &state.view(), NOW + 3600).unwrap().is_err());
    // Another account of the same name is another one.
    put(&mut state, "serviceaccounts", "web", "u9", json!({}));
    assert!(sender(&who, &answer, &state.view(), NOW).unwrap().is_err());
    let others = ask(&self::keys(), &state, json!({})).unwrap();
    assert!(sender(&who, &others, &state.view(), NOW).unwrap().is_err(), "another cluster's key");
    let elsewhere = ask(&keys, &state, json!({ "audiences": ["vault"] })).unwrap();
    assert!(sender(&who, &elsewhere, &state.view(), NOW).unwrap().is_err(), "meant for others");
}

#[test]
fn a_pods_token_ends_with_the_pod() {
    let (keys, mut state) = (keys(), state());
    let bound = json!({ "kind": "Pod", "name": "web-1", "uid": "u2" });
    let answer = ask(&keys, &state, json!({ "expirationSeconds": 3607, "boundObjectRef": bound })).unwrap();
    let who = ServiceAccountTokens::new(keys.clone());
    // For clients that read their file only once.
    let user = sender(&who, &answer, &state.view(), NOW + 360 * 24 * 3600).unwrap().unwrap();
    assert_eq!(user.extra["authentication.kubernetes.io/pod-name"], ["web-1"]);
    assert_eq!(user.extra["authentication.kubernetes.io/node-name"], ["n1"]);
    put(&mut state, "pods", "web-1", "u7", json!({ "spec": { "serviceAccountName": "web" } }));
    assert!(sender(&who, &answer, &state.view(), NOW).unwrap().is_err());
    assert_eq!(ask(&keys, &state, json!({ "boundObjectRef": bound })).unwrap_err().code, 409);
}

#[test]
fn a_secrets_token_is_good_while_the_secret_holds_it_and_the_account_is_there() {
    let (keys, mut state) = (keys(), state());
    let account = state.view().get(&Key::new(&"serviceaccounts".into(), "a", "web")).unwrap().clone();
    let sign = |keys: &KeyFile| of_secret::sign(keys.keys().unwrap(), &account, "t").unwrap();
    let hold = |state: &mut State, token: &str| {
        put(state, "secrets", "t", "u4", json!({ "data": { "token": STANDARD.encode(token) } }));
    };
    let who = ServiceAccountTokens::new(keys.clone());
    let proves = |state: &State, token: &str| {
        sender(&who, &json!({ "status": { "token": token } }), &state.view(), i64::MAX).unwrap()
    };
    let (token, next, foreign) = (sign(&keys), sign(&keys), sign(&self::keys()));
    assert!(proves(&state, &token).is_err(), "no Secret");
    hold(&mut state, &token);
    let user = proves(&state, &token).unwrap();
    assert_eq!((user.name.as_str(), user.uid.as_str()), ("system:serviceaccount:a:web", "u1"));
    assert!(who.user(&token, &["vault".to_owned()], &state.view(), NOW).unwrap().is_err(), "for this API alone");
    hold(&mut state, &foreign);
    assert!(proves(&state, &foreign).is_err(), "another cluster's key");
    hold(&mut state, &next);
    assert!(proves(&state, &token).is_err() && proves(&state, &next).is_ok(), "replaced");
    put(&mut state, "serviceaccounts", "web", "u9", json!({}));
    assert!(proves(&state, &next).is_err(), "another account of that name");
}

#[test]
fn times_have_bounds() {
    let (keys, state) = (keys(), state());
    for seconds in [-1, 0, 599, (1 << 32) + 1, i64::MAX, i64::MIN] {
        assert_eq!(ask(&keys, &state, json!({ "expirationSeconds": seconds })).unwrap_err().code, 422, "{seconds}");
    }
}

#[test]
fn a_node_gets_what_the_volumes_of_its_own_pods_ask_for() {
    let (keys, mut state) = (keys(), state());
    let source = |audience: &str| json!({ "serviceAccountToken": { "audience": audience, "path": "token" } });
    let volumes = json!([{ "name": "t", "projected": { "sources": [source(""), source("vault")] } }]);
    let spec = json!({ "serviceAccountName": "web", "nodeName": "n1", "volumes": volumes });
    put(&mut state, "pods", "web-1", "u2", json!({ "spec": spec }));
    let asked = PodToken { node: "n1", namespace: "a", name: "web-1", uid: "u2", audience: "", seconds: 3607 };
    let issued = |asked: &PodToken<'_>| {
        let (name, body) = token_request(&state.view(), asked).map_err(|refused| refused.code)?;
        let requested = Requested { namespace: asked.namespace, name: &name, body: &body, now: NOW, id: "id".into() };
        let answer = issue(keys.keys().unwrap(), &state.view(), requested).map_err(|refused| refused.code)?;
        Ok::<_, u16>(answer.text("status.token").to_owned())
    };
    let token = issued(&asked).unwrap();
    let who = ServiceAccountTokens::new(keys.clone());
    let user = sender(&who, &json!({ "status": { "token": token } }), &state.view(), NOW).unwrap();
    assert_eq!(user.unwrap().name, "system:serviceaccount:a:web");
    assert!(issued(&PodToken { audience: "vault", ..asked }).is_ok());
    assert_eq!(issued(&PodToken { audience: "bank", ..asked }), Err(403), "no volume asks for it");
    assert_eq!(issued(&PodToken { node: "n2", ..asked }), Err(403), "another node's pod");
    assert_eq!(issued(&PodToken { uid: "u1", ..asked }), Err(409), "an earlier pod of that name");
    assert_eq!(issued(&PodToken { name: "web-2", ..asked }), Err(404));
}

#[test]
fn a_token_ends_a_minute_after_a_deletion_that_a_finalizer_holds() {
    let keys = keys();
    let who = ServiceAccountTokens::new(keys.clone());
    for (plural, name, uid) in [("serviceaccounts", "web", "u1"), ("pods", "web-1", "u2")] {
        let mut state = state();
        let answer = ask(&keys, &state, json!({ "boundObjectRef": { "kind": "Pod", "name": "web-1" } })).unwrap();
        let deleted_at = jiff::Timestamp::from_second(NOW + 30).unwrap().to_string();
        let body = Body::plain(json!({ "metadata": { "deletionTimestamp": deleted_at } }).to_string());
        let meta = Arc::new(Meta { uid: uid.into(), deleting: true, ..Meta::default() });
        let op = Op::Put { key: Key::new(&plural.into(), "a", name), meta, body };
        state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
        let is_valid = |now| sender(&who, &answer, &state.view(), now).unwrap().is_ok();
        assert!(is_valid(NOW + 90) && !is_valid(NOW + 91), "{plural}");
    }
}
