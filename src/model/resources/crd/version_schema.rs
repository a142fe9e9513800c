//! The schema of one version of a CRD, parsed on first use.

use super::Structural;
use serde_json::Value;
use std::sync::{Arc, OnceLock};

pub(super) struct VersionSchema {
    read_json: Box<dyn Fn() -> Value + Send + Sync>,
    parsed: OnceLock<Parsed>,
}

struct Parsed {
    root: Structural,
    metadata: Structural,
}

impl VersionSchema {
    /// `read_json` returns the version's `openAPIV3Schema`, or null if it has none.
    pub(super) fn new(read_json: impl Fn() -> Value + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { read_json: Box::new(read_json), parsed: OnceLock::new() })
    }

    pub(super) fn json(&self) -> Value {
        (self.read_json)()
    }

    pub(super) fn root(&self) -> &Structural {
        &self.parsed().root
    }

    /// The constraints on `metadata`.
    pub(super) fn metadata(&self) -> &Structural {
        &self.parsed().metadata
    }

    fn parsed(&self) -> &Parsed {
        self.parsed.get_or_init(|| {
            let json = self.json();
            let root = Structural::for_resource(json.is_object().then_some(&json));

            Parsed { root, metadata: Structural::for_metadata(&json) }
        })
    }
}
