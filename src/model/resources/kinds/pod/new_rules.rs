//! Marks the causes of rules that release 0.1 did not enforce.
//!
//! The write path waives marked causes for objects that are derived from stored ones, so that a stored workload keeps
//! creating its pods. A cause may be marked only if release 0.1 accepted the value: then a waiver admits nothing that was
//! not admitted before. A rule that protects nodes or other tenants is never marked.
//!
//! The mark is a prefix of the cause's reason, which holds no input of the client. The write path removes it.

use crate::kinds::check::supported;
use raftsman_apimachinery::status::Cause;

const MARK: &str = "NewRule:";

pub fn mark(mut cause: Cause) -> Cause {
    if !is_marked(&cause) {
        cause.reason.insert_str(0, MARK);
    }
    cause
}

pub fn mark_all(causes: impl IntoIterator<Item = Cause>) -> Vec<Cause> {
    causes.into_iter().map(mark).collect()
}

pub fn is_marked(cause: &Cause) -> bool {
    cause.reason.starts_with(MARK)
}

pub fn unmark(cause: &mut Cause) {
    if let Some(reason) = cause.reason.strip_prefix(MARK) {
        cause.reason = reason.to_owned();
    }
}

/// Marks the causes for an empty value, which release 0.1 took for unset.
pub(super) fn mark_if_empty(value: &str, causes: Vec<Cause>) -> Vec<Cause> {
    if value.is_empty() { mark_all(causes) } else { causes }
}

/// Validates an enum field that is a pointer upstream, so that an empty string is a value.
pub(super) fn optional_enum(path: &str, value: &Option<String>, allowed: &[&str]) -> Vec<Cause> {
    mark_if_empty(value.as_deref().unwrap_or_default(), supported(path, value, allowed))
}

/// Marks the cause of a new rule that upstream reports in place of the `hidden` ones, unless its waiver would let them pass.
pub(super) fn in_place_of(hidden: &[Cause], cause: Cause) -> Cause {
    if hidden.iter().all(is_marked) { mark(cause) } else { cause }
}
