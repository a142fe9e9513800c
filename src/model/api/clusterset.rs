//! How an imported Service reaches the nodes: as an ordinary "derived" Service whose name follows from the import's.

/// The DNS zone of imported Services.
pub const DOMAIN: &str = "clusterset.local";
/// On a derived Service and its EndpointSlices: the name of the ServiceImport.
pub const SERVICE_NAME_LABEL: &str = "multicluster.kubernetes.io/service-name";
/// On an imported EndpointSlice: the cluster that exports its endpoints.
pub const SOURCE_CLUSTER_LABEL: &str = "multicluster.kubernetes.io/source-cluster";
/// The controller that writes ServiceImports and derived Services.
pub const IMPORT_CONTROLLER: &str = "federation-service-import-controller";

const SEPARATOR: &str = "-mcs-";
const MAX_PREFIX_CHARS: usize = 40;
const HASH_DIGITS: usize = 16;

/// The name of the Service that implements an import. Masters and nodes of all versions must agree on it.
pub fn derived_name(import: &str) -> String {
    let fnv1a = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    let hash = import.bytes().fold(0xcbf2_9ce4_8422_2325, fnv1a);
    let prefix: String = import.chars().take(MAX_PREFIX_CHARS).collect();
    format!("{prefix}{SEPARATOR}{hash:0HASH_DIGITS$x}")
}

/// Whether a Service's name is a [`derived_name`]. The hash of an import whose name was truncated cannot be verified.
pub fn is_derived_name(name: &str) -> bool {
    let Some((prefix, hash)) = name.rsplit_once(SEPARATOR) else { return false };
    let is_hash = hash.len() == HASH_DIGITS && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hash && (prefix.len() == MAX_PREFIX_CHARS || derived_name(prefix) == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derived_names_are_stable_distinct_and_fit_a_label() {
        assert_eq!(derived_name("a"), "a-mcs-af63dc4c8601ec8c");
        let [first, second] = ["x", "y"].map(|last| derived_name(&("a".repeat(62) + last)));
        assert_ne!(first, second);
        assert!(first.len() <= 63 && is_derived_name(&first));
        assert!(is_derived_name(&derived_name("a-mcs-b")));
        for name in ["web", "web-mcs-1", "web-mcs-af63dc4c8601ec8c"] {
            assert!(!is_derived_name(name), "{name}");
        }
    }
}
