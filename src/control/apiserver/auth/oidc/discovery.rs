//! Fetches an issuer's keys through OpenID Connect Discovery.

use super::keys::{KeySet, KeySetError};
use crate::dialer::{FetchError, Trust, get};
use raftsman_config::TokenIssuer;
use raftsman_util::go_json;
use serde::Deserialize;
use std::time::Duration;
use tokio::time::timeout;

/// For both documents together.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Why an issuer's keys could not be fetched.
#[derive(Debug, thiserror::Error)]
pub(super) enum DiscoveryError {
    #[error("the request timed out")]
    TimedOut,
    #[error("{url}: {source}")]
    FetchConfiguration { url: String, source: Box<FetchError> },
    #[error("{url} is not valid JSON: {source}")]
    InvalidConfiguration { url: String, source: serde_json::Error },
    #[error("{url} names a different issuer, {issuer:?}")]
    OtherIssuer { url: String, issuer: String },
    #[error("failed to fetch keys from {url:?}: {source}")]
    FetchKeys { url: String, source: Box<FetchError> },
    #[error(transparent)]
    InvalidKeys(#[from] KeySetError),
    #[error("no usable key at {url}")]
    NoUsableKey { url: String },
}

/// Returns at least one key.
pub(super) async fn fetch_keys(config: &TokenIssuer) -> Result<KeySet, DiscoveryError> {
    let trust = match config.certificate_authority.as_bytes() {
        [] => Trust::System,
        pem => Trust::CaBundle(pem),
    };

    let fetching = async { fetch_key_set(key_set_url(config, trust).await?, trust).await };
    timeout(FETCH_TIMEOUT, fetching).await.unwrap_or(Err(DiscoveryError::TimedOut))
}

/// The relevant fields of an issuer's configuration.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

/// Reads `jwks_uri` from the issuer's configuration document.
async fn key_set_url(config: &TokenIssuer, trust: Trust<'_>) -> Result<String, DiscoveryError> {
    let url = match config.discovery_url.as_deref() {
        Some(url) if !url.is_empty() => url.to_owned(),
        _ => format!("{}/.well-known/openid-configuration", config.url.trim_end_matches('/')),
    };

    let body = get(&url, trust)
        .await
        .map_err(|error| DiscoveryError::FetchConfiguration { url: url.clone(), source: Box::new(error) })?;
    let Discovery { issuer, jwks_uri } = go_json::from_slice(&body)
        .map_err(|source| DiscoveryError::InvalidConfiguration { url: url.clone(), source })?;

    if issuer != config.url {
        return Err(DiscoveryError::OtherIssuer { url, issuer });
    }

    Ok(jwks_uri)
}

async fn fetch_key_set(url: String, trust: Trust<'_>) -> Result<KeySet, DiscoveryError> {
    let body = get(&url, trust)
        .await
        .map_err(|error| DiscoveryError::FetchKeys { url: url.clone(), source: Box::new(error) })?;
    let keys = KeySet::parse(&body)?;

    if keys.len() == 0 { Err(DiscoveryError::NoUsableKey { url }) } else { Ok(keys) }
}
