//! String interning for the names of kinds and their fields.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());

/// Interns a name. The memory is never freed: kinds have few names, they are compared on every request, and a recreated
/// CRD reuses its entries.
pub fn intern(name: &str) -> &'static str {
    let mut all = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(existing) = all.get(name) {
        return existing;
    }
    let name: &'static str = Box::leak(name.into());
    all.insert(name);
    name
}

/// Interns a list of names.
pub fn intern_all<'a>(names: impl Iterator<Item = &'a str>) -> &'static [&'static str] {
    static ALL: Mutex<BTreeSet<&'static [&'static str]>> = Mutex::new(BTreeSet::new());
    let names: Vec<&'static str> = names.map(intern).collect();
    let mut all = ALL.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(existing) = all.get(names.as_slice()) {
        return existing;
    }
    let names: &'static [&'static str] = names.leak();
    all.insert(names);
    names
}

#[cfg(test)]
mod tests {
    use super::intern;

    #[test]
    fn interning_returns_the_same_pointer() {
        let first = intern("crontabs");
        assert_eq!(first, "crontabs");
        assert!(std::ptr::eq(first, intern(&["cron", "tabs"].concat())));
    }

    /// Validation reads the schemas of rejected and dry-run CRDs too.
    #[test]
    fn reading_a_schema_interns_no_list_map_keys() {
        const KEY: &str = "key-of-a-rejected-crd";
        let schema = crate::crd::Structural::from_json(&serde_json::json!({ "x-kubernetes-list-map-keys": [KEY] }));
        assert_eq!(schema.keys, [KEY]);
        assert!(super::NAMES.lock().is_ok_and(|names| !names.contains(KEY)));
    }
}
