//! A `workingDir` that the image lacks is created for root, and no longer for the container's user.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::Snapshot;
use crate::check::upgrade::workload::{WORKLOADS, judge_containers};
use raftsman_apimachinery::value::At;
use std::path::Path;

pub(super) const RULE: Rule = Rule { reads: &[WORKLOADS], judge };

const REMEDY: &str = "Create the directory in the image, or mount an emptyDir there.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    judge_containers(snapshot, |workload, container| {
        let directory = container.text("workingDir");
        let mut mount_points = container.list("volumeMounts").iter().map(|mount| Path::new(mount.text("mountPath")));

        let exists = matches!(directory, "" | "/") || mount_points.any(|path| path == Path::new(directory));
        if exists || workload.security_setting(container, "runAsUser") == 0 {
            return Vec::new();
        }

        let text =
            format!("cannot write to its workingDir {directory} if its image lacks that and its user is not root");
        vec![Problem::unknown(text, REMEDY)]
    })
}
