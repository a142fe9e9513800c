//! Whether a pod may start on its volumes.

use k8s_openapi::api::core::v1::{Pod, Volume};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Directory {
    Missing,
    Empty,
    Populated,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VolumeFacts {
    pub directory: Directory,
    /// The API records that the directory has existed, and nobody has accepted its loss.
    pub was_created: bool,
    /// The node has seen files in it.
    pub was_populated: bool,
    /// A pod has had it mounted since then, and may have deleted its own files.
    pub is_in_use: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MountPlan {
    Use,
    Create,
    RefuseMissing,
    RefuseEmptied,
}

/// For a local-path directory.
pub fn plan_mount(facts: VolumeFacts) -> MountPlan {
    match facts.directory {
        Directory::Missing if facts.was_created => MountPlan::RefuseMissing,
        Directory::Missing => MountPlan::Create,
        Directory::Empty if expects_files(facts) => MountPlan::RefuseEmptied,
        Directory::Empty | Directory::Populated => MountPlan::Use,
    }
}

/// The next value of [`VolumeFacts::was_populated`].
pub fn expects_files(facts: VolumeFacts) -> bool {
    match facts.directory {
        Directory::Populated => true,
        Directory::Empty if facts.is_in_use => false,
        Directory::Empty | Directory::Missing => facts.was_populated && facts.was_created,
    }
}

/// Whether the pod waits until any other pod of its name on the node has stopped, because they may share data.
pub fn waits_for_predecessor(pod: &Pod) -> bool {
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).any(can_outlive_pod)
}

fn can_outlive_pod(volume: &Volume) -> bool {
    volume.persistent_volume_claim.is_some()
        || volume.host_path.is_some()
        || volume.nfs.is_some()
        || volume.csi.is_some()
}
