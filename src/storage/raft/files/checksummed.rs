//! Small checksummed files that are replaced atomically.

use super::Files;
use std::io;

/// The name is fixed, so a directory can hold only one such file.
const TEMP_FILE: &str = "new";

/// Reads the file and ensures that it is durable. Returns `None` if it was never written.
pub fn read(files: &dyn Files, name: &str) -> io::Result<Option<Vec<u8>>> {
    if !files.list()?.iter().any(|entry| entry == name) {
        return Ok(None);
    }

    // The writer or its disk may have failed before the rename was synced, so a power loss could still undo it.
    files.sync_dir()?;
    let file = files.open(name)?;
    let mut bytes = vec![0; usize::try_from(file.size()?).map_err(io::Error::other)?];
    file.read_at(&mut bytes, 0)?;

    match bytes.split_last_chunk::<4>() {
        Some((content, sum)) if crc32fast::hash(content).to_le_bytes() == *sum => Ok(Some(content.to_vec())),
        _ => {
            let text = format!("{}/{name}: checksum mismatch", files.display_path());
            Err(io::Error::new(io::ErrorKind::InvalidData, text))
        }
    }
}

/// Replaces the file atomically and durably.
pub fn write(files: &dyn Files, name: &str, content: &[u8]) -> io::Result<()> {
    if files.list()?.iter().any(|entry| entry == TEMP_FILE) {
        files.remove(TEMP_FILE)?;
    }
    let file = files.create(TEMP_FILE)?;
    file.write_at(&[content, &crc32fast::hash(content).to_le_bytes()].concat(), 0)?;
    file.sync_data()?;
    files.rename(TEMP_FILE, name)?;
    files.sync_dir()
}
