//! Collects the credentials for a pull in the kubelet's order: the pod's pull secrets first, then the host's.
//!
//! Mirrors Kubernetes' pkg/credentialprovider/secrets/secrets.go.

use super::endpoint::Endpoint;
use super::keyring::{Credential, Keyring, SecretRef};
use super::login::{DockerConfig, Login};
use super::plugins::{PluginError, ProviderCache, run_helper};
use crate::interface::{PullSecret, Registries};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Why a source of credentials could not be used. The pull goes on without it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CredentialError {
    /// `origin` names a pull secret or a file.
    #[error("{origin} is not a valid Docker config: {source}")]
    InvalidConfig { origin: String, source: serde_json::Error },
    #[error("{file}: {source}")]
    Read { file: PathBuf, source: io::Error },
    #[error(transparent)]
    Plugin(#[from] PluginError),
}

/// The credential sources available to one pod.
pub(crate) struct CredentialSources<'a> {
    registries: &'a Registries,
    provider_cache: &'a ProviderCache,
    pod: Keyring,
    host: Keyring,
    /// The host's Docker config, kept for its credential helpers.
    config: DockerConfig,
    /// Errors from sources that could not be read.
    pub(crate) problems: Vec<CredentialError>,
}

pub(crate) fn keyring_from_secrets(secrets: &[PullSecret], problems: &mut Vec<CredentialError>) -> Keyring {
    let mut keyring = Keyring::default();
    for secret in secrets {
        let secret_ref = SecretRef { name: secret.name.clone(), uid: secret.uid.clone() };
        let origin = format!("secret {}", secret.name);

        if let Err(source) = keyring.add_config(&secret.config, Some(&secret_ref), &origin) {
            problems.push(CredentialError::InvalidConfig { origin, source });
        }
    }

    keyring
}

impl<'a> CredentialSources<'a> {
    /// Reads the pull secrets and credential files. Blocks briefly.
    pub(crate) fn new(registries: &'a Registries, provider_cache: &'a ProviderCache, secrets: &[PullSecret]) -> Self {
        let mut problems = Vec::new();
        let pod = keyring_from_secrets(secrets, &mut problems);

        let mut host = Keyring::default();
        let mut config = DockerConfig::default();
        for file in &registries.credential_files {
            match read_docker_config(file, &mut host) {
                Ok(Some(docker_config)) => {
                    config = docker_config;
                    break;
                }
                Ok(None) => {}
                Err(error) => problems.push(error),
            }
        }

        Self { registries, provider_cache, pod, host, config, problems }
    }

    /// Credentials for an endpoint, in the order in which they are tried.
    pub(crate) async fn for_endpoint(&mut self, endpoint: &Endpoint) -> Vec<Credential> {
        let location = endpoint.credential_key();
        let mut credentials = self.pod.lookup(&location);

        let settings = endpoint.settings(self.registries);
        let login = Login {
            username: settings.username,
            password: settings.password,
            identity_token: settings.identity_token,
            ..Login::default()
        };
        let host_credential = |login: Login, source: String| Credential { login, secret: None, source };
        if !login.is_empty() {
            credentials.push(host_credential(login, "the node's registries.configs".to_owned()));
        }
        credentials.extend(self.host.lookup(&location));

        let host = location.split('/').next().unwrap_or_default();
        let helpers = self.config.cred_helpers.as_ref().and_then(|helpers| helpers.get(host));
        if let Some(name) = helpers.or(self.config.creds_store.as_ref()) {
            match run_helper(name, host).await {
                Ok(helper_login) => credentials
                    .extend(helper_login.map(|login| host_credential(login, format!("docker-credential-{name}")))),
                Err(error) => self.problems.push(error.into()),
            }
        }

        let mut provided = Keyring::default();
        for provider in &self.registries.providers {
            match self.provider_cache.get(provider, &location).await {
                Ok(logins) => logins.into_iter().for_each(|(location, login)| {
                    provided.add(&location, host_credential(login, provider.program.display().to_string()));
                }),
                Err(error) => self.problems.push(error.into()),
            }
        }
        credentials.extend(provided.lookup(&location));

        credentials
    }
}

/// Returns `None` if the file does not exist.
fn read_docker_config(file: &Path, keyring: &mut Keyring) -> Result<Option<DockerConfig>, CredentialError> {
    let json = match std::fs::read(file) {
        Ok(json) => json,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(None),
        Err(source) => return Err(CredentialError::Read { file: file.to_owned(), source }),
    };

    let origin = file.display().to_string();
    let config = keyring.add_config(&json, None, &origin);

    config.map(Some).map_err(|source| CredentialError::InvalidConfig { origin, source })
}
