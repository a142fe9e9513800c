//! Converts the host's registry and image GC configuration to the runtime's types.

use crate::error::AgentError;
use raftsman_apimachinery::duration;
use raftsman_config::{self as config, CredentialProviders, HostConfig};
use raftsman_runtime::interface::{CredentialProvider, GcPolicy, Mirror, Registries, RegistryHost};
use serde::Deserialize;
use std::path::PathBuf;

/// The kubelet's conventional location for registry credentials.
const KUBELET_DOCKER_CONFIG: &str = "/var/lib/kubelet/config.json";

pub fn gc_policy(config: &HostConfig) -> GcPolicy {
    let config::ImageGcPolicy { high: high_percent, low: low_percent, min_age, max_age } =
        config.kubelet.image_gc_policy();
    GcPolicy { high_percent, low_percent, min_age, max_age }
}

/// Builds the runtime's registry configuration.
///
/// # Errors
/// The credential provider configuration is unreadable or invalid.
pub fn registries(config: &HostConfig) -> Result<Registries, AgentError> {
    let settings = &config.registries;
    let mirrors = settings.mirrors.iter().map(|(registry, mirror)| {
        let rewrite =
            mirror.rewrite.iter().map(|(pattern, replacement)| (pattern.clone(), replacement.clone())).collect();
        (registry.clone(), Mirror { endpoints: mirror.endpoint.clone(), rewrite })
    });
    let hosts = settings.configs.iter().map(|(host, config)| (host.clone(), registry_host(config)));

    let credential_files = match &settings.credentials_file {
        Some(file) => vec![file.clone()],
        // `HOME` is not set for system services.
        None => {
            let home = std::env::var_os("HOME").map_or_else(|| PathBuf::from("/root"), PathBuf::from);
            vec![PathBuf::from(KUBELET_DOCKER_CONFIG), home.join(".docker/config.json")]
        }
    };

    Ok(Registries {
        mirrors: mirrors.collect(),
        hosts: hosts.collect(),
        plain_http: config.insecure_registries.clone(),
        credential_files,
        providers: settings.credential_providers.as_ref().map(providers).transpose()?.unwrap_or_default(),
    })
}

fn registry_host(config: &config::RegistryConfig) -> RegistryHost {
    let auth = config.auth.clone().unwrap_or_default();
    let tls = config.tls.clone().unwrap_or_default();
    RegistryHost {
        username: auth.username,
        password: auth.password,
        identity_token: auth.identity_token,
        ca_file: tls.ca_file,
        cert_file: tls.cert_file,
        key_file: tls.key_file,
        skip_verify: tls.insecure_skip_verify,
    }
}

/// `CredentialProviderConfig` of `kubelet.config.k8s.io`.
#[derive(Deserialize)]
struct ProviderFile {
    #[serde(default)]
    providers: Vec<Provider>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Provider {
    name: String,
    match_images: Vec<String>,
    default_cache_duration: String,
    api_version: String,
    #[serde(default)]
    args: Vec<String>,
    #[serde(default)]
    env: Vec<EnvVar>,
    token_attributes: Option<TokenAttributes>,
}

/// Asks for the token of the pod's ServiceAccount, which no provider gets here.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TokenAttributes {
    #[serde(default)]
    require_service_account: bool,
}

impl Provider {
    fn requires_token(&self) -> bool {
        self.token_attributes.as_ref().is_some_and(|attributes| attributes.require_service_account)
    }
}

#[derive(Deserialize)]
struct EnvVar {
    name: String,
    value: String,
}

fn providers(settings: &CredentialProviders) -> Result<Vec<CredentialProvider>, AgentError> {
    let field = format!("registries.credentialProviders.config, {}", settings.config.display());
    let invalid = |reason: String| AgentError::Config(format!("{field}: {reason}"));

    let text = std::fs::read_to_string(&settings.config)
        .map_err(|error| AgentError::Preflight(format!("{field}: {error}")))?;
    let file: ProviderFile = serde_yaml::from_str(&text).map_err(|error| invalid(error.to_string()))?;

    let provider = |entry: Provider| {
        if entry.name.contains('/') || entry.name.starts_with('.') {
            return Err(invalid(format!("provider {:?}: name must be that of an executable in binDir", entry.name)));
        }

        let default_cache_ttl = duration::parse(&entry.default_cache_duration);
        let default_cache_ttl = default_cache_ttl.ok_or_else(|| {
            invalid(format!("provider {:?}: defaultCacheDuration is not a valid duration", entry.name))
        })?;

        Ok(CredentialProvider {
            program: settings.bin_dir.join(entry.name),
            match_images: entry.match_images,
            default_cache_ttl,
            api_version: entry.api_version,
            args: entry.args,
            env: entry.env.into_iter().map(|variable| (variable.name, variable.value)).collect(),
        })
    };

    // The kubelet skips such a provider for a pod without a ServiceAccount, and calls the others without a token.
    let (skipped, usable): (Vec<_>, Vec<_>) = file.providers.into_iter().partition(Provider::requires_token);
    for Provider { name, .. } in skipped {
        tracing::warn!(
            provider = name,
            "ignoring a credential provider that requires a ServiceAccount's token; give its images a pull secret"
        );
    }

    usable.into_iter().map(provider).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_kubelet_credential_provider_config() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("config.yaml");
        let settings = CredentialProviders { config: file.clone(), bin_dir: PathBuf::from("/opt/bin") };
        let text = r#"
apiVersion: kubelet.config.k8s.io/v1
kind: CredentialProviderConfig
providers:
- name: ecr-credential-provider
  matchImages: ["*.dkr.ecr.*.amazonaws.com"]
  defaultCacheDuration: "12h"
  apiVersion: credentialprovider.kubelet.k8s.io/v1
  env: [{ name: AWS_PROFILE, value: x }]
"#;

        std::fs::write(&file, text).unwrap();
        let provider = providers(&settings).unwrap().remove(0);
        assert_eq!(provider.program, PathBuf::from("/opt/bin/ecr-credential-provider"));
        assert_eq!((provider.default_cache_ttl.as_secs(), provider.env.len()), (43_200, 1));

        for (is_required, usable) in [(false, 1), (true, 0)] {
            let attributes = format!("{{serviceAccountTokenAudience: a, requireServiceAccount: {is_required}}}");
            std::fs::write(&file, format!("{text}  tokenAttributes: {attributes}\n")).unwrap();
            assert_eq!(providers(&settings).unwrap().len(), usable);
        }

        std::fs::write(&file, format!("{text}  matchImage: []\n")).unwrap();
        let error = providers(&settings).unwrap_err().to_string();
        assert!(error.contains("`matchImage`") && error.contains("config.yaml"), "{error}");
    }
}
