//! A `workingDir` that the image lacks is created for root, and no longer for the container's user.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::Snapshot;
use crate::check::upgrade::workload::{WORKLOADS, Workload, judge_containers};
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::path::Path;

pub(super) const RULE: Rule = Rule { reads: &[WORKLOADS], judge };

const IN_IMAGE: &str = "Create the directory in the image, or mount an emptyDir there.";
const IN_VOLUME: &str = "Create the directory in an init container, or make the volume's mount point the workingDir.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    judge_containers(snapshot, |workload, container| judge_container(workload, container).into_iter().collect())
}

fn judge_container(workload: Workload<'_>, container: &Value) -> Option<Problem> {
    let directory = container.text("workingDir");
    let user = workload.security_setting(container, "runAsUser");
    if matches!(directory, "" | "/") || user == 0 {
        return None;
    }

    let text = format!("cannot write to its workingDir {directory}");
    let mounts =
        container.list("volumeMounts").iter().filter(|mount| Path::new(directory).starts_with(mount_point(mount)));
    let Some(mount) = mounts.max_by_key(|mount| mount_point(mount).components().count()) else {
        return Some(Problem::unknown(format!("{text} if its image lacks that and its user is not root"), IN_IMAGE));
    };
    if mount_point(mount) == Path::new(directory) {
        return None;
    }

    let mut volumes = workload.pod.list("spec.volumes").iter();
    let is_empty_dir = volumes.any(|volume| volume.at("name") == mount.at("name") && volume.has("emptyDir"));
    let starts_empty = is_empty_dir && workload.pod.list("spec.initContainers").is_empty();

    Some(if starts_empty && !user.is_null() {
        Problem::finding(format!("{text}, which is created for root in an emptyDir"), IN_VOLUME)
    } else {
        Problem::unknown(format!("{text} if its volume lacks that and its user is not root"), IN_VOLUME)
    })
}

fn mount_point(mount: &Value) -> &Path {
    Path::new(mount.text("mountPath"))
}
