//! The audit webhook's kubeconfig (upstream's `--audit-webhook-config-file`).

use crate::dialer::Trust;
use crate::stream::NodeTls;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::io;
use std::path::Path;

/// Why a kubeconfig is unusable.
#[derive(Debug, thiserror::Error)]
pub enum KubeconfigError {
    #[error(transparent)]
    Read(io::Error),
    #[error(transparent)]
    Syntax(serde_yaml::Error),
    #[error("current context {context:?} names no server")]
    NoServer { context: String },
    /// The file that a field names cannot be read.
    #[error("{field} {file}: {source}")]
    ReferencedFile { field: &'static str, file: String, source: io::Error },
    #[error("{field}-data: {source}")]
    InlineData { field: &'static str, source: base64::DecodeError },
    #[error("client-certificate and client-key must be set together")]
    IncompleteIdentity,
}

/// The current context of a kubeconfig.
pub(super) struct Kubeconfig {
    pub(super) url: String,
    /// `tls-server-name`: the name expected in the server certificate, if not the URL's host.
    pub(super) server_name: Option<String>,
    ca_bundle: Vec<u8>,
    insecure_skip_verify: bool,
    pub(super) identity: Option<NodeTls>,
    pub(super) token: Option<String>,
}

/// The entry of a list that has this name. As in client-go, a missing name is the empty one; kube's types require it.
fn find_named<'a>(config: &'a Value, list: &str, name: &str, field: &str) -> &'a Value {
    let named = config.list(list).iter().find(|entry| entry.text("name") == name);
    named.map_or(&Value::Null, |entry| entry.at(field))
}

/// Reads `FIELD-data`, or else the file that `FIELD` names, relative to the kubeconfig.
fn inline_or_file(section: &Value, field: &'static str, base_dir: &Path) -> Result<Option<Vec<u8>>, KubeconfigError> {
    let inline = section.text(&format!("{field}-data"));
    let file = section.text(field);

    match (inline, file) {
        ("", "") => Ok(None),
        ("", file) => std::fs::read(base_dir.join(file)).map(Some).map_err(|source| KubeconfigError::ReferencedFile {
            field,
            file: file.to_owned(),
            source,
        }),
        (text, _) => STANDARD.decode(text).map(Some).map_err(|source| KubeconfigError::InlineData { field, source }),
    }
}

impl Kubeconfig {
    /// # Errors
    /// The file cannot be read or is incomplete.
    pub(super) fn read(path: &Path) -> Result<Self, KubeconfigError> {
        let text = std::fs::read_to_string(path).map_err(KubeconfigError::Read)?;
        let config: Value = serde_yaml::from_str(&text).map_err(KubeconfigError::Syntax)?;
        let base_dir = path.parent().unwrap_or(Path::new("/"));

        let current = config.text("current-context");
        let context = find_named(&config, "contexts", current, "context");
        let cluster = find_named(&config, "clusters", context.text("cluster"), "cluster");
        let url = cluster.text("server").to_owned();
        if url.is_empty() {
            return Err(KubeconfigError::NoServer { context: current.to_owned() });
        }

        let user = find_named(&config, "users", context.text("user"), "user");
        let ca_bundle = inline_or_file(cluster, "certificate-authority", base_dir)?.unwrap_or_default();
        let identity = match (
            inline_or_file(user, "client-certificate", base_dir)?,
            inline_or_file(user, "client-key", base_dir)?,
        ) {
            (Some(certificate), Some(key)) => Some(NodeTls { ca: ca_bundle.clone(), certificate, key }),
            (None, None) => None,
            _ => return Err(KubeconfigError::IncompleteIdentity),
        };

        let non_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let token = match user.text("tokenFile") {
            "" => non_empty(user.text("token")),
            file => {
                let text = std::fs::read_to_string(base_dir.join(file)).map_err(|source| {
                    KubeconfigError::ReferencedFile { field: "tokenFile", file: file.to_owned(), source }
                })?;
                Some(text.trim().to_owned())
            }
        };

        let insecure_skip_verify = cluster.flag("insecure-skip-tls-verify");
        Ok(Self {
            url,
            server_name: non_empty(cluster.text("tls-server-name")),
            ca_bundle,
            insecure_skip_verify,
            identity,
            token,
        })
    }

    /// How the server certificate is verified.
    pub(super) fn trust(&self) -> Trust<'_> {
        match self.ca_bundle.as_slice() {
            _ if self.insecure_skip_verify => Trust::SkipVerify,
            [] => Trust::System,
            pem => Trust::CaBundle(pem),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a kubeconfig with these fields in its current cluster and user, beside a file named `beside`.
    fn read(cluster: &str, user: &str) -> Result<Kubeconfig, KubeconfigError> {
        let dir = tempfile::tempdir().unwrap();
        let text = format!(
            "{{current-context: a, preferences: {{}}, contexts: [{{name: a, context: {{cluster: b, user: c}}}}],
              clusters: [{{name: other}}, {{name: b, cluster: {{server: 'https://audit.test', {cluster}}}}}],
              users: [{{name: c, user: {{{user}}}}}]}}"
        );

        std::fs::write(dir.path().join("beside"), "file\n").unwrap();
        std::fs::write(dir.path().join("config"), text).unwrap();
        Kubeconfig::read(&dir.path().join("config"))
    }

    #[test]
    fn files_are_relative_to_the_kubeconfig_and_inline_data_comes_first() {
        let user =
            "client-certificate: beside, client-key: missing, client-key-data: a2V5, token: t, tokenFile: beside";
        let config = read("certificate-authority: beside, tls-server-name: name.test", user).unwrap();

        assert_eq!(config.url, "https://audit.test");
        assert_eq!(config.server_name.as_deref(), Some("name.test"));
        assert_eq!(config.ca_bundle, b"file\n");
        assert_eq!(config.token.as_deref(), Some("file"));

        let identity = config.identity.unwrap();
        assert_eq!(identity.certificate, b"file\n");
        assert_eq!(identity.key, b"key");
    }

    #[test]
    fn empty_fields_are_not_set() {
        let config = read("certificate-authority: '', tls-server-name: ''", "token: '', client-key-data: ''").unwrap();

        assert!(matches!(config.trust(), Trust::System));
        assert!(config.server_name.is_none() && config.token.is_none() && config.identity.is_none());
        assert!(matches!(read("insecure-skip-tls-verify: true", "").unwrap().trust(), Trust::SkipVerify));
    }

    #[test]
    fn entries_without_names_are_selected_by_missing_references() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        let entries = "clusters: [{cluster: {server: 'https://audit.test'}}]\nusers: [{user: {token: t}}]";

        for context in ["", "current-context: a\ncontexts: [{name: a, context: {}}]"] {
            std::fs::write(&path, format!("{entries}\n{context}")).unwrap();
            let config = Kubeconfig::read(&path).unwrap();

            assert_eq!(config.url, "https://audit.test");
            assert_eq!(config.token.as_deref(), Some("t"));
        }
    }

    #[test]
    fn errors_name_the_field_and_quote_no_credential() {
        for (user, expected) in [
            ("client-key-data: a2V5", "must be set together"),
            ("client-key-data: s3cret!", "client-key-data: "),
            ("tokenFile: missing", "tokenFile missing: "),
            ("token: s3cret, ]", "line 3"),
        ] {
            let error = read("", user).err().unwrap().to_string();
            assert!(error.contains(expected) && !error.contains("s3cret"), "{error}");
        }
    }
}
