//! The crypto provider: ring's, with the additions of this module.

use super::ecdsa::{KeyLoader, P521_WITH_SHORTER_HASHES, WITH_SHA512};
use super::leaf::OriginalSignature;
use rustls::SignatureScheme;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::SignatureVerificationAlgorithm;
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

pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        signature_verification_algorithms: *ALGORITHMS,
        key_provider: &KeyLoader,
        ..ring_provider()
    })
}
