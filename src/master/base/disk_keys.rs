//! The key file for encryption at rest: in the PKI directory by default, or at the configured path.

use raftsman_config::HostConfig;
use raftsman_pki::write_private;
use raftsman_store::KeyStore;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

const KEY_FILE: &str = "disk.key";

pub struct DiskKeys(PathBuf);

impl DiskKeys {
    pub fn from_config(config: &HostConfig) -> Self {
        Self(config.encryption.key_file.clone().unwrap_or_else(|| config.pki.dir.join(KEY_FILE)))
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
        write_private(&self.0, text).map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
