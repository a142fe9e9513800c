//! Seccomp profiles of the node's own (`Localhost`).

use crate::border::RuntimeError;
use crate::supervisor::compile_profile;
use crate::supervisor::protocol::SECCOMP_FILE;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Component, Path};

/// A profile that names every call has a fiftieth of this.
const LONGEST: u64 = 1 << 20;

/// Copies the profile `name` of the directory `profiles` into a container's: what is run in it later has the same, whatever
/// becomes of the file. One that is absent or wrong may be put right, so the container waits.
pub(crate) fn provide(profiles: &Path, name: &Path, container: &Path) -> Result<(), RuntimeError> {
    let path = profiles.join(name);
    let copied = (|| {
        if !name.components().all(|step| matches!(step, Component::Normal(_) | Component::CurDir)) {
            return Err(io::Error::other("its name must be relative, without \"..\""));
        }
        let mut text = Vec::new();
        if File::open(&path)?.take(LONGEST + 1).read_to_end(&mut text)? as u64 > LONGEST {
            return Err(io::Error::other(format!("it has more than {LONGEST} bytes")));
        }
        compile_profile(&text)?;
        fs::write(container.join(SECCOMP_FILE), text)
    })();
    copied.map_err(|error| RuntimeError::Transient(format!("cannot load seccomp profile {path:?}: {error}")))
}
