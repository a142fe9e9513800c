//! The members of a federation must be inside the upgrade window too.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::{Snapshot, Source};
use raftsman_api::release::{OLDEST_RELEASE, is_too_old};
use serde_json::Value;

pub(super) const RULE: Rule = Rule { reads: &[&[PROFILES]], judge };

const PROFILES: Source = Source::new("multicluster.x-k8s.io/v1alpha1", "ClusterProfile", "clusterprofiles").custom();
const REMEDY: &str = "Upgrade that member first, or remove it from the federation.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let is_old = |profile: &&Value| profile["status"]["version"]["kubernetes"].as_str().is_some_and(is_too_old);
    let text = format!(
        "runs a release older than {OLDEST_RELEASE}, so its autoscaled replicas are not counted, and pods can reach its VXLAN port"
    );

    snapshot.list(PROFILES).iter().filter(is_old).map(|profile| Problem::finding(&text, REMEDY).of(profile)).collect()
}
