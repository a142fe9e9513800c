//! The `fieldRef` of a type-checking warning: a JSONPath expression that is never evaluated.
//!
//! Only the syntax of client-go's `util/jsonpath` is checked. It allows more than can be evaluated, such as the leading word in
//! `spec.validations[0]`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/client-go/util/jsonpath/parser.go`.

use raftsman_apimachinery::status::Cause;
use regex::Regex;
use std::sync::LazyLock;

/// Filters nest no deeper in any real expression.
const MAX_DEPTH: usize = 8;

const COMPARISON: [char; 4] = ['!', '<', '>', '='];

/// One token of an expression. Brackets capture their content, which has a syntax of its own.
static TOKEN: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let delimiters = r" \t\r\n.,\[\]$@{}";
    let quoted = r#""(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'"#;
    let tokens = [
        format!(r#"\[\?\((?<filter>(?:{quoted}|[^)"'\n])*)\)\]"#),
        r"\[(?<subscripts>[^\]\n]*)\]".to_owned(),
        r"(?<descent>\.\.)".to_owned(),
        format!(r"\.(?:\\.|[^{delimiters}])*"),
        r"(?<number>[+\-0-9][0-9.]*)".to_owned(),
        format!(r"[\p{{L}}_][^{delimiters}]*"),
        quoted.to_owned(),
        "[ @$]".to_owned(),
    ];
    Regex::new(&format!("^(?:{})", tokens.join("|"))).ok()
});

pub(super) fn validate(field_ref: &str, path: &str) -> Option<Cause> {
    let field_ref = field_ref.trim();
    if field_ref.is_empty() {
        return Some(Cause::required(path, ""));
    }

    (!is_expression(field_ref, 0)).then(|| Cause::invalid(path, field_ref, "invalid JSONPath"))
}

fn is_expression(text: &str, depth: usize) -> bool {
    let Some(pattern) = TOKEN.as_ref().filter(|_| depth <= MAX_DEPTH) else { return false };

    let mut rest = text;
    let mut follows_descent = false;
    while !rest.is_empty() {
        // Between a closing and the next opening brace, there is literal text.
        if let Some(literal) = rest.strip_prefix('}') {
            rest = literal.split_once('{').map_or("", |(_, expression)| expression);
            continue;
        }

        let Some(token) = pattern.captures(rest) else { return false };
        let part = |name: &str| token.name(name).map(|part| part.as_str());

        let is_descent = part("descent").is_some();
        let is_valid = !(is_descent && follows_descent)
            && part("number").is_none_or(|number| number.parse::<f64>().is_ok())
            && part("filter").is_none_or(|filter| is_filter(filter, depth))
            && part("subscripts").is_none_or(|subscripts| are_subscripts(subscripts, depth));
        if !is_valid {
            return false;
        }

        follows_descent = is_descent;
        rest = token.get(0).and_then(|token| rest.get(token.end()..)).unwrap_or("");
    }
    true
}

fn is_filter(filter: &str, depth: usize) -> bool {
    let Some((left, right)) = filter.split_once(COMPARISON) else {
        return is_expression(filter, depth + 1);
    };

    let operands = [left, right.trim_start_matches(COMPARISON)];
    operands.iter().all(|operand| !operand.is_empty() && is_expression(operand, depth + 1))
}

fn are_subscripts(text: &str, depth: usize) -> bool {
    if text.contains(',') {
        return text.split(',').all(|subscript| is_subscript(subscript.trim_matches(' '), depth));
    }
    is_subscript(text, depth)
}

/// `*`, a quoted key, an index or a slice.
fn is_subscript(text: &str, depth: usize) -> bool {
    if let Some(key) = text.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')) {
        return !key.contains('\'') && is_expression(&format!(".{key}"), depth + 1);
    }

    let is_bound = |bound: &str| bound.is_empty() || (!bound.starts_with('+') && bound.parse::<i64>().is_ok());
    text == "*" || text.splitn(3, ':').all(is_bound)
}
