//! Kubernetes' JSONPath dialect (`-o jsonpath=…`, `--sort-by`, CRD printer columns): text, `{.a.b[0]['c']}`, `[*]`,
//! `[1:3]`, `[0,2]`, `..a`, `[?(@.a=="b")]`, `{range …}…{end}` and `{"\n"}`.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/client-go/util/jsonpath/parser.go`
//! - `staging/src/k8s.io/client-go/util/jsonpath/jsonpath.go`

use serde_json::Value;

/// Maximum number of values that a step yields. Each union or `..` in a path can multiply their number.
const MAX_MATCHES: usize = 1 << 20;

/// A parsed JSONPath template.
#[derive(Debug, Clone, PartialEq)]
pub struct Template(Vec<Piece>);

#[derive(Debug, Clone, PartialEq)]
enum Piece {
    Text(String),
    Path(Vec<Step>),
    Range(Vec<Step>, Vec<Piece>),
}

#[derive(Debug, Clone, PartialEq)]
enum Step {
    Field(String),
    Index(i64),
    Wildcard,
    /// `[from:to]`, excluding `to`. Negative bounds count from the end.
    Slice(Option<i64>, Option<i64>),
    /// `[a,b]`: the matches of each step.
    Union(Vec<Step>),
    /// `..`: the value and all its descendants.
    RecursiveDescent,
    /// `[?(@.path OP text)]`
    Filter(Vec<Step>, Operator, String),
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Operator {
    Equal,
    NotEqual,
    LessOrEqual,
    GreaterOrEqual,
    Less,
    Greater,
    Exists,
}

/// Longer operators first: `<` is a prefix of `<=`.
const OPERATORS: [(&str, Operator); 6] = [
    ("==", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<=", Operator::LessOrEqual),
    (">=", Operator::GreaterOrEqual),
    ("<", Operator::Less),
    (">", Operator::Greater),
];

impl Operator {
    fn matches(self, actual: &Value, expected: &str) -> bool {
        let text = display_value(actual);
        let order = match (text.parse::<f64>(), expected.parse::<f64>()) {
            (Ok(actual), Ok(expected)) => actual.total_cmp(&expected),
            _ => text.as_str().cmp(expected),
        };

        match self {
            Self::Equal => text == expected,
            Self::NotEqual => text != expected,
            Self::LessOrEqual => order.is_le(),
            Self::GreaterOrEqual => order.is_ge(),
            Self::Less => order.is_lt(),
            Self::Greater => order.is_gt(),
            Self::Exists => true,
        }
    }
}

/// An invalid template, or a missing field.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("jsonpath: {0}")]
pub struct JsonPathError(String);

fn fail<T>(message: impl Into<String>) -> Result<T, JsonPathError> {
    Err(JsonPathError(message.into()))
}

impl Template {
    pub fn parse(text: &str) -> Result<Self, JsonPathError> {
        let mut rest = text;
        let pieces = parse_pieces(&mut rest, Until::EndOfText)?;
        Ok(Self(pieces))
    }

    /// Parses a single path as `--sort-by` accepts it: braces and the leading dot are optional.
    pub fn parse_path(text: &str) -> Result<Self, JsonPathError> {
        let bare = text.trim().trim_start_matches('{').trim_end_matches('}').trim();
        let dotted = if bare.starts_with(['.', '[', '$']) { bare.to_owned() } else { format!(".{bare}") };
        Ok(Self(vec![Piece::Path(parse_steps(&dotted)?)]))
    }

    /// Renders the template. Missing values render as empty.
    pub fn render(&self, value: &Value) -> String {
        let mut out = String::new();
        render(&self.0, value, &mut out);
        out
    }

    /// Fails if a field or index that the template names is missing.
    pub fn require(&self, value: &Value) -> Result<(), JsonPathError> {
        require(&self.0, value)
    }

    /// The first match of the template's path.
    pub fn first<'a>(&self, value: &'a Value) -> Option<&'a Value> {
        self.all(value).into_iter().next()
    }

    /// All matches of the template's path.
    pub fn all<'a>(&self, value: &'a Value) -> Vec<&'a Value> {
        match self.0.first() {
            Some(Piece::Path(steps)) => find(steps, value),
            _ => Vec::new(),
        }
    }
}

/// What ends a sequence of pieces.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Until {
    EndOfText,
    /// The `{end}` of a `{range …}`.
    EndAction,
}

fn parse_pieces(rest: &mut &str, until: Until) -> Result<Vec<Piece>, JsonPathError> {
    let mut pieces = Vec::new();
    loop {
        let Some((text, action)) = rest.split_once('{') else {
            if until == Until::EndAction {
                return fail("{range …} without {end}");
            }
            if !rest.is_empty() {
                pieces.push(Piece::Text((*rest).to_owned()));
            }
            return Ok(pieces);
        };

        if !text.is_empty() {
            pieces.push(Piece::Text(text.to_owned()));
        }

        let end = find_closing_brace(action).ok_or_else(|| JsonPathError(format!("{{{action}: unclosed action")))?;
        let inner = action.get(..end).unwrap_or_default().trim();
        *rest = action.get(end + 1..).unwrap_or_default();

        if inner == "end" {
            return if until == Until::EndAction { Ok(pieces) } else { fail("{end} without {range …}") };
        }
        if let Some(path) = inner.strip_prefix("range ") {
            let path = parse_steps(path.trim())?;
            pieces.push(Piece::Range(path, parse_pieces(rest, Until::EndAction)?));
        } else if inner.starts_with(['"', '\'']) {
            pieces.push(Piece::Text(unquote(inner)?));
        } else {
            pieces.push(Piece::Path(parse_steps(inner)?));
        }
    }
}

/// The offset of the first `}` outside of quotes.
fn find_closing_brace(action: &str) -> Option<usize> {
    let mut quote = None;
    let mut escaped = false;
    for (at, ch) in action.char_indices() {
        match (quote, ch) {
            _ if escaped => escaped = false,
            (Some(_), '\\') => escaped = true,
            (Some(open), ch) if ch == open => quote = None,
            (None, '"' | '\'') => quote = Some(ch),
            (None, '}') => return Some(at),
            _ => {}
        }
    }

    None
}

fn unquote(text: &str) -> Result<String, JsonPathError> {
    let inner = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let inner = inner.or_else(|| text.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')));
    let Some(inner) = inner else { return fail(format!("{text}: invalid quoted string")) };

    let mut out = String::new();
    let mut chars = inner.chars();
    while let Some(ch) = chars.next() {
        match ch {
            '\\' => match chars.next() {
                Some('n') => out.push('\n'),
                Some('t') => out.push('\t'),
                Some('r') => out.push('\r'),
                Some(other) => out.push(other),
                None => {}
            },
            other => out.push(other),
        }
    }

    Ok(out)
}

fn parse_steps(text: &str) -> Result<Vec<Step>, JsonPathError> {
    let mut steps = Vec::new();
    let mut rest = text.strip_prefix(['$', '@']).unwrap_or(text);
    if !rest.is_empty() && !rest.starts_with(['.', '[']) {
        return fail(format!("{text}: a path must begin with a dot"));
    }

    while !rest.is_empty() {
        if let Some(after) = rest.strip_prefix("..") {
            if after.is_empty() {
                return fail(format!("{text}: a name is expected after `..`"));
            }
            steps.push(Step::RecursiveDescent);
            // Keep the second dot as the start of the field step.
            rest = if after.starts_with('[') { after } else { &rest[1..] };
            continue;
        }

        if let Some(inner) = rest.strip_prefix('[') {
            // A filter may have brackets of its own.
            let end = if inner.starts_with('?') { inner.find(")]").map(|at| at + 1) } else { inner.find(']') };
            let Some(end) = end else { return fail(format!("{text}: unclosed [")) };
            steps.push(parse_bracket(inner.get(..end).unwrap_or_default())?);
            rest = inner.get(end + 1..).unwrap_or_default();
            continue;
        }

        let field = rest.strip_prefix('.').unwrap_or(rest);
        let mut name = String::new();
        let mut length = 0;
        let mut escaped = false;
        for ch in field.chars() {
            if !escaped && matches!(ch, '.' | '[') {
                break;
            }
            length += ch.len_utf8();
            // A dot within a name is written `\.`.
            escaped = !escaped && ch == '\\';
            if !escaped {
                name.push(ch);
            }
        }

        match name.as_str() {
            "" => {}
            "*" => steps.push(Step::Wildcard),
            _ => steps.push(Step::Field(name)),
        }
        rest = field.get(length..).unwrap_or_default();
    }

    Ok(steps)
}

fn parse_bracket(inner: &str) -> Result<Step, JsonPathError> {
    if inner == "*" {
        return Ok(Step::Wildcard);
    }
    if let Ok(index) = inner.parse() {
        return Ok(Step::Index(index));
    }

    if let Some(test) = inner.strip_prefix("?(").and_then(|test| test.strip_suffix(')')) {
        for (text, operator) in OPERATORS {
            if let Some((path, expected)) = test.split_once(text) {
                let expected = expected.trim();
                let expected = if expected.starts_with(['\'', '"']) { unquote(expected)? } else { expected.to_owned() };
                return Ok(Step::Filter(parse_steps(path.trim())?, operator, expected));
            }
        }
        return Ok(Step::Filter(parse_steps(test.trim())?, Operator::Exists, String::new()));
    }

    if inner.contains(',') {
        return inner.split(',').map(|item| parse_bracket(item.trim())).collect::<Result<_, _>>().map(Step::Union);
    }
    if inner.starts_with(['\'', '"']) {
        return Ok(Step::Field(unquote(inner)?));
    }

    let bound = |text: &str| if text.is_empty() { Ok(None) } else { text.trim().parse().map(Some) };
    if let Some((from, to)) = inner.split_once(':')
        && let (Ok(from), Ok(to)) = (bound(from), bound(to))
    {
        return Ok(Step::Slice(from, to));
    }

    fail(format!("invalid subscript [{inner}]: use [*], [N], [N:M], ['NAME'] or [?(@.FIELD==\"VALUE\")]"))
}

fn find<'a>(steps: &[Step], value: &'a Value) -> Vec<&'a Value> {
    let mut matches = vec![value];
    for step in steps {
        matches = matches.into_iter().flat_map(|value| apply_step(step, value)).take(MAX_MATCHES).collect();
    }
    matches
}

fn apply_step<'a>(step: &Step, value: &'a Value) -> Vec<&'a Value> {
    let items = || value.as_array().map(Vec::as_slice).unwrap_or_default();

    match step {
        Step::Field(name) => value.get(name).into_iter().collect(),
        Step::Wildcard => match value {
            Value::Object(fields) => fields.values().collect(),
            _ => items().iter().collect(),
        },
        Step::Index(index) => {
            let from_end = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
            let at = if *index < 0 { items().len().checked_sub(from_end) } else { Some(from_end) };
            at.and_then(|at| items().get(at)).into_iter().collect()
        }
        Step::Slice(from, to) => {
            let length = items().len();
            let resolve = |bound: i64| {
                let offset = usize::try_from(bound.unsigned_abs()).unwrap_or(usize::MAX);
                if bound < 0 { length.saturating_sub(offset) } else { offset.min(length) }
            };

            items().get(from.map_or(0, resolve)..to.map_or(length, resolve)).into_iter().flatten().collect()
        }
        Step::Union(steps) => steps.iter().flat_map(|step| apply_step(step, value)).take(MAX_MATCHES).collect(),
        Step::RecursiveDescent => {
            let mut all = vec![value];
            let inner: Vec<&Value> = match value {
                Value::Object(fields) => fields.values().collect(),
                _ => items().iter().collect(),
            };
            all.extend(inner.into_iter().flat_map(|value| apply_step(step, value)));
            all
        }
        Step::Filter(path, operator, expected) => {
            let matches_filter =
                |item: &&Value| find(path, item).first().is_some_and(|value| operator.matches(value, expected));
            items().iter().filter(matches_filter).collect()
        }
    }
}

fn render(pieces: &[Piece], value: &Value, out: &mut String) {
    for piece in pieces {
        match piece {
            Piece::Text(text) => out.push_str(text),
            Piece::Path(steps) => {
                let all: Vec<String> = find(steps, value).into_iter().map(display_value).collect();
                out.push_str(&all.join(" "));
            }
            Piece::Range(steps, body) => find(steps, value).into_iter().for_each(|item| render(body, item, out)),
        }
    }
}

fn require(pieces: &[Piece], value: &Value) -> Result<(), JsonPathError> {
    for piece in pieces {
        let (steps, body) = match piece {
            Piece::Text(_) => continue,
            Piece::Path(steps) => (steps, &[][..]),
            Piece::Range(steps, body) => (steps, &body[..]),
        };

        let mut matches = vec![value];
        for step in steps {
            let next: Vec<&Value> = matches.iter().flat_map(|value| apply_step(step, value)).collect();
            match step {
                Step::Field(name) if next.is_empty() && !matches.is_empty() => {
                    return fail(format!("{name} is not found"));
                }
                Step::Index(index) if next.is_empty() && !matches.is_empty() => {
                    return fail(format!("[{index}] is not found"));
                }
                _ => matches = next,
            }
        }

        for item in matches {
            require(body, item)?;
        }
    }

    Ok(())
}

/// Strings unquoted, null as empty, everything else as JSON.
fn display_value(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests;
