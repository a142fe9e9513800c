//! Writes a tree as an archive.

use super::escape_name;
use crate::attributes::Attributes;
use crate::content::{BLOCK_SIZE, ZEROS, next_extent, read_padded};
use crate::entry::{Entry, Kind, at};
use crate::walk::{Visited, Walk};
use std::fs::{File, Metadata};
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use tar::{EntryType, Header};

const TAR_BLOCK: u64 = 512;
/// The largest size that fits a POSIX header.
const MAX_HEADER_SIZE: u64 = (1 << 33) - 1;
/// The map of a sparse file must fit the reader's limit of 1 MiB. Beyond this, its smallest holes are written as zeros.
const MAX_EXTENTS: usize = 24_000;

/// The outcome of a complete export.
#[derive(Debug, PartialEq, Eq)]
pub struct Exported {
    /// How many files were seen to change or vanish while they were read.
    pub changed: u64,
}

/// Writes the tree at `root` to `output`. The end marker is written only if everything else was.
///
/// # Errors
/// A file cannot be read, or the output cannot be written.
pub fn export(root: &Path, output: &mut dyn Write) -> io::Result<Exported> {
    let mut walk = Walk::new(root)?;
    let mut changed = 0;

    while let Some(Visited { entry, metadata, file }) = walk.next_entry()? {
        let Some(file) = file else {
            write_headers(output, &entry, Records::named(&entry), 0)?;
            continue;
        };

        write_file(output, &entry, &file, metadata.len()).map_err(at(&entry.path))?;
        changed += u64::from(version(&file.metadata()?) != version(&metadata));
    }

    output.write_all(&ZEROS[..2 * TAR_BLOCK as usize])?;
    output.flush()?;

    Ok(Exported { changed: changed + walk.vanished })
}

fn version(metadata: &Metadata) -> (u64, i64, i64) {
    (metadata.len(), metadata.ctime(), metadata.ctime_nsec())
}

fn archive_name(path: &Path) -> Vec<u8> {
    [b"./", path.as_os_str().as_bytes()].concat()
}

/// The content of a PAX header.
#[derive(Default)]
struct Records(Vec<u8>);

impl Records {
    fn named(entry: &Entry) -> Self {
        let mut records = Self::default();
        records.add(b"path", &archive_name(&entry.path));
        records
    }

    fn add(&mut self, key: &[u8], value: &[u8]) {
        // The length includes its own digits.
        let rest = key.len() + value.len() + " =\n".len();
        let digits = |length: usize| length.ilog10() as usize + 1;
        let length = rest + digits(rest + digits(rest));

        self.0.extend([format!("{length} ").as_bytes(), key, b"=", value, b"\n"].concat());
    }

    fn add_attributes(&mut self, attributes: &Attributes) {
        let time = i128::from(attributes.mtime) * 1_000_000_000 + i128::from(attributes.mtime_nanos);
        let sign = if time < 0 { "-" } else { "" };
        let text = format!("{sign}{}.{:09}", time.abs() / 1_000_000_000, time.abs() % 1_000_000_000);
        self.add(b"mtime", text.as_bytes());

        for (name, value) in &attributes.xattrs {
            self.add(&[b"SCHILY.xattr.", &escape_name(name)[..]].concat(), value);
        }
    }
}

/// Fills a field of a header. A longer value is in a PAX record, which takes precedence.
fn set_truncated(field: &mut [u8], value: &[u8]) {
    let length = value.len().min(field.len());
    field[..length].copy_from_slice(&value[..length]);
}

fn write_padding(output: &mut dyn Write, length: u64) -> io::Result<()> {
    output.write_all(&ZEROS[..(length.next_multiple_of(TAR_BLOCK) - length) as usize])
}

/// Writes the headers of an entry that `stored` bytes of content follow.
fn write_headers(output: &mut dyn Write, entry: &Entry, mut records: Records, stored: u64) -> io::Result<()> {
    let Entry { path, kind, attributes } = entry;
    let mut header = Header::new_ustar();
    set_truncated(&mut header.as_old_mut().name, &archive_name(path));
    header.set_mode(attributes.mode);
    header.set_uid(attributes.uid.into());
    header.set_gid(attributes.gid.into());
    header.set_mtime(attributes.mtime.max(0).unsigned_abs());
    header.set_size(stored);

    let (entry_type, link, device) = match kind {
        Kind::Directory => (EntryType::Directory, None, 0),
        Kind::File { .. } => (EntryType::Regular, None, 0),
        Kind::Symlink(target) => (EntryType::Symlink, Some(target.as_os_str().as_bytes().to_vec()), 0),
        Kind::HardLink(first) => (EntryType::Link, Some(archive_name(first)), 0),
        Kind::Fifo => (EntryType::Fifo, None, 0),
        Kind::CharacterDevice(device) => (EntryType::Char, None, *device),
        Kind::BlockDevice(device) => (EntryType::Block, None, *device),
    };
    header.set_entry_type(entry_type);
    header.set_device_major(rustix::fs::major(device))?;
    header.set_device_minor(rustix::fs::minor(device))?;

    if let Some(link) = link {
        set_truncated(&mut header.as_old_mut().linkname, &link);
        records.add(b"linkpath", &link);
    }
    if stored > MAX_HEADER_SIZE {
        records.add(b"size", stored.to_string().as_bytes());
    }
    records.add_attributes(attributes);
    header.set_cksum();

    write_records(output, &records)?;
    output.write_all(header.as_bytes())
}

fn write_records(output: &mut dyn Write, Records(records): &Records) -> io::Result<()> {
    let mut header = Header::new_ustar();
    set_truncated(&mut header.as_old_mut().name, b"./PaxHeaders/entry");
    header.set_entry_type(EntryType::XHeader);
    header.set_mode(0o644);
    header.set_size(records.len() as u64);
    header.set_cksum();

    output.write_all(header.as_bytes())?;
    output.write_all(records)?;
    write_padding(output, records.len() as u64)
}

/// The extents of data in a file, at most `limit` of them.
fn extents(file: &File, size: u64, limit: usize) -> io::Result<Vec<Range<u64>>> {
    let mut extents: Vec<Range<u64>> = Vec::new();
    while let Some(extent) = next_extent(file, extents.last().map_or(0, |last| last.end), size)? {
        // GNU tar starts to read each extent at a new block of the archive.
        extents.push(extent.start - extent.start % TAR_BLOCK..extent.end.next_multiple_of(TAR_BLOCK).min(size));
    }

    let mut smallest_hole = TAR_BLOCK;
    while extents.len() > limit {
        smallest_hole *= 2;
        extents.dedup_by(|next, previous| {
            let joins = next.start - previous.end < smallest_hole;
            previous.end = if joins { next.end } else { previous.end };
            joins
        });
    }

    Ok(extents)
}

/// The map that precedes the content of a sparse file, in GNU tar's format 1.0.
fn sparse_map(extents: &[Range<u64>], size: u64) -> Vec<u8> {
    let mut map = format!("{}\n", extents.len() + 1);
    // The empty extent at the end gives the file its size.
    for extent in extents.iter().chain([&(size..size)]) {
        map += &format!("{}\n{}\n", extent.start, extent.end - extent.start);
    }

    let mut map = map.into_bytes();
    map.resize(map.len().next_multiple_of(TAR_BLOCK as usize), 0);
    map
}

fn write_file(output: &mut dyn Write, entry: &Entry, file: &File, size: u64) -> io::Result<()> {
    let extents = extents(file, size, MAX_EXTENTS)?;
    let data: u64 = extents.iter().map(|extent| extent.end - extent.start).sum();

    if data == size {
        write_headers(output, entry, Records::named(entry), size)?;
    } else {
        let mut records = Records::default();
        records.add(b"GNU.sparse.major", b"1");
        records.add(b"GNU.sparse.minor", b"0");
        records.add(b"GNU.sparse.name", &archive_name(&entry.path));
        records.add(b"GNU.sparse.realsize", size.to_string().as_bytes());

        // A tar that does not know the format must not store the map and the extents under the file's own name.
        let stand_in = Entry { path: Path::new("GNUSparseFile.0").join(&entry.path), ..entry.clone() };
        let map = sparse_map(&extents, size);
        write_headers(output, &stand_in, records, map.len() as u64 + data)?;
        output.write_all(&map)?;
    }

    let mut buffer = vec![0; data.min(BLOCK_SIZE) as usize];
    for extent in extents {
        for offset in extent.clone().step_by(BLOCK_SIZE as usize) {
            let chunk = &mut buffer[..(extent.end - offset).min(BLOCK_SIZE) as usize];
            read_padded(file, chunk, offset)?;
            output.write_all(chunk)?;
        }
    }
    write_padding(output, data)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt;

    #[test]
    fn the_smallest_holes_are_filled_to_fit_the_map() {
        let file = tempfile::tempfile().unwrap();
        for page in [0, 2, 100, 102] {
            file.write_all_at(&[1; 4096], page * 4096).unwrap();
        }

        assert_eq!(extents(&file, 103 * 4096, 4).unwrap().len(), 4);
        assert_eq!(extents(&file, 103 * 4096, 3).unwrap(), [0..3 * 4096, 100 * 4096..103 * 4096]);
    }

    #[test]
    fn a_record_states_its_own_length() {
        for length in 0..1100 {
            let mut records = Records::default();
            records.add(b"k", &vec![b'v'; length]);

            let text = String::from_utf8(records.0).unwrap();
            assert_eq!(text.split_once(' ').unwrap().0, text.len().to_string());
        }
    }
}
