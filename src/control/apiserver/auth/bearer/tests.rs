//! Tests of static token files and bootstrap tokens.

use super::bootstrap::BootstrapTokens;
use super::token_file::TokenFile;
use super::{TokenAuthenticator, bearer_token};
use crate::auth::UserInfo;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue};
use raftsman_state::{Body, Key, Meta, Op, State, Txn, View};
use serde_json::json;
use std::sync::Arc;

fn authenticate(tokens: &dyn TokenAuthenticator, token: &str, view: &View) -> Option<UserInfo> {
    tokens.authenticate_token(token, view, 1_800_000_000)?.ok()
}

#[test]
fn parses_authorization_header() {
    let parse = |value: &'static str| {
        let headers = HeaderMap::from_iter([(http::header::AUTHORIZATION, HeaderValue::from_static(value))]);
        bearer_token(&headers).map(str::to_owned)
    };
    assert_eq!(
        [parse("Bearer a"), parse("bearer a b"), parse(" BEARER a ")],
        [Some("a".to_owned()), Some("a".to_owned()), Some("a".to_owned())]
    );
    assert_eq!([parse("Bearer"), parse("Bearer  a"), parse("Basic a"), parse("")], [None, None, None, None]);
    assert_eq!(bearer_token(&HeaderMap::new()), None);
}

#[test]
fn token_file_changes_apply_immediately() {
    let dir = tempfile::tempdir().unwrap();
    let view = View::default();
    let path = dir.path().join("tokens.csv");
    let file = TokenFile::new(path.clone());
    assert_eq!(authenticate(&file, "t1", &view), None);

    std::fs::write(&path, "t1,jane,7,\"dev,ops\"\nt2,\"joe, the second\",8\n,nobody,9\n").unwrap();
    let jane = authenticate(&file, "t1", &view).unwrap();
    assert_eq!((jane.name.as_str(), jane.uid.as_str()), ("jane", "7"));
    assert_eq!(jane.groups, ["dev", "ops", "system:authenticated"]);
    assert_eq!(authenticate(&file, "t2", &view).unwrap().name, "joe, the second");
    assert_eq!((authenticate(&file, "t3", &view), authenticate(&file, "", &view)), (None, None));

    // A malformed line does not lock out other users, and does not keep a removed token valid.
    std::fs::write(&path, "t3,jim\nt4,\"open,4\nt1,jane,7\n").unwrap();
    assert_eq!(
        ["t1", "t2", "t3", "t4"].map(|token| authenticate(&file, token, &view).is_some()),
        [true, false, false, false]
    );

    std::fs::write(&path, "t2,joe,8\n").unwrap();
    assert_eq!(
        (authenticate(&file, "t1", &view), authenticate(&file, "t2", &view).unwrap().name.as_str()),
        (None, "joe")
    );

    std::fs::remove_file(&path).unwrap();
    assert_eq!(authenticate(&file, "t2", &view), None);
}

#[test]
fn bootstrap_token_follows_its_secret() {
    let mut state = State::default();
    let mut put = |id: &str, entries: &[(&str, &str)]| {
        let mut data = json!({ "token-id": STANDARD.encode(id), "token-secret": STANDARD.encode("0123456789abcdef") });
        for (key, value) in entries {
            data[*key] = STANDARD.encode(value).into();
        }
        let name = format!("bootstrap-token-{id}");
        let json = json!({ "metadata": { "name": name }, "type": "bootstrap.kubernetes.io/token", "data": data });
        let key = Key::new(&"secrets".into(), "kube-system", &name);
        let op = Op::Put { key, meta: Arc::new(Meta::default()), body: Body::plain(json.to_string()) };
        state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
    };

    let usage = ("usage-bootstrap-authentication", "true");
    put("goodid", &[usage, ("expiration", "2030-01-01T00:00:00Z"), ("auth-extra-groups", "system:bootstrappers:x")]);
    put("oldone", &[usage, ("expiration", "2020-01-01T00:00:00Z")]);
    put("signer", &[("usage-bootstrap-signing", "true")]);
    put("master", &[usage, ("auth-extra-groups", "system:masters")]);
    let view = state.view();

    let user = authenticate(&BootstrapTokens, "goodid.0123456789abcdef", &view).unwrap();
    assert_eq!(user.name, "system:bootstrap:goodid");
    assert_eq!(user.groups, ["system:bootstrappers", "system:bootstrappers:x", "system:authenticated"]);

    for other in
        ["goodid.0123456789abcdee", "oldone.0123456789abcdef", "signer.0123456789abcdef", "master.0123456789abcdef"]
    {
        assert!(BootstrapTokens.authenticate_token(other, &view, 1_800_000_000).unwrap().is_err(), "{other}");
    }
    assert!(BootstrapTokens.authenticate_token("nobody.0123456789abcdef", &view, 1_800_000_000).is_none());
}

#[test]
fn token_file_tolerates_whitespace_comments_and_bom() {
    let dir = tempfile::tempdir().unwrap();
    let view = View::default();
    let path = dir.path().join("tokens.csv");
    let text = "\u{feff}t0,first,0\r\n# staff\r\n  \r\n#t2,joe,8\r\n t1 , jane, 7, \"dev, ops\" \r\n\r\n";
    std::fs::write(&path, text).unwrap();
    let file = TokenFile::new(path);
    let jane = UserInfo { uid: "7".to_owned(), ..UserInfo::new("jane", ["dev".to_owned(), "ops".to_owned()]) };
    assert_eq!(authenticate(&file, "t1", &view), Some(jane));
    assert_eq!(["t0", "t2", "#t2"].map(|token| authenticate(&file, token, &view).is_some()), [true, false, false]);
}
