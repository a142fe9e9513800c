//! Matches credentials to images, like the kubelet's Docker keyring.
//!
//! Mirrors Kubernetes' pkg/credentialprovider/keyring.go.

use super::login::{DockerConfig, Login};
use glob::Pattern;
use serde::{Deserialize, Serialize};

/// Identifies the pull secret that a credential came from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SecretRef {
    /// Namespace and name.
    pub name: String,
    pub uid: String,
}

/// A login to try for an image, and its origin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Credential {
    pub login: Login,
    /// `None` for the host's credentials, which apply to all its pods.
    pub secret: Option<SecretRef>,
    /// Describes the origin in error messages.
    pub source: String,
}

/// Credentials by registry pattern.
#[derive(Debug, Clone, Default)]
pub(crate) struct Keyring(Vec<(String, Credential)>);

/// Docker Hub's name in Docker config files.
const DOCKER_HUB_KEY: &str = "index.docker.io";

impl Keyring {
    /// Adds an entry. `location` is a registry host, optionally with a scheme and a path.
    pub(crate) fn add(&mut self, location: &str, credential: Credential) {
        self.0.push((normalize_key(location), credential));
    }

    /// Adds the credentials of a Docker config and returns its remaining settings.
    pub(crate) fn add_config(
        &mut self,
        json: &[u8],
        secret: Option<&SecretRef>,
        source: &str,
    ) -> serde_json::Result<DockerConfig> {
        let mut config = DockerConfig::parse(json)?;
        for (location, login) in config.logins() {
            self.add(&location, Credential { login, secret: secret.cloned(), source: source.to_owned() });
        }
        Ok(config)
    }

    /// The credentials that match an image (`host/repository`), most specific path first.
    pub(crate) fn lookup(&self, image: &str) -> Vec<Credential> {
        let mut entries: Vec<&(String, Credential)> = self.0.iter().filter(|(key, _)| matches(key, image)).collect();
        entries.sort_by(|(a, _), (b, _)| b.cmp(a));
        if entries.is_empty() && image.starts_with("docker.io/") {
            entries = self.0.iter().filter(|(key, _)| key == DOCKER_HUB_KEY).collect();
        }

        entries.into_iter().map(|(_, credential)| credential.clone()).collect()
    }
}

/// Strips the scheme and API version prefix from an entry's name.
fn normalize_key(location: &str) -> String {
    let bare = location.strip_prefix("https://").or_else(|| location.strip_prefix("http://")).unwrap_or(location);
    let (host, path) = bare.split_at(bare.find('/').unwrap_or(bare.len()));
    let path = if path.starts_with("/v1/") || path.starts_with("/v2/") { &path[3..] } else { path };
    if path == "/" { host.to_owned() } else { format!("{host}{path}") }
}

/// The parts of `host:port/path`. Absent ones are empty.
struct Location<'a> {
    host: &'a str,
    port: &'a str,
    path: &'a str,
}

impl<'a> Location<'a> {
    fn parse(location: &'a str) -> Self {
        let (authority, path) = location.split_at(location.find('/').unwrap_or(location.len()));

        match authority.rsplit_once(':') {
            Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => Self { host, port, path },
            _ => Self { host: authority, port: "", path },
        }
    }
}

/// Whether `key`, whose host may contain wildcards, matches the image.
pub(crate) fn matches(key: &str, image: &str) -> bool {
    let key = Location::parse(key);
    let image = Location::parse(image);
    let label_matches = |(pattern, name): (&str, &str)| {
        pattern == name || Pattern::new(pattern).is_ok_and(|pattern| pattern.matches(name))
    };

    key.port == image.port
        && image.path.starts_with(key.path)
        && key.host.split('.').count() == image.host.split('.').count()
        && key.host.split('.').zip(image.host.split('.')).all(label_matches)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keyring(locations: &[&str]) -> Keyring {
        let mut keyring = Keyring::default();
        for location in locations {
            let login = Login { username: (*location).to_owned(), ..Login::default() };
            keyring.add(location, Credential { login, secret: None, source: String::new() });
        }
        keyring
    }

    fn usernames(locations: &[&str], image: &str) -> Vec<String> {
        keyring(locations).lookup(image).into_iter().map(|credential| credential.login.username).collect()
    }

    #[test]
    fn matches_images_like_kubernetes() {
        for (location, image, expected) in [
            ("registry.example.com", "registry.example.com/a/b", true),
            ("https://registry.example.com", "registry.example.com/a/b", true),
            ("https://registry.example.com/v2/", "registry.example.com/a/b", true),
            ("http://registry.example.com/v1/a", "registry.example.com/a/b", true),
            ("registry.example.com/a", "registry.example.com/a/b", true),
            ("registry.example.com/a", "registry.example.com/b/a", false),
            ("registry.example.com:5000", "registry.example.com/a", false),
            ("registry.example.com:5000", "registry.example.com:5000/a", true),
            ("registry.example.com", "registry.example.com:5000/a", false),
            ("*.example.com", "registry.example.com/a", true),
            ("*.example.com", "a.b.example.com/a", false),
            ("*.example.com", "example.com/a", false),
            ("*.*.example.com", "a.b.example.com/a", true),
            ("prefix*.example.com", "prefix-1.example.com/a", true),
            ("*.example.com:5000/a", "x.example.com:5000/a/b", true),
            ("[::1]:5000", "[::1]:5000/a", true),
            ("docker.io", "docker.io/library/nginx", true),
            ("https://index.docker.io/v1/", "docker.io/library/nginx", true),
            ("index.docker.io", "quay.io/nginx", false),
        ] {
            assert_eq!(usernames(&[location], image).len(), usize::from(expected), "{location} {image}");
        }
    }

    #[test]
    fn returns_all_matches_most_specific_first() {
        let locations = ["quay.io", "quay.io/team/app", "gcr.io", "*.io/team", "https://quay.io"];
        assert_eq!(
            usernames(&locations, "quay.io/team/app"),
            ["quay.io/team/app", "quay.io", "https://quay.io", "*.io/team"]
        );

        // Docker Hub's alias applies only if nothing else matches.
        let hub = ["index.docker.io", "docker.io/team"];
        assert_eq!(usernames(&hub, "docker.io/team/app"), ["docker.io/team"]);
        assert_eq!(usernames(&hub, "docker.io/library/nginx"), ["index.docker.io"]);
    }
}
