//! Maps store errors to API `Status` errors.

use raftsman_apimachinery::status::Status;
use raftsman_state::store::StoreError;
use serde_json::json;

pub(crate) fn store_error(error: &StoreError) -> Status {
    match error {
        StoreError::NoLeader(_)
        | StoreError::Closed
        | StoreError::Removed(_)
        | StoreError::Leaving
        | StoreError::Stalled => Status::unavailable(error.to_string()),
        StoreError::Unknown { .. } => Status {
            details: Some(json!({ "retryAfterSeconds": 1 })),
            ..Status::new(504, "Timeout", format!("Timeout: {error}; check whether it took effect before retrying"))
        },
        StoreError::Behind { requested, current } => Status {
            details: Some(json!({
                "retryAfterSeconds": 1,
                "causes": [{ "reason": "ResourceVersionTooLarge", "message": "Too large resource version" }],
            })),
            ..Status::new(
                504,
                "Timeout",
                format!("Timeout: Too large resource version: {requested}, current: {current}"),
            )
        },
        StoreError::Overloaded(_) => Status {
            details: Some(json!({ "retryAfterSeconds": 1 })),
            ..Status::new(429, "TooManyRequests", error.to_string())
        },
        StoreError::TooLarge { .. } => {
            Status::new(413, "RequestEntityTooLarge", format!("Request entity too large: {error}"))
        }
        StoreError::Full(_) => Status::new(507, "InsufficientStorage", error.to_string()),
        StoreError::Storage(_) | StoreError::TooOld { .. } => Status::internal(error.to_string()),
    }
}

/// The error for a leader task that writes after its term has ended.
pub(super) fn leadership_lost(term: u64) -> Status {
    Status::unavailable(format!("the leadership of term {term} has ended"))
}
