//! Field validators shared by many kinds.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use std::collections::HashSet;

/// Fields that a write to `/status` preserves, for kinds where it may change only the status.
pub const ALL_BUT_STATUS: &[&str] =
    &["spec", "metadata.labels", "metadata.annotations", "metadata.finalizers", "metadata.ownerReferences"];

/// Go's zero time, which stands for an unset time.
const ZERO_TIME_SECONDS: i64 = -62_135_596_800;

const MAX_REASON_LEN: usize = 1024;
const MAX_MESSAGE_LEN: usize = 32768;

/// Returns the string, or `""` if unset.
pub fn text(value: &Option<String>) -> &str {
    value.as_deref().unwrap_or("")
}

/// Rejects an empty string.
pub fn required(path: &str, value: &str) -> Option<Cause> {
    value.is_empty().then(|| Cause::required(path, ""))
}

/// Forbids those fields below `path` that are set.
pub fn forbid_set(path: &str, fields: &[(&str, bool)], detail: &str) -> Vec<Cause> {
    let set_fields = fields.iter().filter(|(_, is_set)| *is_set);
    set_fields.map(|(field, _)| Cause::forbidden(format!("{path}.{field}"), detail)).collect()
}

/// Validates a required enum field.
pub fn one_of(path: &str, value: &Option<String>, supported: &[&str]) -> Vec<Cause> {
    match text(value) {
        "" => vec![Cause::required(path, "")],
        actual if supported.contains(&actual) => Vec::new(),
        actual => vec![Cause::not_supported(path, actual, supported)],
    }
}

/// Validates an optional enum field; an empty string counts as unset.
pub fn maybe_one_of(path: &str, value: &Option<String>, supported: &[&str]) -> Vec<Cause> {
    if text(value).is_empty() { Vec::new() } else { one_of(path, value, supported) }
}

/// Validates an optional enum field; an empty string is checked like any other value.
pub fn supported(path: &str, value: &Option<String>, allowed: &[&str]) -> Vec<Cause> {
    match value {
        Some(actual) if !allowed.contains(&actual.as_str()) => vec![Cause::not_supported(path, actual, allowed)],
        _ => Vec::new(),
    }
}

/// Validates a required name that must be usable as a URL path segment.
pub fn path_segment(path: &str, value: &str) -> Vec<Cause> {
    if value.is_empty() {
        return vec![Cause::required(path, "")];
    }
    invalid_each(path, value, format::path_segment(value))
}

/// Validates a required DNS label.
pub fn label(path: &str, value: &str) -> Vec<Cause> {
    if value.is_empty() {
        return vec![Cause::required(path, "")];
    }
    invalid_each(path, value, format::dns_label(value))
}

/// Validates a required DNS subdomain.
pub fn subdomain(path: &str, value: &str) -> Vec<Cause> {
    if value.is_empty() {
        return vec![Cause::required(path, "")];
    }
    invalid_each(path, value, format::dns_subdomain(value))
}

/// Validates a port number.
pub fn port(path: &str, number: i32) -> Vec<Cause> {
    format::port_number(number).into_iter().map(|detail| Cause::invalid(path, number, detail)).collect()
}

/// Validates a reference to the Service that backs an API extension.
pub fn service_reference(path: &str, namespace: &str, name: &str, port: Option<i32>) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (field, value) in [("name", name), ("namespace", namespace)] {
        if value.is_empty() {
            causes.push(Cause::required(format!("{path}.{field}"), ""));
        }
    }
    let port = port.unwrap_or(0);
    for detail in format::port_number(port) {
        causes.push(Cause::invalid(format!("{path}.port"), port, format!("port is not valid: {detail}")));
    }
    causes
}

fn is_valid_reason(text: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b',' | b':');
    text.as_bytes().first().is_some_and(u8::is_ascii_alphabetic)
        && text.bytes().all(inner)
        && !text.ends_with([',', ':'])
}

/// Validates `status.conditions` of the standard `metav1.Condition` type.
pub fn conditions(path: &str, conditions: Option<&[Condition]>) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut types = HashSet::new();
    for (index, condition) in conditions.unwrap_or_default().iter().enumerate() {
        let at = |field: &str| format!("{path}[{index}].{field}");
        if !types.insert(condition.type_.as_str()) {
            causes.push(Cause::duplicate(at("type"), condition.type_.as_str()));
        }
        causes.extend(invalid_each(&at("type"), &condition.type_, format::qualified_name(&condition.type_)));

        let allowed = ["True", "False", "Unknown"];
        if !allowed.contains(&condition.status.as_str()) {
            causes.push(Cause::not_supported(at("status"), &condition.status, &allowed));
        }

        if let Some(generation) = condition.observed_generation.filter(|generation| *generation < 0) {
            let detail = "must be greater than or equal to zero";
            causes.push(Cause::invalid(at("observedGeneration"), generation, detail));
        }
        if condition.last_transition_time.0.as_second() == ZERO_TIME_SECONDS {
            causes.push(Cause::required(at("lastTransitionTime"), ""));
        }

        if condition.reason.is_empty() {
            causes.push(Cause::required(at("reason"), ""));
        } else if !is_valid_reason(&condition.reason) {
            let detail = "a condition reason must start with alphabetic character, optionally followed by a string of alphanumeric characters or '_,:', and must end with an alphanumeric character or '_' (e.g. 'my_name',  or 'MY_NAME',  or 'MyName',  or 'ReasonA,ReasonB',  or 'ReasonA:ReasonB', regex used for validation is '[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?')";
            causes.push(Cause::invalid(at("reason"), condition.reason.as_str(), detail));
        }

        for (field, value, limit) in
            [("reason", &condition.reason, MAX_REASON_LEN), ("message", &condition.message, MAX_MESSAGE_LEN)]
        {
            if value.len() > limit {
                causes.push(Cause::too_long(at(field), limit));
            }
        }
    }

    causes
}
