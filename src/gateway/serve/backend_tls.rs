//! TLS to backends.

use crate::serve::policy::{BackendTls, ServerVerification, SubjectAltName};
use raftsman_util::tls::{Trust, client_config, root_store, system_certificates};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use tokio_rustls::TlsConnector;
use x509_parser::extensions::GeneralName;

static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(system_certificates());
    Arc::new(roots)
});

/// The TLS client of one backend. With invalid settings, every connection fails.
#[derive(Debug)]
pub struct TlsClient {
    config: Result<ClientConfig, String>,
    server_name: Option<String>,
}

impl TlsClient {
    pub fn new(settings: &BackendTls) -> Self {
        Self { config: build_config(settings), server_name: settings.server_name.clone() }
    }

    /// The connector and server name for one connection that offers `alpn`.
    pub fn prepare(&self, address: SocketAddr, alpn: Option<&str>) -> io::Result<(TlsConnector, ServerName<'static>)> {
        let mut config = self.config.clone().map_err(io::Error::other)?;
        config.alpn_protocols.extend(alpn.map(|protocol| protocol.as_bytes().to_vec()));
        let name = match &self.server_name {
            Some(name) => ServerName::try_from(name.clone()).map_err(io::Error::other)?,
            // An address is not sent as SNI.
            None => ServerName::IpAddress(address.ip().into()),
        };
        Ok((TlsConnector::from(Arc::new(config)), name))
    }
}

fn build_config(settings: &BackendTls) -> Result<ClientConfig, String> {
    let trust = match &settings.verification {
        Some(verification) => Trust::Custom(Arc::new(Verifier::new(verification)?)),
        None => Trust::SkipVerify,
    };
    let mut config = client_config(trust, None, &[]).map_err(|error| error.to_string())?;
    if let Some(identity) = &settings.identity {
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(Arc::clone(&identity.0)));
    }
    Ok(config)
}

/// Verifies the chain, and the configured names instead of the SNI if there are any.
#[derive(Debug)]
struct Verifier {
    roots: Arc<RootCertStore>,
    names: Vec<SubjectAltName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn new(verification: &ServerVerification) -> Result<Self, String> {
        let roots = match &verification.ca {
            Some(bundle) => Arc::new(root_store(bundle).map_err(|error| format!("invalid CA bundle: {error}"))?),
            None => Arc::clone(&SYSTEM_ROOTS),
        };
        let algorithms = rustls::crypto::ring::default_provider().signature_verification_algorithms;
        Ok(Self { roots, names: verification.names.clone(), algorithms })
    }
}

/// Whether the certificate lists exactly this name.
fn lists_name(certificate: &[u8], name: &GeneralName<'_>) -> bool {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(certificate) else { return false };
    let Ok(Some(extension)) = certificate.subject_alternative_name() else { return false };
    extension.value.general_names.iter().any(|found| match (found, name) {
        (GeneralName::URI(found), GeneralName::URI(name)) => found == name,
        (GeneralName::DNSName(found), GeneralName::DNSName(name)) => found.eq_ignore_ascii_case(name),
        _ => false,
    })
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)?;
        let matches = |name: &SubjectAltName| match name {
            SubjectAltName::Uri(uri) => lists_name(end_entity, &GeneralName::URI(uri)),
            SubjectAltName::Dns(host) => match ServerName::try_from(host.as_str()) {
                Ok(host) => verify_server_name(&parsed, &host).is_ok(),
                // A wildcard.
                Err(_) => lists_name(end_entity, &GeneralName::DNSName(host)),
            },
        };
        if self.names.is_empty() {
            verify_server_name(&parsed, server_name)?;
        } else if !self.names.iter().any(matches) {
            return Err(CertificateError::NotValidForName.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
