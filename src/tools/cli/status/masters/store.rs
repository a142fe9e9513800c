//! Store usage in `raftsman status`.

use serde::{Deserialize, Serialize};

/// The store's usage, as a master reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StoreUsage {
    used_bytes: u64,
    quota_bytes: u64,
    low_disks: Vec<String>,
    out_of_disk: bool,
    /// Whether new objects are rejected.
    full: bool,
}

impl StoreUsage {
    pub(super) fn text(&self) -> String {
        let percent = self.used_bytes.saturating_mul(100) / self.quota_bytes.max(1);
        let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);

        format!("\nStore: {:.1} of {:.1} MiB ({percent}%)\n", mib(self.used_bytes), mib(self.quota_bytes))
    }
}
