//! Builds the HTTP client for a registry host, including its TLS trust settings.

use super::AddressFilter;
use crate::interface::RegistryHost;
use raftsman_util::proxy::Proxies;
use raftsman_util::tls::{self, Identity, Roots, TlsError, Trust};
use reqwest::Client;
use rustls::CertificateError;
use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

const ALPN: &[&[u8]] = &[b"http/1.1"];
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Idle timeout of a connection. The download then resumes on a new one.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Why there is no client for a registry host.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    /// A configured certificate or key file cannot be read.
    #[error("{file}: {source}")]
    Read { file: PathBuf, source: io::Error },
    #[error("{file}: {source}")]
    InvalidFile { file: PathBuf, source: TlsError },
    #[error("no trusted CA certificates on this host: install the package ca-certificates")]
    NoTrustedCa,
    #[error(transparent)]
    Tls(TlsError),
    #[error(transparent)]
    Build(reqwest::Error),
}

/// Builds a client for one host. Blocks, because it reloads the system CA certificates.
pub(crate) fn build_client(
    host: &RegistryHost,
    plain_http: bool,
    filter: Option<AddressFilter>,
) -> Result<Client, ClientError> {
    let mut trusted = tls::system_certificates();
    if let Some(file) = &host.ca_file {
        let bundle = read(file)?;
        tls::root_store(&bundle).map_err(invalid_file(file))?;
        trusted.extend(tls::parse_certificates(&bundle).map_err(invalid_file(file))?);
    }
    if trusted.is_empty() && !plain_http && !host.skip_verify {
        return Err(ClientError::NoTrustedCa);
    }

    let trust = if host.skip_verify { Trust::SkipVerify } else { Trust::Roots(Roots::skipping_invalid(trusted)) };
    let config = match (&host.cert_file, &host.key_file) {
        (Some(certificate), Some(key)) => {
            let identity = Identity { certificate: &read(certificate)?, key: &read(key)? };
            tls::client_config(trust, Some(identity), ALPN).map_err(invalid_file(certificate))?
        }
        _ => tls::client_config(trust, None, ALPN).map_err(ClientError::Tls)?,
    };

    let mut builder = Client::builder();
    if let Some(filter) = filter {
        builder = builder.dns_resolver(filter);
    }

    builder
        .user_agent(concat!("raftsman/", env!("CARGO_PKG_VERSION")))
        .proxy(reqwest::Proxy::custom(Proxies::from_environment().into_chooser()))
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(READ_TIMEOUT)
        // The session follows redirects itself: reqwest restores `Authorization` on a second hop within another host.
        .redirect(reqwest::redirect::Policy::none())
        .tls_backend_preconfigured(config)
        .build()
        .map_err(ClientError::Build)
}

fn read(file: &Path) -> Result<Vec<u8>, ClientError> {
    std::fs::read(file).map_err(|source| ClientError::Read { file: file.to_owned(), source })
}

fn invalid_file(file: &Path) -> impl FnOnce(TlsError) -> ClientError {
    move |source| ClientError::InvalidFile { file: file.to_owned(), source }
}

/// A remedy to append to the message of a transport error, or an empty string.
pub(super) fn error_hint(error: &(dyn Error + 'static)) -> &'static str {
    if !is_unknown_issuer(error) {
        return "";
    }
    "; the registry's certificate is not signed by a CA that this host trusts: add the CA to /usr/local/share/ca-certificates and run update-ca-certificates, or set its file in registries.configs of the node's configuration"
}

fn is_unknown_issuer(error: &(dyn Error + 'static)) -> bool {
    if let Some(error) = error.downcast_ref::<rustls::Error>() {
        return matches!(error, rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer));
    }
    // The `source` of an I/O error skips the error that it wraps.
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(wrapped) => is_unknown_issuer(wrapped),
        None => error.source().is_some_and(is_unknown_issuer),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_depends_on_the_error_type_not_its_text() {
        let wrap =
            |error: CertificateError| io::Error::other(io::Error::other(rustls::Error::InvalidCertificate(error)));
        assert!(error_hint(&wrap(CertificateError::UnknownIssuer)).contains("update-ca-certificates"));
        assert_eq!(error_hint(&wrap(CertificateError::Expired)), "");
        assert_eq!(error_hint(&io::Error::other("UnknownIssuer")), "");
    }
}
