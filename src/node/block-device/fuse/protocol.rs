//! The messages of linux/fuse.h that a file system of one file needs. Integers have the host's byte order.

use crate::store::{BLOCK_SIZE, MAX_IO_BYTES};
use bytes::{Buf as _, BufMut as _, Bytes, TryGetError};
use nix::errno::Errno;
use nix::libc;

const MAJOR_VERSION: u32 = 7;
/// Linux 5.2 and later have this one.
const MINOR_VERSION: u32 = 31;

pub(super) const HEADER_BYTES: usize = 40;
const WRITE_ARGUMENT_BYTES: usize = 40;
pub(super) const MAX_REQUEST_BYTES: usize = HEADER_BYTES + WRITE_ARGUMENT_BYTES + MAX_IO_BYTES;
const REPLY_HEADER_BYTES: usize = 16;

/// Turns the ID of a request into that of its interrupt.
pub(super) const INTERRUPT_BIT: u64 = 1;

/// The kernel's default of 12 would limit the queue depth of the loop device.
const MAX_BACKGROUND_REQUESTS: u16 = 128;

mod opcode {
    pub const FORGET: u32 = 2;
    pub const GETATTR: u32 = 3;
    pub const SETATTR: u32 = 4;
    pub const OPEN: u32 = 14;
    pub const READ: u32 = 15;
    pub const WRITE: u32 = 16;
    pub const STATFS: u32 = 17;
    pub const RELEASE: u32 = 18;
    pub const FSYNC: u32 = 20;
    pub const INIT: u32 = 26;
    pub const INTERRUPT: u32 = 36;
    pub const BATCH_FORGET: u32 = 42;
    pub const FALLOCATE: u32 = 43;
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Init,
    GetAttributes,
    /// `size` is set by a truncation.
    SetAttributes {
        size: Option<u64>,
    },
    Open,
    Release,
    StatFs,
    Read {
        offset: u64,
        length: u64,
    },
    Write {
        offset: u64,
        data: Bytes,
    },
    Zero {
        offset: u64,
        length: u64,
    },
    Sync,
    /// A message that takes no reply. That includes interrupts: a request to the store cannot be taken back.
    Notice,
    Refused(Errno),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub unique: u64,
    pub operation: Operation,
}

pub(super) struct Header {
    /// Of the whole request.
    pub length: usize,
    opcode: u32,
    pub unique: u64,
}

impl Header {
    pub fn parse(mut bytes: &[u8]) -> Result<Self, TryGetError> {
        Ok(Self {
            length: bytes.try_get_u32_ne()? as usize,
            opcode: bytes.try_get_u32_ne()?,
            unique: bytes.try_get_u64_ne()?,
        })
    }
}

impl Request {
    /// Fails only without a header. A request with too few arguments is refused.
    pub fn parse(message: &Bytes) -> Result<Self, TryGetError> {
        let header = Header::parse(message)?;
        let arguments = message.slice(HEADER_BYTES.min(message.len())..);
        let operation = parse_operation(header.opcode, arguments).unwrap_or(Operation::Refused(Errno::EINVAL));

        Ok(Self { unique: header.unique, operation })
    }
}

fn parse_operation(opcode: u32, mut arguments: Bytes) -> Result<Operation, TryGetError> {
    const FATTR_SIZE: u32 = 1 << 3;

    Ok(match opcode {
        opcode::INIT => Operation::Init,
        opcode::GETATTR => Operation::GetAttributes,
        opcode::SETATTR => {
            let valid = arguments.try_get_u32_ne()?;
            let _padding = arguments.try_get_u32_ne()?;
            let _handle = arguments.try_get_u64_ne()?;
            let size = arguments.try_get_u64_ne()?;

            Operation::SetAttributes { size: (valid & FATTR_SIZE != 0).then_some(size) }
        }
        opcode::OPEN => Operation::Open,
        opcode::RELEASE => Operation::Release,
        opcode::STATFS => Operation::StatFs,
        opcode::READ => {
            let offset = parse_offset(&mut arguments)?;
            Operation::Read { offset, length: arguments.try_get_u32_ne()?.into() }
        }
        opcode::WRITE => {
            let data = arguments.slice(WRITE_ARGUMENT_BYTES.min(arguments.len())..);
            let offset = parse_offset(&mut arguments)?;
            let is_whole = arguments.try_get_u32_ne()? as usize == data.len();

            if is_whole { Operation::Write { offset, data } } else { Operation::Refused(Errno::EINVAL) }
        }
        opcode::FALLOCATE => {
            let offset = parse_offset(&mut arguments)?;
            let length = arguments.try_get_u64_ne()?;

            match arguments.try_get_i32_ne()? & !libc::FALLOC_FL_KEEP_SIZE {
                libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_ZERO_RANGE => Operation::Zero { offset, length },
                _ => Operation::Refused(Errno::EOPNOTSUPP),
            }
        }
        opcode::FSYNC => Operation::Sync,
        opcode::FORGET | opcode::BATCH_FORGET | opcode::INTERRUPT => Operation::Notice,
        // The kernel remembers this, and does not ask again.
        _ => Operation::Refused(Errno::ENOSYS),
    })
}

fn parse_offset(arguments: &mut Bytes) -> Result<u64, TryGetError> {
    let _handle = arguments.try_get_u64_ne()?;
    arguments.try_get_u64_ne()
}

/// `result` has the length of the body.
pub(super) fn reply_header(unique: u64, result: Result<usize, Errno>) -> [u8; REPLY_HEADER_BYTES] {
    let mut header = [0; REPLY_HEADER_BYTES];

    let mut fields = header.as_mut_slice();
    fields.put_u32_ne((REPLY_HEADER_BYTES + result.unwrap_or(0)) as u32);
    fields.put_i32_ne(result.map_or_else(|errno| -(errno as i32), |_| 0));
    fields.put_u64_ne(unique);

    header
}

/// `struct fuse_init_out`.
pub(super) fn init_reply() -> Bytes {
    const ASYNC_READ: u32 = 1 << 0;
    const BIG_WRITES: u32 = 1 << 5;
    const ASYNC_DIO: u32 = 1 << 15;
    const MAX_PAGES: u32 = 1 << 22;

    let mut body = Vec::new();
    body.put_u32_ne(MAJOR_VERSION);
    body.put_u32_ne(MINOR_VERSION);
    body.put_u32_ne(0); // max_readahead
    body.put_u32_ne(ASYNC_READ | BIG_WRITES | ASYNC_DIO | MAX_PAGES);
    body.put_u16_ne(MAX_BACKGROUND_REQUESTS);
    body.put_u16_ne(MAX_BACKGROUND_REQUESTS); // congestion_threshold
    body.put_u32_ne(MAX_IO_BYTES as u32); // max_write
    body.put_u32_ne(1); // time_gran
    body.put_u16_ne((MAX_IO_BYTES as u64 / BLOCK_SIZE) as u16); // max_pages
    body.resize(64, 0);

    body.into()
}

/// `struct fuse_attr_out`. It is valid for no time, so stat(2) always sees the store's present size.
pub(super) fn attributes_reply(size: u64) -> Bytes {
    const ROOT_INODE: u64 = 1;

    let mut body = Vec::new();
    body.put_bytes(0, 16); // attr_valid
    body.put_u64_ne(ROOT_INODE);
    body.put_u64_ne(size);
    body.put_bytes(0, 44); // blocks and times
    body.put_u32_ne(libc::S_IFREG | 0o600);
    body.put_u32_ne(1); // nlink
    body.put_bytes(0, 12); // uid, gid and rdev
    body.put_u32_ne(BLOCK_SIZE as u32);
    body.resize(104, 0);

    body.into()
}

/// `struct fuse_open_out`. The file has no page cache, because ext4 above it has one.
pub(super) fn open_reply() -> Bytes {
    const FOPEN_DIRECT_IO: u32 = 1 << 0;

    let mut body = Vec::new();
    body.put_u64_ne(0); // fh
    body.put_u32_ne(FOPEN_DIRECT_IO);
    body.resize(16, 0);

    body.into()
}

/// `struct fuse_write_out`.
pub(super) fn write_reply(length: usize) -> Bytes {
    let mut body = Vec::with_capacity(8);
    body.put_u32_ne(length as u32);
    body.resize(8, 0);

    body.into()
}

/// `struct fuse_statfs_out`. A loop device takes the granularity of its discards from the block size.
pub(super) fn statfs_reply() -> Bytes {
    let mut body = Vec::new();
    body.put_bytes(0, 40); // counts of blocks and files
    body.put_u32_ne(BLOCK_SIZE as u32);
    body.resize(80, 0);

    body.into()
}

#[cfg(test)]
pub(super) fn write_request(unique: u64, offset: u64, data: &[u8]) -> Vec<u8> {
    let mut message = Vec::new();
    message.put_u32_ne((HEADER_BYTES + WRITE_ARGUMENT_BYTES + data.len()) as u32);
    message.put_u32_ne(opcode::WRITE);
    message.put_u64_ne(unique);
    message.resize(HEADER_BYTES + 8, 0);
    message.put_u64_ne(offset);
    message.put_u32_ne(data.len() as u32);
    message.resize(HEADER_BYTES + WRITE_ARGUMENT_BYTES, 0);
    message.put_slice(data);

    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_write_is_accepted() {
        let message = Bytes::from(write_request(6, 8192, b"data"));
        let operation = Operation::Write { offset: 8192, data: Bytes::from_static(b"data") };
        assert_eq!(Request::parse(&message).unwrap(), Request { unique: 6, operation });

        for length in 0..message.len() {
            match Request::parse(&message.slice(..length)) {
                Ok(request) => assert_eq!(request.operation, Operation::Refused(Errno::EINVAL), "{length}"),
                Err(_) => assert!(length < HEADER_BYTES),
            }
        }
    }
}
