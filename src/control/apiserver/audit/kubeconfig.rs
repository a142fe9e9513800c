//! The audit webhook's kubeconfig (upstream's `--audit-webhook-config-file`).

use crate::dialer::Trust;
use crate::stream::NodeTls;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kube::config::{AuthInfo, Cluster};
use secrecy::ExposeSecret as _;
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

/// As in client-go, an empty field is not set.
fn non_empty(field: Option<&str>) -> Option<&str> {
    field.filter(|text| !text.is_empty())
}

/// The cluster and the user of the current context. A missing entry is empty.
fn select(config: kube::config::Kubeconfig) -> (Cluster, AuthInfo) {
    let current = config.current_context.unwrap_or_default();
    let context = config.contexts.into_iter().find(|entry| entry.name == current);
    let context = context.and_then(|entry| entry.context).unwrap_or_default();
    let user_name = context.user.unwrap_or_default();

    let cluster = config.clusters.into_iter().find(|entry| entry.name == context.cluster);
    let user = config.auth_infos.into_iter().find(|entry| entry.name == user_name);

    (
        cluster.and_then(|entry| entry.cluster).unwrap_or_default(),
        user.and_then(|entry| entry.auth_info).unwrap_or_default(),
    )
}

/// Decodes `FIELD-data`, or else reads the file that `FIELD` names, relative to the kubeconfig.
fn inline_or_file(
    field: &'static str,
    inline: Option<&str>,
    file: Option<&str>,
    base_dir: &Path,
) -> Result<Option<Vec<u8>>, KubeconfigError> {
    match (non_empty(inline), non_empty(file)) {
        (Some(text), _) => {
            STANDARD.decode(text).map(Some).map_err(|source| KubeconfigError::InlineData { field, source })
        }
        (None, Some(file)) => std::fs::read(base_dir.join(file))
            .map(Some)
            .map_err(|source| KubeconfigError::ReferencedFile { field, file: file.to_owned(), source }),
        (None, None) => Ok(None),
    }
}

fn identity(user: &AuthInfo, ca_bundle: &[u8], base_dir: &Path) -> Result<Option<NodeTls>, KubeconfigError> {
    let inline = user.client_certificate_data.as_deref();
    let certificate = inline_or_file("client-certificate", inline, user.client_certificate.as_deref(), base_dir)?;

    let inline = user.client_key_data.as_ref().map(|key| key.expose_secret());
    let key = inline_or_file("client-key", inline, user.client_key.as_deref(), base_dir)?;

    match (certificate, key) {
        (Some(certificate), Some(key)) => Ok(Some(NodeTls { ca: ca_bundle.to_vec(), certificate, key })),
        (None, None) => Ok(None),
        _ => Err(KubeconfigError::IncompleteIdentity),
    }
}

fn token(user: &AuthInfo, base_dir: &Path) -> Result<Option<String>, KubeconfigError> {
    let Some(file) = non_empty(user.token_file.as_deref()) else {
        return Ok(non_empty(user.token.as_ref().map(|token| token.expose_secret())).map(str::to_owned));
    };

    let text = std::fs::read_to_string(base_dir.join(file)).map_err(|source| KubeconfigError::ReferencedFile {
        field: "tokenFile",
        file: file.to_owned(),
        source,
    })?;

    Ok(Some(text.trim().to_owned()))
}

impl Kubeconfig {
    /// # Errors
    /// The file cannot be read or is incomplete.
    pub(super) fn read(path: &Path) -> Result<Self, KubeconfigError> {
        let text = std::fs::read_to_string(path).map_err(KubeconfigError::Read)?;
        let base_dir = path.parent().unwrap_or(Path::new("/"));

        // The syntax errors of kube's `read_from` quote lines of the file, which would put credentials into the log.
        let config: kube::config::Kubeconfig = serde_yaml::from_str(&text).map_err(KubeconfigError::Syntax)?;
        let context = config.current_context.clone().unwrap_or_default();
        let (cluster, user) = select(config);

        let url = non_empty(cluster.server.as_deref()).ok_or(KubeconfigError::NoServer { context })?;
        let inline = cluster.certificate_authority_data.as_deref();
        let ca_bundle =
            inline_or_file("certificate-authority", inline, cluster.certificate_authority.as_deref(), base_dir)?;
        let ca_bundle = ca_bundle.unwrap_or_default();

        Ok(Self {
            url: url.to_owned(),
            server_name: non_empty(cluster.tls_server_name.as_deref()).map(str::to_owned),
            insecure_skip_verify: cluster.insecure_skip_tls_verify == Some(true),
            identity: identity(&user, &ca_bundle, base_dir)?,
            token: token(&user, base_dir)?,
            ca_bundle,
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
