//! Validation of device, pool, attribute and capacity names.
//!
//! Mirrors Kubernetes' `pkg/apis/resource/validation/validation.go`.

use crate::kinds::csi::validate_driver_name;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;

const MAX_POOL_NAME_LEN: usize = 253;
const MAX_IDENTIFIER_LEN: usize = 32;
const MAX_QUALIFIED_NAME_LEN: usize = 96;

/// Validates a pool name: DNS subdomains separated by slashes.
pub fn pool(name: &str, path: &str) -> Vec<Cause> {
    if name.is_empty() {
        return vec![Cause::required(path, "")];
    }
    let mut causes = Vec::new();
    if name.len() > MAX_POOL_NAME_LEN {
        causes.push(Cause::too_long(path, MAX_POOL_NAME_LEN));
    }
    causes.extend(name.split('/').flat_map(|part| invalid_each(path, part, format::dns_subdomain(part))));
    causes
}

/// Validates the name of a device, request or counter.
pub fn label(name: &str, path: &str) -> Vec<Cause> {
    invalid_each(path, name, format::dns_label(name))
}

fn identifier(name: &str, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if name.len() > MAX_IDENTIFIER_LEN {
        causes.push(Cause::too_long(path, MAX_IDENTIFIER_LEN));
    }
    let valid_chars = name.bytes().all(|byte| byte == b'_' || byte.is_ascii_alphanumeric());
    if name.is_empty() || !valid_chars || name.starts_with(|first: char| first.is_ascii_digit()) {
        let detail = "a valid C identifier must start with alphabetic character or '_', followed by a string of alphanumeric characters or '_' (e.g. 'my_name',  or 'MY_NAME',  or 'MyName', regex used for validation is '[A-Za-z_][A-Za-z0-9_]*')";
        causes.push(Cause::invalid(path, name, detail));
    }
    causes
}

/// Validates an attribute or capacity name: `[DOMAIN/]NAME`.
pub fn qualified(name: &str, path: &str) -> Vec<Cause> {
    let Some((domain, name)) = name.split_once('/') else {
        return identifier(name, path);
    };

    // Upstream does not check a name with more slashes.
    if name.contains('/') {
        return Vec::new();
    }

    let mut causes = match domain {
        "" => vec![Cause::invalid(path, "", "the domain must not be empty")],
        domain => validate_driver_name(domain, path),
    };
    causes.extend(match name {
        "" => vec![Cause::invalid(path, "", "the name must not be empty")],
        name => identifier(name, path),
    });
    causes
}

/// The path of an attribute or capacity. The middle of an overlong name is left out.
pub fn entry_path(map_path: &str, name: &str) -> String {
    if name.len() <= MAX_QUALIFIED_NAME_LEN {
        return format!("{map_path}[{name}]");
    }

    let shown_len = MAX_QUALIFIED_NAME_LEN - "...".len();
    let head = name.get(..shown_len.div_ceil(2)).unwrap_or("");
    let tail = name.get(name.len() - shown_len / 2..).unwrap_or("");
    format!("{map_path}[{head}...{tail}]")
}

/// Like [`qualified`], but the domain is required.
pub fn fully_qualified(name: &str, path: &str) -> Vec<Cause> {
    let mut causes = qualified(name, path);
    if !name.contains('/') {
        let detail = "a fully qualified name must be a domain and a name separated by a slash";
        causes.push(Cause::invalid(path, name, detail));
    }
    causes
}

/// Validates a UID in Kubernetes' canonical form.
pub fn uid(text: &str, path: &str) -> Vec<Cause> {
    let is_valid = |(index, byte): (usize, u8)| match index {
        8 | 13 | 18 | 23 => byte == b'-',
        _ => byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte),
    };
    if text.len() == 36 && text.bytes().enumerate().all(is_valid) {
        return Vec::new();
    }
    let detail = "uid must be in RFC 4122 normalized form, `xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx` with lowercase hexadecimal characters";
    vec![Cause::invalid(path, text, detail)]
}

/// Validates `bindingConditions` and `bindingFailureConditions`: both or neither must be set.
pub fn binding_conditions(conditions: &[String], failures: &[String], path: &str) -> Vec<Cause> {
    const MAX_CONDITIONS: usize = 4;

    let conditions_path = format!("{path}.bindingConditions");
    let failures_path = format!("{path}.bindingFailureConditions");
    let check = |name: &String, at: &str| invalid_each(at, name, format::qualified_name(name));

    let mut causes = super::validate_set(conditions, MAX_CONDITIONS, &conditions_path, |name| name.as_str(), check);
    causes.extend(super::validate_set(failures, MAX_CONDITIONS, &failures_path, |name| name.as_str(), check));

    for (index, name) in failures.iter().enumerate().filter(|(_, name)| conditions.contains(name)) {
        let detail = "bindingFailureConditions must not overlap with bindingConditions";
        causes.push(Cause::invalid(format!("{failures_path}[{index}]"), name.as_str(), detail));
    }

    match (conditions.is_empty(), failures.is_empty()) {
        (true, false) => {
            let detail = "bindingConditions are required to use bindingFailureConditions";
            causes.push(Cause::invalid(conditions_path, conditions, detail));
        }
        (false, true) => {
            let detail = "bindingFailureConditions are required to use bindingConditions";
            causes.push(Cause::invalid(failures_path, failures, detail));
        }
        _ => {}
    }

    causes
}
