//! How a host is connected to, and whose word this machine takes for it.

use crate::border::RegistryHost;
use reqwest::{Certificate, Client, Identity};
use std::path::Path;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// A connection over which nothing comes for so long is given up; the content goes on over another one.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// What TLS says of a certificate whose authority is not trusted.
const STRANGER: &str = "UnknownIssuer";

/// A client for one host. Blocks: it reads the authorities of this machine anew.
///
/// # Errors
/// A file cannot be read or used, or nobody is trusted at all.
pub(crate) fn client(host: &RegistryHost, plain: bool) -> Result<Client, String> {
    // Whoever set a process-wide provider keeps it.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let native = rustls_native_certs::load_native_certs().certs;
    let mut trusted: Vec<Certificate> =
        native.iter().filter_map(|certificate| Certificate::from_der(certificate).ok()).collect();
    if let Some(file) = &host.ca_file {
        trusted.extend(Certificate::from_pem_bundle(&read(file)?).map_err(|error| wrong(file, &error))?);
    }
    if trusted.is_empty() && !plain && !host.skip_verify {
        return Err(
            "this machine trusts no certificate authority at all: install the package ca-certificates".to_owned()
        );
    }
    let mut builder = Client::builder()
        .user_agent(concat!("raftsman/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(READ_TIMEOUT)
        // The session follows them itself: reqwest restores `Authorization` on a second hop within another host.
        .redirect(reqwest::redirect::Policy::none())
        .tls_certs_only(trusted)
        .tls_danger_accept_invalid_certs(host.skip_verify);
    if let (Some(certificate), Some(key)) = (&host.cert_file, &host.key_file) {
        let both = [read(certificate)?, read(key)?].join(&b'\n');
        builder = builder.identity(Identity::from_pem(&both).map_err(|error| wrong(certificate, &error))?);
    }
    builder.build().map_err(|error| error.to_string())
}

fn read(file: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(file).map_err(|error| wrong(file, &error))
}

fn wrong(file: &Path, error: &dyn std::fmt::Display) -> String {
    format!("{}: {error}", file.display())
}

/// What to do about an error, where its own words do not say it.
pub(crate) fn advice(error: &str) -> &'static str {
    if !error.contains(STRANGER) {
        return "";
    }
    "; no authority that this machine trusts has signed the registry's certificate: put that authority into /usr/local/share/ca-certificates and run update-ca-certificates, or name its file in registries.configs of the node's configuration"
}
