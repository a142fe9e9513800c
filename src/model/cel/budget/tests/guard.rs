//! Robustness tests: no expression or input may cause a panic or unbounded work.

use crate::{Budget, Environment, EvalError, Expression, Inputs, Type};
use proptest::prelude::*;
use serde_json::{Value as Json, json};

fn evaluate(text: &str, object: &Json) -> Option<Result<Json, EvalError>> {
    let environment = Environment::new().with_variable("a", Type::Dyn).with_variable("b", Type::Dyn).with_mutations();
    let expression = environment.compile(text).ok()?;
    let inputs = Inputs::new().with("a", object).with("b", object);
    Some(expression.evaluate(&inputs, &mut Budget::for_request()))
}

#[test]
fn aborts_expensive_expressions() {
    let list: Vec<i64> = (0..1000).collect();
    let object = json!({ "list": list, "text": "a".repeat(10_000) });

    for text in [
        "a.list.all(x, a.list.all(y, a.list.all(z, x + y + z >= 0)))",
        "a.list.map(x, a.list.map(y, a.list))",
        "lists.range(1000000000000)",
        "a.text.replace('', a.text)",
        "a.text.replace('a', a.text).replace('a', a.text)",
        "a.list.map(x, a.text).join(a.text)",
        // Few steps, but a very large result once serialized.
        "[[0]].map(x, [x, x]).map(x, [x, x]).map(x, [x, x]).map(x, [x, x]).map(x, [x, x]).map(x, [x, x]).map(x, [x, x])\
         .map(x, [x, x]).map(x, [x, x]).map(x, [x, x]).map(x, [x, x]).map(x, [x, x]).map(x, [x, x]).map(x, [x, x])\
         .map(x, [x, x]).map(x, [x, x]).map(x, [x, x]).map(x, [x, x]).map(x, [x, x]).map(x, [x, x]).map(x, [x, x])",
        "a.list.exists(x, a.text.matches('(.*)(.*)(.*)(.*)(.*)(.*)(.*)(.*)(.*)[0-9' + string(x) + ']'))",
    ] {
        let outcome = evaluate(text, &object).unwrap();
        assert_eq!(outcome, Err(EvalError::CostLimitExceeded), "{text}");
    }
}

#[test]
fn literals_errors_and_patterns_are_not_free() {
    let object = json!({ "map": { "k": true }, "text": "a".repeat(100_000) });
    for text in [
        format!("size(lists.range(5000).map(x, [{}]))", vec!["0"; 1000].join(",")),
        "lists.range(2000).exists(x, a.map[a.text])".to_owned(),
        "lists.range(20000).exists(x, a.text in a.map)".to_owned(),
        "lists.range(100).exists(x, ''.matches('(a{99}){99}' + string(x)))".to_owned(),
    ] {
        assert_eq!(evaluate(&text, &object).unwrap(), Err(EvalError::CostLimitExceeded), "{text:.60}");
    }
    let terms: Vec<String> = (0..20).map(|number| format!("a.matches('(a{{99}}){{99}}{number}')")).collect();
    assert_eq!(Expression::compile(&terms.join("||"), &["a"]).unwrap().compiled().patterns.len(), 4);
}

#[test]
fn budget_is_shared_across_evaluations() {
    let object = json!({ "list": (0..1000).collect::<Vec<i64>>() });
    let expression = Expression::compile("a.list.all(x, x >= 0)", &["a"]).unwrap();
    let inputs = Inputs::new().with("a", &object);
    let mut budget = Budget::new(30_000);
    let rounds = (0..100).take_while(|_| expression.evaluate(&inputs, &mut budget).is_ok()).count();
    assert!((2..20).contains(&rounds), "{rounds}");
    assert_eq!(expression.evaluate(&inputs, &mut budget), Err(EvalError::OutOfBudget));
    assert_eq!(budget.remaining(), 0);
}

#[test]
fn type_size_is_bounded() {
    for link in [".map(x, {x: x})", ".map(x, [x, x])", ".transformMap(i, x, {i: {1: x}})"] {
        evaluate(&format!("[1]{}", link.repeat(80)), &Json::Null);
    }
}

/// Deeply nested or chained expressions compile or are rejected on half the stack of a server thread.
#[test]
fn nesting_depth_is_bounded() {
    let small = std::thread::Builder::new().stack_size(1 << 20).spawn(nest_and_chain);
    small.unwrap().join().unwrap();
    assert!(evaluate(&format!("1{}", "+1".repeat(200)), &Json::Null).unwrap().is_ok());
    let error = Expression::compile(&format!("a{}", ".b".repeat(1000)), &["a"]).unwrap_err();
    assert!(error.contains("expression recursion limit exceeded: 250"), "{error}");
}

fn nest_and_chain() {
    let chains: &[(&str, &str, &str)] = &[
        ("a", "+a", ""),
        ("a", ".b", ""),
        ("a", "[0]", ""),
        ("a", ".b()", ""),
        ("a", "==a", ""),
        ("a", " in a", ""),
        ("a", ".map(x, x)", ""),
        ("[1]", ".map(x, [x])", ""),
        ("optional.of(1)", ".or(optional.of(1))", ""),
        ("a", "&&a", ""),
        ("a", "||a", ""),
        ("", "a?b:", "a"),
        ("", "(", ""),
        ("", "[", ""),
        ("", "{a:", ""),
        ("", "a.f(", ""),
        ("", "-", "a"),
        ("", "!", "a"),
        ("", "!-", "a"),
        ("", "a.map(x, ", ""),
        ("", "Object{a:", ""),
    ];
    for (head, link, tail) in chains {
        for count in [10, 90, 240, 300, 600, 5000, 40_000] {
            evaluate(&format!("{head}{}{tail}", link.repeat(count)), &json!([]));
        }
    }

    let brackets = [
        ("(", "a", ")"),
        ("[", "1", "]"),
        ("{'a':", "1", "}"),
        ("a.map(x,", "x", ")"),
        ("a.all(x, a.exists(y, ", "x", "))"),
        ("optional.of(1).optMap(x,", "x", ")"),
        ("(a.size() > 0?", "a", ":a)"),
        ("size(", "a", ")"),
        ("!(", "a", ")"),
        ("(a&&", "a", ")"),
        ("Object{a:", "1", "}"),
        ("a.sortBy(x,", "x", ")"),
    ];
    for (open, inner, close) in brackets {
        for count in [47, 90] {
            for link in ["+a", ".map(x, x)"] {
                for links in [0, 150, 240] {
                    let open = open.repeat(count);
                    let links = link.repeat(links);
                    let close = close.repeat(count);
                    evaluate(&format!("{open}{inner}{links}{close}"), &json!([[[[1]]]]));
                    evaluate(&format!("{open}{inner}{close}{links}"), &json!([[[[1]]]]));
                }
            }
        }
    }
}

#[test]
fn composite_variable_depth_is_bounded() {
    let mut environment = Environment::new().with_variable("a", Type::Dyn);
    environment.define("v0", "[a, a]").unwrap();

    let defined = (1..1000).take_while(|at| {
        let text = format!("[variables.v{0}, variables.v{0}]", at - 1);
        environment.define(&format!("v{at}"), &text).is_ok()
    });
    let last = defined.last().unwrap();
    assert!(last < 250, "{last}");

    let expression = environment.compile(&format!("variables.v{}", last - 2)).unwrap();
    let outcome = expression.evaluate(&Inputs::new().with("a", &json!(1)), &mut Budget::for_request());
    assert!(outcome.is_err(), "{outcome:?}");
}

/// Tokens whose concatenations are mostly near-valid expressions.
const FRAGMENTS: &[&str] = &[
    "a",
    "b",
    "a.x",
    "1",
    "2u",
    "-1",
    "1.5",
    "'x'",
    "b'y'",
    "r'\\d+'",
    "null",
    "true",
    "[",
    "]",
    "{",
    "}",
    "(",
    ")",
    ".",
    ",",
    ":",
    "?",
    "+",
    "-",
    "*",
    "/",
    "%",
    "==",
    "!=",
    "<",
    ">=",
    "&&",
    "||",
    "!",
    " in ",
    ".?",
    "[?",
    "has(",
    "size(",
    "int(",
    "string(",
    "double(",
    "duration(",
    "timestamp(",
    ".all(x, ",
    ".map(x, ",
    ".exists(i, v, ",
    ".filter(x, ",
    ".matches(",
    ".split(",
    ".replace(",
    ".format([",
    ".substring(",
    ".indexOf(",
    ".lastIndexOf(",
    ".join(",
    ".sum()",
    ".sort()",
    "x",
    "i",
    "9223372036854775807",
    "Object{",
    "\"",
    "'",
    "\\",
    "`",
    "\u{e4}",
    "\u{1f600}",
    "\n",
    "//",
    "lists.range(",
    ".slice(",
];

fn value() -> impl Strategy<Value = Json> {
    let leaf = prop_oneof![
        Just(Json::Null),
        any::<bool>().prop_map(Json::from),
        any::<i64>().prop_map(Json::from),
        any::<u64>().prop_map(Json::from),
        any::<f64>().prop_map(Json::from),
        ".{0,8}".prop_map(Json::from),
    ];
    leaf.prop_recursive(3, 20, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Json::from),
            prop::collection::btree_map("[xy]|.{0,3}", inner, 0..4)
                .prop_map(|map| Json::Object(map.into_iter().collect())),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, ..ProptestConfig::default() })]

    #[test]
    fn token_sequences_never_panic(fragments in prop::collection::vec(prop::sample::select(FRAGMENTS), 0..12), object in value()) {
        evaluate(&fragments.concat(), &object);
    }

    #[test]
    fn arbitrary_text_never_panics(text in "\\PC{0,30}") {
        evaluate(&text, &Json::Null);
    }

    /// Calls each function with arbitrary arguments.
    #[test]
    fn function_calls_never_panic(
        call in prop::sample::select(CALLS),
        first in value(), second in value(), number in any::<i64>(), small in -3_i64..12,
    ) {
        let object = json!({ "x": first, "y": second, "n": number, "s": small });
        evaluate(call, &object);
    }
}

const CALLS: &[&str] = &[
    "a.x + a.y",
    "a.x - a.y",
    "a.x * a.y",
    "a.x / a.y",
    "a.x % a.y",
    "-a.x",
    "a.x == a.y",
    "a.x < a.y",
    "a.x in a.y",
    "a.x[a.y]",
    "a.x[?a.y]",
    "a.x[a.s]",
    "size(a.x)",
    "int(a.x)",
    "uint(a.x)",
    "double(a.x)",
    "string(a.x)",
    "bool(a.x)",
    "bytes(a.x)",
    "timestamp(a.x)",
    "timestamp(a.n) + duration('1h')",
    "timestamp(a.s) - timestamp(a.n)",
    "duration(a.x)",
    "timestamp(a.s).getHours(a.x)",
    "timestamp(0).getDate(string(a.n) + ':' + string(a.s))",
    "a.x.charAt(a.s)",
    "a.x.indexOf(a.y)",
    "a.x.indexOf(a.y, a.s)",
    "a.x.lastIndexOf(a.y)",
    "a.x.lastIndexOf(a.y, a.s)",
    "a.x.replace(a.y, 'z', a.s)",
    "a.x.split(a.y)",
    "a.x.split('', a.s)",
    "a.x.substring(a.s)",
    "a.x.substring(0, a.s)",
    "a.x.substring(a.s, a.n)",
    "a.x.trim()",
    "a.x.join(a.y)",
    "a.x.format([a.y])",
    "'%s %d'.format([a.x, a.n])",
    "'%.3f %e %x %o %b'.format([a.x, a.y, a.n, a.n, a.n])",
    "a.x.matches(a.y)",
    "a.x.find(a.y)",
    "a.x.findAll(a.y, a.s)",
    "a.x.isSorted()",
    "a.x.sum()",
    "a.x.min()",
    "a.x.max()",
    "a.x.sort()",
    "a.x.sortBy(e, e)",
    "a.x.distinct()",
    "a.x.slice(a.s, a.n)",
    "a.x.flatten(a.s)",
    "lists.range(a.n)",
    "sets.equivalent(a.x, a.y)",
    "url(a.x)",
    "isURL(a.x)",
    "url('http://h/' + a.x).getQuery()",
    "quantity(a.x)",
    "quantity(string(a.n) + 'Ei').add(a.n).sub(a.n)",
    "quantity('1').sub(a.n).asInteger()",
    "ip(a.x)",
    "cidr(a.x)",
    "cidr('::/' + string(a.s)).masked()",
    "semver(a.x, true)",
    "format.named('uri').value().validate(a.x)",
    "format.dns1123LabelPrefix().validate(a.x)",
    "a.x.transformMap(k, v, v)",
    "a.x.transformMapEntry(k, v, {v: k})",
    "strings.quote(a.x)",
    "Object{x: a.x, y: a.y}",
    "{a.x: a.y}",
    "[a.x, a.y].all(e, e == a.x)",
];
