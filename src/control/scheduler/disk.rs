//! Inline disks (GCE PD, AWS EBS, iSCSI, RBD), which only one pod on a node may mount read-write.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/volumerestrictions/volume_restrictions.go`.

use k8s_openapi::api::core::v1::PodSpec;

/// One pod's mount of a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disk {
    id: String,
    /// Read-only mounts can share a node with other read-only mounts.
    read_only: bool,
}

impl Disk {
    /// Whether the two mounts cannot be on the same node.
    pub fn conflicts(&self, other: &Self) -> bool {
        self.id == other.id && !(self.read_only && other.read_only)
    }
}

pub fn inline_disks(spec: &PodSpec) -> Vec<Disk> {
    let mut disks = Vec::new();
    let mut add = |id: String, read_only: Option<bool>| disks.push(Disk { id, read_only: read_only == Some(true) });

    for volume in spec.volumes.iter().flatten() {
        if let Some(disk) = &volume.gce_persistent_disk {
            add(format!("gce {}", disk.pd_name), disk.read_only);
        } else if let Some(disk) = &volume.aws_elastic_block_store {
            add(format!("aws {}", disk.volume_id), None);
        } else if let Some(disk) = &volume.iscsi {
            add(format!("iscsi {}", disk.iqn), disk.read_only);
        } else if let Some(disk) = &volume.rbd {
            let pool = disk.pool.as_deref().unwrap_or("rbd");
            // Volumes with a monitor in common belong to the same Ceph cluster.
            disk.monitors
                .iter()
                .for_each(|monitor| add(format!("rbd {monitor} {pool} {}", disk.image), disk.read_only));
        }
    }

    disks
}
