//! Validation of OpenAPI string formats.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/validation/formats.go`.

use super::Type;
use raftsman_apimachinery::format::without_leading_zeros;
use raftsman_apimachinery::{duration, format};
use regex::Regex;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::LazyLock;

type Check = fn(&str) -> bool;

/// Matches a whole string against a regular expression, which is compiled on first use.
macro_rules! matches_pattern {
    ($text:expr, $($pattern:literal),+) => {{
        static PATTERN: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(concat!("^(?:", $($pattern),+, ")$")).ok());
        PATTERN.as_ref().is_some_and(|pattern| pattern.is_match($text))
    }};
}

/// The check of a string format that Kubernetes knows (kube-openapi's `strfmt`). Dashes in its name are ignored.
fn string_check(format: &str) -> Option<Check> {
    let check: Check = match format.replace('-', "").as_str() {
        "bsonobjectid" => |text| matches_pattern!(text, "[0-9a-fA-F]{24}"),
        "byte" => |text| text.len().is_multiple_of(4) && matches_pattern!(text, "[A-Za-z0-9+/]+={0,2}"),
        "cidr" => |text| without_leading_zeros(text).parse::<ipnet::IpNet>().is_ok(),
        "creditcard" => is_credit_card,
        "date" => |text| text.parse::<jiff::civil::Date>().is_ok() && text.len() == 10,
        "datetime" => raftsman_cel::is_date_time,
        "duration" => is_duration,
        "email" => is_email,
        "hexcolor" => |text| matches_pattern!(text, "#?([0-9a-fA-F]{3}){1,2}"),
        "hostname" => is_hostname,
        "ipv4" => |text| text.contains('.') && without_leading_zeros(text).parse::<IpAddr>().is_ok(),
        "ipv6" => |text| text.parse::<Ipv6Addr>().is_ok(),
        "isbn" => |text| is_isbn10(text) || is_isbn13(text),
        "isbn10" => is_isbn10,
        "isbn13" => is_isbn13,
        "k8slongname" => |text| format::dns_subdomain(text).is_empty(),
        "k8sshortname" => |text| format::dns_label(text).is_empty(),
        "mac" => is_mac,
        "password" => |_| true,
        "rgbcolor" => is_rgb_color,
        "ssn" => |text| matches_pattern!(text, "[0-9]{3}[- ][0-9]{2}[- ][0-9]{4}"),
        "uri" => raftsman_cel::is_uri,
        "uuid" => |text| is_uuid(text, "", ""),
        "uuid3" => |text| is_uuid(text, "3", ""),
        "uuid4" => |text| is_uuid(text, "4", "89abAB"),
        "uuid5" => |text| is_uuid(text, "5", "89abAB"),
        _ => return None,
    };

    Some(check)
}

/// Formats that Kubernetes does not know match everything.
pub(super) fn matches_format(format: &str, text: &str) -> bool {
    format.is_empty() || string_check(format).is_none_or(|check| check(text))
}

/// Whether a format has any effect on values of this type.
pub fn is_known_format(kind: Type, format: &str) -> bool {
    match kind {
        Type::Any | Type::IntOrString | Type::String => string_check(format).is_some(),
        Type::Integer => matches!(format, "int32" | "int64"),
        Type::Number => matches!(format, "float" | "double"),
        Type::Object | Type::Array | Type::Boolean => false,
    }
}

/// Go's syntax, or any text with a number and a unit in it: `1d`, `3 days`.
fn is_duration(text: &str) -> bool {
    duration::parse_nanos(text).is_some()
        || matches_pattern!(
            text,
            r"(?is).*[0-9]\s*",
            "((ns|us|µs|ms|s|m|h|hr|d|w|wk)([^a-zµ].*)?|(nano|micro|milli|sec|min|hour|day|week).*)"
        )
}

/// An empty `version` or `variants` allows any digit.
fn is_uuid(text: &str, version: &str, variants: &str) -> bool {
    let digits = text.replace('-', "");
    let digit_is_in = |index: usize, allowed: &str| {
        allowed.is_empty() || digits.get(index..=index).is_some_and(|digit| allowed.contains(digit))
    };

    matches_pattern!(text, "[0-9a-fA-F]{8}(-?[0-9a-fA-F]{4}){3}-?[0-9a-fA-F]{12}")
        && digit_is_in(12, version)
        && digit_is_in(16, variants)
}

/// An address of 6, 8 or 20 bytes, as Go's `net.ParseMAC` reads it.
fn is_mac(text: &str) -> bool {
    let is_hex =
        |group: &str, length: usize| group.len() == length && group.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_grouped = |separator: char, length: usize| text.split(separator).all(|group| is_hex(group, length));
    let digit_count = text.bytes().filter(u8::is_ascii_hexdigit).count();

    matches!(digit_count, 12 | 16 | 40)
        && (is_grouped(':', 2) || is_grouped('-', 2) || is_grouped('.', 4) || digit_count == text.len())
}

fn is_rgb_color(text: &str) -> bool {
    let Some(channels) = text.strip_prefix("rgb(").and_then(|rest| rest.strip_suffix(')')) else { return false };
    let is_channel = |channel: &str| channel.parse::<u8>().is_ok_and(|number| number.to_string() == channel);

    channels.split(',').count() == 3 && channels.split(',').map(str::trim_ascii).all(is_channel)
}

/// The number of a known issuer, with a Luhn check digit. Other characters may separate the digits.
fn is_credit_card(text: &str) -> bool {
    let number: String = text.chars().filter(char::is_ascii_digit).collect();
    let has_known_issuer = matches_pattern!(
        &number,
        "4(.{12}|.{15})|(5[1-5]|35|65).{14}|6011.{12}|3[47].{13}|",
        "3(0[0-5]|[68].).{11}|(2131|1800).{11}"
    );

    let digits = number.chars().rev().filter_map(|digit| digit.to_digit(10));
    let weighted = digits.zip([1, 2].into_iter().cycle()).map(|(digit, weight)| digit * weight);

    has_known_issuer && weighted.map(|product| product / 10 + product % 10).sum::<u32>().is_multiple_of(10)
}

fn without_isbn_separators(text: &str) -> String {
    text.chars().filter(|c| *c != '-' && !c.is_ascii_whitespace()).collect()
}

/// The digit `X` counts as 10.
fn weighted_sum(number: &str, weights: impl Iterator<Item = u32>) -> u32 {
    number.chars().zip(weights).map(|(digit, weight)| digit.to_digit(10).unwrap_or(10) * weight).sum()
}

fn is_isbn10(text: &str) -> bool {
    let number = without_isbn_separators(text);
    matches_pattern!(&number, "[0-9]{9}[0-9X]") && weighted_sum(&number, 1..).is_multiple_of(11)
}

fn is_isbn13(text: &str) -> bool {
    let number = without_isbn_separators(text);
    matches_pattern!(&number, "[0-9]{13}") && weighted_sum(&number, [1, 3].into_iter().cycle()).is_multiple_of(10)
}

/// Labels may have Unicode letters and symbols. A top-level domain has at least two characters, all letters.
///
/// Upstream allows a dash in a name without dots only as the second character. Here, `my-host` is valid.
fn is_hostname(text: &str) -> bool {
    static HOSTNAME: LazyLock<Option<Regex>> = LazyLock::new(|| {
        let word = r"[0-9\p{L}\p{S}]+";
        let label = format!("{word}(-+{word})*");
        Regex::new(&format!(r"^({label}|[0-9\p{{L}}\p{{S}}]-|({label}\.)+\pL\pL+)$")).ok()
    });

    text.len() <= 255
        && text.split('.').all(|label| label.len() <= 63)
        && HOSTNAME.as_ref().is_some_and(|pattern| pattern.is_match(text))
}

/// An RFC 5322 mailbox, with or without a display name, or a group of one mailbox.
fn is_email(text: &str) -> bool {
    static ADDRESS: LazyLock<Option<Regex>> = LazyLock::new(|| {
        let atom = r#"[^\x00-\x20\x7F()<>\[\]:;@\\,".]+"#;
        let quoted_char = r#"([^\x00-\x08\x0A-\x1F\x7F"\\]|\\.)"#;
        let comment = r"(\(.*\)[ \t]*)?";

        let dot_atom = format!(r"{atom}(\.{atom})*");
        let address = format!(r#"[ \t]*({dot_atom}|"{quoted_char}+")@[ \t]*({dot_atom}|\[[0-9a-fA-F:.]+\])"#);
        let name = format!(r#"({atom}|"{quoted_char}*"|[. \t])*{comment}"#);
        let mailbox = format!(r"({address}|{name}<{address}>)[ \t]*{comment}");
        Regex::new(&format!("^({mailbox}|{name}:{mailbox};)$")).ok()
    });

    ADDRESS.as_ref().is_some_and(|pattern| pattern.is_match(text))
}

#[cfg(test)]
mod tests {
    use super::matches_format;

    #[test]
    fn formats_agree_with_kubernetes() {
        for (format, text, is_valid) in [
            ("date-time", "2026-01-02t03:04:05.1234567890z", true),
            ("date-time", "9999-12-31T23:59:59Z", true),
            ("date-time", "2026-01-02 03:04:05Z", false),
            ("date-time", "2026-01-02T03:04Z", false),
            ("date-time", "2026-01-02T23:59:60Z", false),
            ("uri", "https://example.com/a?b", true),
            ("uri", "https://a/b?x#%zz", true),
            ("uri", "https://a/b#%zz", false),
            ("uri", "http://a b/", false),
            ("uri", "10.0.0.1:80", false),
            ("email", "ann+x@example.com", true),
            ("email", "Ann B. <ann@example.com>", true),
            ("email", "a b@example.com", false),
            ("email", "a@b@example.com", false),
            ("hostname", "Bücher-1.example", true),
            ("ipv4", "010.000.0.100", true),
            ("ipv4", "::ffff:10.0.0.1", true),
            ("ipv4", "0256.0.0.1", false),
            ("ipv4", "::1", false),
            ("cidr", "010.0.0.0/08", true),
            ("hostname", "localhost", true),
            ("hostname", "a-", true),
            ("hostname", "10.0.0.1", false),
            ("byte", "YR==", true),
            ("byte", "", false),
            ("creditcard", "4111111111111112", false),
            ("isbn", "9780000000003", false),
            ("isbn-10", "0-321-75104-4", false),
            ("mac", "00:11:22:33:44:55:66", false),
            ("rgbcolor", "rgb(0,1,256)", false),
            ("ssn", "000000000", false),
            ("uuid4", "123e4567-e89b-42d3-0456-426614174000", false),
            ("quantity", "not a known format", true),
        ] {
            assert_eq!(matches_format(format, text), is_valid, "{format} {text}");
        }
    }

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
