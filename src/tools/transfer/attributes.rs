//! A file's owner, mode, modification time and extended attributes.

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_OMIT, XattrFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::Path;

/// The kernel's limit for a list of names, and for a value.
const MAX_XATTR_BYTES: usize = 64 << 10;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attributes {
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub mtime: i64,
    pub mtime_nanos: u32,
    pub xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// Whether an extended attribute belongs to the data. The others, such as SELinux labels, belong to the host or its file
/// system, and only a privileged pod could set them.
pub(crate) fn is_portable(name: &[u8]) -> bool {
    name.starts_with(b"user.") || name.starts_with(b"system.posix_acl_") || name == b"security.capability"
}

/// Whether this process can act for any owner. Otherwise the volume's root, which its provisioner owns, is left as it is.
pub(crate) fn is_superuser() -> bool {
    rustix::process::geteuid().is_root()
}

fn xattr_names(location: &Path) -> io::Result<Vec<Vec<u8>>> {
    match rustix::fs::llistxattr_query(location) {
        Ok(0) | Err(Errno::NOTSUP) => return Ok(Vec::new()),
        Ok(_) => {}
        Err(error) => return Err(error.into()),
    }

    let mut list = vec![0_u8; MAX_XATTR_BYTES];
    let length = rustix::fs::llistxattr(location, &mut list[..])?;

    Ok(list[..length].split(|byte| *byte == 0).filter(|name| is_portable(name)).map(<[u8]>::to_vec).collect())
}

fn failed(operation: String, error: impl Into<io::Error>) -> io::Error {
    let error = error.into();
    io::Error::new(error.kind(), format!("{operation}: {error}"))
}

impl Attributes {
    pub fn read(location: &Path, metadata: &Metadata) -> io::Result<Self> {
        let mut xattrs = BTreeMap::new();
        for name in xattr_names(location)? {
            let mut value = vec![0_u8; MAX_XATTR_BYTES];
            match rustix::fs::lgetxattr(location, &name[..], &mut value[..]) {
                Ok(length) => {
                    xattrs.insert(name, value[..length].to_vec());
                }
                // It was removed after it had been listed, or a link, which can have no ACL, has replaced the file.
                Err(Errno::NODATA | Errno::NOTSUP) => {}
                Err(error) => return Err(error.into()),
            }
        }

        Ok(Self {
            // File systems differ in the mode that they report for a link, which has no effect.
            mode: if metadata.is_symlink() { 0o777 } else { metadata.mode() & 0o7777 },
            uid: metadata.uid(),
            gid: metadata.gid(),
            mtime: metadata.mtime(),
            mtime_nanos: metadata.mtime_nsec() as u32,
            xattrs,
        })
    }

    /// Gives a file exactly these attributes. Its content must be complete, because a write clears some of them.
    pub fn write(&self, location: &Path) -> io::Result<()> {
        let Self { mode, uid, gid, .. } = *self;
        let metadata = fs::symlink_metadata(location)?;

        // The owner comes first: a change of it clears capabilities and the set-user-ID bit.
        if (metadata.uid(), metadata.gid()) != (uid, gid) {
            lchown(location, Some(uid), Some(gid))
                .map_err(|error| failed(format!("set the owner {uid}:{gid}"), error))?;
        }

        self.write_xattrs(location)?;
        if !metadata.is_symlink() {
            fs::set_permissions(location, Permissions::from_mode(mode))?;
        }

        let times = Timestamps {
            last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
            last_modification: Timespec { tv_sec: self.mtime, tv_nsec: self.mtime_nanos.into() },
        };
        Ok(rustix::fs::utimensat(CWD, location, &times, AtFlags::SYMLINK_NOFOLLOW)?)
    }

    fn write_xattrs(&self, location: &Path) -> io::Result<()> {
        // Even a new file can have one: it inherits its directory's default ACL.
        for name in xattr_names(location)?.iter().filter(|name| !self.xattrs.contains_key(*name)) {
            rustix::fs::lremovexattr(location, &name[..])?;
        }

        // An ACL comes last, because it can take away the permission to set the others.
        for (name, value) in self.xattrs.iter().rev() {
            rustix::fs::lsetxattr(location, &name[..], value, XattrFlags::empty())
                .map_err(|error| failed(format!("set the extended attribute {}", name.escape_ascii()), error))?;
        }

        Ok(())
    }
}
