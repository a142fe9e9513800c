//! Annotations for redirects, CORS, affinity, limits and timeouts. An Ingress is served without those that are invalid.

use crate::plan::ingress::reader::{Reader, boolean, list, number, ranges, url_text};
use crate::serve::policy::{Affinity, Cors, Limits, Policies, Rate, Template, Timeouts, UrlRedirect};
use http::{HeaderName, StatusCode};
use std::time::Duration;

// The defaults of ingress-nginx.
const CORS_METHODS: &str = "GET,PUT,POST,DELETE,PATCH,OPTIONS";
const CORS_HEADERS: &str =
    "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";
const CORS_MAX_AGE_SECONDS: u32 = 1_728_000;
const COOKIE_NAME: &str = "INGRESSCOOKIE";
const BURST_MULTIPLIER: u32 = 5;

pub fn read(reader: &mut Reader<'_>, policies: &mut Policies) {
    policies.app_root = reader.lenient("app-root", absolute_path).filter(|path| *path != "/").map(str::to_owned);
    policies.url_redirect = url_redirect(reader, "temporal-redirect", StatusCode::FOUND)
        .or_else(|| url_redirect(reader, "permanent-redirect", StatusCode::MOVED_PERMANENTLY));

    policies.cors = cors(reader).unwrap_or_else(|error| {
        // The default origin is `*`, so falling back to it would allow more than was meant.
        reader.skip("cors-");
        reader.invalid.push(format!("{error}, so CORS is off"));
        None
    });

    policies.affinity =
        cookie_affinity(reader).or_else(|| reader.lenient("upstream-hash-by", Template::parse).map(Affinity::Hash));
    policies.limits = limits(reader);
    policies.max_body_bytes = reader.lenient("proxy-body-size", size).filter(|bytes| *bytes > 0);

    let mut timeout = |name: &str| reader.lenient(name, seconds).filter(|timeout| !timeout.is_zero());
    policies.timeouts = Timeouts {
        connect: timeout("proxy-connect-timeout"),
        read: timeout("proxy-read-timeout"),
        send: timeout("proxy-send-timeout"),
    };
}

fn absolute_path(text: &str) -> Result<&str, String> {
    if !text.starts_with('/') || text.starts_with("//") || text.contains('$') {
        return Err("expected a path that starts with one slash and has no variables".to_owned());
    }
    url_text(text)
}

fn url_redirect(reader: &mut Reader<'_>, name: &str, default: StatusCode) -> Option<UrlRedirect> {
    let location = reader.lenient(name, |url| Template::parse(url_text(url)?))?;
    let status = reader.lenient(&format!("{name}-code"), |code| {
        let status = code.parse::<StatusCode>().ok().filter(|status| matches!(status.as_u16(), 301..=303 | 307 | 308));
        status.ok_or_else(|| "expected 301, 302, 303, 307 or 308".to_owned())
    });
    Some(UrlRedirect { location, status: status.unwrap_or(default) })
}

fn cors(reader: &mut Reader<'_>) -> Result<Option<Cors>, String> {
    if reader.strict("enable-cors", boolean)? != Some(true) {
        return Ok(None);
    }

    let or_default = |configured: Option<Vec<String>>, default: &str| {
        configured.unwrap_or_else(|| list(default).map(str::to_owned).collect())
    };

    Ok(Some(Cors {
        origins: or_default(reader.strict("cors-allow-origin", origins)?, "*"),
        methods: or_default(reader.strict("cors-allow-methods", tokens)?, CORS_METHODS),
        headers: or_default(reader.strict("cors-allow-headers", tokens)?, CORS_HEADERS),
        expose_headers: reader.strict("cors-expose-headers", tokens)?.unwrap_or_default(),
        credentials: reader.strict("cors-allow-credentials", boolean)?.unwrap_or(true),
        max_age: reader.lenient("cors-max-age", number).unwrap_or(CORS_MAX_AGE_SECONDS),
        nginx: true,
    }))
}

fn origins(text: &str) -> Result<Vec<String>, String> {
    let is_word = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.:".contains(&byte))
    };
    let origin = |item: &str| match item.split_once("://") {
        Some((scheme, host)) if is_word(scheme) && is_word(host.strip_prefix("*.").unwrap_or(host)) => {
            Ok(item.to_ascii_lowercase())
        }
        None if item == "*" => Ok(item.to_owned()),
        _ => Err("expected * or a list of SCHEME://HOST[:PORT]".to_owned()),
    };
    list(text).map(origin).collect()
}

/// Methods, header names and cookie names are all HTTP tokens.
fn token(text: &str) -> Result<String, String> {
    text.parse::<HeaderName>().map(|_| text.to_owned()).map_err(|_| "a name has an invalid character".to_owned())
}

fn tokens(text: &str) -> Result<Vec<String>, String> {
    list(text).map(token).collect()
}

fn cookie_affinity(reader: &mut Reader<'_>) -> Option<Affinity> {
    reader.lenient("affinity", |kind| if kind == "cookie" { Ok(()) } else { Err("expected cookie".to_owned()) })?;

    let path = reader.lenient("session-cookie-path", cookie_attribute).unwrap_or("/");
    let mut attributes = format!("; Path={path}; HttpOnly");
    if let Some(domain) = reader.lenient("session-cookie-domain", cookie_attribute) {
        attributes += &format!("; Domain={domain}");
    }

    // Both are relative to the response, and browsers prefer Max-Age.
    let expires = reader.lenient("session-cookie-expires", number);
    if let Some(seconds) = reader.lenient("session-cookie-max-age", number).or(expires) {
        attributes += &format!("; Max-Age={seconds}");
    }

    let same_site = reader.lenient("session-cookie-samesite", |value| {
        let known = ["None", "Lax", "Strict"].into_iter().find(|known| known.eq_ignore_ascii_case(value));
        known.ok_or_else(|| "expected None, Lax or Strict".to_owned())
    });
    if let Some(same_site) = same_site {
        attributes += &format!("; SameSite={same_site}");
    }
    if reader.lenient("session-cookie-secure", boolean) == Some(true) {
        attributes += "; Secure";
    }

    let name = reader.lenient("session-cookie-name", token).unwrap_or_else(|| COOKIE_NAME.to_owned());
    Some(Affinity::Cookie { name, attributes })
}

fn cookie_attribute(text: &str) -> Result<&str, String> {
    if text.contains(';') { Err("must not contain a semicolon".to_owned()) } else { url_text(text) }
}

fn limits(reader: &mut Reader<'_>) -> Option<Limits> {
    let mut positive = |name: &str| reader.lenient(name, number).filter(|count| *count > 0);

    let multiplier = positive("limit-burst-multiplier").unwrap_or(BURST_MULTIPLIER);
    let rate = |requests: u32, seconds: u64| Rate {
        requests,
        period: Duration::from_secs(seconds),
        burst: requests.saturating_mul(multiplier),
    };
    let per_minute = positive("limit-rpm").map(|requests| rate(requests, 60));
    let per_second = positive("limit-rps").map(|requests| rate(requests, 1));
    let rates = per_minute.into_iter().chain(per_second).collect::<Vec<_>>();

    let connections = positive("limit-connections");
    if rates.is_empty() && connections.is_none() {
        return None;
    }

    let exempt = ["limit-whitelist", "limit-allowlist"].into_iter().filter_map(|name| reader.lenient(name, ranges));
    Some(Limits { rates, connections, exempt: exempt.flatten().collect() })
}

/// Parses an nginx size, such as `512k` or `8m`.
fn size(text: &str) -> Result<u64, String> {
    let (digits, unit) = text.split_at(text.find(|next: char| !next.is_ascii_digit()).unwrap_or(text.len()));
    let factor: Option<u64> = match unit {
        "" => Some(1),
        "k" | "K" => Some(1 << 10),
        "m" | "M" => Some(1 << 20),
        "g" | "G" => Some(1 << 30),
        _ => None,
    };
    let bytes = digits.parse::<u64>().ok().zip(factor).and_then(|(count, factor)| count.checked_mul(factor));
    bytes.ok_or_else(|| "expected a size such as 512k, 8m or 1g".to_owned())
}

fn seconds(text: &str) -> Result<Duration, String> {
    let count = number(text.strip_suffix('s').unwrap_or(text)).map_err(|_| "expected a number of seconds")?;
    Ok(Duration::from_secs(count.into()))
}
