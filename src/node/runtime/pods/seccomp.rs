//! `Localhost` seccomp profiles.

use crate::interface::RuntimeError;
use crate::supervisor::compile_profile;
use crate::supervisor::protocol::SECCOMP_FILE;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Component, Path};

/// About fifty times the size of a profile that lists every system call.
const MAX_PROFILE_BYTES: u64 = 1 << 20;

/// Copies the profile `name` from `profiles` into the container's directory, so that later execs use the same profile
/// even if the file changes. Errors are transient, because a missing or invalid profile can be fixed.
pub(crate) fn copy_profile(profiles: &Path, name: &Path, container: &Path) -> Result<(), RuntimeError> {
    let path = profiles.join(name);
    let copied = (|| {
        if !name.components().all(|component| matches!(component, Component::Normal(_) | Component::CurDir)) {
            return Err(io::Error::other("its name must be relative, without \"..\""));
        }

        let mut text = Vec::new();
        if File::open(&path)?.take(MAX_PROFILE_BYTES + 1).read_to_end(&mut text)? as u64 > MAX_PROFILE_BYTES {
            return Err(io::Error::other(format!("file is larger than {MAX_PROFILE_BYTES} bytes")));
        }

        compile_profile(&text)?;
        fs::write(container.join(SECCOMP_FILE), text)
    })();

    copied.map_err(|cause| RuntimeError::Io { context: format!("cannot load seccomp profile {path:?}"), cause })
}
