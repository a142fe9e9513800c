//! A bounded cache of the masters' access decisions.

use super::auth::Denial;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long access outlasts a deleted token or binding. The kubelet caches authenticated tokens for as long.
pub(super) const ALLOWED_TTL: Duration = Duration::from_secs(120);
/// How long a new binding may take to apply.
pub(super) const DENIED_TTL: Duration = Duration::from_secs(5);
const MAX_ENTRIES: usize = 1024;

/// A hash of the credential, so that no token stays in memory, and the subresources.
pub(super) type DecisionKey = ([u8; 32], &'static [&'static str]);

#[derive(Default)]
pub(super) struct DecisionCache(HashMap<DecisionKey, (Result<(), Denial>, Instant)>);

impl DecisionCache {
    pub(super) fn get(&self, key: &DecisionKey, now: Instant) -> Option<Result<(), Denial>> {
        self.0.get(key).filter(|(_, expiry)| now < *expiry).map(|(decision, _)| decision.clone())
    }

    /// Denials are evicted first, so that invalid tokens cannot displace valid ones.
    pub(super) fn insert(&mut self, key: DecisionKey, decision: Result<(), Denial>, now: Instant) {
        if self.0.len() >= MAX_ENTRIES {
            self.0.retain(|_, (decision, expiry)| decision.is_ok() && now < *expiry);
        }
        if self.0.len() < MAX_ENTRIES {
            let ttl = if decision.is_ok() { ALLOWED_TTL } else { DENIED_TTL };
            self.0.insert(key, (decision, now + ttl));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> DecisionKey {
        let mut hash = [0; 32];
        hash[..size_of::<usize>()].copy_from_slice(&number.to_le_bytes());
        (hash, &["metrics"])
    }

    #[test]
    fn a_flood_of_denials_is_bounded_and_displaces_no_grant() {
        let mut cache = DecisionCache::default();
        let now = Instant::now();
        cache.insert(key(0), Ok(()), now);
        for number in 1..3 * MAX_ENTRIES {
            cache.insert(key(number), Err(Denial::Unauthenticated), now);
        }
        assert!(cache.0.len() <= MAX_ENTRIES);
        assert_eq!(cache.get(&key(0), now), Some(Ok(())));
    }

    #[test]
    fn grants_are_bounded() {
        let mut cache = DecisionCache::default();
        let now = Instant::now();
        (0..MAX_ENTRIES + 5).for_each(|number| cache.insert(key(number), Ok(()), now));
        assert_eq!(cache.0.len(), MAX_ENTRIES);
    }
}
