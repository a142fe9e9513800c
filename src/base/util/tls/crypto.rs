//! The crypto provider: ring's, with the additions of this module.

use super::ecdsa::{KeyLoader, P521_WITH_SHORTER_HASHES, WITH_SHA512};
use super::leaf::OriginalSignature;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::SignatureVerificationAlgorithm;
use rustls::{NamedGroup, SignatureScheme};
use std::sync::{Arc, LazyLock};

/// Built once. rustls requires static lists.
pub(super) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let standard = ring_provider().signature_verification_algorithms;

    let mut for_chains: Vec<&'static dyn SignatureVerificationAlgorithm> = Vec::new();
    for algorithm in [standard.all, WITH_SHA512, P521_WITH_SHORTER_HASHES].concat() {
        for_chains.push(Box::leak(Box::new(OriginalSignature(algorithm))));
    }

    let mut for_handshakes = standard.mapping.to_vec();
    for_handshakes.push((SignatureScheme::ECDSA_NISTP521_SHA512, WITH_SHA512));

    WebPkiSupportedAlgorithms { all: for_chains.leak(), mapping: for_handshakes.leak() }
});

/// rustls deprecates this provider in favor of aws-lc-rs, which would be a second cryptography library to compile.
#[expect(deprecated, reason = "ring lacks post-quantum key exchange, which no peer requires")]
fn ring_provider() -> CryptoProvider {
    ring::default_provider()
}

/// A client sends a key share for its first group, so the slow P-384 comes last.
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider =
        CryptoProvider { signature_verification_algorithms: *ALGORITHMS, key_provider: &KeyLoader, ..ring_provider() };
    provider.kx_groups.sort_by_key(|group| group.name() == NamedGroup::secp384r1);

    Arc::new(provider)
}

/// Without key exchange on P-384. A server would choose it whenever a client lists it, as nearly all do, and spend
/// another round trip to ask for that key share. Certificates may still use the curve.
pub fn server_provider() -> Arc<CryptoProvider> {
    let mut provider = Arc::unwrap_or_clone(provider());
    provider.kx_groups.retain(|group| group.name() != NamedGroup::secp384r1);

    Arc::new(provider)
}
