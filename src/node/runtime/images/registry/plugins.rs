//! External credential sources: Docker credential helpers and kubelet credential provider plugins.
//!
//! Providers mirror Kubernetes' pkg/credentialprovider/plugin/plugin.go.

use super::keyring::matches;
use super::login::Login;
use crate::interface::CredentialProvider;
use parking_lot::Mutex;
use raftsman_util::go_json;
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::timeout;

const EXEC_TIMEOUT: Duration = Duration::from_secs(60);

/// Docker Hub's server name in credential helpers.
const DOCKER_HUB_SERVER: &str = "https://index.docker.io/v1/";
/// The username by which a helper marks its secret as an identity token.
const IDENTITY_TOKEN_USERNAME: &str = "<token>";

/// A credential helper or provider that gave no usable response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PluginError {
    #[error("credential helper {name:?}: the name must not contain a slash")]
    HelperName { name: String },
    #[error("{program} get: {source}")]
    Helper { program: String, source: CallError },
    #[error("credential provider {program}: {source}")]
    Provider { program: PathBuf, source: CallError },
}

/// Why one call of a plugin failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    /// It could not be started or waited for.
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("timed out after {EXEC_TIMEOUT:?}")]
    Timeout,
    /// `output` is its stdout and stderr.
    #[error("{status}: {output}")]
    Failed { status: ExitStatus, output: String },
    #[error(transparent)]
    InvalidJson(#[from] serde_json::Error),
    #[error("apiVersion mismatch: requested {requested}, responded with {responded}")]
    ApiVersion { requested: String, responded: String },
    #[error("cacheDuration {text:?} is not a valid duration, such as 5m0s")]
    CacheDuration { text: String },
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct HelperResponse {
    username: String,
    secret: String,
}

/// Gets a host's login from `docker-credential-NAME`. Returns `None` if the helper has none.
pub(super) async fn run_helper(name: &str, host: &str) -> Result<Option<Login>, PluginError> {
    if name.contains('/') {
        return Err(PluginError::HelperName { name: name.to_owned() });
    }

    let program = format!("docker-credential-{name}");
    let server = if host == "docker.io" { DOCKER_HUB_SERVER } else { host };
    let output = run(Command::new(&program).arg("get"), server.as_bytes()).await;

    let HelperResponse { username, secret } = match output.and_then(|json| Ok(go_json::from_slice(&json)?)) {
        Ok(response) => response,
        // The helper protocol signals a missing entry only by this text.
        Err(CallError::Failed { output, .. }) if output.contains("credentials not found") => return Ok(None),
        Err(source) => return Err(PluginError::Helper { program, source }),
    };

    Ok(Some(match username == IDENTITY_TOKEN_USERNAME {
        true => Login { identity_token: secret, ..Login::default() },
        false => Login { username, password: secret, ..Login::default() },
    }))
}

/// The images for which a provider's response may be cached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
enum CacheKeyType {
    /// The same repository.
    Image,
    /// All repositories of the same registry.
    Registry,
    /// All images.
    Global,
}

impl CacheKeyType {
    fn key(self, image: &str) -> &str {
        match self {
            Self::Image => image,
            Self::Registry => image.split('/').next().unwrap_or_default(),
            Self::Global => "",
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ProviderResponse {
    api_version: String,
    cache_key_type: CacheKeyType,
    cache_duration: Option<String>,
    auth: Option<BTreeMap<String, AuthConfig>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AuthConfig {
    username: String,
    password: String,
}

/// Logins by registry pattern.
type Logins = Vec<(String, Login)>;

/// A provider's logins, and for which images and how long they may be cached.
struct ProvidedLogins {
    scope: CacheKeyType,
    ttl: Duration,
    logins: Logins,
}

/// Caches credential provider responses until they expire.
#[derive(Debug, Default)]
pub(crate) struct ProviderCache(Mutex<HashMap<(PathBuf, String), (Instant, Logins)>>);

impl ProviderCache {
    /// The provider's logins for an image (`host/repository`), from the cache if possible.
    pub(super) async fn get(&self, provider: &CredentialProvider, image: &str) -> Result<Logins, PluginError> {
        if !provider.match_images.iter().any(|pattern| matches(pattern, image)) {
            return Ok(Logins::new());
        }

        let now = Instant::now();
        for scope in [CacheKeyType::Image, CacheKeyType::Registry, CacheKeyType::Global] {
            let key = (provider.program.clone(), scope.key(image).to_owned());
            if let Some((expires_at, logins)) = self.0.lock().get(&key)
                && *expires_at > now
            {
                return Ok(logins.clone());
            }
        }

        let ProvidedLogins { scope, ttl, logins } = request(provider, image)
            .await
            .map_err(|source| PluginError::Provider { program: provider.program.clone(), source })?;

        let mut cache = self.0.lock();
        cache.retain(|_, (expires_at, _)| *expires_at > now);
        if let (false, Some(expires_at)) = (ttl.is_zero(), now.checked_add(ttl)) {
            cache.insert((provider.program.clone(), scope.key(image).to_owned()), (expires_at, logins.clone()));
        }

        Ok(logins)
    }
}

async fn request(provider: &CredentialProvider, image: &str) -> Result<ProvidedLogins, CallError> {
    let request = json!({ "kind": "CredentialProviderRequest", "apiVersion": provider.api_version, "image": image });

    let mut command = Command::new(&provider.program);
    command.args(&provider.args).envs(provider.env.iter().map(|(name, value)| (name, value)));
    let response = run(&mut command, request.to_string().as_bytes()).await?;
    let response: ProviderResponse = go_json::from_slice(&response)?;

    if response.api_version != provider.api_version {
        return Err(CallError::ApiVersion { requested: provider.api_version.clone(), responded: response.api_version });
    }

    let ttl = match &response.cache_duration {
        Some(text) => {
            let parsed = text.parse::<jiff::SignedDuration>().ok().and_then(|ttl| Duration::try_from(ttl).ok());
            parsed.ok_or_else(|| CallError::CacheDuration { text: text.clone() })?
        }
        None => provider.default_cache_ttl,
    };

    let auth = response.auth.unwrap_or_default().into_iter();
    let logins = auth.map(|(location, AuthConfig { username, password })| {
        (location, Login { username, password, ..Login::default() })
    });

    Ok(ProvidedLogins { scope: response.cache_key_type, ttl, logins: logins.collect() })
}

/// Runs a command with `input` on stdin and returns its stdout.
async fn run(command: &mut Command, input: &[u8]) -> Result<Vec<u8>, CallError> {
    let pipes = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = pipes.spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A plugin may respond without reading its input.
        let _ = stdin.write_all(input).await;
    }

    let result = timeout(EXEC_TIMEOUT, child.wait_with_output()).await;
    let output = result.map_err(|_| CallError::Timeout)??;

    if output.status.success() {
        return Ok(output.stdout);
    }

    let combined = [output.stdout, output.stderr].concat();
    Err(CallError::Failed { status: output.status, output: String::from_utf8_lossy(&combined).trim().to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// A provider script that records each request and prints `response`.
    fn provider(dir: &std::path::Path, response: &str) -> CredentialProvider {
        let file = dir.join("provider");
        let script = format!(
            "#!/bin/sh\ncat >>{0}/requests\necho \"$1 $WORD\" >>{0}/requests\necho '{response}'\n",
            dir.display()
        );
        fs::write(&file, script).unwrap();

        CredentialProvider {
            program: PathBuf::from("/bin/sh"),
            match_images: vec!["*.example.com".to_owned()],
            default_cache_ttl: Duration::from_secs(60),
            api_version: "credentialprovider.kubelet.k8s.io/v1".to_owned(),
            args: vec![file.display().to_string(), "get".to_owned()],
            env: vec![("WORD".to_owned(), "hi".to_owned())],
        }
    }

    #[tokio::test]
    async fn caches_provider_response_by_key_type() {
        let dir = tempfile::tempdir().unwrap();
        let response = r#"{"apiVersion":"credentialprovider.kubelet.k8s.io/v1","kind":"CredentialProviderResponse","cacheKeyType":"Registry","cacheDuration":"5m0s","auth":{"*.example.com":{"username":"u","password":"p"}}}"#;
        let provider = provider(dir.path(), response);
        let cache = ProviderCache::default();
        for image in ["r.example.com/a", "r.example.com/b", "other.org/a"] {
            let logins = cache.get(&provider, image).await.unwrap();
            assert_eq!(logins.len(), usize::from(image != "other.org/a"), "{image}");
        }
        let requests = fs::read_to_string(dir.path().join("requests")).unwrap();
        assert!(requests.contains(r#""image":"r.example.com/a""#) && requests.ends_with("get hi\n"), "{requests}");
        assert_eq!(requests.lines().count(), 1, "{requests}");
    }

    #[tokio::test]
    async fn reports_provider_errors() {
        let dir = tempfile::tempdir().unwrap();
        let wrong_version = provider(dir.path(), r#"{"apiVersion":"v0","cacheKeyType":"Global"}"#);
        let error = ProviderCache::default().get(&wrong_version, "r.example.com/a").await.unwrap_err().to_string();
        assert!(error.contains("responded with v0"), "{error}");
        let absent = CredentialProvider { program: dir.path().join("none"), ..wrong_version };
        let error = ProviderCache::default().get(&absent, "r.example.com/a").await.unwrap_err().to_string();
        assert!(error.contains("none: No such file"), "{error}");
    }
}
