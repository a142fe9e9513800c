//! Interns the `reason` of webhook denials. Some webhooks put a message there that differs for every object, so the
//! memory for reasons is limited.

use parking_lot::Mutex;
use std::collections::BTreeSet;

const MAX_CUSTOM_REASONS: usize = 1024;
const MAX_CUSTOM_BYTES: usize = 256 << 10;

/// The values of Kubernetes' `StatusReason`. Clients act on these, so they are passed on whatever the limits.
const STANDARD_REASONS: [&str; 19] = [
    "AlreadyExists",
    "BadRequest",
    "Conflict",
    "Expired",
    "Forbidden",
    "Gone",
    "InternalError",
    "Invalid",
    "MethodNotAllowed",
    "NotAcceptable",
    "NotFound",
    "RequestEntityTooLarge",
    "ServerTimeout",
    "ServiceUnavailable",
    "StorageReadError",
    "Timeout",
    "TooManyRequests",
    "Unauthorized",
    "UnsupportedMediaType",
];

struct Reasons {
    custom: BTreeSet<&'static str>,
    bytes: usize,
}

impl Reasons {
    const fn new() -> Self {
        Self { custom: BTreeSet::new(), bytes: 0 }
    }

    fn intern(&mut self, reason: &str) -> &'static str {
        let standard = STANDARD_REASONS.into_iter().find(|standard| *standard == reason);
        if let Some(known) = standard.or_else(|| self.custom.get(reason).copied()) {
            return known;
        }
        if self.custom.len() >= MAX_CUSTOM_REASONS || self.bytes + reason.len() > MAX_CUSTOM_BYTES {
            return "";
        }
        let reason: &'static str = Box::leak(reason.into());
        self.custom.insert(reason);
        self.bytes += reason.len();
        reason
    }
}

/// Returns the reason, or an empty one if it is new and does not fit the limits.
pub(super) fn intern(reason: &str) -> &'static str {
    static REASONS: Mutex<Reasons> = Mutex::new(Reasons::new());
    REASONS.lock().intern(reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_custom_reasons_are_dropped_at_the_limits() {
        let mut reasons = Reasons::new();
        assert_eq!(reasons.intern(&"x".repeat(MAX_CUSTOM_BYTES + 1)), "");
        for number in 0..MAX_CUSTOM_REASONS {
            let reason = format!("pod {number} has no owner");
            assert_eq!(reasons.intern(&reason), reason);
        }
        assert_eq!(reasons.intern("another pod has no owner"), "");
        assert_eq!(reasons.intern("pod 0 has no owner"), "pod 0 has no owner");
        assert_eq!(reasons.intern("Forbidden"), "Forbidden");
    }
}
