//! Reads a sink's certificates and credentials. All functions block.

use super::error::{FileError, SettingsError};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_apimachinery::yaml::decode_text;
use raftsman_config::LogSink;
use raftsman_util::tls::{self, Identity, Trust};
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use rustls::ClientConfig;
use std::path::Path;
use std::time::Duration;
use url::Url;

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn parse_url(config: &LogSink) -> Result<Url, SettingsError> {
    Url::parse(&config.url).map_err(SettingsError::Url)
}

pub(super) fn tls_config(config: &LogSink) -> Result<ClientConfig, SettingsError> {
    let read = |field: &'static str, path: Option<&Path>| path.map(|path| read_text(field, path)).transpose();
    let bundle = read("caFile", config.ca_file.as_deref())?;
    let certificate = read("certFile", config.cert_file.as_deref())?;
    let key = read("keyFile", config.key_file.as_deref())?;

    if let (Some(path), Some(bundle)) = (&config.ca_file, &bundle)
        && !tls::root_store(bundle.as_bytes()).is_ok_and(|roots| !roots.is_empty())
    {
        return Err(file_error("caFile", path, FileError::NotCertificates));
    }

    let trust = match &bundle {
        Some(bundle) => Trust::CaBundle(bundle.as_bytes()),
        None if parse_url(config)?.scheme() == "http" => Trust::CaBundle(&[]),
        None => Trust::System,
    };
    let identity = certificate
        .as_ref()
        .zip(key.as_ref())
        .map(|(certificate, key)| Identity { certificate: certificate.as_bytes(), key: key.as_bytes() });

    // A PEM error may quote a line of the key.
    tls::client_config(trust, identity, &[]).map_err(|_| SettingsError::Identity)
}

/// The headers of every request. Errors never quote the files.
pub(super) fn headers(config: &LogSink) -> Result<HeaderMap, SettingsError> {
    let mut lines = Vec::new();
    if let Some(path) = &config.credentials_file {
        let text = read_text("credentialsFile", path)?;
        let credentials = text.trim_end_matches(['\r', '\n']);
        let value = HeaderValue::from_str(&format!("Basic {}", STANDARD.encode(credentials)))
            .ok()
            .filter(|_| credentials.contains(':') && !credentials.contains('\n'))
            .ok_or_else(|| file_error("credentialsFile", path, FileError::NotCredentials))?;
        lines.push((AUTHORIZATION, value));
    }

    if let Some(path) = &config.headers_file {
        for (index, line) in read_text("headersFile", path)?.lines().enumerate() {
            if !line.trim().is_empty() {
                let invalid = || file_error("headersFile", path, FileError::InvalidHeader { line: index + 1 });
                lines.push(parse_header(line).ok_or_else(invalid)?);
            }
        }
    }

    let mut headers = HeaderMap::new();
    for (name, mut value) in lines {
        value.set_sensitive(true);
        if headers.insert(name.clone(), value).is_some() {
            return Err(SettingsError::DuplicateHeader(name));
        }
    }

    Ok(headers)
}

fn parse_header(line: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = line.split_once(':')?;
    Some((HeaderName::from_bytes(name.trim().as_bytes()).ok()?, HeaderValue::from_bytes(value.trim().as_bytes()).ok()?))
}

fn read_text(field: &'static str, path: &Path) -> Result<String, SettingsError> {
    let bytes = std::fs::read(path).map_err(|error| file_error(field, path, error.into()))?;

    decode_text(&bytes).map_err(|error| file_error(field, path, FileError::Encoding(error)))
}

fn file_error(field: &'static str, path: &Path, source: FileError) -> SettingsError {
    SettingsError::File { field, path: path.to_owned(), source }
}
