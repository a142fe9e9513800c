//! Registry logins and the Docker config format.
//!
//! Mirrors Kubernetes' pkg/credentialprovider/config.go.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Accepts input with or without padding; both occur in practice.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

#[derive(Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Login {
    pub username: String,
    pub password: String,
    /// Exchanged for an access token at the registry's token service.
    pub identity_token: String,
    /// Sent directly as a bearer token.
    pub registry_token: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("username", &self.username).finish_non_exhaustive()
    }
}

impl Login {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The `Authorization` value for HTTP basic authentication.
    pub(crate) fn basic_auth_header(&self) -> String {
        format!("Basic {}", BASE64.encode(format!("{}:{}", self.username, self.password)))
    }

    /// Identifies the login without storing it.
    pub(crate) fn hash(&self) -> String {
        crate::hex::sha256(&serde_json::to_vec(self).unwrap_or_default())
    }
}

/// A Docker `config.json`.
#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct DockerConfig {
    auths: Option<BTreeMap<String, Option<AuthEntry>>>,
    /// The default credential helper.
    pub creds_store: Option<String>,
    /// Credential helpers by host.
    pub cred_helpers: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct AuthEntry {
    username: Option<String>,
    password: Option<String>,
    /// Base64 of `username:password`.
    auth: Option<String>,
    identitytoken: Option<String>,
    registrytoken: Option<String>,
}

impl AuthEntry {
    fn into_login(self) -> Login {
        let mut login = Login {
            username: self.username.unwrap_or_default(),
            password: self.password.unwrap_or_default(),
            identity_token: self.identitytoken.unwrap_or_default(),
            registry_token: self.registrytoken.unwrap_or_default(),
        };

        let decoded = self.auth.and_then(|auth| BASE64.decode(auth.trim()).ok());
        if let Some((username, password)) =
            decoded.as_deref().and_then(|decoded| std::str::from_utf8(decoded).ok()?.split_once(':'))
        {
            login.username = username.to_owned();
            login.password = password.trim_end_matches('\0').to_owned();
        }

        login
    }
}

impl DockerConfig {
    pub(crate) fn parse(json: &[u8]) -> serde_json::Result<Self> {
        raftsman_util::go_json::from_slice(json)
    }

    /// Takes the logins, by registry name. Skips empty entries, which are placeholders for a credential helper.
    pub(crate) fn logins(&mut self) -> impl Iterator<Item = (String, Login)> + use<> {
        let entries = self.auths.take().unwrap_or_default().into_iter();
        let logins = entries.map(|(location, entry)| (location, entry.unwrap_or_default().into_login()));
        logins.filter(|(_, login)| !login.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_docker_config() {
        let json = br#"{"auths": {
            "a": {"Username": "me", "Password": "pass:word", "email": null},
            "b": {"auth": "bWU6cGFzczp3b3Jk"},
            "c": {"auth": "bWU6eA=="},
            "d": {"auth": "bWU6eA"},
            "e": {"auth": "bWU6", "identitytoken": "t"},
            "f": {},
            "g": null,
            "h": {"auth": "???"}
        }, "credsStore": "desktop", "HttpHeaders": {"x": "y"}}"#;

        let mut config = DockerConfig::parse(json).unwrap();
        let logins: BTreeMap<String, Login> = config.logins().collect();
        let formatted: Vec<String> = logins
            .iter()
            .map(|(name, login)| format!("{name} {}:{} {}", login.username, login.password, login.identity_token))
            .collect();

        assert_eq!(formatted, ["a me:pass:word ", "b me:pass:word ", "c me:x ", "d me:x ", "e me: t"]);
        assert_eq!(config.creds_store.as_deref(), Some("desktop"));
        assert_eq!(logins["a"].basic_auth_header(), "Basic bWU6cGFzczp3b3Jk");
        assert!(!format!("{:?}", logins["a"]).contains("pass"));

        assert!(DockerConfig::parse(b"{").is_err());
    }
}
