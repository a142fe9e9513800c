//! TLS client configuration and PEM parsing.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::sync::Arc;

/// The messages are those of rustls: only the caller knows which file or field the input came from.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// Malformed PEM, or no private key in it.
    #[error(transparent)]
    Pem(#[from] pem::Error),
    /// A CA certificate is not valid X.509.
    #[error(transparent)]
    InvalidCa(rustls::Error),
    /// The client's certificate or key is unusable, or they do not match.
    #[error(transparent)]
    InvalidIdentity(rustls::Error),
    /// The crypto provider does not support TLS 1.2 and 1.3.
    #[error(transparent)]
    ProtocolVersions(rustls::Error),
}

/// How a client verifies the server's certificate.
pub enum Trust<'a> {
    /// Only these CAs (PEM). One invalid certificate is an error, and an empty bundle trusts no server.
    CaBundle(&'a [u8]),
    /// The system's CAs, reloaded from disk. Invalid ones are skipped.
    System,
    /// The caller's own rules.
    Custom(Arc<dyn ServerCertVerifier>),
    /// Any certificate for any name. The server only has to prove that it holds the certificate's key.
    SkipVerify,
}

/// A client certificate chain and its private key, both PEM.
#[derive(Clone, Copy)]
pub struct Identity<'a> {
    pub certificate: &'a [u8],
    pub key: &'a [u8],
}

/// Builds a configuration for TLS 1.2 and 1.3. An empty `alpn` omits the extension, as `hyper-rustls` requires.
///
/// # Errors
/// The CA bundle or the identity is invalid.
pub fn client_config(
    trust: Trust<'_>,
    identity: Option<Identity<'_>>,
    alpn: &[&[u8]],
) -> Result<ClientConfig, TlsError> {
    let provider = Arc::new(ring::default_provider());
    let algorithms = provider.signature_verification_algorithms;
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(TlsError::ProtocolVersions)?;
    let builder = match trust {
        Trust::CaBundle(bundle) => builder.with_root_certificates(root_store(bundle)?),
        Trust::System => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(system_certificates());
            builder.with_root_certificates(roots)
        }
        Trust::Custom(verifier) => builder.dangerous().with_custom_certificate_verifier(verifier),
        Trust::SkipVerify => builder.dangerous().with_custom_certificate_verifier(Arc::new(NoVerifier(algorithms))),
    };
    let mut config = match identity {
        None => builder.with_no_client_auth(),
        Some(Identity { certificate, key }) => builder
            .with_client_auth_cert(parse_certificates(certificate)?, parse_key(key)?)
            .map_err(TlsError::InvalidIdentity)?,
    };
    config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(config)
}

/// Decodes every `CERTIFICATE` section, without checking its contents. The result may be empty.
///
/// # Errors
/// The PEM is malformed.
pub fn parse_certificates(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    CertificateDer::pem_slice_iter(text).collect::<Result<_, _>>().map_err(TlsError::Pem)
}

/// Decodes the first private key.
///
/// # Errors
/// The PEM is malformed or contains no key.
pub fn parse_key(text: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(text).map_err(TlsError::Pem)
}

/// Parses a PEM bundle of CAs. The result may be empty.
///
/// # Errors
/// Any certificate of the bundle is invalid.
pub fn root_store(bundle: &[u8]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in parse_certificates(bundle)? {
        roots.add(certificate).map_err(TlsError::InvalidCa)?;
    }
    Ok(roots)
}

/// Reads the system's CA certificates from disk, skipping unreadable files.
pub fn system_certificates() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

/// The verifier for [`Trust::SkipVerify`].
#[derive(Debug)]
struct NoVerifier(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for NoVerifier {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    /// Valid PEM whose contents are not X.509.
    const NOT_X509: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";

    /// A certificate for `m1` and its key, both PEM.
    fn self_signed() -> (String, String) {
        let issued = rcgen::generate_simple_self_signed(["m1".to_owned()]).unwrap();
        (issued.cert.pem(), issued.signing_key.serialize_pem())
    }

    async fn connects(trust: Trust<'_>, name: &'static str, (certificate, key): &(String, String)) -> bool {
        let server = rustls::ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(parse_certificates(certificate.as_bytes()).unwrap(), parse_key(key.as_bytes()).unwrap())
            .unwrap();
        let connector = TlsConnector::from(Arc::new(client_config(trust, None, &[]).unwrap()));
        let acceptor = TlsAcceptor::from(Arc::new(server));
        let (near, far) = tokio::io::duplex(1 << 16);
        let name = ServerName::try_from(name).unwrap();
        let (connected, _accepted) = tokio::join!(connector.connect(name, near), acceptor.accept(far));
        connected.is_ok()
    }

    #[tokio::test]
    async fn verifies_issuer_and_name_unless_skipped() {
        let (server, other) = (self_signed(), self_signed());
        assert!(connects(Trust::CaBundle(server.0.as_bytes()), "m1", &server).await);
        assert!(!connects(Trust::CaBundle(server.0.as_bytes()), "m2", &server).await);
        assert!(!connects(Trust::CaBundle(other.0.as_bytes()), "m1", &server).await);
        assert!(!connects(Trust::CaBundle(b""), "m1", &server).await);
        assert!(!connects(Trust::System, "m1", &server).await);
        assert!(connects(Trust::SkipVerify, "m2", &server).await);
    }

    #[test]
    fn rejects_partly_invalid_ca_bundle() {
        let (valid, _) = self_signed();
        let build = |rest: &str| client_config(Trust::CaBundle(format!("{valid}{rest}").as_bytes()), None, &[]);
        assert!(matches!(build(NOT_X509), Err(TlsError::InvalidCa(_))));
        assert!(matches!(build("-----BEGIN CERTIFICATE-----\nAAAA\n"), Err(TlsError::Pem(_))));
    }

    #[test]
    fn sets_identity_and_alpn() {
        let ((certificate, key), (_, other_key)) = (self_signed(), self_signed());
        let build = |key: &str| {
            let identity = Identity { certificate: certificate.as_bytes(), key: key.as_bytes() };
            client_config(Trust::SkipVerify, Some(identity), &[b"h2"])
        };
        let config = build(&key).unwrap();
        assert!(config.client_auth_cert_resolver.has_certs());
        assert_eq!(config.alpn_protocols, [b"h2".to_vec()]);
        assert!(matches!(build(&other_key), Err(TlsError::InvalidIdentity(_))));
        assert!(matches!(build(""), Err(TlsError::Pem(_))));
    }
}
