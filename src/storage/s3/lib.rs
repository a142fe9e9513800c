//! A client for S3-compatible object stores, with the few operations that backups need: list, download, upload and
//! delete.
//!
//! Requests are signed with Signature Version 4, including the SHA-256 of their body. Every request has a timeout, and
//! transient failures are retried a few times. Redirects are never followed. Credentials come from a file or the
//! environment, never from an instance metadata service.
//!
//! It builds on `aws-sigv4`, `reqwest` and `roxmltree`, which the workspace has anyway. `rusty-s3` 0.12 would add 11
//! crates, with second versions of `jiff`, `sha2` and `hmac`, and `object_store` 0.14 would add 13, with AWS-LC.

mod address;
mod bucket;
mod credentials;
mod error;
#[cfg(test)]
mod tests;
mod text_file;
mod upload;
mod xml;

pub use bucket::{Bucket, Download, Object, Timeouts};
pub use credentials::read_credentials;
pub use error::{
    CaFileError, CredentialsError, CredentialsFileError, ResponseError, S3Error, SettingsError, TextFileError,
};
pub use upload::PART_BYTES;

/// Looks up an environment variable.
type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;
