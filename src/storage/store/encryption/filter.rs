//! Selects the objects to encrypt.

use memchr::memmem::Finder;
use raftsman_state::Resource;

/// Matches objects by resource name.
#[derive(Clone)]
pub(crate) struct ResourceFilter {
    resources: Vec<Resource>,
    /// Searchers for each resource name in an encoded transaction.
    finders: Vec<Finder<'static>>,
}

/// Returns a searcher for an encoded name: its length (one byte up to 127), then its bytes.
fn name_finder(name: &str) -> Finder<'static> {
    let mut bytes = Vec::with_capacity(name.len() + 2);
    crate::codec::encode_length(name.len(), &mut bytes);
    bytes.extend_from_slice(name.as_bytes());
    Finder::new(&bytes).into_owned()
}

impl ResourceFilter {
    pub(crate) fn new(mut resources: Vec<Resource>) -> Self {
        resources.sort();
        resources.dedup();
        let finders = resources.iter().map(|resource| name_finder(resource.as_str())).collect();
        Self { resources, finders }
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.resources.iter().map(|resource| resource.as_str().to_owned()).collect()
    }

    pub(crate) fn matches(&self, resource: &Resource) -> bool {
        self.resources.contains(resource)
    }

    /// Whether an encoded transaction may contain a matching object. Any that does contains the resource name.
    /// Searching is cheaper than decoding, and a false positive only encrypts more than necessary.
    pub(crate) fn may_match_txn(&self, txn: &[u8]) -> bool {
        self.finders.iter().any(|name| name.find(txn).is_some())
    }
}
