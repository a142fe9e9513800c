//! Registry client (OCI distribution-spec): endpoints, credentials and requests.

mod address_filter;
mod challenge;
mod client;
mod credentials;
mod endpoint;
mod error;
mod keyring;
mod login;
mod plugins;
mod referral;
mod response;
mod session;

pub(crate) use address_filter::AddressFilter;
pub(crate) use client::build_client;
pub(crate) use credentials::{CredentialSources, keyring_from_secrets};
pub(crate) use endpoint::endpoints;
pub(crate) use error::{ProtocolError, RegistryError};
pub(crate) use keyring::{Credential, SecretRef};
pub(crate) use plugins::ProviderCache;
pub(crate) use session::{BlobBody, Session};
