//! This node's private key.

use boringtun::x25519::{self, StaticSecret};
use raftsman_api::backend::PublicKey;
use raftsman_pki::write_key_file;
use std::path::Path;
use std::{fs, io};

/// An X25519 private key. It never leaves this node.
#[derive(Clone)]
pub struct PrivateKey([u8; 32]);

impl PrivateKey {
    pub fn generate() -> Self {
        Self(rand::random())
    }

    /// Loads the key from a file, or creates the file with a new key. Follows a symlink.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn load_or_create(path: &Path) -> io::Result<Self> {
        match fs::read(path) {
            Ok(bytes) if bytes.len() == 32 => return Ok(Self(bytes.try_into().unwrap_or_default())),
            // Truncated by a crash, so it was never published.
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }

        let key = Self::generate();
        write_key_file(path, key.0).map_err(io::Error::other)?;

        Ok(key)
    }

    pub fn public(&self) -> PublicKey {
        PublicKey(x25519::PublicKey::from(&self.secret()).to_bytes())
    }

    /// The key in boringtun's type.
    pub(super) fn secret(&self) -> StaticSecret {
        StaticSecret::from(self.0)
    }

    /// The raw key, for kernel WireGuard.
    pub fn bytes(&self) -> [u8; 32] {
        self.0
    }
}

impl std::fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "private key of {}", self.public())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn key_is_persistent_and_private() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        let key = PrivateKey::load_or_create(&path).unwrap();
        assert_eq!(PrivateKey::load_or_create(&path).unwrap().public(), key.public());
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        fs::write(&path, b"short").unwrap();
        assert_ne!(PrivateKey::load_or_create(&path).unwrap().public(), key.public());
        assert!(!format!("{key:?}").contains(&format!("{:?}", key.bytes())));
    }
}
