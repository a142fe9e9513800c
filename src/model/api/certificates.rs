//! Constants for pod certificate and trust bundle volumes, shared by masters and nodes.

/// The ClusterTrustBundle resource. Every node receives all bundles.
pub const TRUST_BUNDLES: &str = "certificates.k8s.io/clustertrustbundles";
/// The PodCertificateRequest resource.
pub const POD_REQUESTS: &str = "certificates.k8s.io/podcertificaterequests";
/// Key types that a pod may request.
pub const KEY_TYPES: &[&str] = &["RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"];
