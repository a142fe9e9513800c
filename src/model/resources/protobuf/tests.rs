use super::schema_union::SchemaOr;
use super::*;
use raftsman_apimachinery::schema::Field;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Map, json};

fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let mut out = vec![number << 3 | 2, u8::try_from(bytes.len()).unwrap()];
    out.extend_from_slice(bytes);
    out
}

fn wrap_in_envelope(version: &str, kind: &str, raw: &[u8]) -> Vec<u8> {
    let meta = [field(1, version.as_bytes()), field(2, kind.as_bytes())].concat();
    [b"k8s\0".to_vec(), field(1, &meta), field(2, raw), field(3, b""), field(4, b"")].concat()
}

#[test]
fn decodes_a_config_map_from_kubectl() {
    let entry = [field(1, b"x"), field(2, b"1")].concat();
    let binary = [field(1, b"y"), field(2, &[0, 1])].concat();
    // Go writes an empty creation timestamp.
    let metadata = [field(1, b"c"), field(2, b""), field(8, b"")].concat();
    let raw = [field(1, &metadata), field(2, &entry), field(3, &binary)].concat();

    assert_eq!(
        decode(&wrap_in_envelope("v1", "ConfigMap", &raw)).unwrap(),
        json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "c" },
            "data": { "x": "1" }, "binaryData": { "y": "AAE=" },
        })
    );
}

/// `golden.txt` holds objects that a Kubernetes API server returned in both encodings: a line of JSON, then a line of
/// base64 protobuf.
#[test]
fn encoding_matches_kubernetes_byte_for_byte() {
    use base64::Engine as _;
    let mut lines = include_str!("golden.txt").lines();
    while let (Some(json), Some(bytes)) = (lines.next(), lines.next()) {
        let bytes = base64::engine::general_purpose::STANDARD.decode(bytes).unwrap();
        let value: Value = serde_json::from_str(json).unwrap();
        let ours = body(json.as_bytes()).unwrap();
        assert_eq!(decode(&ours).unwrap(), decode(&bytes).unwrap(), "{}", value["kind"]);
        assert_eq!(*ours, *bytes, "{}", value["kind"]);
        assert_eq!(pruned(decode(&bytes).unwrap()), pruned(value));
    }
}

#[test]
fn times_round_trip_from_year_one() {
    let lease =
        |time: &str| json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "spec": { "renewTime": time } });

    for time in [
        "0001-01-01T00:00:00.000001Z",
        "0005-01-02T03:04:05.000000Z",
        "1969-12-31T23:59:59.500000Z",
        "9999-12-30T00:00:00.000000Z",
    ] {
        let back = decode(&body(lease(time).to_string().as_bytes()).unwrap()).unwrap();
        assert_eq!(back["spec"]["renewTime"], time);
    }

    // Go's zero time.
    let unset = body(lease("0001-01-01T00:00:00.000000Z").to_string().as_bytes()).unwrap();
    assert_eq!(decode(&unset).unwrap().pointer("/spec/renewTime"), None);
}

#[test]
fn decodes_reviews_and_options() {
    let attributes = [field(2, b"get"), field(5, b"pods")].concat();
    let review = decode(&wrap_in_envelope(
        "authorization.k8s.io/v1",
        "SelfSubjectAccessReview",
        &field(2, &field(1, &attributes)),
    ))
    .unwrap();
    assert_eq!(review["spec"], json!({ "resourceAttributes": { "verb": "get", "resource": "pods" } }));
    let options = decode(&wrap_in_envelope("apps/v1", "DeleteOptions", &[1 << 3, 0])).unwrap();
    assert_eq!(options, json!({ "apiVersion": "apps/v1", "kind": "DeleteOptions", "gracePeriodSeconds": 0 }));
}

#[test]
fn events_are_length_prefixed() {
    let status = body(br#"{"kind":"Status","apiVersion":"v1","code":410}"#).unwrap();
    let event = event("ERROR", &status);
    assert_eq!(event[..4], u32::try_from(event.len() - 4).unwrap().to_be_bytes());
    let object = [vec![1 << 3 | 2, u8::try_from(status.len()).unwrap()], status.to_vec()].concat();
    assert_eq!(event[4..], [field(1, b"ERROR"), field(2, &object)].concat());
}

#[test]
fn chunked_list_matches_the_encoded_list() {
    let item = |name: &str| json!({ "metadata": { "name": name }, "data": { "a": "b" } }).to_string();
    let items = ["a", "b"].map(|name| list_item(&message("v1", "ConfigMap", item(name).as_bytes()).unwrap())).concat();
    let (head, tail) = list_envelope("v1", "ConfigMapList", &json!({ "resourceVersion": "7" }), items.len()).unwrap();
    let chunks = [head, Bytes::from(items), tail];
    let read = decode(&chunks.concat()).unwrap();
    assert_eq!(read["metadata"], json!({ "resourceVersion": "7" }));
    assert_eq!(read["items"][1], json!({ "metadata": { "name": "b" }, "data": { "a": "b" } }));
    let whole = json!({ "apiVersion": "v1", "kind": "ConfigMapList", "metadata": { "resourceVersion": "7" }, "items": read["items"] });
    assert_eq!(body(whole.to_string().as_bytes()).unwrap(), chunks.concat());
}

#[test]
fn errors_name_the_field_path() {
    assert!(matches!(decode(b"{}"), Err(ProtobufError::Prefix)));
    let unknown_kind = decode(&wrap_in_envelope("v9", "Thing", b"")).unwrap_err();
    assert_eq!(unknown_kind.to_string(), r#"unknown kind "Thing" in "v9": send JSON instead"#);

    let pod = |container: &[u8]| {
        let containers = [field(2, &field(1, b"a")), field(2, container)].concat();
        decode(&wrap_in_envelope("v1", "Pod", &field(2, &containers))).unwrap_err().to_string()
    };
    assert_eq!(pod(&[2 << 3 | 2, 9, b'i']), "spec.containers[1]: the message ends within a field");
    assert_eq!(pod(&field(2, b"\xff")), "spec.containers[1].image: the string is not UTF-8");
    assert_eq!(pod(&[2 << 3, 1]), "spec.containers[1].image: the field has another wire type");

    // A length larger than any buffer.
    assert_eq!(
        pod(&[2 << 3 | 2, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f]),
        "spec.containers[1]: the message ends within a field"
    );
}

/// Generates a random value of a shape, as JSON that a client could send.
fn random_value(shape: &Shape, rng: &mut StdRng, depth: usize) -> Value {
    const TIMES: &[&str] = &["0004-05-06T07:08:09Z", "1969-12-31T23:59:59Z", "2026-01-02T03:04:05Z"];
    const TEXTS: &[&str] = &["", "a", "ü\"\\\n", "web", "0", "null"];

    match shape {
        Shape::Struct(index) => {
            let fields = registry::definitions().get(*index).unwrap().fields.as_slice();
            let wanted = |rng: &mut StdRng| rng.random_range(0..depth * depth / 2 + 2) < 2;
            // Nested messages have no `apiVersion` or `kind`.
            let carried = |field: &&Field| depth == 0 || field.facts.protobuf_numbers().last().is_some();
            let chosen: Vec<_> = fields.iter().filter(carried).filter(|field| field.required || wanted(rng)).collect();
            chosen
                .into_iter()
                .map(|field| (field.name.to_owned(), random_field(field, rng, depth + 1)))
                .collect::<Map<_, _>>()
                .into()
        }
        Shape::Map(inner) => {
            (0..rng.random_range(0..3)).map(|at| (format!("k{at}"), random_value(inner, rng, depth + 1))).collect()
        }
        Shape::List(inner) => (0..rng.random_range(0..3)).map(|_| random_value(inner, rng, depth + 1)).collect(),
        Shape::Text => (*TEXTS.choose(rng).unwrap()).into(),
        Shape::Bytes => (*["", "aGk=", "AP8A"].choose(rng).unwrap()).into(),
        Shape::Time => (*TIMES.choose(rng).unwrap()).into(),
        Shape::MicroTime => TIMES.choose(rng).unwrap().replace('Z', ".000009Z").into(),
        Shape::Int32 => [0, 1, -1, i32::MIN, i32::MAX].choose(rng).copied().unwrap().into(),
        Shape::Int64 => [0, 1, -1, i64::MIN, i64::MAX].choose(rng).copied().unwrap().into(),
        Shape::Number => [0.5, -1.25].choose(rng).copied().unwrap().into(),
        Shape::Bool => rng.random_bool(0.5).into(),
        Shape::IntOrString => [json!(0), json!(-5), json!("25%"), json!("")].choose(rng).cloned().unwrap(),
        Shape::Quantity => (*["0", "100m", "1Gi"].choose(rng).unwrap()).into(),
        Shape::Any => [json!({ "a": [1, null, "x"] }), json!({})].choose(rng).cloned().unwrap(),
    }
}

fn random_field(field: &Field, rng: &mut StdRng, depth: usize) -> Value {
    let schema = schema_union::schema().unwrap();
    let instead = rng.random_bool(0.5);
    match SchemaOr::for_field(field) {
        None => random_value(&field.shape, rng, depth),
        Some(SchemaOr::Bool) if instead => rng.random_bool(0.5).into(),
        Some(SchemaOr::Schemas) if instead => Value::Array(vec![random_value(schema, rng, depth + 1)]),
        Some(SchemaOr::Strings) if instead => json!({ "a": ["b", "c"], "d": [] }),
        Some(SchemaOr::Strings) => json!({ "a": random_value(schema, rng, depth + 1) }),
        Some(_) => random_value(schema, rng, depth + 1),
    }
}

/// Removes empty objects, lists and strings, and zeros, which Go's types do not always distinguish from absent.
fn pruned(mut value: Value) -> Value {
    let empty = |value: &Value| match value {
        Value::Null => true,
        Value::Object(map) => map.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::String(text) => text.is_empty(),
        Value::Number(number) => number.as_f64() == Some(0.0),
        _ => false,
    };

    match &mut value {
        Value::Object(map) => {
            map.values_mut().for_each(|value| *value = pruned(value.take()));
            map.retain(|_, value| !empty(value));
        }
        Value::Array(items) => items.iter_mut().for_each(|value| *value = pruned(value.take())),
        _ => {}
    }

    value
}

#[test]
fn every_served_kind_round_trips() {
    for strategy in registry::all() {
        let info = strategy.info();
        let shape = registry::shape(info);
        let mut rng = StdRng::seed_from_u64(7);

        for _ in 0..60 {
            let Ok(sent) = strategy.decode(random_value(shape, &mut rng, 0)) else { continue };
            let written = body(sent.object.to_string().as_bytes()).unwrap();
            let read = decode(&written).unwrap();
            let again = strategy.decode(read.clone()).unwrap();

            assert!(again.unknown.is_empty(), "{}", info.kind);
            assert_eq!(pruned(again.object), pruned(sent.object), "{}", info.kind);
            assert_eq!(body(read.to_string().as_bytes()).unwrap(), written, "{}", info.kind);
        }
    }
}

#[test]
fn corrupt_bodies_never_panic() {
    let mut rng = StdRng::seed_from_u64(11);
    for strategy in registry::all() {
        let info = strategy.info();
        let Ok(object) = strategy.decode(random_value(registry::shape(info), &mut rng, 0)) else { continue };
        let whole = body(object.object.to_string().as_bytes()).unwrap();
        let head = envelope(&info.api_version(), info.kind, whole.len()).0.len();

        for end in head..whole.len() - 4 {
            assert!(decode(&whole[..end]).is_err(), "{}: cut at {end}", info.kind);
        }

        for _ in 0..400 {
            let mut damaged = whole.to_vec();
            for _ in 0..rng.random_range(1..4) {
                let place = rng.random_range(4..damaged.len());
                damaged[place] = *[0, 0x7f, 0x80, 0xff, rng.random()].choose(&mut rng).unwrap();
            }
            let _ = decode(&damaged);
        }
    }
}

/// CRD schemas are recursive, so a client can nest them arbitrarily deep.
#[test]
fn nesting_depth_is_limited() {
    let name = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps";
    let shape = registry::definitions().by_name(name).unwrap();
    let Shape::Struct(index) = shape else { panic!("{shape:?}") };
    let not = registry::definitions()
        .get(*index)
        .unwrap()
        .fields
        .get("not")
        .unwrap()
        .facts
        .protobuf_numbers()
        .next()
        .unwrap();

    let mut message = Vec::new();
    for _ in 0..1000 {
        let inner = std::mem::take(&mut message);
        put_bytes(&mut message, not, &inner);
    }

    let error = Decoder::default().object(shape, &message).unwrap_err();
    assert!(matches!(error, ProtobufError::Field { source: FieldError::Depth, .. }), "{error}");
}
