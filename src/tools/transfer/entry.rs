//! What is kept of a file, apart from its content.

use crate::attributes::Attributes;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// Relative to the root, whose own path is empty.
    #[serde(with = "path_bytes")]
    pub path: PathBuf,
    pub kind: Kind,
    pub attributes: Attributes,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    Directory,
    File {
        size: u64,
    },
    Symlink(#[serde(with = "path_bytes")] PathBuf),
    /// A further name of the file at this path, which comes earlier in the tree.
    HardLink(#[serde(with = "path_bytes")] PathBuf),
    Fifo,
    CharacterDevice(u64),
    BlockDevice(u64),
}

/// Adds the path to an error. The path is quoted, because a file name may contain control characters.
pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> io::Error + '_ {
    move |error| io::Error::new(error.kind(), format!("{:?}: {error}", Path::new(".").join(path)))
}

/// Serde's own form of a path must be UTF-8, which file names need not be.
pub(crate) mod path_bytes {
    use serde::{Deserialize, Deserializer, Serializer};
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;
    use std::path::{Path, PathBuf};

    pub fn serialize<S: Serializer>(path: &Path, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(path.as_os_str().as_bytes())
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<PathBuf, D::Error> {
        <&[u8]>::deserialize(deserializer).map(|bytes| OsStr::from_bytes(bytes).into())
    }
}
