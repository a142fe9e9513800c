//! Validation of OpenAPI string formats.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::{duration, format};
use regex::Regex;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::OnceLock;

/// Formats that are checked by a regular expression. Upstream also verifies the check digits of ISBNs and credit card
/// numbers.
const FORMAT_PATTERNS: [(&str, &str); 9] = [
    ("bsonobjectid", "[0-9a-f]{24}"),
    ("creditcard", "([0-9][ -]?){13,19}"),
    // In addition to Go's syntax: `1d`, `3 days`.
    ("duration", ".*[0-9] *(n|u|µ|m|s|h|d|w).*"),
    ("hexcolor", "#?([0-9a-f]{3}){1,2}"),
    ("isbn10", "([0-9][ -]?){9}[0-9x]"),
    ("isbn13", "([0-9][ -]?){13}"),
    ("mac", r"[0-9a-f]{2}([:-][0-9a-f]{2}){5,19}|[0-9a-f]{4}(\.[0-9a-f]{4}){2,9}"),
    ("rgbcolor", r"rgb\(( *[0-9]{1,3} *,){2} *[0-9]{1,3} *\)"),
    ("ssn", "[0-9]{3}[- ]?[0-9]{2}[- ]?[0-9]{4}"),
];

/// Formats that Kubernetes does not know match everything.
pub(super) fn matches_format(format: &str, text: &str) -> bool {
    match format {
        "date-time" | "datetime" => text.parse::<jiff::Timestamp>().is_ok(),
        "date" => text.parse::<jiff::civil::Date>().is_ok() && text.len() == 10,
        "duration" if duration::parse(text).is_some() => true,
        "uuid" | "uuid3" | "uuid4" | "uuid5" => {
            let digits = text.replace('-', "");
            let version = format.strip_prefix("uuid").unwrap_or_default();
            digits.len() == 32
                && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
                && digits.get(12..).is_some_and(|rest| rest.starts_with(version))
        }
        "ipv4" => text.parse::<Ipv4Addr>().is_ok(),
        "ipv6" => text.parse::<Ipv6Addr>().is_ok(),
        "cidr" => text.parse::<ipnet::IpNet>().is_ok(),
        "hostname" => format::dns_subdomain(&text.to_lowercase()).is_empty(),
        "k8s-short-name" => format::dns_label(text).is_empty(),
        "k8s-long-name" => format::dns_subdomain(text).is_empty(),
        "email" => text.split_once('@').is_some_and(|(user, host)| !user.is_empty() && !host.is_empty()),
        "uri" => text.starts_with('/') || text.split_once(':').is_some_and(|(scheme, _)| !scheme.is_empty()),
        "byte" => STANDARD.decode(text).is_ok(),
        "quantity" => text.parse::<Quantity>().is_ok(),
        "isbn" => matches_format("isbn10", text) || matches_format("isbn13", text),
        _ => matches_pattern(format, text),
    }
}

fn matches_pattern(format: &str, text: &str) -> bool {
    static COMPILED: [OnceLock<Option<Regex>>; FORMAT_PATTERNS.len()] =
        [const { OnceLock::new() }; FORMAT_PATTERNS.len()];
    let Some(((_, pattern), compiled)) = FORMAT_PATTERNS.iter().zip(&COMPILED).find(|((name, _), _)| *name == format)
    else {
        return true;
    };
    let compiled = compiled.get_or_init(|| Regex::new(&format!("(?i)^(?:{pattern})$")).ok());
    compiled.as_ref().is_some_and(|compiled| compiled.is_match(text))
}

#[cfg(test)]
mod tests {
    use super::matches_format;

    #[test]
    fn formats_accept_valid_and_reject_invalid_values() {
        for (format, text) in [
            ("bsonobjectid", "507f1f77bcf86cd799439011"),
            ("creditcard", "4111 1111 1111 1111"),
            ("duration", "1.5h"),
            ("duration", "-1h"),
            ("duration", "3 days"),
            ("hexcolor", "#FFF"),
            ("isbn", "0-321-75104-3"),
            ("isbn", "978-0321751041"),
            ("mac", "00:11:22:33:44:55"),
            ("rgbcolor", "rgb(1, 2, 3)"),
            ("ssn", "000-00-0000"),
            ("uri", "/a"),
            ("uuid4", "123e4567-e89b-42d3-a456-426614174000"),
        ] {
            assert!(matches_format(format, text), "{format} {text}");
            assert!(!matches_format(format, "x"), "{format}");
        }
        assert!(!matches_format("uuid4", "123e4567-e89b-12d3-a456-426614174000"));
        assert!(matches_format("password", "x"));
    }
}
