use super::Template;
use serde_json::{Value, json};

fn list() -> Value {
    json!({ "items": [
        { "metadata": { "name": "a", "labels": { "x.y/z": "1" } }, "spec": { "n": 3 } },
        { "metadata": { "name": "b" }, "spec": { "n": 10 } },
    ] })
}

#[test]
fn rendering_matches_kubectl() {
    for (template, expected) in [
        ("{.items[*].metadata.name}", "a b"),
        ("{range .items[*]}{.metadata.name}{\"\\t\"}{.spec.n}{\"\\n\"}{end}", "a\t3\nb\t10\n"),
        ("n={.items[1].spec.n};", "n=10;"),
        ("{.items[-1].metadata.name}{.items[7].metadata.name}", "b"),
        ("{.items[?(@.metadata.name==\"b\")].spec}", "{\"n\":10}"),
        ("{.items[?(@.spec.n!=3)].metadata['name']}", "b"),
        ("{.items[0].metadata.labels.x\\.y/z}", "1"),
        ("{$.nothing}{'}'}", "}"),
        ("{.items[0:1].metadata.name}{.items[-1:].metadata.name}{.items[5:].spec}", "ab"),
        ("{.items[0,1].metadata.name}{.items[0].metadata['name','none']}", "a ba"),
        ("{..name}{.items..n}{..['n']}", "a b3 103 10"),
        ("{.items[?(@.spec.n>9)].metadata.name}{.items[?(@.spec.n<=3)].metadata.name}", "ba"),
        ("{.items[?(@.metadata.labels)].metadata.name}", "a"),
    ] {
        assert_eq!(Template::parse(template).unwrap().render(&list()), expected, "{template}");
    }
}

#[test]
fn rejects_invalid_templates() {
    for bad in ["{.a", "{range .a}x", "{end}", "{.a[1:x]}", "{..}", "{a}", "{.a[b]}", "{.a[0,b]}"] {
        assert!(Template::parse(bad).is_err(), "{bad}");
    }
}

#[test]
fn single_path_needs_no_braces_or_leading_dot() {
    let item = json!({ "metadata": { "name": "a" } });
    for path in [".metadata.name", "{.metadata.name}", "metadata.name"] {
        assert_eq!(Template::parse_path(path).unwrap().first(&item), Some(&json!("a")));
    }
}

#[test]
fn require_names_the_missing_field() {
    let check = |template: &str| Template::parse(template).unwrap().require(&list()).map_err(|error| error.to_string());
    for template in [
        "{.items[*].metadata.name}",
        // It suffices that one item has the field.
        "{.items[*].metadata.labels}",
        "{range .items[*]}{.metadata.name}{end}",
        "{.items[?(@.spec.n>99)].spec.n}",
    ] {
        assert_eq!(check(template), Ok(()), "{template}");
    }

    for (template, name) in [
        ("{.nope.deeper}", "nope"),
        ("{.items[7].spec}", "[7]"),
        ("n={range .items[*]}{.metadata.labels}{end}", "labels"),
    ] {
        assert_eq!(check(template), Err(format!("jsonpath: {name} is not found")), "{template}");
    }
}

#[test]
fn unions_do_not_multiply_matches_without_limit() {
    let nested = (0..22).fold(json!(1), |inner, _| json!([inner]));
    let path = Template::parse_path(&"[0,0]".repeat(22)).unwrap();
    assert_eq!(path.all(&nested).len(), 1 << 20);
}
