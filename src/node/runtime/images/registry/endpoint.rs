//! Computes the ordered list of mirror and registry endpoints for an image. Pure.

use crate::images::reference::is_plain_http;
use crate::interface::{Mirror, Registries, RegistryHost};
use regex::Regex;

/// Docker Hub's name in references, and its API host.
const DOCKER_HUB: (&str, &str) = ("docker.io", "registry-1.docker.io");

/// A repository at one host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    /// Includes the port unless it is the default.
    pub host: String,
    /// The URL prefix before the repository, such as `https://host/v2`.
    pub base: String,
    /// The repository name at this host.
    pub repository: String,
    /// The registry that this endpoint mirrors.
    pub upstream: Option<String>,
}

impl Endpoint {
    pub(crate) fn is_plain_http(&self) -> bool {
        self.base.starts_with("http://")
    }

    /// The URL of `path` within the repository.
    pub(crate) fn url(&self, path: &str) -> String {
        // A mirror of several registries needs to know the upstream.
        let query = self.upstream.as_ref().map(|registry| format!("?ns={registry}")).unwrap_or_default();
        format!("{}/{}/{path}{query}", self.base, self.repository)
    }

    /// The host name as it appears in references.
    fn name(&self) -> &str {
        match self.host.as_str() {
            host if host == DOCKER_HUB.1 => DOCKER_HUB.0,
            host => host,
        }
    }

    /// The `host/repository` string against which credentials are matched.
    pub(crate) fn credential_key(&self) -> String {
        format!("{}/{}", self.name(), self.repository)
    }

    /// Whether the operator, and not only an image's name, chose this host and port.
    pub(crate) fn is_configured(&self, registries: &Registries) -> bool {
        self.upstream.is_some()
            || registries.hosts.contains_key(&self.host)
            || registries.mirrors.contains_key(&self.host)
            || registries.plain_http.contains(&self.host)
    }

    /// The configured settings for this host.
    pub(crate) fn settings(&self, registries: &Registries) -> RegistryHost {
        let names = [self.host.as_str(), self.name(), "*"];
        names.into_iter().find_map(|name| registries.hosts.get(name)).cloned().unwrap_or_default()
    }
}

/// The registry's mirrors, then the registry itself, unless it is among them.
pub(crate) fn endpoints(registries: &Registries, registry: &str, repository: &str) -> Vec<Endpoint> {
    let origin = if registry == DOCKER_HUB.0 { DOCKER_HUB.1 } else { registry };
    let scheme = if is_plain_http(origin, &registries.plain_http) { "http" } else { "https" };
    let origin = Endpoint {
        host: origin.to_owned(),
        base: format!("{scheme}://{origin}/v2"),
        repository: repository.to_owned(),
        upstream: None,
    };

    let mirror = registries.mirrors.get(registry).or_else(|| registries.mirrors.get("*"));
    let mut all: Vec<Endpoint> = Vec::new();
    if let Some(mirror) = mirror {
        let repository = rewrite_repository(mirror, repository);
        for address in &mirror.endpoints {
            let mut endpoint = parse_endpoint(address, &repository, registries);
            if endpoint.host != origin.host {
                endpoint.upstream = Some(registry.to_owned());
            }
            if !all.contains(&endpoint) {
                all.push(endpoint);
            }
        }
    }

    // If the registry is listed as its own mirror, that entry's scheme and path apply.
    if !all.iter().any(|endpoint| endpoint.host == origin.host) {
        all.push(origin);
    }

    all
}

fn parse_endpoint(address: &str, repository: &str, registries: &Registries) -> Endpoint {
    let (scheme, rest) = address.split_once("://").unwrap_or(("", address));
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let scheme = match scheme {
        "" if is_plain_http(host, &registries.plain_http) => "http",
        "" => "https",
        explicit => explicit,
    };

    let default_port = if scheme == "http" { ":80" } else { ":443" };
    let host = host.strip_suffix(default_port).unwrap_or(host);

    // An explicit path replaces `/v2`.
    let path = match path.trim_end_matches('/') {
        "" => "/v2",
        explicit => explicit,
    };

    Endpoint {
        host: host.to_owned(),
        base: format!("{scheme}://{host}{path}"),
        repository: repository.to_owned(),
        upstream: None,
    }
}

fn rewrite_repository(mirror: &Mirror, repository: &str) -> String {
    let mut changed = mirror.rewrite.iter().filter_map(|(pattern, replacement)| {
        let new = Regex::new(pattern).ok()?.replace_all(repository, replacement.as_str()).into_owned();
        (new != repository).then_some(new)
    });
    changed.next().unwrap_or_else(|| repository.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mirror(endpoints: &[&str]) -> Mirror {
        Mirror { endpoints: endpoints.iter().map(|at| (*at).to_owned()).collect(), rewrite: Vec::new() }
    }

    fn urls(registries: &Registries, registry: &str) -> Vec<String> {
        endpoints(registries, registry, "library/nginx").iter().map(|endpoint| endpoint.url("x")).collect()
    }

    #[test]
    fn uses_registry_without_mirrors() {
        let none = Registries { plain_http: vec!["plain:5000".to_owned()], ..Registries::default() };
        for (registry, url) in [
            ("docker.io", "https://registry-1.docker.io/v2/library/nginx/x"),
            ("quay.io", "https://quay.io/v2/library/nginx/x"),
            ("localhost:5000", "http://localhost:5000/v2/library/nginx/x"),
            ("plain:5000", "http://plain:5000/v2/library/nginx/x"),
        ] {
            assert_eq!(urls(&none, registry), [url]);
        }
        assert_eq!(endpoints(&none, "docker.io", "a/b")[0].credential_key(), "docker.io/a/b");
    }

    #[test]
    fn mirrors_come_first_and_get_ns_parameter() {
        let mut hub = mirror(&["https://one.example.com", "http://two:80/", "https://three/v2/proxy"]);
        hub.rewrite = vec![("^other/".to_owned(), "x".to_owned()), ("^library/(.*)".to_owned(), "hub/$1".to_owned())];
        let mirrors = [("docker.io", hub), ("own:5000", mirror(&["http://own:5000"])), ("*", mirror(&["all:5000"]))];
        let mirrors = mirrors.map(|(name, mirror)| (name.to_owned(), mirror)).into();
        let registries = Registries { mirrors, ..Registries::default() };

        assert_eq!(
            urls(&registries, "docker.io"),
            [
                "https://one.example.com/v2/hub/nginx/x?ns=docker.io",
                "http://two/v2/hub/nginx/x?ns=docker.io",
                "https://three/v2/proxy/hub/nginx/x?ns=docker.io",
                "https://registry-1.docker.io/v2/library/nginx/x",
            ]
        );
        assert_eq!(
            urls(&registries, "own:5000"),
            ["http://own:5000/v2/library/nginx/x"],
            "the mirror entry selects plain http"
        );
        assert_eq!(
            urls(&registries, "quay.io"),
            ["https://all:5000/v2/library/nginx/x?ns=quay.io", "https://quay.io/v2/library/nginx/x"]
        );
    }

    #[test]
    fn host_settings_match_either_name() {
        let host = |username: &str| RegistryHost { username: username.to_owned(), ..RegistryHost::default() };
        let hosts = [("docker.io", host("hub")), ("*", host("all")), ("a:5000", host("a"))];
        let hosts = hosts.map(|(name, host)| (name.to_owned(), host)).into();
        let registries = Registries { hosts, ..Registries::default() };
        for (registry, username) in [("docker.io", "hub"), ("quay.io", "all"), ("a:5000", "a")] {
            let endpoint = &endpoints(&registries, registry, "x")[0];
            assert_eq!(endpoint.settings(&registries).username, username);
        }
    }
}
