//! Image registry configuration: mirrors and per-registry settings in the format of k3s' `registries.yaml`, plus
//! credential files and providers.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use regex::Regex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

/// `registries`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Registries {
    /// Mirrors by registry name as written in image references (`docker.io`). `*` applies to all unlisted registries.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub mirrors: BTreeMap<String, Mirror>,
    /// Credentials and TLS settings by host, with the port if it is not the default. `*` applies to all unlisted hosts.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub configs: BTreeMap<String, RegistryConfig>,
    /// A Docker `config.json` with credentials for all pods on the node, read at each pull. Defaults to
    /// `/var/lib/kubelet/config.json`, or root's `docker login` credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials_file: Option<PathBuf>,
    /// Kubelet credential provider plugins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credential_providers: Option<CredentialProviders>,
}

/// The mirrors of one registry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Mirror {
    /// URLs, tried in order before the registry itself. Use `http://` for plain HTTP.
    pub endpoint: Vec<String>,
    /// Repository name rewrites for the mirrors: regular expression to replacement (`$1`).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub rewrite: BTreeMap<String, String>,
}

/// Connection settings for one registry host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RegistryConfig {
    /// Credentials for all pods of the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth: Option<RegistryAuth>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<RegistryTls>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "RegistryAuthRepr")]
pub struct RegistryAuth {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub username: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub password: String,
    /// Used instead of a password.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub identity_token: String,
}

/// The file format. `auth` is written back as user name and password, which every version reads.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RegistryAuthRepr {
    username: String,
    password: String,
    auth: String,
    identity_token: String,
}

impl TryFrom<RegistryAuthRepr> for RegistryAuth {
    type Error = &'static str;

    fn try_from(repr: RegistryAuthRepr) -> Result<Self, Self::Error> {
        let RegistryAuthRepr { username, password, auth, identity_token } = repr;
        // As in containerd, a user name takes precedence.
        if auth.is_empty() || !username.is_empty() {
            return Ok(Self { username, password, identity_token });
        }

        let decoded =
            STANDARD.decode(auth.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
        let (username, password) = decoded.split_once(':').ok_or("auth must be USERNAME:PASSWORD in Base64")?;

        Ok(Self { username: username.to_owned(), password: password.to_owned(), identity_token })
    }
}

impl fmt::Debug for RegistryAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistryAuth").field("username", &self.username).finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RegistryTls {
    /// CA of the registry's certificate (PEM).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// Client certificate (PEM).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cert_file: Option<PathBuf>,
    /// Client key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    /// Do not verify the registry's certificate.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub insecure_skip_verify: bool,
}

/// The kubelet's `--image-credential-provider-config` and `--image-credential-provider-bin-dir`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CredentialProviders {
    /// A `CredentialProviderConfig`.
    pub config: PathBuf,
    /// Directory of the provider binaries.
    pub bin_dir: PathBuf,
}

impl Registries {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns validation errors, each prefixed with its field.
    pub fn validate(&self) -> Vec<String> {
        let mut problems = Vec::new();

        for (registry, mirror) in &self.mirrors {
            let prefix = format!("registries.mirrors.{registry}");
            for address in &mirror.endpoint {
                let valid = match address.split_once("://") {
                    Some((scheme, host)) => matches!(scheme, "http" | "https") && !host.is_empty(),
                    None => !address.is_empty(),
                };
                if !valid {
                    problems.push(format!(
                        "{prefix}.endpoint: {address:?} is not a URL such as https://mirror.example.com"
                    ));
                }
            }

            for pattern in mirror.rewrite.keys() {
                if let Err(error) = Regex::new(pattern) {
                    problems.push(format!("{prefix}.rewrite: {pattern:?} is not a valid regular expression: {error}"));
                }
            }
        }

        for (host, config) in &self.configs {
            let prefix = format!("registries.configs.{host}");
            let tls = config.tls.clone().unwrap_or_default();
            if tls.cert_file.is_some() != tls.key_file.is_some() {
                problems.push(format!("{prefix}.tls: cert_file and key_file must be set together"));
            }

            let files = [("ca_file", tls.ca_file), ("cert_file", tls.cert_file), ("key_file", tls.key_file)];
            for (field, file) in files.into_iter().filter_map(|(field, file)| Some((field, file?))) {
                problems.extend(require_absolute(&format!("{prefix}.tls.{field}"), &file));
            }
        }

        let providers = self.credential_providers.as_ref();
        for (field, path) in [
            ("credentialsFile", self.credentials_file.as_ref()),
            ("credentialProviders.config", providers.map(|providers| &providers.config)),
            ("credentialProviders.binDir", providers.map(|providers| &providers.bin_dir)),
        ] {
            problems.extend(path.and_then(|path| require_absolute(&format!("registries.{field}"), path)));
        }

        problems
    }
}

fn require_absolute(field: &str, path: &Path) -> Option<String> {
    (!path.is_absolute()).then(|| format!("{field}: {} must be an absolute path", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As in the documentation of k3s.
    const K3S_EXAMPLE: &str = r#"
mirrors:
  docker.io:
    endpoint:
      - "https://registry.example.com:5000"
    rewrite:
      "^rancher/(.*)": "mirrorproject/rancher-images/$1"
  "*":
    endpoint:
      - "http://10.0.0.9:5000"
configs:
  "registry.example.com:5000":
    auth:
      username: xxxxxx
      password: secret
    tls:
      cert_file: /etc/registry/client.crt
      key_file: /etc/registry/client.key
      ca_file: /etc/registry/ca.crt
"#;

    #[test]
    fn encoded_credentials_are_decoded() {
        let parse = |text: &str| serde_yaml::from_str::<RegistryAuth>(text).ok();

        assert_eq!(parse("auth: dXNlcjp3b3Jk").unwrap(), parse("{ username: user, password: word }").unwrap());
        assert_eq!(parse("auth: dXNlcg=="), None);
    }

    #[test]
    fn parses_k3s_registries_file() {
        let registries: Registries = serde_yaml::from_str(K3S_EXAMPLE).unwrap();
        assert_eq!(registries.validate(), Vec::<String>::new());
        assert_eq!(registries.mirrors["*"].endpoint, ["http://10.0.0.9:5000"]);
        let serialized = serde_yaml::to_string(&registries).unwrap();
        assert_eq!(serde_yaml::from_str::<Registries>(&serialized).unwrap(), registries);
        assert!(!format!("{registries:?}").contains("secret"));
        assert!(Registries::default().is_empty());
    }

    #[test]
    fn validation_errors_name_their_field() {
        let bad = "{mirrors: {a: {endpoint: ['ftp://x', 'https://'], rewrite: {'(': ''}}}, credentialsFile: c.json,
            configs: {b: {tls: {cert_file: /c}}, c: {tls: {ca_file: ca.crt}}}}";
        let problems = serde_yaml::from_str::<Registries>(bad).unwrap().validate();

        let fields = [
            "mirrors.a.endpoint: \"ftp",
            "mirrors.a.endpoint: \"https",
            "mirrors.a.rewrite",
            "configs.b.tls: ",
            "configs.c.tls.ca_file",
            "credentialsFile",
        ];
        assert_eq!(problems.len(), fields.len(), "{problems:?}");
        for (problem, field) in problems.iter().zip(fields) {
            assert!(problem.starts_with(&format!("registries.{field}")), "{problem}");
        }

        assert!(serde_yaml::from_str::<Registries>("{mirror: {}}").is_err());
    }
}
