//! Bootstrap tokens (`bootstrap.kubernetes.io/token`): Secrets with which a joining host authenticates and verifies the
//! cluster.
//!
//! Mirrors Kubernetes' `plugin/pkg/auth/authenticator/token/bootstrap/bootstrap.go`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use raftsman_apimachinery::time;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";
/// The only namespace in which token Secrets are honored.
pub const NAMESPACE: &str = "kube-system";
/// Followed by the token ID.
const SECRET_NAME_PREFIX: &str = "bootstrap-token-";
/// Group of every user that authenticates with a bootstrap token.
pub const GROUP: &str = "system:bootstrappers";

/// A bootstrap token, parsed from its Secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapToken {
    /// The public part, before the dot.
    pub id: String,
    /// The secret part, after the dot.
    pub secret: String,
    /// `None` if the token never expires. An unparsable time counts as expired.
    pub expiration: Option<Timestamp>,
    /// The token may authenticate a user.
    pub allows_authentication: bool,
    /// The token signs the `cluster-info` ConfigMap.
    pub allows_signing: bool,
    /// The unparsed value of `auth-extra-groups`.
    groups: String,
}

fn is_token_part(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
}

/// Splits a token into ID and secret. `None` if it is not a bootstrap token.
pub fn parse(token: &str) -> Option<(&str, &str)> {
    token.split_once('.').filter(|(id, secret)| is_token_part(id, 6) && is_token_part(secret, 16))
}

pub fn secret_name(id: &str) -> String {
    format!("{SECRET_NAME_PREFIX}{id}")
}

/// Decodes a Secret's data entry. Empty if missing.
fn entry(secret: &Value, name: &str) -> String {
    let data = secret.at("data").get(name).and_then(Value::as_str);
    let data = data.and_then(|data| STANDARD.decode(data).ok()).and_then(|bytes| String::from_utf8(bytes).ok());
    data.unwrap_or_default()
}

impl BootstrapToken {
    /// `None` if the Secret holds no bootstrap token, or its name does not match the token ID.
    pub fn from_secret(secret: &Value) -> Option<Self> {
        let id = entry(secret, "token-id");
        let key = entry(secret, "token-secret");
        let name_matches = secret.text("metadata.name").strip_prefix(SECRET_NAME_PREFIX) == Some(&id);
        if secret.text("type") != SECRET_TYPE || !name_matches || !is_token_part(&id, 6) || key.is_empty() {
            return None;
        }

        let expiration = entry(secret, "expiration");
        Some(Self {
            id,
            secret: key,
            expiration: (!expiration.is_empty()).then(|| time::parse(&expiration).unwrap_or(Timestamp::MIN)),
            allows_authentication: entry(secret, "usage-bootstrap-authentication") == "true",
            allows_signing: entry(secret, "usage-bootstrap-signing") == "true",
            groups: entry(secret, "auth-extra-groups"),
        })
    }

    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expiration.is_some_and(|end| end <= now)
    }

    /// Groups of the user that this token authenticates.
    ///
    /// # Errors
    ///
    /// The first group that a bootstrap token may not grant.
    pub fn groups(&self) -> Result<Vec<String>, &str> {
        let mut all = vec![GROUP.to_owned()];
        for group in self.groups.split(',').filter(|_| !self.groups.is_empty()) {
            let suffix = group.strip_prefix(GROUP).and_then(|rest| rest.strip_prefix(':')).unwrap_or_default();
            let is_alphanumeric = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
            let has_valid_chars = suffix.bytes().all(|byte| is_alphanumeric(byte) || matches!(byte, b':' | b'-'));
            if !has_valid_chars || suffix.len() > 256 || !suffix.bytes().next_back().is_some_and(is_alphanumeric) {
                return Err(group);
            }
            all.push(group.to_owned());
        }

        all.sort();
        all.dedup();
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn secret(name: &str, entries: &[(&str, &str)]) -> Value {
        let mut data =
            json!({ "token-id": STANDARD.encode("abcdef"), "token-secret": STANDARD.encode("0123456789abcdef") });
        for (key, value) in entries {
            data[*key] = STANDARD.encode(value).into();
        }
        json!({ "metadata": { "name": name }, "type": SECRET_TYPE, "data": data })
    }

    #[test]
    fn parses_usages_groups_and_expiration() {
        let name = secret_name("abcdef");
        let token_with = |entries: &[(&str, &str)]| BootstrapToken::from_secret(&secret(&name, entries));

        let plain = token_with(&[]).unwrap();
        assert!(!plain.allows_authentication && !plain.allows_signing && !plain.is_expired(Timestamp::MAX));
        assert_eq!(plain.groups().unwrap(), [GROUP]);

        let full = token_with(&[
            ("expiration", "2026-01-02T03:04:05Z"),
            ("usage-bootstrap-authentication", "true"),
            ("usage-bootstrap-signing", "true"),
            ("auth-extra-groups", "system:bootstrappers:x:y-1,system:bootstrappers:a"),
        ]);
        let full = full.unwrap();
        let end = "2026-01-02T03:04:05Z".parse().unwrap();
        assert!(
            full.allows_authentication
                && full.allows_signing
                && full.is_expired(end)
                && !full.is_expired(Timestamp::MIN)
        );
        assert_eq!(full.groups().unwrap(), [GROUP, "system:bootstrappers:a", "system:bootstrappers:x:y-1"]);

        for wrong in
            ["system:masters", "system:bootstrappers:", "system:bootstrappers:a-", "system:bootstrappers:A", "a,"]
        {
            assert!(token_with(&[("auth-extra-groups", wrong)]).unwrap().groups().is_err(), "{wrong}");
        }

        assert!(token_with(&[("expiration", "soon")]).unwrap().is_expired(Timestamp::UNIX_EPOCH));
        assert_eq!(BootstrapToken::from_secret(&secret("bootstrap-token-other1", &[])), None);
        assert_eq!(token_with(&[("token-secret", "")]), None);
        assert_eq!(BootstrapToken::from_secret(&json!({ "type": SECRET_TYPE })), None);
    }

    #[test]
    fn rejects_malformed_tokens() {
        assert_eq!(parse("abcdef.0123456789abcdef"), Some(("abcdef", "0123456789abcdef")));
        for other in
            ["", "abcdef", "abcdef.", "abcde.0123456789abcdef", "ABCDEF.0123456789abcdef", "abcdef.0123456789abcde.f"]
        {
            assert_eq!(parse(other), None, "{other}");
        }
    }
}
