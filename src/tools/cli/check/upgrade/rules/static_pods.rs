//! A static pod's file gets only Kubernetes' defaults. Its mirror pod does not show which values were defaults.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::Snapshot;
use crate::check::upgrade::workload::{PODS, is_static};
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) const RULE: Rule = Rule { reads: &[&[PODS]], judge };

const REMEDY: &str = "Set the field in the static pod's file on its node.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let mut entries = Vec::new();

    for pod in snapshot.list(PODS).iter().filter(|pod| is_static(pod)) {
        if pod.list("spec.topologySpreadConstraints").iter().any(|constraint| constraint.int("maxSkew") == Some(1)) {
            entries.push(Problem::unknown("is rejected if its file omits maxSkew", REMEDY).of(pod));
        }
        if pod.list("spec.initContainers").iter().chain(pod.list("spec.containers")).any(may_have_default_policy) {
            entries.push(
                Problem::unknown("pulls its image at every start if its file omits imagePullPolicy", REMEDY).of(pod),
            );
        }
    }

    entries
}

/// The default for `IMAGE:latest@DIGEST` changes to `Always`.
fn may_have_default_policy(container: &Value) -> bool {
    container.text("image").contains(":latest@") && container.text("imagePullPolicy") == "IfNotPresent"
}
