//! Saves the log of a host whose directory is about to be erased.

use std::io::{self, ErrorKind};
use std::path::Path;

/// Copies `log` to `dir` as `HOST.1`, `HOST.2`, ..., one file per machine that had the name. Saving the same machine's
/// log again updates its file.
pub(super) fn save(log: &Path, dir: &Path, host: &str) -> io::Result<()> {
    let content = match std::fs::read(log) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        result => result?,
    };
    std::fs::create_dir_all(dir)?;
    let file = |number: u32| dir.join(format!("{host}.{number}"));
    let mut number = 1;
    while std::fs::read(file(number)).is_ok_and(|saved| !content.starts_with(&saved)) {
        number += 1;
    }
    std::fs::write(file(number), content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_machine_gets_one_file() -> io::Result<()> {
        let scratch = tempfile::tempdir()?;
        let log = scratch.path().join("log");
        let dir = scratch.path().join("logs");

        save(&log, &dir, "m1")?;
        for content in ["first", "first, continued", "second"] {
            std::fs::write(&log, content)?;
            save(&log, &dir, "m1")?;
        }

        assert_eq!(std::fs::read_to_string(dir.join("m1.1"))?, "first, continued");
        assert_eq!(std::fs::read_to_string(dir.join("m1.2"))?, "second");
        assert_eq!(std::fs::read_dir(&dir)?.count(), 2);
        Ok(())
    }
}
