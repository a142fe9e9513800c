//! Inputs that mutation does not find because they are large: long lists, long keys above many fields, deep nesting. Each target
//! asserts its own limits on them, and eight times the input must not take much more than eight times the work.
#![allow(clippy::unwrap_used, reason = "tests")]

use raftsman_fuzz_targets::{cbor, cel, json, patch, protobuf, rbac, run, selector, yaml};
use serde_json::{Value, json};
use std::path::Path;

type Target = fn(&[u8]) -> bool;

const SMALL: usize = 50;
const LARGE: usize = 8 * SMALL;

/// Growing buffers double, so linear work may take twice as much per byte.
fn assert_linear(label: &str, target: Target, input: impl Fn(usize) -> Vec<u8>) {
    run(target, &input(2));
    let [small, large] = [SMALL, LARGE].map(|size| run(target, &input(size)).1);
    let is_linear = large.bytes <= 16 * small.bytes && large.allocations <= 16 * small.allocations;
    assert!(is_linear, "{label}: {small:?} for {SMALL}, but {large:?} for {LARGE}");
}

/// JSON pointers of all lists that have items.
fn lists(value: &Value, pointer: &str) -> Vec<String> {
    match value {
        Value::Array(items) if !items.is_empty() => {
            [vec![pointer.to_owned()], lists(&items[0], &format!("{pointer}/0"))].concat()
        }
        Value::Object(map) => map
            .iter()
            .flat_map(|(name, inner)| lists(inner, &format!("{pointer}/{}", name.replace('/', "~1"))))
            .collect(),
        _ => Vec::new(),
    }
}

fn seed(path: &str) -> Vec<u8> {
    std::fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/seeds").join(path)).unwrap()
}

#[test]
fn long_lists_take_linear_work() {
    for (name, target) in [("json", json as Target), ("patch", patch), ("rbac", rbac)] {
        for file in Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/seeds").join(name).read_dir().unwrap() {
            let file = file.unwrap().path();
            let object: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();

            for pointer in lists(&object, "") {
                for item in [object.pointer(&pointer).unwrap()[0].clone(), json!({})] {
                    assert_linear(&format!("{} {pointer}", file.display()), target, |size| {
                        let mut grown = object.clone();
                        *grown.pointer_mut(&pointer).unwrap() = vec![item.clone(); size].into();
                        grown.to_string().into_bytes()
                    });
                }
            }
        }
    }
}

fn joined(size: usize, separator: &str, item: impl Fn(usize) -> String) -> String {
    (0..size).map(item).collect::<Vec<_>>().join(separator)
}

#[test]
fn long_key_is_not_copied_per_nested_field() {
    let definition = String::from_utf8(seed("json/definition")).unwrap();
    let below_key = |size: usize, field: fn(usize) -> String| {
        format!("\"{}\": {{{}}}", "k".repeat(1000 * size), joined(size, ",", field))
    };
    let repeated: fn(usize) -> String = |_| "\"a\":1".to_owned();
    let unknown: fn(usize) -> String = |at| format!("\"a{at}\":1");

    for field in [repeated, unknown] {
        let schema =
            |size| definition.replace("\"properties\": {", &format!("\"properties\": {{{},", below_key(size, field)));
        assert_linear("a CRD", json, |size| schema(size).into_bytes());
        assert_linear("a patch", patch, |size| format!("{{{}}}", below_key(size, field)).into_bytes());
    }
}

#[test]
fn repetitive_text_takes_linear_work() {
    type Text = fn(usize) -> String;
    let texts: [(Target, Text); 10] = [
        (yaml, |size| format!("a: &a {}\nb: [{}]", "x".repeat(100 * size), joined(size, ",", |_| "*a".to_owned()))),
        (yaml, |size| "a\n---\n".repeat(10 * size)),
        (yaml, |size| "a: 1\n".repeat(10 * size)),
        (yaml, |size| format!("[{}]", "{a},".repeat(10 * size))),
        (json, |size| format!("[{}0]", "{\"\":{\"\":{\"\":0}}},".repeat(10 * size))),
        (selector, |size| joined(10 * size, ",", |at| format!("a{at}"))),
        (selector, |size| format!("a in ({})", ",".repeat(10 * size))),
        (cel, |size| format!("[{}]", "0,".repeat(10 * size))),
        (cel, |size| joined(10 * size, "||\n", |_| "x".to_owned())),
        (cel, |size| joined(size, "&&", |at| format!("self.n != {at}"))),
    ];
    for (target, text) in texts {
        assert_linear(&text(1), target, |size| text(size).into_bytes());
    }

    assert_linear("CBOR maps", cbor, |size| {
        [&[0x9f][..], &[0xa1, 0x60, 0xa1, 0x60, 0].repeat(10 * size), &[0xff]].concat()
    });

    assert_linear("a role", rbac, |size| {
        let values: Vec<String> = (0..size).map(|at| at.to_string()).collect();
        json!([[{ "verbs": values, "apiGroups": values, "resources": values }], []]).to_string().into_bytes()
    });
}

#[test]
fn exponential_inputs_stop_at_their_limits() {
    let laughs = joined(30, "\n", |at| format!("a{}: &a{} [*a{at},*a{at},*a{at}]", at + 1, at + 1));
    assert!(!run(yaml, format!("a0: &a0 {{a: {{a: 1}}}}\n{laughs}").as_bytes()).0);
    let copies = joined(60, ",", |at| format!(r#"{{"op":"copy","from":"","path":"/x{at}"}}"#));
    assert!(!run(patch, format!("[{copies}]").as_bytes()).0);
    for text in [
        format!("[[0]]{}.size()", ".map(x, x + x)".repeat(40)),
        format!("['a']{}.size()", ".map(x, x + x)".repeat(40)),
        format!("lists.range(50000).map(x, [{}]).size()", "0,".repeat(2000)),
    ] {
        assert!(!run(cel, text.as_bytes()).0, "{text}");
    }
}

/// A length-delimited protobuf field.
fn field(number: usize, content: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    for mut varint in [number << 3 | 2, content.len()] {
        while varint >= 0x80 {
            out.push(varint as u8 | 0x80);
            varint >>= 7;
        }
        out.push(varint as u8);
    }
    [&out, content].concat()
}

/// A stack overflow aborts the test.
#[test]
fn nesting_fits_a_small_stack() {
    let definition = String::from_utf8(seed("json/definition")).unwrap();
    for depth in [20, 55, 115, 126, 5000] {
        let nested = |open: &str, inner: &str, close: &str| [&open.repeat(depth), inner, &close.repeat(depth)].concat();
        for (open, close) in [
            (r#"{"not":"#, "}"),
            (r#"{"type":"array","items":"#, "}"),
            (r#"{"type":"object","properties":{"a":"#, "}}"),
        ] {
            let property = format!("\"properties\": {{\"deep\": {},", nested(open, r#"{"type":"string"}"#, close));
            run(json, definition.replace("\"properties\": {", &property).as_bytes());
        }

        run(patch, nested("{\"a\":", "1", "}").as_bytes());
        run(yaml, nested("[", "1", "]").as_bytes());
        run(cbor, &[vec![0x81; depth], vec![0]].concat());
        run(cel, nested("[", "1", "]").as_bytes());

        // CustomResourceDefinition.spec.versions.schema.openAPIV3Schema.not…
        let schema = (0..depth).fold(Vec::new(), |inner, _| field(28, &inner));
        let object = [1, 4, 7, 2].into_iter().fold(schema, |inner, number| field(number, &inner));
        let kind = [field(1, b"apiextensions.k8s.io/v1"), field(2, b"CustomResourceDefinition")].concat();
        run(protobuf, &[b"k8s\0".to_vec(), field(1, &kind), field(2, &object)].concat());
    }

    let link = |at: usize| format!("a{}: &a{} {}*a{at}{}", at + 1, at + 1, "{k: ".repeat(110), "}".repeat(110));
    assert!(!run(yaml, format!("a0: &a0 1\n{}", joined(125, "\n", link)).as_bytes()).0);
}
