//! Parses the certificate and key of a TLS Secret.

use raftsman_util::tls::{certified_key, parse_certificates, parse_key};
use rustls::sign::CertifiedKey;

/// Parses a PEM certificate chain and its key, and checks that they match.
///
/// # Errors
///
/// A user-facing message that says what is invalid.
pub fn parse(chain: &[u8], key: &[u8]) -> Result<CertifiedKey, String> {
    let chain =
        parse_certificates(chain).map_err(|error| format!("tls.crt is not a valid PEM certificate: {error}"))?;
    if chain.is_empty() {
        return Err("tls.crt contains no PEM certificate".to_owned());
    }
    let key = parse_key(key).map_err(|error| format!("tls.key is not a valid PEM key: {error}"))?;

    certified_key(chain, key).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => format!("tls.key is not the key of tls.crt: {error}"),
        rustls::Error::InvalidCertificate(reason) => format!("tls.crt cannot be used: {reason}"),
        _ => format!("tls.key cannot be used: {error}"),
    })
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn key_must_match_certificate() {
        let [first, other] =
            ["a.com", "b.com"].map(|host| rcgen::generate_simple_self_signed(vec![host.to_owned()]).unwrap());
        let chain = first.cert.pem();
        let key = first.signing_key.serialize_pem();
        assert!(parse(chain.as_bytes(), key.as_bytes()).is_ok());
        let error = parse(chain.as_bytes(), other.signing_key.serialize_pem().as_bytes()).unwrap_err();
        assert!(error.contains("not the key"), "{error}");
        assert!(parse(b"x", key.as_bytes()).unwrap_err().contains("tls.crt"));
        assert!(parse(chain.as_bytes(), b"x").unwrap_err().contains("tls.key"));
    }
}
