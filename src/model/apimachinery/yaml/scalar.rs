//! Type resolution of plain YAML scalars.

use serde_json::{Number, Value};

/// The resolved type of a plain scalar.
#[derive(Debug, Clone, PartialEq)]
pub enum Scalar {
    /// `~`, `null` or empty.
    Null,
    /// Also `yes`, `off` and the like.
    Bool(bool),
    /// A float without a fraction becomes an integer.
    Number(Number),
    /// Infinity or NaN, which JSON cannot represent.
    NotFinite,
    /// `<<`, as a key.
    Merge,
    Text,
}

impl Scalar {
    /// Returns `None` if JSON cannot represent the scalar.
    pub fn into_value(self, text: &str) -> Option<Value> {
        Some(match self {
            Self::Null => Value::Null,
            Self::Bool(flag) => flag.into(),
            Self::Number(number) => number.into(),
            Self::Merge | Self::Text => text.into(),
            Self::NotFinite => return None,
        })
    }
}

/// Resolves a plain scalar like kubectl's parser: YAML 1.1 without base-60 numbers, and with timestamps as strings.
pub fn resolve(text: &str) -> Scalar {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Scalar::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => Scalar::Bool(true),
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => Scalar::Bool(false),
        ".nan" | ".NaN" | ".NAN" | ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" | "-.inf" | "-.Inf"
        | "-.INF" => Scalar::NotFinite,
        "<<" => Scalar::Merge,
        _ if text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) => {
            number(text).unwrap_or(Scalar::Text)
        }
        _ => Scalar::Text,
    }
}

fn number(text: &str) -> Option<Scalar> {
    let plain = text.replace('_', "");
    if let Some(number) = integer(&plain) {
        return Some(Scalar::Number(number));
    }

    if !is_float(&plain) {
        return None;
    }

    let float: f64 = plain.parse().ok()?;
    // 2^53: larger integers are not exact in an `f64` or in common JSON parsers.
    const MAX_EXACT_INTEGER: f64 = 9_007_199_254_740_992.0;
    if float.fract() == 0.0 && float.abs() <= MAX_EXACT_INTEGER {
        return Some(Scalar::Number(Number::from(float as i64)));
    }

    // A number that overflows stays a string.
    Number::from_f64(float).map(Scalar::Number)
}

/// Parses decimal, `0x`, `0o`, `0b` and leading-zero octal integers.
fn integer(text: &str) -> Option<Number> {
    let (negative, digits) = match text.strip_prefix(['+', '-']) {
        Some(digits) => (text.starts_with('-'), digits),
        None => (false, text),
    };
    let (digits, radix) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (&digits[2..], 16),
        [b'0', b'o' | b'O', ..] => (&digits[2..], 8),
        [b'0', b'b' | b'B', ..] => (&digits[2..], 2),
        [b'0', _, ..] => (&digits[1..], 8),
        _ => (digits, 10),
    };

    if !digits.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        return None;
    }

    if negative {
        return i64::from_str_radix(&format!("-{digits}"), radix).ok().map(Number::from);
    }
    u64::from_str_radix(digits, radix).ok().map(Number::from)
}

/// `[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?`
fn is_float(text: &str) -> bool {
    let digits = |text: &str| text.chars().all(|c| c.is_ascii_digit());
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.strip_prefix(['+', '-']).unwrap_or(exponent)),
        None => (unsigned, "0"),
    };
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
    let has_digits = !whole.is_empty() || mantissa.starts_with('.') && !fraction.is_empty();
    has_digits && digits(whole) && digits(fraction) && digits(exponent) && !exponent.is_empty()
}

/// Whether some YAML 1.1 parser would read `text` as a non-string, so that it must be quoted.
pub(super) fn is_ambiguous(text: &str) -> bool {
    resolve(text) != Scalar::Text || text == "=" || is_time(text) || is_sexagesimal(text)
}

/// Whether `text` starts like `2001-1-2`.
fn is_time(text: &str) -> bool {
    let mut parts = text.splitn(3, '-');
    let mut digits = |from: usize, to: usize| {
        let length = parts.next().map_or(0, |part| part.bytes().take_while(u8::is_ascii_digit).count());
        (from..=to).contains(&length)
    };
    digits(4, 4) && digits(1, 2) && digits(1, 2)
}

/// `12:30:00`.
fn is_sexagesimal(text: &str) -> bool {
    let digits = |part: &str| part.chars().all(|c| c.is_ascii_digit() || c == '_' || c == '.');
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    unsigned.starts_with(|c: char| c.is_ascii_digit()) && unsigned.contains(':') && unsigned.split(':').all(digits)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn plain_scalars_resolve_like_kubectl() {
        for (text, expected) in [
            ("yes", json!(true)),
            ("Off", json!(false)),
            ("y", json!(true)),
            ("yEs", json!("yEs")),
            ("~", json!(null)),
            ("0400", json!(256)),
            ("-010", json!(-8)),
            ("0o17", json!(15)),
            ("0x1F", json!(31)),
            ("0b101", json!(5)),
            ("08", json!(8)),
            ("1_000", json!(1000)),
            ("+7", json!(7)),
            ("18446744073709551615", json!(u64::MAX)),
            ("1.5", json!(1.5)),
            ("1.0", json!(1)),
            ("1e3", json!(1000)),
            (".5", json!(0.5)),
            ("1e400", json!("1e400")),
            ("12:30:00", json!("12:30:00")),
            ("2001-01-02", json!("2001-01-02")),
            ("10.0.0.1", json!("10.0.0.1")),
            ("500m", json!("500m")),
            ("1e", json!("1e")),
            ("-", json!("-")),
            (".", json!(".")),
            ("--1", json!("--1")),
            ("0x", json!("0x")),
            ("0x-1", json!("0x-1")),
            ("1_", json!(1)),
        ] {
            assert_eq!(resolve(text).into_value(text).unwrap_or_default(), expected, "{text}");
        }
    }

    #[test]
    fn detects_ambiguous_strings() {
        for text in
            ["n", "NO", "on", "1_000", "0400", "12:30:00", "2001-01-02T10:00:00Z", "", "~", "=", "<<", "1e3", ".inf"]
        {
            assert!(is_ambiguous(text), "{text}");
        }
        for text in ["nginx:1.25", "10.0.0.1", "a", "yEs", "1.2.3", "sha256:12", "7d9f-x", "x-1"] {
            assert!(!is_ambiguous(text), "{text}");
        }
    }
}
