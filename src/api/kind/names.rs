//! The names of kinds and of their fields, each kept once.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());

/// The one copy of a name. It is never given back: kinds have few names, they are compared with every request, and a definition that
/// comes again finds its own.
pub fn kept(name: &str) -> &'static str {
    let mut all = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = all.get(name) {
        return known;
    }
    let name: &'static str = Box::leak(name.into());
    all.insert(name);
    name
}

/// The one copy of a list of names.
pub fn kept_all<'a>(names: impl Iterator<Item = &'a str>) -> &'static [&'static str] {
    static ALL: Mutex<BTreeSet<&'static [&'static str]>> = Mutex::new(BTreeSet::new());
    let names: Vec<&'static str> = names.map(kept).collect();
    let mut all = ALL.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = all.get(names.as_slice()) {
        return known;
    }
    let names: &'static [&'static str] = names.leak();
    all.insert(names);
    names
}

#[cfg(test)]
mod tests {
    use super::kept;

    #[test]
    fn a_name_is_kept_once() {
        let first = kept("crontabs");
        assert_eq!(first, "crontabs");
        assert!(std::ptr::eq(first, kept(&["cron", "tabs"].concat())));
    }

    /// Validation reads the schemas of rejected and dry-run CRDs too.
    #[test]
    fn reading_a_schema_interns_no_list_map_keys() {
        const KEY: &str = "key-of-a-rejected-crd";
        let schema = crate::custom::Structural::read(&serde_json::json!({ "x-kubernetes-list-map-keys": [KEY] }));
        assert_eq!(schema.keys, [KEY]);
        assert!(super::NAMES.lock().is_ok_and(|names| !names.contains(KEY)));
    }
}
