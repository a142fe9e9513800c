//! The key file for encryption at rest: in the PKI directory by default, or at the configured path.

use raftsman_config::{HostConfig, key_dir_beside};
use raftsman_pki::{MissingKey, move_and_link, write_key_file};
use raftsman_store::KeyStore;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

const KEY_FILE: &str = "disk.key";
/// Derived from the disk key, and kept beside it.
const BACKUP_KEY_FILE: &str = "backup.key";

pub struct DiskKeys(PathBuf);

impl DiskKeys {
    pub fn from_config(config: &HostConfig) -> Self {
        Self(config.encryption.key_file.clone().unwrap_or_else(|| config.pki.dir.join(KEY_FILE)))
    }

    /// The keys of the default backups.
    pub fn backup_key_path(&self) -> PathBuf {
        self.0.with_file_name(BACKUP_KEY_FILE)
    }

    /// Moves the disk key and the backup key out of `dataDir`, if they are there by default. Release 0.2.0 would bring them
    /// back with its next write. Blocks.
    ///
    /// # Errors
    /// The directory for keys is not writable or not persistent. The keys then work where they are.
    pub fn move_out_of_data_dir(config: &HostConfig) -> io::Result<()> {
        let keys = Self::from_config(config);
        if config.encryption.key_file.is_some() || !config.has_pki_in_data_dir() || !keys.0.try_exists()? {
            return Ok(());
        }

        let dir = key_dir_beside(&config.data_dir);
        move_and_link(&keys.0, &dir, MissingKey::EmptyFile)?;

        move_and_link(&keys.backup_key_path(), &dir, MissingKey::EmptyFile)
    }

    pub fn into_path(self) -> PathBuf {
        self.0
    }
}

impl KeyStore for DiskKeys {
    fn name(&self) -> String {
        self.0.display().to_string()
    }

    fn read(&self) -> io::Result<Option<String>> {
        match std::fs::read_to_string(&self.0) {
            Ok(text) => {
                let is_exposed = std::fs::metadata(&self.0).is_ok_and(|file| file.permissions().mode() & 0o077 != 0);
                if is_exposed {
                    tracing::warn!(file = self.name(), "the encryption key file is accessible by group or others");
                }
                Ok(Some(text))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io::Error::new(error.kind(), format!("{} cannot be read: {error}", self.name()))),
        }
    }

    fn write(&self, text: &str) -> io::Result<()> {
        write_key_file(&self.0, text).map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(root: &std::path::Path, pki_dir: &str) -> HostConfig {
        let config = serde_json::json!({
            "cluster": "c", "clusterId": "c", "name": "m1", "roles": ["master"], "address": "192.0.2.1", "masters": [],
            "dataDir": root.join("data"), "pki": { "dir": root.join(pki_dir) },
        });

        HostConfig::parse(config.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn keys_leave_the_data_dir_and_stay_out_when_they_change() {
        let root = tempfile::tempdir().unwrap();
        let config = config(root.path(), "data/pki");
        let moved = |name: &str| std::fs::read_to_string(root.path().join("data.keys").join(name)).unwrap();
        let keys = DiskKeys::from_config(&config);
        keys.write("first").unwrap();

        DiskKeys::move_out_of_data_dir(&config).unwrap();
        DiskKeys::move_out_of_data_dir(&config).unwrap();
        assert_eq!(keys.read().unwrap().as_deref(), Some("first"));

        keys.write("rotated").unwrap();
        write_key_file(&keys.backup_key_path(), "derived").unwrap();
        assert_eq!([moved("disk.key"), moved("backup.key")], ["rotated", "derived"]);
        assert!(std::fs::read_dir(&config.pki.dir).unwrap().all(|entry| entry.unwrap().path().is_symlink()));

        // The host joins again, and its earlier data is set aside.
        std::fs::rename(&config.data_dir, root.path().join("earlier")).unwrap();
        keys.write("second").unwrap();
        DiskKeys::move_out_of_data_dir(&config).unwrap();
        assert_eq!(keys.read().unwrap().as_deref(), Some("second"));
        assert_eq!(std::fs::read_to_string(root.path().join("earlier/pki/disk.key")).unwrap(), "rotated");
    }

    #[test]
    fn key_that_is_apart_or_configured_stays() {
        let root = tempfile::tempdir().unwrap();
        let mut configured = config(root.path(), "data/pki");
        configured.encryption.key_file = Some(root.path().join("data/mine.key"));

        for config in [config(root.path(), "etc/pki"), configured] {
            DiskKeys::from_config(&config).write("key").unwrap();
            DiskKeys::move_out_of_data_dir(&config).unwrap();
            assert!(!root.path().join("data.keys").exists());
        }
    }

    #[test]
    fn key_file_is_private() {
        let directory = tempfile::tempdir().unwrap();
        let keys = DiskKeys(directory.path().join("deep/disk.key"));
        assert_eq!(keys.read().unwrap(), None);
        keys.write("one").unwrap();
        keys.write("two").unwrap();
        assert_eq!(keys.read().unwrap().as_deref(), Some("two"));
        let mode = std::fs::metadata(&keys.0).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let unreadable = DiskKeys(directory.path().to_owned()).read().unwrap_err().to_string();
        assert!(unreadable.contains("cannot be read"), "{unreadable}");
    }
}
