//! The string library. Indexes count characters, not bytes.

use super::Declaration;
use crate::budget::EvalError;
use crate::evaluate::{EvalResult, Evaluator, failed, no_such_overload};
use crate::value::Value;

pub(super) const DECLARATIONS: &[Declaration] = &[
    (&["string.contains(string) bool"], contains),
    (&["string.startsWith(string) bool"], starts_with),
    (&["string.endsWith(string) bool"], ends_with),
    (&["string.charAt(int) string"], char_at),
    (&["string.indexOf(string) int", "string.indexOf(string, int) int"], index_of),
    (&["string.lastIndexOf(string) int", "string.lastIndexOf(string, int) int"], last_index_of),
    (&["string.lowerAscii() string"], lower_ascii),
    (&["string.upperAscii() string"], upper_ascii),
    (&["string.trim() string"], trim),
    (&["string.replace(string, string) string", "string.replace(string, string, int) string"], replace),
    (&["string.split(string) list(string)", "string.split(string, int) list(string)"], split),
    (&["string.substring(int) string", "string.substring(int, int) string"], substring),
    (&["list(string).join() string", "list(string).join(string) string"], join),
    (&["strings.quote(string) string"], quote),
    (&["jsonpatch.escapeKey(string) string"], escape_key),
];

fn contains<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(text), Value::Text(part)] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(text.len() + part.len())?;
    Ok(Value::Bool(text.contains(&**part)))
}

fn starts_with<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(text), Value::Text(part)] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(part.len())?;
    Ok(Value::Bool(text.starts_with(&**part)))
}

fn ends_with<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(text), Value::Text(part)] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(part.len())?;
    Ok(Value::Bool(text.ends_with(&**part)))
}

fn out_of_range<'a>(at: i64) -> EvalResult<'a> {
    failed(format!("index out of range: {at}"))
}

/// The byte offset of the character at index `at`. The end of the string is a valid position.
fn byte_offset(text: &str, at: i64) -> Option<usize> {
    let at = usize::try_from(at).ok()?;
    text.char_indices().map(|(start, _)| start).chain([text.len()]).nth(at)
}

fn char_count(text: &str) -> i64 {
    i64::try_from(text.chars().count()).unwrap_or(i64::MAX)
}

fn char_at<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(text), Value::Int(at)] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(text.len())?;
    match byte_offset(text, *at).and_then(|at| text.get(at..)) {
        Some(rest) => Ok(Value::text(rest.chars().next().map(String::from).unwrap_or_default())),
        None => out_of_range(*at),
    }
}

fn index_of<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(text), Value::Text(part), rest @ ..] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(text.len() + part.len())?;

    let from = if let [Value::Int(from)] = rest { *from } else { 0 };
    if part.is_empty() {
        return Ok(Value::Int(from));
    }
    if from < 0 {
        return out_of_range(from);
    }

    let match_offset = byte_offset(text, from).and_then(|start| Some(start + text.get(start..)?.find(&**part)?));
    Ok(Value::Int(match_offset.and_then(|at| text.get(..at)).map_or(-1, char_count)))
}

fn last_index_of<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(text), Value::Text(part), rest @ ..] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(text.len() + part.len())?;

    let from = if let [Value::Int(from)] = rest { Some(*from) } else { None };
    if part.is_empty() {
        return Ok(Value::Int(from.unwrap_or_else(|| char_count(text))));
    }

    let end = match from {
        Some(from) if from < 0 => return out_of_range(from),
        Some(from) => match byte_offset(text, from).filter(|start| *start < text.len()) {
            Some(start) => text.len().min(start + part.len()),
            None => return Ok(Value::Int(-1)),
        },
        None => text.len(),
    };

    // A match cannot end inside a character.
    let end = (0..=end).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
    let match_offset = text.get(..end).and_then(|text| text.rfind(&**part));
    Ok(Value::Int(match_offset.and_then(|at| text.get(..at)).map_or(-1, char_count)))
}

/// Applies a transformation whose output is about as long as its input.
fn map_string<'a>(
    evaluator: &mut Evaluator<'_, 'a>,
    arguments: &[Value<'a>],
    transform: fn(&str) -> String,
) -> EvalResult<'a> {
    let [Value::Text(text)] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(text.len())?;
    Ok(Value::text(transform(text)))
}

fn lower_ascii<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    map_string(evaluator, arguments, str::to_ascii_lowercase)
}

fn upper_ascii<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    map_string(evaluator, arguments, str::to_ascii_uppercase)
}

fn trim<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    map_string(evaluator, arguments, |text| text.trim().to_owned())
}

fn escape_key<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    map_string(evaluator, arguments, |text| text.replace('~', "~0").replace('/', "~1"))
}

fn quote<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    map_string(evaluator, arguments, quoted)
}

/// Double-quotes a string with CEL escapes.
fn quoted(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for ch in text.chars() {
        let escape = match ch {
            '\u{7}' => 'a',
            '\u{8}' => 'b',
            '\u{c}' => 'f',
            '\n' => 'n',
            '\r' => 'r',
            '\t' => 't',
            '\u{b}' => 'v',
            '\\' | '"' => ch,
            _ => {
                out.push(ch);
                continue;
            }
        };
        out.extend(['\\', escape]);
    }

    out.push('"');
    out
}

fn replace<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(text), Value::Text(old), Value::Text(new), rest @ ..] = arguments else {
        return no_such_overload();
    };
    // A negative limit means no limit.
    let limit = if let [Value::Int(limit)] = rest { usize::try_from(*limit).unwrap_or(usize::MAX) } else { usize::MAX };
    evaluator.budget.spend_bytes(text.len())?;
    let count = text.matches(&**old).count().min(limit);
    // Charge before writing: the result can be much larger than the input.
    evaluator.budget.spend_bytes(text.len().saturating_add(count.saturating_mul(new.len())))?;
    Ok(Value::text(text.replacen(&**old, new, limit)))
}

fn split<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(text), Value::Text(separator), rest @ ..] = arguments else { return no_such_overload() };
    let limit = if let [Value::Int(limit)] = rest { usize::try_from(*limit).unwrap_or(usize::MAX) } else { usize::MAX };

    evaluator.budget.spend_bytes(text.len().saturating_mul(2))?;
    // The charge above covers this many parts.
    let prepaid = text.len() / 5;
    if limit == 0 {
        return Ok(Value::list(Vec::new()));
    }

    let mut parts = Vec::new();
    if separator.is_empty() {
        // Split into characters; the last part takes the remainder.
        let mut rest = &**text;
        while let Some(ch) = rest.chars().next() {
            let end = if parts.len() + 1 >= limit { rest.len() } else { ch.len_utf8() };
            let (part, remainder) = rest.split_at(end);
            push_part(evaluator, &mut parts, part, prepaid)?;
            rest = remainder;
        }
    } else {
        for part in text.splitn(limit, &**separator) {
            push_part(evaluator, &mut parts, part, prepaid)?;
        }
    }

    Ok(Value::list(parts))
}

fn push_part<'a>(
    evaluator: &mut Evaluator<'_, 'a>,
    parts: &mut Vec<Value<'a>>,
    part: &str,
    prepaid: usize,
) -> Result<(), EvalError> {
    evaluator.budget.spend(u64::from(parts.len() >= prepaid))?;
    parts.push(Value::text(part));
    Ok(())
}

fn substring<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(text), Value::Int(from), rest @ ..] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(text.len())?;

    let end = match rest {
        [Value::Int(to)] if from > to => {
            return failed(format!("invalid substring range. start: {from}, end: {to}"));
        }
        [Value::Int(to)] => (*to, byte_offset(text, *to)),
        _ => (0, Some(text.len())),
    };

    match (byte_offset(text, *from), end) {
        (None, _) => out_of_range(*from),
        (_, (to, None)) => out_of_range(to),
        (Some(from), (_, Some(to))) => Ok(Value::text(text.get(from..to).unwrap_or(""))),
    }
}

fn join<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::List(list), rest @ ..] = arguments else { return no_such_overload() };
    let separator = if let [Value::Text(separator)] = rest { &**separator } else { "" };

    let mut out = String::new();
    evaluator.budget.spend_bytes(list.len().saturating_mul(separator.len() + 2))?;
    for (at, item) in list.iter().enumerate() {
        let Value::Text(item) = &item else {
            return failed(format!("join: invalid input: {}", item.type_name()));
        };
        evaluator.budget.spend_bytes(item.len())?;

        if at > 0 {
            out.push_str(separator);
        }
        out.push_str(item);
    }

    Ok(Value::text(out))
}
