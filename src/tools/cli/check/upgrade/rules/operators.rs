//! What an operator creates next is in its code, not in the cluster.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::Snapshot;
use crate::check::upgrade::workload::WORKLOADS;
use raftsman_apimachinery::meta;
use std::collections::BTreeSet;

pub(super) const RULE: Rule = Rule { reads: &[WORKLOADS], judge };

const TEXT: &str = "what its operator creates next must pass Kubernetes' validation, and gets no default `maxSkew`";
const REMEDY: &str = "Search the operator's log for the warning \"Kubernetes rejects this\". One that works with Kubernetes 1.36 needs no change.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let mut owners = BTreeSet::new();
    for object in WORKLOADS.iter().flat_map(|source| snapshot.list(*source)) {
        // The groups of custom resources have a dot, and those of the built-in controllers do not.
        let owner = meta::controller(object).filter(|owner| owner.api_version.contains('.'));
        owners.extend(owner.map(|owner| format!("{} {}/{}", owner.kind, meta::namespace(object), owner.name)));
    }

    owners.into_iter().map(|owner| Problem::unknown(TEXT, REMEDY).about(owner)).collect()
}
