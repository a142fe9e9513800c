//! The errors of this crate. Each message quotes its source.

use crate::SignerViolation;
use raftsman_util::tls::TlsError;
use std::io;
use std::path::{Path, PathBuf};
use x509_parser::error::{PEMError, X509Error};
use x509_parser::nom;

#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// A certificate could not be created, parsed or verified. `subject` says whose: `host m1`, `the CA`.
    #[error("certificate for {subject}: {source}")]
    Certificate { subject: String, source: CertificateError },
    /// A file could not be read or written.
    #[error("{path}: {source}")]
    File { path: PathBuf, source: io::Error },
    /// `ca.key` lacks the key of the CA that signs.
    #[error("{path}: it does not hold the key of the first certificate in ca.crt")]
    MissingCaKey { path: PathBuf },
    /// Someone has replaced the host's files since they were loaded.
    #[error("{path}: the files in this directory differ from those in use; not overwriting them")]
    ChangedOnDisk { path: PathBuf },
}

impl PkiError {
    pub fn certificate(subject: impl Into<String>, source: impl Into<CertificateError>) -> Self {
        Self::Certificate { subject: subject.into(), source: source.into() }
    }

    pub fn file(path: &Path, source: io::Error) -> Self {
        Self::File { path: path.to_owned(), source }
    }
}

/// Why a certificate could not be created, parsed or verified.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// Generating or loading a key, or signing, failed.
    #[error(transparent)]
    Signing(#[from] rcgen::Error),
    #[error("the cluster's CA has expired, or this machine's clock is wrong")]
    CaExpired,
    /// The CA cannot be extended, because its subject cannot be reproduced.
    #[error("raftsman did not create it; replace it with `raftsman pki rotate-ca`")]
    ForeignCa,

    /// The PEM text of a certificate is malformed, or a CA bundle is unusable.
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("no CERTIFICATE section found")]
    NoCertificateSection,
    /// A certificate or a CSR is not valid DER.
    #[error(transparent)]
    Der(#[from] nom::Err<X509Error>),

    #[error("no certificate found")]
    EmptyChain,
    #[error("not valid for this cluster's CA: {0}")]
    Untrusted(#[source] rustls::Error),
    /// The CAs that a host is told to trust do not include the issuer of its own certificate.
    #[error("it is from none of the CAs that the cluster lists")]
    UnlistedIssuer,
    #[error("unusable with host.key and ca.crt: {0}")]
    Unusable(#[source] io::Error),
    #[error("it is not a host certificate")]
    NotAHost,

    #[error("invalid CSR: {0}")]
    InvalidCsr(#[from] CsrError),
    /// The subject of a CSR cannot be read, because the text is not PEM.
    #[error(transparent)]
    SubjectPem(nom::Err<PEMError>),
    /// A name in the subject of a CSR is not text.
    #[error(transparent)]
    SubjectName(X509Error),
    #[error("the CSR is not signed with the certificate's key")]
    KeyMismatch,
    #[error(transparent)]
    Refused(#[from] SignerViolation),
}

/// Why a certificate signing request (CSR) is invalid.
#[derive(Debug, thiserror::Error)]
pub enum CsrError {
    #[error(transparent)]
    Pem(#[from] pem::PemError),
    #[error(transparent)]
    Der(#[from] nom::Err<X509Error>),
    #[error("unsupported key type; use RSA, Ed25519, P-256 or P-384")]
    UnsupportedKey,
    /// The signature is invalid, or an extension is not supported.
    #[error(transparent)]
    Verification(rcgen::Error),
}
