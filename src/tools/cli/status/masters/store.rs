//! Store usage and its warnings in `raftsman status`.

use serde::{Deserialize, Serialize};

/// `status` warns from this percentage of the quota.
const WARN_PERCENT: u64 = 80;

/// The store's usage, as a master reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StoreUsage {
    used_bytes: u64,
    quota_bytes: u64,
    low_disks: Vec<String>,
    out_of_disk: bool,
    /// Whether new objects are rejected.
    pub full: bool,
}

impl StoreUsage {
    pub(super) fn text(&self) -> String {
        let percent = self.used_bytes.saturating_mul(100) / self.quota_bytes.max(1);
        let advice = if self.out_of_disk {
            "; new objects are refused until the masters have free disk space"
        } else if self.full {
            "; new objects are refused: delete objects, or raise `storeQuota` on all masters"
        } else if percent >= WARN_PERCENT {
            "; at 100% new objects are refused: delete objects, or raise `storeQuota` on all masters"
        } else {
            ""
        };

        let low =
            self.low_disks.iter().map(|name| format!("{name}: the store's disk is nearly full; free space on it\n"));
        let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        let low = low.collect::<Vec<_>>().concat();

        let used = mib(self.used_bytes);
        let quota = mib(self.quota_bytes);
        format!("{low}\nStore: {used:.1} of {quota:.1} MiB ({percent}%){advice}\n")
    }
}
