//! Certificates and trust anchors in pods' volumes: what masters and nodes agree on.

/// The resource of ClusterTrustBundles; every node has all.
pub const TRUST_BUNDLES: &str = "certificates.k8s.io/clustertrustbundles";
/// The resource of PodCertificateRequests.
pub const POD_REQUESTS: &str = "certificates.k8s.io/podcertificaterequests";
/// Keys that a pod may ask for.
pub const KEY_TYPES: &[&str] = &["RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"];
