//! Cross-origin resource sharing.

use crate::header_value::utf8_value;
use crate::plan::route::HeaderChange;
use crate::serve::policy::Cors;
use crate::serve::policy::template::Variables;
use http::{HeaderName, HeaderValue, Method, header};

impl Cors {
    pub(super) fn is_preflight(&self, request: &Variables<'_>) -> bool {
        let has = |name: HeaderName| request.headers.contains_key(name);
        request.method == Method::OPTIONS
            && (self.nginx || (has(header::ORIGIN) && has(header::ACCESS_CONTROL_REQUEST_METHOD)))
    }

    pub(super) fn response_headers(&self, request: &Variables<'_>) -> Vec<HeaderChange> {
        let requested = |name: HeaderName| request.headers.get(name).cloned();
        let mut changes = vec![HeaderChange::Add(header::VARY, HeaderValue::from_static("Origin"))];

        let origin = if self.nginx && self.origins.iter().any(|origin| origin == "*") {
            Some(HeaderValue::from_static("*"))
        } else {
            requested(header::ORIGIN).filter(|origin| origin.to_str().is_ok_and(|origin| self.allows(origin)))
        };
        if origin.is_none() {
            // The backend must not allow more than the route does. ingress-nginx leaves its header.
            changes.extend((!self.nginx).then_some(HeaderChange::Remove(header::ACCESS_CONTROL_ALLOW_ORIGIN)));
            return changes;
        }

        let mut set = |name: HeaderName, value: Option<HeaderValue>| {
            changes.extend(value.map(|value| HeaderChange::Set(name, value)));
        };
        // With credentials, browsers read `*` as a name.
        let list = |items: &[String], instead_of_all: Option<HeaderValue>| {
            if !self.nginx && self.credentials && items.iter().any(|item| item == "*") {
                return instead_of_all;
            }
            utf8_value(items.join(", ")).ok().filter(|value| !value.is_empty())
        };

        set(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        set(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, self.credentials.then(|| HeaderValue::from_static("true")));
        set(header::ACCESS_CONTROL_EXPOSE_HEADERS, list(&self.expose_headers, None));
        if self.nginx || self.is_preflight(request) {
            let method = requested(header::ACCESS_CONTROL_REQUEST_METHOD);
            let headers = requested(header::ACCESS_CONTROL_REQUEST_HEADERS);
            set(header::ACCESS_CONTROL_ALLOW_METHODS, list(&self.methods, method));
            set(header::ACCESS_CONTROL_ALLOW_HEADERS, list(&self.headers, headers));
            set(header::ACCESS_CONTROL_MAX_AGE, Some(self.max_age.into()));
        }

        changes
    }

    fn allows(&self, origin: &str) -> bool {
        let origin = origin.to_ascii_lowercase();
        self.origins.iter().any(|pattern| pattern == "*" || self.matches(&pattern.to_ascii_lowercase(), &origin))
    }

    fn matches(&self, pattern: &str, origin: &str) -> bool {
        let pattern = without_default_port(pattern);
        let origin = without_default_port(origin);
        let Some((before, after)) = pattern.split_once('*') else { return pattern == origin };
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || (byte == b'.' && !self.nginx);
        let labels = origin.strip_prefix(before).and_then(|rest| rest.strip_suffix(after));
        labels.is_some_and(|labels| !labels.is_empty() && labels.bytes().all(is_allowed))
    }
}

fn without_default_port(origin: &str) -> &str {
    origin.strip_suffix(if origin.starts_with("https:") { ":443" } else { ":80" }).unwrap_or(origin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_match_by_scheme_host_and_port() {
        for (pattern, origin, gateway_api, nginx) in [
            ("https://a.com", "https://A.com", true, true),
            ("https://a.com:443", "https://a.com", true, true),
            ("https://a.com", "http://a.com", false, false),
            ("https://a.com", "https://a.com:444", false, false),
            ("https://a.com", "https://a.com.b.com", false, false),
            ("https://*.a.com", "https://x.a.com", true, true),
            ("https://*.a.com", "https://x.y.a.com", true, false),
            ("https://*.a.com", "https://xa.com", false, false),
            ("https://*.a.com", "https://a.com", false, false),
            ("https://*", "https://a.com:444", false, false),
        ] {
            let allows = |nginx| Cors { origins: vec![pattern.to_owned()], nginx, ..Cors::default() }.allows(origin);
            assert_eq!((allows(false), allows(true)), (gateway_api, nginx), "{pattern} {origin}");
        }
    }
}
