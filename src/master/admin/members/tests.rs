use super::token::*;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_config::Role;
use serde_json::{Value, json};

fn secret(fields: &[(&str, &str)]) -> Value {
    let mut data = serde_json::Map::new();
    let defaults = [
        ("token-hash", hash("s3cret")),
        ("expiration", "2030-01-01T00:00:00Z".into()),
        ("usage-raftsman-join", "master".into()),
    ];
    for (name, value) in defaults.iter().map(|(n, v)| (*n, v.as_str())).chain(fields.iter().copied()) {
        data.insert(name.to_owned(), STANDARD.encode(value).into());
    }
    json!({ "type": "bootstrap.kubernetes.io/token", "data": data })
}

#[test]
fn token_is_limited_to_one_host_one_role_and_its_lifetime() {
    let at = |text: &str| text.parse::<jiff::Timestamp>().unwrap();
    let before = at("2029-12-31T23:59:59Z");
    let after = at("2030-01-01T00:00:00Z");
    let host = JoiningHost { role: Role::Master, name: "m4", key: "key" };
    let validated =
        |secret: &Value, proof: &str, role, now| validate(Some(secret), proof, JoiningHost { role, ..host }, now);

    let fresh = secret(&[]);
    assert_eq!(
        validated(&fresh, "s3cret", Role::Master, before),
        Ok(Grant { is_repeat: false, last_member_id: 0, replaces: None })
    );
    assert_eq!(
        validated(&fresh, "s3cret", Role::Master, after),
        Err(TokenError::Expired("2030-01-01T00:00:00Z".into()))
    );
    assert_eq!(validated(&fresh, "secret", Role::Master, before), Err(TokenError::Invalid));
    assert_eq!(validated(&fresh, "", Role::Master, before), Err(TokenError::Invalid));
    assert_eq!(validated(&fresh, "s3cret", Role::Node, before), Err(TokenError::WrongRole("master".into(), " --node")));
    assert_eq!(validate(None, "s3cret", host, before), Err(TokenError::Invalid));

    let used = secret(&[("used-by", "m4"), ("used-key", "key")]);
    assert_eq!(
        validated(&used, "s3cret", Role::Master, before),
        Ok(Grant { is_repeat: true, last_member_id: 0, replaces: None })
    );
    for other in [JoiningHost { key: "other", ..host }, JoiningHost { name: "m5", ..host }] {
        let validated = validate(Some(&used), "s3cret", other, before);
        assert_eq!(validated, Err(TokenError::Used("m4".into())), "{other:?}");
    }

    // The token is authenticated before anything about the host is checked.
    assert_eq!(authenticate(Some(&used), "secret", before), Err(TokenError::Invalid));
    assert_eq!(authenticate(None, "s3cret", before), Err(TokenError::Invalid));
    assert_eq!(authenticate(Some(&used), "s3cret", before), Ok(&used));

    let replacing = secret(&[("replaces", "m3")]);
    assert_eq!(validated(&replacing, "s3cret", Role::Master, before).unwrap().replaces, Some("m3".into()));

    // A Secret of another type, or without a hash or an expiry, admits no host.
    let mut other = fresh.clone();
    other["type"] = "Opaque".into();
    assert_eq!(validated(&other, "s3cret", Role::Master, before), Err(TokenError::Invalid));
    assert_eq!(validated(&secret(&[("token-hash", "")]), "", Role::Master, before), Err(TokenError::Invalid));
    assert!(matches!(
        validated(&secret(&[("expiration", "")]), "s3cret", Role::Master, before),
        Err(TokenError::Expired(_))
    ));

    // The next validation sees the recorded use.
    let mut written = fresh;
    for (name, value) in super::token::usage_patch("m4", "key", 7)["data"].as_object().unwrap() {
        written["data"][name] = value.clone();
    }
    assert_eq!(
        validated(&written, "s3cret", Role::Master, before),
        Ok(Grant { is_repeat: true, last_member_id: 7, replaces: None })
    );
}

#[test]
fn ids_cannot_name_other_secrets() {
    assert_eq!(secret_name("abc123").as_deref(), Some("bootstrap-token-abc123"));
    for id in ["", "abc12", "abc1234", "../abc", "ABC123", "abc 12"] {
        assert_eq!(secret_name(id), None, "{id}");
    }
}
