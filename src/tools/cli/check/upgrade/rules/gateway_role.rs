//! The gateway does not become ready while it is forbidden to read a kind that it watches.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::{Snapshot, Source};
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) const RULE: Rule = Rule { reads: &[&[ROLE]], judge };

const ROLE: Source =
    Source::new("rbac.authorization.k8s.io/v1", "ClusterRole", "clusterroles").named("raftsman-gateway");

/// What a role from an earlier manifest may lack.
const RESOURCES: [&str; 7] =
    ["configmaps", "listenersets", "grpcroutes", "tlsroutes", "tcproutes", "udproutes", "backendtlspolicies"];
const REMEDY: &str = "Run `raftsman gateway --manifest | kubectl apply -f -` before the upgrade.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let mut entries = Vec::new();

    for role in snapshot.list(ROLE) {
        let missing: Vec<&str> = RESOURCES.into_iter().filter(|resource| !grants(role, resource)).collect();

        if !missing.is_empty() {
            let text = format!("lacks {}, so the gateway's next pod does not become ready", missing.join(", "));
            entries.push(Problem::finding(text, REMEDY).of(role));
        }
    }

    entries
}

fn grants(role: &Value, resource: &str) -> bool {
    let mut granted = role.list("rules").iter().flat_map(|rule| rule.list("resources"));

    granted.any(|name| name == resource || name == "*")
}
