//! Streaming reader for archives of layers and volumes (ustar, GNU and PAX).
//!
//! The `tar` crate only decodes the fixed header here. Its own reader splits PAX records at newlines, which binary values such
//! as file capabilities contain, and buffers extension headers of any size.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom};
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use tar::{EntryType, GnuExtSparseHeader, GnuSparseHeader, Header};

const BLOCK: u64 = 512;
/// Largest PAX header, long name or sparse map, in bytes.
const MAX_METADATA: u64 = 1 << 20;

/// One file of an archive, with its extension headers applied.
pub struct Entry {
    pub kind: EntryType,
    pub path: PathBuf,
    pub link: Option<PathBuf>,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub mtime: i64,
    pub mtime_nanos: u32,
    pub device: u64,
    pub xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    /// Bytes of content in the archive; a sparse file's holes are not counted.
    pub stored: u64,
    sparse: Option<Sparse>,
}

struct Sparse {
    size: u64,
    /// Offset and length of each data extent, alternating.
    map: Vec<u64>,
}

/// Values from PAX and GNU extension headers that apply to the next entry.
#[derive(Default)]
struct Extensions {
    path: Option<PathBuf>,
    link: Option<PathBuf>,
    size: Option<u64>,
    uid: Option<u64>,
    gid: Option<u64>,
    mtime: Option<(i64, u32)>,
    xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    sparse_path: Option<PathBuf>,
    sparse_size: Option<u64>,
    sparse_map: Vec<u64>,
    /// PAX sparse format 1.0: the map precedes the content.
    inline_map: bool,
}

/// Yields the entries of an archive, and then their content.
pub struct TarReader<R> {
    stream: R,
    /// Content and padding of the current entry that has not been read.
    unread: u64,
}

pub fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

fn truncated() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the archive is truncated")
}

fn decimal(bytes: &[u8]) -> io::Result<u64> {
    let number = std::str::from_utf8(bytes).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| invalid("malformed number in a PAX header or sparse map"))
}

/// Parses a PAX time, `SECONDS[.FRACTION]`, into seconds and the nanoseconds after them.
fn pax_time(bytes: &[u8]) -> Option<(i64, u32)> {
    let text = std::str::from_utf8(bytes).ok()?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let seconds: i64 = whole.parse().ok()?;
    let nanos: u32 = format!("{fraction:0<9.9}").parse().ok()?;

    if whole.starts_with('-') && nanos > 0 {
        return Some((seconds.checked_sub(1)?, 1_000_000_000 - nanos));
    }
    Some((seconds, nanos))
}

fn path_of(bytes: &[u8]) -> PathBuf {
    OsStr::from_bytes(bytes.split(|byte| *byte == 0).next().unwrap_or_default()).into()
}

/// Some writers leave numeric fields blank, which means zero.
fn or_zero<T: Default>(raw: &[u8], parsed: io::Result<T>) -> io::Result<T> {
    if raw.iter().all(|byte| matches!(byte, 0 | b' ')) { Ok(T::default()) } else { parsed }
}

fn id(value: u64) -> io::Result<u32> {
    let id = u32::try_from(value).ok().filter(|id| *id != u32::MAX);
    id.ok_or_else(|| invalid(format!("owner {value} is out of range")))
}

struct PaxRecord<'a> {
    key: &'a [u8],
    value: &'a [u8],
}

/// Splits off one PAX record, `LENGTH KEY=VALUE\n`; the length counts the whole record.
fn pax_record(bytes: &[u8]) -> Option<(PaxRecord<'_>, &[u8])> {
    let space = bytes.iter().position(|byte| *byte == b' ')?;
    let length = usize::try_from(decimal(&bytes[..space]).ok()?).ok()?;
    let (record, rest) = bytes.split_at_checked(length)?;

    let pair = record.get(space + 1..)?.strip_suffix(b"\n")?;
    let equals = pair.iter().position(|byte| *byte == b'=')?;

    Some((PaxRecord { key: &pair[..equals], value: &pair[equals + 1..] }, rest))
}

impl Extensions {
    fn add_pax(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (PaxRecord { key, value }, rest) = pax_record(bytes).ok_or_else(|| invalid("malformed PAX header"))?;
            bytes = rest;

            if let Some(name) = key.strip_prefix(b"SCHILY.xattr.") {
                self.xattrs.push((name.to_vec(), value.to_vec()));
                continue;
            }

            match key {
                _ if value.is_empty() => {}
                b"path" => self.path = Some(path_of(value)),
                b"linkpath" => self.link = Some(path_of(value)),
                b"size" => self.size = Some(decimal(value)?),
                b"uid" => self.uid = Some(decimal(value)?),
                b"gid" => self.gid = Some(decimal(value)?),
                b"mtime" => self.mtime = pax_time(value),
                b"GNU.sparse.name" => self.sparse_path = Some(path_of(value)),
                b"GNU.sparse.size" | b"GNU.sparse.realsize" => self.sparse_size = Some(decimal(value)?),
                b"GNU.sparse.major" => self.inline_map = value == b"1",
                b"GNU.sparse.map" | b"GNU.sparse.offset" | b"GNU.sparse.numbytes" => {
                    for number in value.split(|byte| *byte == b',') {
                        self.sparse_map.push(decimal(number)?);
                    }
                }
                _ => {}
            }
        }

        Ok(())
    }
}

impl<R: Read> TarReader<R> {
    pub fn new(stream: R) -> Self {
        Self { stream, unread: 0 }
    }

    /// The next entry, or `None` at the end of the archive.
    pub fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        let mut extensions = Extensions::default();
        let mut budget = MAX_METADATA;

        loop {
            let Some(header) = self.header()? else { return Ok(None) };
            let kind = header.entry_type();
            let size = or_zero(&header.as_old().size, header.entry_size())?;

            use EntryType::{GNULongLink, GNULongName, XGlobalHeader, XHeader};
            if !matches!(kind, XHeader | XGlobalHeader | GNULongName | GNULongLink) {
                return self.entry(&header, size, extensions).map(Some);
            }

            budget = budget.checked_sub(size).ok_or_else(|| invalid("an entry has more than 1 MiB of metadata"))?;
            let mut bytes = Vec::new();
            self.begin(size)?;
            self.copy(size, &mut bytes)?;

            match kind {
                XHeader => extensions.add_pax(&bytes)?,
                GNULongName => extensions.path = Some(path_of(&bytes)),
                GNULongLink => extensions.link = Some(path_of(&bytes)),
                _ => {}
            }
        }
    }

    /// Writes the content of the entry that [`Self::next_entry`] returned last. Holes stay holes.
    pub fn extract(&mut self, entry: &Entry, file: &mut File) -> io::Result<()> {
        let Some(Sparse { size, map }) = &entry.sparse else { return self.copy(entry.stored, file) };

        let mut end = 0;
        let mut left = entry.stored;
        for extent in map.chunks(2) {
            let &[offset, length] = extent else { return Err(invalid("malformed sparse map")) };
            if offset < end || length > left || offset.saturating_add(length) > *size {
                return Err(invalid("the sparse map does not match the file"));
            }

            file.seek(SeekFrom::Start(offset))?;
            self.copy(length, file)?;
            end = offset.saturating_add(length);
            left -= length;
        }

        file.set_len(*size)
    }

    /// Reads what follows the last entry, and fails unless it is the rest of the end marker and its padding. Without this
    /// check, an archive that was cut between two entries looks complete.
    pub fn expect_end_marker(mut self) -> io::Result<()> {
        let mut rest = Vec::new();
        let mut total = 0;
        while self.stream.by_ref().take(MAX_METADATA).read_to_end(&mut rest)? > 0 {
            if rest.iter().any(|byte| *byte != 0) {
                return Err(invalid("data follows the end of the archive"));
            }
            total += rest.len() as u64;
            rest.clear();
        }

        if total < BLOCK { Err(truncated()) } else { Ok(()) }
    }

    fn header(&mut self) -> io::Result<Option<Header>> {
        // Some writers omit the last entry's padding and the end marker.
        let skipped = io::copy(&mut self.stream.by_ref().take(self.unread), &mut io::sink())?;
        if std::mem::take(&mut self.unread) - skipped >= BLOCK {
            return Err(truncated());
        }

        let mut header = Header::new_old();
        let read = io::copy(&mut self.stream.by_ref().take(BLOCK), &mut &mut header.as_mut_bytes()[..])?;
        if read == 0 || header.as_bytes().iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        if read < BLOCK {
            return Err(truncated());
        }

        let mut expected = header.clone();
        expected.set_cksum();
        if header.cksum()? != expected.cksum()? {
            return Err(invalid("tar header checksum mismatch"));
        }

        Ok(Some(header))
    }

    fn entry(&mut self, header: &Header, size: u64, mut extensions: Extensions) -> io::Result<Entry> {
        let path = extensions.sparse_path.or(extensions.path).unwrap_or_else(|| path_of(&header.path_bytes()));
        let kind = match header.entry_type() {
            EntryType::Regular if path.as_os_str().as_bytes().ends_with(b"/") => EntryType::Directory,
            EntryType::Continuous => EntryType::Regular,
            EntryType::GNUSparse => {
                extensions.sparse_size = Some(self.gnu_sparse_map(header, &mut extensions.sparse_map)?);
                EntryType::Regular
            }
            kind => kind,
        };

        // Other kinds have no content, whatever their size field says.
        let mut stored = if kind == EntryType::Regular { extensions.size.unwrap_or(size) } else { 0 };
        self.begin(stored)?;
        if extensions.inline_map {
            extensions.sparse_map = self.inline_sparse_map(&mut stored)?;
        }

        let device = match kind {
            EntryType::Char | EntryType::Block => {
                let major = header.device_major()?.unwrap_or(0);
                let minor = header.device_minor()?.unwrap_or(0);
                nix::sys::stat::makedev(major.into(), minor.into())
            }
            _ => 0,
        };

        let raw = header.as_old();
        let mtime = || header.mtime().ok().and_then(|seconds| i64::try_from(seconds).ok());
        let (mtime, mtime_nanos) = extensions.mtime.unwrap_or_else(|| (mtime().unwrap_or(0), 0));
        Ok(Entry {
            kind,
            path,
            link: extensions.link.or_else(|| header.link_name_bytes().map(|bytes| path_of(&bytes))),
            mode: or_zero(&raw.mode, header.mode())? & 0o7777,
            uid: id(extensions.uid.map_or_else(|| or_zero(&raw.uid, header.uid()), Ok)?)?,
            gid: id(extensions.gid.map_or_else(|| or_zero(&raw.gid, header.gid()), Ok)?)?,
            mtime,
            mtime_nanos,
            device,
            xattrs: extensions.xattrs,
            stored,
            sparse: extensions.sparse_size.map(|size| Sparse { size, map: extensions.sparse_map }),
        })
    }

    /// Reads the extents of a GNU sparse header and its continuation blocks; returns the file's size.
    fn gnu_sparse_map(&mut self, header: &Header, map: &mut Vec<u64>) -> io::Result<u64> {
        let gnu = header.as_gnu().ok_or_else(|| invalid("sparse file without a GNU header"))?;

        let mut add = |extents: &[GnuSparseHeader]| -> io::Result<()> {
            for extent in extents.iter().filter(|extent| !extent.is_empty()) {
                map.extend([extent.offset()?, extent.length()?]);
            }
            Ok(())
        };

        add(&gnu.sparse)?;
        let mut continues = gnu.is_extended();
        for _ in 0..MAX_METADATA / BLOCK {
            if !continues {
                return gnu.real_size();
            }
            let mut block = GnuExtSparseHeader::new();
            self.stream.read_exact(block.as_mut_bytes())?;
            add(block.sparse())?;
            continues = block.is_extended();
        }

        Err(invalid("the sparse map is larger than 1 MiB"))
    }

    /// Reads whole blocks of decimal lines: the number of extents, then each one's offset and length.
    fn inline_sparse_map(&mut self, stored: &mut u64) -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        let mut line = Vec::new();
        for _ in 0..MAX_METADATA / BLOCK {
            *stored = stored.checked_sub(BLOCK).ok_or_else(|| invalid("malformed sparse map"))?;

            let mut block = Vec::new();
            self.copy(BLOCK, &mut block)?;

            for byte in block {
                if byte != b'\n' {
                    line.push(byte);
                    continue;
                }
                numbers.push(decimal(&std::mem::take(&mut line))?);
                if numbers[0].checked_mul(2) == Some(numbers.len() as u64 - 1) {
                    return Ok(numbers.split_off(1));
                }
            }
        }

        Err(invalid("the sparse map is larger than 1 MiB"))
    }

    fn begin(&mut self, size: u64) -> io::Result<()> {
        self.unread = size.checked_next_multiple_of(BLOCK).ok_or_else(|| invalid("entry size is out of range"))?;
        Ok(())
    }

    fn copy(&mut self, length: u64, to: &mut impl io::Write) -> io::Result<()> {
        let copied = io::copy(&mut self.stream.by_ref().take(length), to)?;
        self.unread = self.unread.saturating_sub(copied);
        if copied == length { Ok(()) } else { Err(truncated()) }
    }
}
