//! `persistentVolumeReclaimPolicy: Recycle`: empties a released volume for the next claim.

use crate::nfs::Nfs;
use crate::{HostError, InvalidVolume, VolumeError, VolumeHost};
use k8s_openapi::api::core::v1::PersistentVolume;
use std::fs;
use std::path::{Path, PathBuf};

/// Removes a volume's contents, but not the volume itself. Blocks.
///
/// # Errors
///
/// The volume is unreachable, or a file cannot be removed.
pub fn scrub(volume: &PersistentVolume, host: &VolumeHost) -> Result<(), VolumeError> {
    let spec = volume.spec.clone().unwrap_or_default();
    if let Some(source) = spec.host_path {
        let dir = host.kubelet.remap(Path::new(&source.path));
        let mounted = raftsman_sys::mounts_below(&dir).map_err(|error| VolumeError::io(&dir, error))?;
        return match mounted.first() {
            Some(mount_point) => Err(HostError::ForeignMount { path: dir, mount_point: mount_point.clone() }.into()),
            None => remove_contents(&dir),
        };
    }

    let Some(source) = spec.nfs else {
        return Err(InvalidVolume::NotRecyclable.into());
    };
    let options = spec.mount_options.unwrap_or_default();
    let server = Nfs { server: source.server, path: source.path, read_only: false, options };

    let mount_point = recycle_mount_point(volume, host);
    server.mount_at(&mount_point)?;
    let result = remove_contents(&mount_point);

    raftsman_sys::detach(&mount_point).map_err(|error| VolumeError::io(&mount_point, error))?;
    let _ = fs::remove_dir(&mount_point);
    result
}

/// The temporary mount point of an NFS volume. It includes the UID, because a killed agent may have left an earlier
/// volume of the same name mounted.
fn recycle_mount_point(volume: &PersistentVolume, host: &VolumeHost) -> PathBuf {
    let [name, uid] = [&volume.metadata.name, &volume.metadata.uid].map(|text| text.as_deref().unwrap_or_default());
    host.local_path_dir.with_file_name("recycled").join(format!("{name}-{uid}"))
}

fn remove_contents(dir: &Path) -> Result<(), VolumeError> {
    let entries = fs::read_dir(dir).map_err(|error| VolumeError::io(dir, error))?;
    for entry in entries {
        let entry = entry.map_err(|error| VolumeError::io(dir, error))?;
        let path = entry.path();
        let kind = entry.file_type();

        // Remove a symlink itself, not its target.
        let removed = match kind.map_err(|error| VolumeError::io(&path, error))?.is_dir() {
            true => fs::remove_dir_all(&path),
            false => fs::remove_file(&path),
        };
        removed.map_err(|error| VolumeError::io(&path, error))?;
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::mount::{MntFlags, MsFlags, mount, umount2};
    use raftsman_api::volumes::SCRUBBED_BY;
    use raftsman_node_host::KubeletDir;
    use raftsman_node_objects::cache::recycler_node;
    use serde_json::json;

    #[test]
    fn removes_contents_without_following_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        let host = VolumeHost::new(dir.path().join("local"), KubeletDir::new(Some(dir.path().join("kubelet"))));

        let data = dir.path().join("data");
        fs::create_dir_all(data.join("deep/er")).unwrap();
        fs::write(data.join(".hidden"), "x").unwrap();
        fs::write(other.path().join("kept"), "x").unwrap();
        std::os::unix::fs::symlink(other.path(), data.join("link")).unwrap();

        let volume = serde_json::from_value(json!({"metadata": {"name": "pv"}, "spec": {"hostPath": {"path": data}}}));
        scrub(&volume.unwrap(), &host).unwrap();
        assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
        assert!(other.path().join("kept").exists());

        let other = serde_json::from_value(json!({"metadata": {"name": "pv"}, "spec": {"local": {"path": data}}}));
        assert!(scrub(&other.unwrap(), &host).is_err());
    }

    #[test]
    fn leaves_submounts_untouched() {
        let dir = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        let host = VolumeHost::new(dir.path().join("local"), KubeletDir::new(Some(dir.path().join("kubelet"))));

        let data = dir.path().join("data");
        let mount_point = data.join("disk");
        fs::create_dir_all(&mount_point).unwrap();
        fs::write(other.path().join("kept"), "x").unwrap();
        mount(Some(other.path()), &mount_point, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();

        let volume = serde_json::from_value(json!({"metadata": {"name": "pv"}, "spec": {"hostPath": {"path": data}}}));
        let result = scrub(&volume.unwrap(), &host);
        umount2(&mount_point, MntFlags::MNT_DETACH).unwrap();

        assert!(result.unwrap_err().to_string().contains("something else is mounted at"));
        assert!(other.path().join("kept").exists());
    }

    #[test]
    fn volumes_with_same_name_get_distinct_mount_points() {
        let host = VolumeHost::new("/data/local".into(), KubeletDir::new(None));
        let volume_with_uid = |uid: &str| -> PersistentVolume {
            serde_json::from_value(json!({"metadata": {"name": "pv", "uid": uid}})).unwrap()
        };
        assert_eq!(recycle_mount_point(&volume_with_uid("1"), &host), Path::new("/data/recycled/pv-1"));
        assert_ne!(
            recycle_mount_point(&volume_with_uid("1"), &host),
            recycle_mount_point(&volume_with_uid("2"), &host)
        );
    }

    #[test]
    fn only_released_recycle_volumes_are_scrubbed() {
        let volume = |policy: &str, claim: serde_json::Value, phase: &str| -> PersistentVolume {
            let metadata = json!({"name": "pv", "annotations": {SCRUBBED_BY: "n1"}});
            let spec = json!({"persistentVolumeReclaimPolicy": policy, "claimRef": claim});
            serde_json::from_value(json!({"metadata": metadata, "spec": spec, "status": {"phase": phase}})).unwrap()
        };

        let claim = json!({"namespace": "x", "name": "data"});
        assert_eq!(recycler_node(&volume("Recycle", claim.clone(), "Released")).map(String::as_str), Some("n1"));
        for kept in [
            volume("Retain", claim.clone(), "Released"),
            volume("Recycle", serde_json::Value::Null, "Released"),
            volume("Recycle", claim, "Bound"),
        ] {
            assert_eq!(recycler_node(&kept), None, "{kept:?}");
        }
    }
}
