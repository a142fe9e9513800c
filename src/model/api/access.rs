//! Grants of `raftsman access`.

/// Holds the service account of each grant. It is apart from the namespaces that they may edit, where a person could issue a
/// token without an expiry.
pub const ACCOUNTS_NAMESPACE: &str = "raftsman-access";
