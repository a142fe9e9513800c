//! Classifies the annotations of other ingress controllers that are not implemented. Those that restrict access
//! disable their Ingress, because serving it without them would expose it to everyone.

use regex::Regex;
use std::sync::LazyLock;

/// Annotation prefixes of well-known controllers. Subdomains count: `ingress.kubernetes.io` covers those of ingress-nginx, Traefik,
/// AWS's ALB and Azure's Application Gateway.
const CONTROLLER_PREFIXES: [&str; 15] = [
    "ingress.kubernetes.io",
    "nginx.org",
    "nginx.com",
    "traefik.io",
    "haproxy.org",
    "haproxy.com",
    "haproxy-ingress.github.io",
    "konghq.com",
    "projectcontour.io",
    "k8s.apisix.apache.org",
    "ingress.cilium.io",
    "higress.io",
    "ingress.pomerium.io",
    "zalando.org",
    "networking.gke.io",
];
/// Substrings of annotation names that hold a client allowlist.
const ALLOW_LISTS: [&str; 4] = ["whitelist", "allowlist", "allow-list", "inbound-cidrs"];
/// Substrings of other annotation names that restrict access, or refer to extensions that may.
const RESTRICTIONS: [&str; 24] = [
    "conditions.",
    "auth",
    "jwt",
    "oidc",
    "denylist",
    "deny-list",
    "blacklist",
    "blocklist",
    "block-methods",
    "allow-methods",
    "middlewares",
    "tls.options",
    "plugin",
    "policies",
    "policy",
    "allowed_",
    "security-group",
    "modsecurity",
    "waf",
    "app-protect",
    "client-ca",
    "client_ca",
    "skipper-filter",
    "skipper-predicate",
];
/// Names that contain one of the above and restrict nothing.
const HARMLESS: [&str; 10] = [
    "unauthenticated",
    "cors-",
    "ssl-policy",
    "ssl-negotiation-policy",
    "referrer-policy",
    "content-security-policy",
    "lb-policy",
    "traffic-policy",
    "limit-whitelist",
    "limit-allowlist",
];
/// nginx directives that set headers or tune performance, and so admit no additional client when they are ignored.
const HARMLESS_DIRECTIVES: &str = "add_header|more_set_headers|more_clear_headers|proxy_set_header|proxy_hide_header|\
    proxy_pass_header|expires|etag|charset|error_page|access_log|server_tokens|gzip|gzip_[a-z_]+|proxy_http_version|\
    proxy_buffering|proxy_request_buffering|proxy_buffers|proxy_buffer_size|proxy_busy_buffers_size|proxy_cache_bypass|\
    proxy_cookie_(?:domain|flags|path)|proxy_redirect|proxy_ignore_headers|proxy_intercept_errors|add_trailer|\
    proxy_next_upstream|proxy_next_upstream_tries|proxy_max_temp_file_size|proxy_socket_keepalive|grpc_set_header|\
    keepalive_requests|chunked_transfer_encoding|sendfile|tcp_nodelay|tcp_nopush|brotli|brotli_[a-z_]+|\
    proxy_cache|proxy_cache_[a-z_]+|proxy_no_cache|proxy_force_ranges|proxy_ignore_client_abort|charset_types|\
    underscores_in_headers|server_name_in_redirect|proxy_temp_file_write_size|grpc_socket_keepalive|\
    default_type|error_log|log_not_found|absolute_redirect|port_in_redirect|\
    client_max_body_size|client_(?:body|header)_buffer_size|large_client_header_buffers|[a-z_]+_timeout";
/// Matches a snippet that has only comments and harmless directives of nginx or HAProxy.
static HARMLESS_SNIPPET: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let comment = r"#.*(?:\n|$)";
    let argument = r#""(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|[^\s;#{}"'\\]+"#;
    let nginx = format!(r"(?:{HARMLESS_DIRECTIVES})(?:\s+(?:{argument}))+\s*;");
    let haproxy = r"http-(?:request|response)[ \t]+(?:set|add)-header[ \t].*(?:\n|$)";

    Regex::new(&format!(r"^(?:\s|{comment}|{nginx}|{haproxy})*$")).ok()
});

/// The unsupported annotations of one Ingress, by name.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Unsupported<'a> {
    /// Annotations that restrict access.
    pub restricting: Vec<&'a str>,
    pub ignored: Vec<&'a str>,
}

impl<'a> Unsupported<'a> {
    pub fn find(annotations: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut unsupported = Self::default();
        for (key, value) in annotations {
            let Some((prefix, name)) = key.split_once('/') else { continue };
            let has_prefix =
                |known: &&str| prefix.strip_suffix(*known).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
            if CONTROLLER_PREFIXES.iter().any(has_prefix) {
                let restricts = restricts(&name.to_ascii_lowercase(), &value.trim().to_ascii_lowercase());
                if restricts { &mut unsupported.restricting } else { &mut unsupported.ignored }.push(key);
            } else if prefix == "kubernetes.io" && name.starts_with("ingress.") && name != "ingress.class" {
                unsupported.ignored.push(key);
            }
        }

        unsupported
    }
}

/// Whether a lowercase value turns its annotation off.
pub fn is_disabled(value: &str) -> bool {
    matches!(value, "" | "false" | "off" | "none")
}

fn restricts(name: &str, value: &str) -> bool {
    let has = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
    if is_disabled(value) || has(&HARMLESS) {
        return false;
    }

    if has(&ALLOW_LISTS) {
        // cert-manager puts `0.0.0.0/0,::/0` on the Ingresses of its HTTP-01 challenges.
        return !value.split(',').any(|range| range.trim() == "0.0.0.0/0");
    }

    if has(&RESTRICTIONS) || (name == "scheme" && value == "internal") {
        return true;
    }

    is_snippet(name) && !HARMLESS_SNIPPET.as_ref().is_some_and(|harmless| harmless.is_match(value))
}

/// Whether an annotation, named with or without its prefix, holds configuration text of nginx or HAProxy.
pub fn is_snippet(key: &str) -> bool {
    let name = key.split_once('/').map_or(key, |(_, name)| name);
    name.contains("snippet") || name.starts_with("config-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_annotations_by_name_and_value() {
        const NGINX: &str = "nginx.ingress.kubernetes.io/";
        let restricting = (1, 0);
        let ignored = (0, 1);
        let foreign = (0, 0);

        for (prefix, name, value, expected) in [
            (NGINX, "auth-type", "basic", restricting),
            (NGINX, "auth-url", "https://sso.example/check", restricting),
            (NGINX, "auth-tls-verify-client", "on", restricting),
            (NGINX, "whitelist-source-range", "192.0.2.0/24", restricting),
            (NGINX, "allowlist-source-range", "10.0.0.0/0x", restricting),
            (NGINX, "denylist-source-range", "0.0.0.0/0", restricting),
            (NGINX, "server-snippet", "location /admin { deny all; }", restricting),
            (NGINX, "configuration-snippet", "auth_request /check;", restricting),
            ("traefik.ingress.kubernetes.io/", "router.middlewares", "a-auth@kubernetescrd", restricting),
            ("ingress.kubernetes.io/", "auth-secret", "users", restricting),
            ("nginx.org/", "basic-auth-secret", "users", restricting),
            ("haproxy.org/", "allow-list", "192.0.2.0/24", restricting),
            ("konghq.com/", "plugins", "key-auth", restricting),
            ("alb.ingress.kubernetes.io/", "scheme", "internal", restricting),
            ("alb.ingress.kubernetes.io/", "scheme", "internet-facing", ignored),
            (NGINX, "whitelist-source-range", "0.0.0.0/0,::/0", ignored),
            (NGINX, "enable-global-auth", "false", ignored),
            (NGINX, "cors-allow-methods", "GET", ignored),
            (NGINX, "server-snippet", "error_page 404 /missing.html;", ignored),
            (NGINX, "server-snippet", "location /metrics { return 404; }", restricting),
            (NGINX, "proxy-body-size", "8m", ignored),
            (NGINX, "configuration-snippet", "add_header Access-Control-Allow-Origin *;", ignored),
            (NGINX, "configuration-snippet", "more_set_headers \"X-Frame-Options: DENY\";", ignored),
            (NGINX, "configuration-snippet", "# allow frames\nadd_header CSP \"a 'self'; b auth.example\";", ignored),
            (NGINX, "configuration-snippet", "add_header X-Frame-Options DENY; deny all;", restricting),
            (NGINX, "configuration-snippet", "# don't\nadd_header A it's; deny all; add_header B it's;", restricting),
            ("haproxy.org/", "backend-config-snippet", "http-response set-header X-Frame-Options DENY", ignored),
            ("haproxy.org/", "backend-config-snippet", "http-request deny", restricting),
            ("kubernetes.io/", "ingress.allow-http", "false", ignored),
            ("kubernetes.io/", "ingress.class", "raftsman", foreign),
            ("cert-manager.io/", "cluster-issuer", "acme", foreign),
            ("notnginx.org/", "auth-type", "basic", foreign),
        ] {
            let key = format!("{prefix}{name}");
            let unsupported = Unsupported::find([(key.as_str(), value)]);
            assert_eq!((unsupported.restricting.len(), unsupported.ignored.len()), expected, "{key}: {value}");
        }
    }
}
