use super::decode::CborErrorKind;
use super::{body, decode, event, item, list_head};
use serde_json::{Value, json};

fn bytes(hex: &str) -> Vec<u8> {
    let hex = hex.replace(' ', "");
    (0..hex.len()).step_by(2).map(|offset| u8::from_str_radix(&hex[offset..offset + 2], 16).unwrap()).collect()
}

fn encode(value: &Value) -> Vec<u8> {
    body(value.to_string().as_bytes()).to_vec()
}

fn error_kind(body: &[u8]) -> CborErrorKind {
    decode(body).unwrap_err().kind
}

#[test]
fn strings_are_byte_strings_and_numbers_are_short() {
    let value = json!({ "a": ["b", 1, -1000, 1.5, 100_000.0, 1.1, true, null] });
    let hex = "d9d9f7 a1 4161 88 4162 01 3903e7 f93e00 fa47c35000 fb3ff199999999999a f5 f6";
    assert_eq!(encode(&value), bytes(hex));
    assert_eq!(decode(&bytes(hex)).unwrap(), value);
}

#[test]
fn encodes_binary_fields_of_built_in_kinds_as_raw_bytes() {
    let has = |value: &Value, hex: &str| encode(value).windows(bytes(hex).len()).any(|part| part == bytes(hex));

    let secret = json!({ "apiVersion": "v1", "kind": "Secret", "data": { "k": "/wA=" } });
    assert!(has(&secret, "416b d6 42ff00"));
    assert_eq!(decode(&encode(&secret)).unwrap(), secret);

    let hooks = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
        "webhooks": [{ "clientConfig": { "caBundle": "/wA=" } }],
    });
    assert!(has(&hooks, "d6 42ff00"));

    // In other kinds the same string is text.
    for (version, kind) in [("v1", "ConfigMap"), ("example.com/v1", "Secret")] {
        assert!(has(&json!({ "apiVersion": version, "kind": kind, "data": { "k": "/wA=" } }), "416b 44 2f77413d"));
    }
}

#[test]
fn assembles_lists_and_events_from_encoded_items() {
    let object = json!({ "kind": "Thing" });
    let encoded = item(object.to_string().as_bytes());
    let list = [list_head("a/v1", "ThingList", &json!({ "continue": "c" }), 2), encoded.clone(), encoded].concat();
    let expected = json!({ "apiVersion": "a/v1", "kind": "ThingList", "metadata": { "continue": "c" }, "items": [object, object] });
    assert_eq!(decode(&list).unwrap(), expected);
    assert_eq!(decode(&event("ADDED", &encode(&object))).unwrap(), json!({ "type": "ADDED", "object": object }));
}

#[test]
fn decodes_output_of_other_encoders() {
    for (hex, expected) in [
        ("bf 6161 9f 01 ff 6162 7f 6178 6179 ff ff", json!({ "a": [1], "b": "xy" })),
        ("5f 4178 4179 ff", json!("xy")),
        ("83 d5 42fbff d6 42fbff d7 42fb0f", json!(["-_8", "+/8=", "fb0f"])),
        ("d6 82 41ff 6178", json!(["/w==", "x"])),
        ("c0 74 323033302d30312d30325430333a30343a30355a", json!("2030-01-02T03:04:05Z")),
        ("82 c1 183c c1 f93e00", json!(["1970-01-01T00:01:00Z", "1970-01-01T00:00:01.5Z"])),
        ("d820 6178", json!("x")),
        ("82 1b7fffffffffffffff 3b7fffffffffffffff", json!([i64::MAX, i64::MIN])),
    ] {
        assert_eq!(decode(&bytes(hex)).unwrap(), expected, "{hex}");
    }
}

#[test]
fn rejects_values_without_json_equivalent() {
    for hex in ["f7", "f0", "f97e00", "f97c00", "1b8000000000000000", "3b8000000000000000", "c2 4101", "a1 01 01"] {
        assert!(matches!(error_kind(&bytes(hex)), CborErrorKind::Unsupported(_)), "{hex}");
    }

    for hex in ["", "ff", "61ff", "82 01", "9f 01", "5b ffffffffffffffff", "9b ffffffffffffffff", "d6", "1c"] {
        assert!(matches!(error_kind(&bytes(hex)), CborErrorKind::Malformed(_) | CborErrorKind::InitialByte), "{hex}");
    }

    assert!(matches!(error_kind(&bytes("41ff")), CborErrorKind::Utf8));
    assert!(matches!(error_kind(&bytes("c0 6178")), CborErrorKind::Time));
    assert!(matches!(error_kind(&bytes("c1 1b7fffffffffffffff")), CborErrorKind::Time));
    assert!(matches!(error_kind(&bytes("a0 a0")), CborErrorKind::Trailing));

    let duplicate = decode(&bytes("a2 6161 01 4161 02")).unwrap_err();
    assert_eq!(duplicate.to_string(), "at byte 6: duplicate map key \"a\"");
}

#[test]
fn depth_and_size_limits_match_json() {
    let nested = |levels: usize| [vec![0x81; levels - 1], vec![0x80]].concat();
    assert!(serde_json::from_str::<Value>(&decode(&nested(127)).unwrap().to_string()).is_ok());
    assert!(matches!(error_kind(&nested(128)), CborErrorKind::Depth));
    assert_eq!(decode(&[vec![0xd6; 100_000], vec![0xf6]].concat()).unwrap(), Value::Null, "tags take no stack");
    assert!(matches!(error_kind(&[vec![0x9f], vec![0; 2 << 20], vec![0xff]].concat()), CborErrorKind::Size));
    assert!(decode(&[vec![0x9f], [0x18, 0xff].repeat(1_600_000), vec![0x19, 1, 0, 0x19, 1, 0, 0xff]].concat()).is_ok());
}

#[test]
fn decoding_stops_at_the_value_limit() {
    let list = [0x82, 1, 2];

    assert!(super::decode_within(&list, 3).is_ok());
    assert!(super::decode_within(&list, 2).is_err());
}
