//! Chooses the proxy for a server as Go programs do: a kubeconfig's `proxy-url`, or else `HTTPS_PROXY` (`HTTP_PROXY`
//! for plain HTTP) unless the server is on loopback or matches `NO_PROXY`.

use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use ipnet::IpNet;
use std::fmt;
use std::net::IpAddr;

/// A proxy URL is unusable. The message omits the URL, which may contain a password.
#[derive(Debug, thiserror::Error)]
#[error("{origin} is not a proxy URL: use http://, https:// or socks5://, followed by [USER:PASSWORD@]HOST:PORT")]
pub struct InvalidProxy {
    origin: &'static str,
}

/// Proxy settings. The default uses no proxy.
#[derive(Clone, Default)]
pub struct Proxies {
    kubeconfig: Option<String>,
    https: Option<String>,
    http: Option<String>,
    no_proxy: String,
}

impl fmt::Debug for Proxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The URLs may contain passwords.
        f.debug_struct("Proxies").field("no_proxy", &self.no_proxy).finish_non_exhaustive()
    }
}

impl Proxies {
    /// Combines the kubeconfig's `proxy-url` with the environment, which `variable` reads.
    pub fn new(proxy_url: Option<String>, variable: impl Fn(&str) -> Option<String>) -> Self {
        let is_set = |value: &String| !value.is_empty();
        let either_case = |name: &str| variable(name).filter(is_set).or(variable(&name.to_lowercase()).filter(is_set));
        Self {
            kubeconfig: proxy_url.filter(is_set),
            https: either_case("HTTPS_PROXY"),
            http: either_case("HTTP_PROXY"),
            no_proxy: either_case("NO_PROXY").unwrap_or_default().to_lowercase(),
        }
    }

    /// The settings in this process's environment.
    pub fn from_environment() -> Self {
        Self::new(None, |name| std::env::var(name).ok())
    }

    /// The proxy through which to reach `server`, if any.
    ///
    /// # Errors
    /// That proxy's URL is invalid.
    pub fn for_server(&self, server: &Uri) -> Result<Option<Intercept>, InvalidProxy> {
        let Some((origin, url)) = self.setting_for(server) else { return Ok(None) };

        let proxy = Matcher::builder().all(url).build_strict().map_err(|_| InvalidProxy { origin })?.intercept(server);
        let is_supported =
            |proxy: &Intercept| matches!(proxy.uri().scheme_str(), Some("http" | "https" | "socks5" | "socks5h"));
        proxy.filter(is_supported).map(Some).ok_or(InvalidProxy { origin })
    }

    /// A function from a server's URL to its proxy's, for `reqwest::Proxy::custom`.
    pub fn into_chooser<Url: AsRef<str>>(self) -> impl Fn(&Url) -> Option<String> {
        move |server| self.setting_for(&server.as_ref().parse().ok()?).map(|(_, url)| url)
    }

    /// The name and the URL of the setting that applies to `server`.
    fn setting_for(&self, server: &Uri) -> Option<(&'static str, String)> {
        let (origin, url) = match &self.kubeconfig {
            Some(_) => ("the kubeconfig's proxy-url", &self.kubeconfig),
            None if self.is_exempt(server) => return None,
            None if server.scheme_str() == Some("http") => ("HTTP_PROXY", &self.http),
            None => ("HTTPS_PROXY", &self.https),
        };

        Some((origin, escape_credentials(url.as_deref()?)))
    }

    /// hyper's own `NO_PROXY` matcher is not used: it knows no ports.
    fn is_exempt(&self, server: &Uri) -> bool {
        let host = server.host().unwrap_or_default().trim_matches(['[', ']']).to_lowercase();
        host == "localhost"
            || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
            || self.no_proxy.split(',').any(|entry| entry_matches(entry.trim(), &host, server_port(server)))
    }
}

/// Percent-encodes the credentials, which end at the last `@`. Otherwise a part of a password that contains `@` or `/`
/// would be taken for the proxy's host, and appear in errors.
fn escape_credentials(url: &str) -> String {
    let Some((start, host)) = url.rsplit_once('@') else { return url.to_owned() };
    let (scheme, credentials) = start.split_once("://").unwrap_or(("http", start));
    let escape = |byte: u8| match byte {
        b'%' | b':' => char::from(byte).to_string(),
        _ if byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    format!("{scheme}://{}@{host}", credentials.bytes().map(escape).collect::<String>())
}

/// The port of a URL, or else its scheme's.
pub fn server_port(server: &Uri) -> u16 {
    server.port_u16().unwrap_or(if server.scheme_str() == Some("http") { 80 } else { 443 })
}

/// An entry of `NO_PROXY` is `*`, a CIDR, or an IP address or domain with an optional port. A domain includes its
/// subdomains; with a leading `.` or `*.` it matches only them.
fn entry_matches(entry: &str, host: &str, port: u16) -> bool {
    let ip = host.parse::<IpAddr>().ok();
    if let Ok(range) = entry.parse::<IpNet>() {
        return ip.is_some_and(|ip| range.contains(&ip));
    }

    let name = match entry.rsplit_once(':').filter(|_| entry.parse::<IpAddr>().is_err()) {
        Some((name, entry_port)) if entry_port.parse() == Ok(port) => name.trim_matches(['[', ']']),
        Some(_) => return false,
        None => entry,
    };

    match (ip, name.strip_prefix("*.").or(name.strip_prefix('.'))) {
        _ if entry == "*" => true,
        (Some(ip), _) => name.parse() == Ok(ip),
        (None, Some(domain)) => host.ends_with(&format!(".{domain}")),
        (None, None) => !name.is_empty() && (host == name || host.ends_with(&format!(".{name}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(proxy_url: Option<&str>, variables: &[(&str, &str)], server: &str) -> Result<Option<String>, String> {
        let variable = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string());
        let proxy = Proxies::new(proxy_url.map(str::to_owned), variable).for_server(&server.parse().unwrap());
        proxy.map(|proxy| proxy.map(|proxy| proxy.uri().to_string())).map_err(|error| error.to_string())
    }

    #[test]
    fn chooser_follows_the_same_rules() {
        let variables = [("HTTPS_PROXY", "http://me:p@ss@proxy:3128"), ("NO_PROXY", "registry:5000")];
        let variable = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string());
        let choose = Proxies::new(None, variable).into_chooser();

        assert_eq!(choose(&"https://registry:5001/v2/").as_deref(), Some("http://me:p%40ss@proxy:3128"));
        for direct in ["https://registry:5000/v2/", "https://127.0.0.1:5001/", "http://registry:5001/"] {
            assert_eq!(choose(&direct), None, "{direct}");
        }
    }

    #[test]
    fn no_proxy_exempts_servers() {
        for (no_proxy, server, is_exempt) in [
            ("", "192.0.2.1:6443", false),
            (",", "api.example.org.", false),
            ("", "localhost:6443", true),
            ("", "[::1]:6443", true),
            ("*", "192.0.2.1:6443", true),
            ("a, 192.0.2.0/24", "192.0.2.1:6443", true),
            ("192.0.2.0/24", "198.51.100.1:6443", false),
            ("192.0.2.1", "192.0.2.1:6443", true),
            ("2.1", "192.0.2.1:6443", false),
            ("192.0.2.1:6443", "192.0.2.1:6443", true),
            ("192.0.2.1:443", "192.0.2.1:6443", false),
            ("2001:db8::1", "[2001:db8:0::1]:6443", true),
            ("[2001:db8::1]:443", "[2001:db8::1]", true),
            ("Example.org", "example.ORG", true),
            ("example.org", "api.example.org", true),
            ("example.org", "badexample.org", false),
            (".example.org", "example.org", false),
            ("*.example.org:6443", "api.example.org:6443", true),
        ] {
            let variables = [("HTTPS_PROXY", "proxy:3128"), ("no_proxy", no_proxy)];
            let expected = (!is_exempt).then(|| "http://proxy:3128/".to_owned());
            assert_eq!(chosen(None, &variables, &format!("https://{server}")), Ok(expected), "{no_proxy} {server}");
        }
    }

    #[test]
    fn kubeconfig_takes_precedence_and_variables_follow_the_scheme() {
        let variables = [("HTTPS_PROXY", ""), ("https_proxy", "http://s"), ("HTTP_PROXY", "h"), ("NO_PROXY", "m2")];
        let proxy = |proxy_url, server| chosen(proxy_url, &variables, server).unwrap().unwrap();
        assert_eq!(proxy(Some(""), "https://m1"), "http://s/");
        assert_eq!(proxy(None, "http://m1"), "http://h/");
        assert_eq!(proxy(Some("socks5://k:1080"), "https://m2"), "socks5://k:1080/");
    }

    #[test]
    fn password_may_contain_reserved_characters() {
        for (written, password) in [("a@b", "a@b"), ("a/b#c?d e", "a/b#c?d e"), ("a%40b", "a@b"), ("5%", "5%")] {
            let proxies = Proxies::new(Some(format!("socks5://user:{written}@proxy:1080")), |_| None);
            let proxy = proxies.for_server(&"https://m1".parse().unwrap()).unwrap().unwrap();
            assert_eq!(proxy.uri().to_string(), "socks5://proxy:1080/");
            assert_eq!(proxy.raw_auth(), Some(("user", password)));
        }
    }

    #[test]
    fn invalid_url_is_reported_without_its_password_and_only_if_needed() {
        let variables = [("HTTPS_PROXY", "ftp://user:secret@proxy")];
        let error = chosen(None, &variables, "https://m1").unwrap_err();
        assert!(error.starts_with("HTTPS_PROXY is not") && !error.contains("secret"), "{error}");
        assert_eq!(chosen(None, &variables, "https://localhost"), Ok(None));
    }
}
