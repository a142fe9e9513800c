//! Named formats: `format.dns1123Label().validate(self.name)`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/cel/library/format.go`.

use super::urls::Url;
use super::{Declaration, Opaque};
use crate::evaluate::{EvalResult, Evaluator, no_such_overload};
use crate::time::OffsetTime;
use crate::value::Value;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftsman_apimachinery::format;
use regex::Regex;
use std::sync::LazyLock;

/// A named format and its validator.
pub(crate) struct Format {
    pub name: &'static str,
    validate: fn(&str) -> Vec<String>,
}

pub(super) const DECLARATIONS: &[Declaration] = &[
    (&["format.named(string) optional(Format)"], named),
    (&["Format.validate(string) optional(list(string))"], validate),
    (&["format.dns1123Label() Format"], |_, _| format_value("dns1123Label")),
    (&["format.dns1123Subdomain() Format"], |_, _| format_value("dns1123Subdomain")),
    (&["format.dns1035Label() Format"], |_, _| format_value("dns1035Label")),
    (&["format.qualifiedName() Format"], |_, _| format_value("qualifiedName")),
    (&["format.dns1123LabelPrefix() Format"], |_, _| format_value("dns1123LabelPrefix")),
    (&["format.dns1123SubdomainPrefix() Format"], |_, _| format_value("dns1123SubdomainPrefix")),
    (&["format.dns1035LabelPrefix() Format"], |_, _| format_value("dns1035LabelPrefix")),
    (&["format.labelValue() Format"], |_, _| format_value("labelValue")),
    (&["format.uri() Format"], |_, _| format_value("uri")),
    (&["format.uuid() Format"], |_, _| format_value("uuid")),
    (&["format.byte() Format"], |_, _| format_value("byte")),
    (&["format.date() Format"], |_, _| format_value("date")),
    (&["format.datetime() Format"], |_, _| format_value("datetime")),
];

static FORMATS: &[Format] = &[
    Format { name: "dns1123Label", validate: format::dns_label },
    Format { name: "dns1123Subdomain", validate: format::dns_subdomain },
    Format { name: "dns1035Label", validate: format::dns_1035_label },
    Format { name: "qualifiedName", validate: format::qualified_name },
    Format { name: "dns1123LabelPrefix", validate: |text| format::dns_label(&mask_trailing_dash(text)) },
    Format { name: "dns1123SubdomainPrefix", validate: |text| format::dns_subdomain(&mask_trailing_dash(text)) },
    Format { name: "dns1035LabelPrefix", validate: |text| format::dns_1035_label(&mask_trailing_dash(text)) },
    Format { name: "labelValue", validate: format::label_value },
    Format { name: "uri", validate: |text| Url::parse(text).err().into_iter().collect() },
    Format { name: "uuid", validate: |text| error_unless(is_uuid(text), "does not match the UUID format") },
    Format { name: "byte", validate: |text| error_unless(is_base64(text), "invalid base64") },
    Format { name: "date", validate: |text| error_unless(OffsetTime::parse_date(text).is_some(), "invalid date") },
    Format { name: "datetime", validate: |text| error_unless(is_date_time(text), "invalid datetime") },
];

fn error_unless(valid: bool, message: &str) -> Vec<String> {
    if valid { Vec::new() } else { vec![message.to_owned()] }
}

/// A prefix may end with a dash, because a suffix follows it.
fn mask_trailing_dash(text: &str) -> String {
    match text.strip_suffix('-') {
        Some(before) if !before.is_empty() => format!("{before}a"),
        _ => text.to_owned(),
    }
}

/// The dashes are optional.
fn is_uuid(text: &str) -> bool {
    let mut rest = text;
    for (at, length) in [8, 4, 4, 4, 12].into_iter().enumerate() {
        if at > 0 {
            rest = rest.strip_prefix('-').unwrap_or(rest);
        }
        match rest.split_at_checked(length) {
            Some((digits, remainder)) if digits.bytes().all(|byte| byte.is_ascii_hexdigit()) => rest = remainder,
            _ => return false,
        }
    }
    rest.is_empty()
}

/// The OpenAPI format `date-time`. As upstream, any character may precede the fraction, and the offset has no range.
pub fn is_date_time(text: &str) -> bool {
    static TIME: LazyLock<Option<Regex>> =
        LazyLock::new(|| Regex::new("^([01][0-9]|2[0-3])(:[0-5][0-9]){2}(.[0-9]+)?([zZ]|[+-][0-9]{2}:[0-9]{2})$").ok());

    let Some((date, time)) = text.split_once(['T', 't']) else { return false };
    let is_date =
        matches!(date.as_bytes(), [_, _, _, _, b'-', _, _, b'-', _, _]) && date.parse::<jiff::civil::Date>().is_ok();

    is_date && TIME.as_ref().is_some_and(|pattern| pattern.is_match(time))
}

/// The OpenAPI format `uri`: an absolute URL or path.
pub fn is_uri(text: &str) -> bool {
    // As upstream, escapes after the `?` are not checked, even in a fragment.
    let (location, query) = text.split_once('?').unwrap_or((text, ""));

    Url::parse(location).is_ok() && !query.bytes().any(|byte| byte.is_ascii_control())
}

fn is_base64(text: &str) -> bool {
    !text.is_empty() && STANDARD.decode(text).is_ok()
}

fn find(name: &str) -> Option<Value<'static>> {
    FORMATS.iter().find(|format| format.name == name).map(|format| Value::Opaque(Opaque::Format(format)))
}

fn format_value<'a>(name: &str) -> EvalResult<'a> {
    find(name).map_or_else(no_such_overload, Ok)
}

fn named<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(name)] = arguments else { return no_such_overload() };
    Ok(find(name).map_or(Value::Optional(None), Value::some))
}

fn validate<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Format(format)), Value::Text(text)] = arguments else { return no_such_overload() };
    evaluator.budget.spend(10)?;
    evaluator.budget.spend_bytes(text.len().saturating_mul(10))?;
    let errors: Vec<Value<'a>> = (format.validate)(text).into_iter().map(Value::text).collect();
    Ok(if errors.is_empty() { Value::Optional(None) } else { Value::some(Value::list(errors)) })
}
