//! Reads mount tables; see proc_pid_mountinfo(5).

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// A line of a mount table.
#[derive(Debug, Default)]
pub struct Mount {
    pub id: String,
    pub parent: String,
    /// `MAJOR:MINOR` of the file system.
    pub device: String,
    /// The mounted directory, as a path within its file system.
    pub root: PathBuf,
    pub point: PathBuf,
    /// It has shared propagation.
    pub is_shared: bool,
    pub fs_type: String,
}

impl Mount {
    /// Every mount of this mount namespace, in the order of mounting.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn all() -> io::Result<Vec<Self>> {
        Self::of_process(Path::new("/proc/self"))
    }

    /// Like [`Self::all`], for the process that has this directory in `/proc`.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn of_process(process: &Path) -> io::Result<Vec<Self>> {
        let path = process.join("mountinfo");

        match fs::read(&path) {
            Ok(table) => Ok(Self::parse_table(&table)),
            Err(error) => Err(io::Error::new(error.kind(), format!("read {}: {error}", path.display()))),
        }
    }

    /// Takes bytes, because the kernel writes a path that is not UTF-8 as it is.
    pub fn parse_table(table: &[u8]) -> Vec<Self> {
        table.split(|byte| *byte == b'\n').filter_map(Self::parse).collect()
    }

    fn parse(line: &[u8]) -> Option<Self> {
        let mut fields = line.split(|byte| *byte == b' ');
        let mut mount = Self {
            id: text(fields.next()?),
            parent: text(fields.next()?),
            device: text(fields.next()?),
            root: unescape(fields.next()?),
            point: unescape(fields.next()?),
            ..Self::default()
        };

        // The optional fields end at a single "-".
        for field in fields.by_ref().take_while(|field| *field != b"-") {
            mount.is_shared |= field.starts_with(b"shared:");
        }
        mount.fs_type = fields.next().map(text).unwrap_or_default();

        Some(mount)
    }
}

fn text(field: &[u8]) -> String {
    String::from_utf8_lossy(field).into_owned()
}

/// The kernel writes space, tab, newline and backslash in octal.
fn unescape(field: &[u8]) -> PathBuf {
    let mut bytes = Vec::with_capacity(field.len());
    let mut rest = field;

    while let Some((&first, after)) = rest.split_first() {
        let (byte, after) = match (first, after) {
            (b'\\', [high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7', after @ ..]) => {
                ((high - b'0') * 64 + (middle - b'0') * 8 + (low - b'0'), after)
            }
            other => other,
        };
        bytes.push(byte);
        rest = after;
    }

    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_table_of_this_process() {
        let table = Mount::all().unwrap();

        assert!(table.iter().any(|mount| mount.point == Path::new("/proc") && mount.fs_type == "proc"));
    }

    #[test]
    fn paths_are_unescaped_and_need_not_be_utf8() {
        let table = Mount::parse_table(
            b"2 1 8:2 /a\\040b\\134040 /mnt/caf\xe9 rw master:1 shared:2 - ext4 /dev/b rw\n\
              3 1 8:3 / /srv rw - xfs shared:1 rw\n",
        );
        let [first, second] = &table[..] else { panic!("{table:?}") };

        assert_eq!(first.root, Path::new("/a b\\040"));
        assert_eq!(first.point.as_os_str().as_encoded_bytes(), b"/mnt/caf\xe9");
        assert_eq!((first.is_shared, first.fs_type.as_str()), (true, "ext4"));
        assert_eq!((second.is_shared, second.fs_type.as_str()), (false, "xfs"));
    }
}
