//! A raw block volume cannot be in `volumeMounts`. Release 0.2.0 allows that for a privileged container.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::{Snapshot, Source};
use crate::check::upgrade::workload::{WORKLOADS, Workload, judge_containers};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::HashSet;

pub(super) const RULE: Rule = Rule { reads: &[WORKLOADS, &[CLAIMS]], judge };

const CLAIMS: Source = Source::new("v1", "PersistentVolumeClaim", "persistentvolumeclaims");
const REMEDY: &str = "List the volume in `volumeDevices` instead.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let block_claims = snapshot.list(CLAIMS).iter().filter(|claim| is_block(claim));
    let block_claims: HashSet<(&str, &str)> =
        block_claims.map(|claim| (meta::namespace(claim), meta::name(claim))).collect();

    judge_containers(snapshot, |workload, container| {
        let mounted = container.list("volumeMounts").iter().map(|mount| mount.text("name"));
        let blocks = mounted.filter(|name| is_block_volume(workload, name, &block_claims));

        let text = |name| format!("has the raw block volume {name} in volumeMounts, so its next pod stays Pending");
        blocks.map(|name| Problem::finding(text(name), REMEDY)).collect()
    })
}

fn is_block_volume(workload: Workload<'_>, name: &str, block_claims: &HashSet<(&str, &str)>) -> bool {
    // A StatefulSet's claim replaces a volume of the same name.
    if let Some(claim) = workload.object.list("spec.volumeClaimTemplates").iter().find(|it| meta::name(it) == name) {
        return is_block(claim);
    }

    workload.pod.list("spec.volumes").iter().filter(|volume| volume.text("name") == name).any(|volume| {
        let claim = (meta::namespace(workload.object), volume.text("persistentVolumeClaim.claimName"));

        block_claims.contains(&claim) || is_block(volume.at("ephemeral.volumeClaimTemplate"))
    })
}

fn is_block(claim: &Value) -> bool {
    claim.text("spec.volumeMode") == "Block"
}
