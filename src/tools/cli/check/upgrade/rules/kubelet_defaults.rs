//! A node's configuration that omits a restriction gets the value that generated ones have.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::Snapshot;

pub(super) const RULE: Rule = Rule { reads: &[], judge };

const TEXT: &str = "without `kubelet.allowedUnsafeSysctls`, pods with unsafe sysctls are rejected; without `kubelet.evictionHard`, \
                    pods are evicted below 100Mi of memory or 5% of the disk";
const REMEDY: &str = "List the sysctls that pods need. For no thresholds, set `evictionHard: {}`.";

fn judge(_: &Snapshot) -> Vec<Entry> {
    vec![Problem::unknown(TEXT, REMEDY).about("hand-written configurations")]
}
