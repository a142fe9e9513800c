//! With `runAsNonRoot`, a container does not start if its image names its user, because a name may stand for root.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::Snapshot;
use crate::check::upgrade::workload::{WORKLOADS, judge_containers};
use raftsman_apimachinery::value::At;
use raftsman_runtime::SELF_IMAGE;

pub(super) const RULE: Rule = Rule { reads: &[WORKLOADS], judge };

const REMEDY: &str = "Set `runAsUser`. A running pod shows the number in status.containerStatuses[].user.linux.uid.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    judge_containers(snapshot, |workload, container| {
        let must_not_be_root = workload.security_setting(container, "runAsNonRoot") == true;
        if !must_not_be_root || !workload.security_setting(container, "runAsUser").is_null() {
            return Vec::new();
        }

        // The image of the gateway, which each node makes from its binary, has a numeric user.
        let image = container.text("image");
        if image == SELF_IMAGE {
            return Vec::new();
        }

        let text = format!("has runAsNonRoot, and does not start or restart if the user of image {image} is a name");
        vec![Problem::unknown(text, REMEDY)]
    })
}
