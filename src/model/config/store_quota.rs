//! The configured limit on the size of the replicated store.

use raftsman_apimachinery::quantity::Quantity;
use serde::{Deserialize, Serialize};

/// The smallest accepted quota: below it a cluster's built-in objects leave no useful room.
const MINIMUM: u64 = 16 << 20;

/// A size in bytes, written as a number or as a quantity such as `2Gi`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "serde_json::Value", into = "String")]
pub struct StoreQuota(pub u64);

impl TryFrom<serde_json::Value> for StoreQuota {
    type Error = String;

    fn try_from(value: serde_json::Value) -> Result<Self, String> {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let bytes = text.parse::<Quantity>().ok().and_then(|quantity| u64::try_from(quantity.value()).ok());
        let quota = bytes.filter(|bytes| *bytes >= MINIMUM).map(Self);
        quota.ok_or_else(|| format!("storeQuota: {text:?} is not a size of at least 16Mi; write it like 512Mi or 2Gi"))
    }
}

impl From<StoreQuota> for String {
    fn from(quota: StoreQuota) -> Self {
        Quantity::from_bytes(i64::try_from(quota.0).unwrap_or(i64::MAX)).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_quota_and_enforces_minimum() {
        let read = serde_yaml::from_str::<StoreQuota>;
        assert_eq!(read("2Gi").unwrap(), StoreQuota(2 << 30));
        assert_eq!(read("100000000").unwrap(), StoreQuota(100_000_000));
        assert_eq!(serde_yaml::to_string(&StoreQuota(2 << 30)).unwrap(), "2Gi\n");
        for invalid in ["2GB", "512m", "0", "-1Gi", "true"] {
            assert!(read(invalid).unwrap_err().to_string().contains("at least 16Mi"), "{invalid}");
        }
    }
}
