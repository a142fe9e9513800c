//! Continue tokens, in upstream's form: base64 of a small JSON object.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/storage/continue.go`.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::time;
use raftsman_state::ObjectName;
use serde::{Deserialize, Serialize};

/// How long later pages are served at the first page's revision. Every change since makes that more expensive, and
/// upstream guarantees no more.
const TOKEN_TTL_SECONDS: i64 = 5 * 60;

/// The position at which a list continues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ContinueToken {
    /// `meta.k8s.io/v1`.
    v: String,
    /// The list's revision; -1 to continue at the latest one, after the original was compacted.
    rv: i64,
    /// Namespace (empty for cluster-scoped kinds) and name of the last object returned.
    start: (String, String),
    /// When the first page was served, RFC 3339. Empty in inconsistent tokens.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    at: String,
}

impl ContinueToken {
    /// Continues after `last` at `revision`, for a list that started at the time `at`.
    pub(super) fn new(revision: u64, at: &str, last: &ObjectName) -> Self {
        Self { rv: i64::try_from(revision).unwrap_or(-1), at: at.to_owned(), ..Self::inconsistent(last) }
    }

    /// Continues after `last` at the latest revision.
    pub(super) fn inconsistent(last: &ObjectName) -> Self {
        let start = (last.namespace.to_string(), last.name.to_string());
        Self { v: "meta.k8s.io/v1".to_owned(), rv: -1, start, at: String::new() }
    }

    /// When the list started; `None` for an inconsistent token, whose next page restarts the clock.
    pub(super) fn started_at(&self) -> Option<&str> {
        (!self.at.is_empty()).then_some(self.at.as_str())
    }

    /// Whether the token has expired.
    pub(super) fn is_too_old(&self, now: &str) -> bool {
        self.started_at().and_then(|at| time::elapsed(at, now)).is_some_and(|seconds| seconds > TOKEN_TTL_SECONDS)
    }

    /// The revision; `None` for an inconsistent token.
    pub(super) fn revision(&self) -> Option<u64> {
        u64::try_from(self.rv).ok()
    }

    pub(super) fn last(&self) -> ObjectName {
        ObjectName { namespace: self.start.0.as_str().into(), name: self.start.1.as_str().into() }
    }

    pub(super) fn encode(&self) -> String {
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).unwrap_or_default())
    }

    /// Decodes a client's token.
    ///
    /// # Errors
    ///
    /// 400 if it is malformed.
    pub(super) fn decode(text: &str) -> Result<Self, Status> {
        let invalid = || Status::bad_request("continue key is not valid");
        let bytes = URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).map_err(|_| invalid())?;
        let token: Self = serde_json::from_slice(&bytes).map_err(|_| invalid())?;
        if token.v == "meta.k8s.io/v1" && token.rv >= -1 { Ok(token) } else { Err(invalid()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_round_trip_and_malformed_ones_are_rejected() {
        let last = ObjectName { namespace: "default".into(), name: "a".into() };
        let token = ContinueToken::new(7, "2026-01-02T15:04:05Z", &last);
        assert_eq!(ContinueToken::decode(&token.encode()).unwrap(), token);
        assert_eq!(token.last(), last);
        assert_eq!(token.revision(), Some(7));
        assert_eq!(ContinueToken::inconsistent(&last).revision(), None);
        for bad in ["", "x", "e30", "eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6LTUsInN0YXJ0IjpbImEiLCJiIl19"] {
            assert_eq!(ContinueToken::decode(bad).unwrap_err().code, 400, "{bad}");
        }
    }

    #[test]
    fn tokens_expire_five_minutes_after_the_first_page() {
        let last = ObjectName { namespace: "default".into(), name: "a".into() };
        let token = ContinueToken::new(7, "2026-01-02T15:00:00Z", &last);
        assert!(!token.is_too_old("2026-01-02T15:05:00Z"));
        assert!(token.is_too_old("2026-01-02T15:05:01Z"));
        // A master whose clock is behind, and a token without a time.
        assert!(!token.is_too_old("2026-01-02T14:00:00Z"));
        assert!(!ContinueToken::inconsistent(&last).is_too_old("2026-01-02T15:05:01Z"));
        let older = ContinueToken::decode("eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6NSwic3RhcnQiOlsiYSIsImIiXX0").unwrap();
        assert_eq!((older.revision(), older.is_too_old("2026-01-02T15:05:01Z")), (Some(5), false));
    }
}
