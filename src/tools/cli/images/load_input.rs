//! Standard input as an archive of `raftsman image load`.

use anyhow::{Context, ensure};
use std::io::{self, IsTerminal, Stdin};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

pub(super) fn is_stdin(file: &Path) -> bool {
    file.as_os_str() == "-"
}

/// Standard input, for a command whose archives are `files`.
pub(super) fn stdin(files: &[PathBuf]) -> anyhow::Result<Stdin> {
    let uses = files.iter().filter(|file| is_stdin(file)).count();
    ensure!(uses == 1, "standard input (-) can be read only once");

    let stdin = io::stdin();
    ensure!(
        !stdin.is_terminal(),
        "standard input is a terminal; pipe an archive into it, as in `docker save web:1 | raftsman image load -`"
    );
    Ok(stdin)
}

/// Copies standard input to a temporary file, so that each node can receive it at its own speed.
pub(super) async fn spool(mut stdin: Stdin) -> anyhow::Result<NamedTempFile> {
    let copy = tokio::task::spawn_blocking(move || -> io::Result<NamedTempFile> {
        let mut file = NamedTempFile::new()?;
        io::copy(&mut stdin, &mut file)?;
        Ok(file)
    });

    copy.await?.context("failed to copy standard input to a temporary file; TMPDIR selects its directory")
}
