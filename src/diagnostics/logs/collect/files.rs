//! Reads a container's log from a cursor, across the rotations `N.log` to `N.log.1` and so on.
//!
//! A file is identified by the time of its first line. An inode would not do: the file that a rotation drops passes its
//! number on to the new one.

use super::cri;
use crate::model::Channel;
use crate::store::{Batch, LineHeader, SourceCursor};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// As many as the supervisor keeps, including the current one.
const MAX_FILES: usize = 5;

pub(super) enum Progress {
    Read {
        batch: Batch,
        /// More lines may be waiting.
        has_more: bool,
    },
    /// The log was rotated during the read.
    Again,
    UpToDate,
}

struct LogFile {
    file: File,
    id: u64,
    is_current: bool,
}

fn rotated(path: &Path, age: usize) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    if age > 0 {
        name.push(format!(".{age}"));
    }
    name.into()
}

/// Whether the log has no file. It looks in the direction in which a rotation moves files, so it misses none.
pub(super) fn is_removed(path: &Path) -> bool {
    (0..MAX_FILES).all(|age| rotated(path, age).try_exists().is_ok_and(|exists| !exists))
}

/// `None` if the file does not exist or has no line yet.
fn open(path: &Path, age: usize) -> io::Result<Option<LogFile>> {
    let mut time = [0; cri::TIME_BYTES];
    let file = match File::open(rotated(path, age)).and_then(|file| file.read_exact_at(&mut time, 0).map(|()| file)) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) => {
            return Ok(None);
        }
        file => file?,
    };
    Ok(Some(LogFile { file, id: cri::parse_time(&time).unwrap_or_default().cast_unsigned(), is_current: age == 0 }))
}

/// The files from the newest back to `until`. `None` if a rotation may have disturbed their order.
fn list(path: &Path, until: Option<u64>) -> io::Result<Option<Vec<LogFile>>> {
    let mut files: Vec<LogFile> = Vec::new();
    // A rotation moves files in the same direction, so one may be seen twice, but none is missed.
    for age in 0..MAX_FILES {
        let Some(file) = open(path, age)? else { continue };
        let is_last = Some(file.id) == until;
        if files.iter().all(|other| other.id != file.id) {
            files.push(file);
        }
        if is_last {
            break;
        }
    }

    let current = files.first().filter(|file| file.is_current).map(|file| file.id);
    let is_stable = (current.is_some() && current == until) || open(path, 0)?.map(|file| file.id) == current;
    Ok(is_stable.then_some(files))
}

/// Reads the lines after `cursor` that fit into `buffer`, or the oldest lines if there is no cursor.
pub(super) fn read_next(path: &Path, cursor: Option<SourceCursor>, buffer: &mut [u8]) -> io::Result<Progress> {
    let Some(mut files) = list(path, cursor.map(|cursor| cursor.file))? else { return Ok(Progress::Again) };

    let mut batch = Batch::default();
    let mut position = 0;
    match cursor {
        Some(cursor) if files.last().is_some_and(|file| file.id == cursor.file) => position = cursor.position,
        Some(cursor) => {
            // Rotation has overtaken the collector, or someone has removed or truncated the file.
            files.retain(|file| file.is_current || file.id > cursor.file);
            batch.follows_gap = true;
        }
        None => {}
    }

    while let Some(LogFile { file, id, .. }) = files.pop() {
        let length = file.read_at(buffer, position)?;
        let is_full = length == buffer.len();
        let mut consumed = cri::parse(&buffer[..length], &mut batch);
        if consumed == 0 && is_full {
            // No supervisor writes such a line, but a power loss can leave a run of zeros.
            batch.push(LineHeader { time: super::now(), channel: Channel::Stdout, partial: true }, buffer);
            consumed = length;
        }

        if consumed > 0 {
            batch.cursor = SourceCursor { file: id, position: position + consumed as u64 };
            let has_more = is_full || consumed < length || !files.is_empty();
            return Ok(Progress::Read { batch, has_more });
        }
        position = 0;
    }

    Ok(Progress::UpToDate)
}
