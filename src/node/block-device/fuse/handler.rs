//! Turns the operations on the FUSE file into calls of the store.
//!
//! The loop device sends whole blocks, but FUSE cuts a request after a number of pages. If an application's `O_DIRECT` buffer
//! is not aligned to a page, that cut falls inside a block. The store still sees only whole blocks.

use super::protocol::{self, Operation};
use crate::store::{BLOCK_SIZE, BlockStore, StoreError};
use bytes::Bytes;
use nix::errno::Errno;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Mutex;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Reply(Result<Bytes, Errno>),
    NoReply,
    StoreStopped,
}

pub(super) struct Handler<'a, S> {
    store: &'a S,
    /// Held from the read to the write of a partly written block, because its other part arrives at the same time.
    partial_write: Mutex<()>,
    has_logged_fence: AtomicBool,
}

impl<'a, S: BlockStore> Handler<'a, S> {
    pub fn new(store: &'a S) -> Self {
        Self { store, partial_write: Mutex::new(()), has_logged_fence: AtomicBool::new(false) }
    }

    pub async fn handle(&self, operation: Operation) -> Outcome {
        let size = self.store.size();
        let fits = |offset: u64, length: u64| offset.checked_add(length).is_some_and(|end| end <= size);
        let refuse = |errno| Outcome::Reply(Err(errno));

        let result = match operation {
            Operation::Notice => return Outcome::NoReply,
            Operation::Refused(errno) => return refuse(errno),
            Operation::Init => Ok(protocol::init_reply()),
            Operation::Open => Ok(protocol::open_reply()),
            Operation::Release => Ok(Bytes::new()),
            Operation::StatFs => Ok(protocol::statfs_reply()),
            Operation::GetAttributes => Ok(protocol::attributes_reply(size)),
            // Changes nothing, but the kernel adopts the size in the reply.
            Operation::SetAttributes { size: Some(wanted) } if wanted <= size => Ok(protocol::attributes_reply(size)),
            Operation::SetAttributes { .. } => return refuse(Errno::EPERM),
            Operation::Read { offset, length } => {
                self.read(offset.min(size)..offset.saturating_add(length).min(size)).await
            }
            Operation::Write { offset, data } if fits(offset, data.len() as u64) => {
                self.write(offset, &data).await.map(|()| protocol::write_reply(data.len()))
            }
            Operation::Zero { offset, length } if fits(offset, length) => {
                self.zero(offset..offset + length).await.map(|()| Bytes::new())
            }
            Operation::Write { .. } | Operation::Zero { .. } => return refuse(Errno::ENOSPC),
            Operation::Sync => self.store.flush().await.map(|()| Bytes::new()),
        };

        match result {
            Ok(body) => Outcome::Reply(Ok(body)),
            Err(StoreError::Stopped) => Outcome::StoreStopped,
            Err(error) => {
                let is_repeated = error == StoreError::Fenced && self.has_logged_fence.swap(true, Ordering::Relaxed);
                if !is_repeated {
                    tracing::error!(%error, "failing a volume's I/O");
                }
                refuse(Errno::EIO)
            }
        }
    }

    async fn read(&self, range: Range<u64>) -> Result<Bytes, StoreError> {
        let mut parts = Vec::new();
        for piece in split(range) {
            let start = piece.start - piece.start % BLOCK_SIZE;
            let blocks = self.read_blocks(start..piece.end.next_multiple_of(BLOCK_SIZE)).await?;
            parts.push(blocks.slice(relative(&piece, start)));
        }

        Ok(match parts.as_slice() {
            [only] => only.clone(),
            _ => parts.concat().into(),
        })
    }

    /// The loop device would fill a short read with zeros.
    async fn read_blocks(&self, range: Range<u64>) -> Result<Bytes, StoreError> {
        let length = (range.end - range.start) as usize;
        let data = self.store.read(range.start, length).await?;
        if data.len() != length {
            return Err(StoreError::Failed(format!("the store returned {} bytes for {range:?}", data.len())));
        }

        Ok(data)
    }

    async fn write(&self, offset: u64, data: &Bytes) -> Result<(), StoreError> {
        for piece in split(offset..offset + data.len() as u64) {
            let part = data.slice(relative(&piece, offset));
            if is_partial(&piece) {
                self.write_partial(piece.start, &part).await?;
            } else {
                self.store.write(piece.start, part).await?;
            }
        }

        Ok(())
    }

    async fn zero(&self, range: Range<u64>) -> Result<(), StoreError> {
        for piece in split(range) {
            let length = piece.end - piece.start;
            if is_partial(&piece) {
                self.write_partial(piece.start, &vec![0; length as usize]).await?;
            } else {
                self.store.discard(piece.start, length).await?;
            }
        }

        Ok(())
    }

    async fn write_partial(&self, offset: u64, part: &[u8]) -> Result<(), StoreError> {
        let start = offset - offset % BLOCK_SIZE;
        let _exclusive = self.partial_write.lock().await;

        let mut block = Vec::from(self.read_blocks(start..start + BLOCK_SIZE).await?);
        block[(offset - start) as usize..][..part.len()].copy_from_slice(part);

        self.store.write(start, block.into()).await
    }
}

/// Cuts a range into at most three pieces: a part of one block, whole blocks, and a part of one block.
fn split(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let head_end = range.start.next_multiple_of(BLOCK_SIZE).min(range.end);
    let tail_start = (range.end - range.end % BLOCK_SIZE).max(head_end);

    [range.start..head_end, head_end..tail_start, tail_start..range.end].into_iter().filter(|piece| !piece.is_empty())
}

fn is_partial(piece: &Range<u64>) -> bool {
    piece.end - piece.start < BLOCK_SIZE
}

fn relative(piece: &Range<u64>, origin: u64) -> Range<usize> {
    (piece.start - origin) as usize..(piece.end - origin) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_util::splitmix::SplitMix64;

    const SIZE: u64 = 8 * BLOCK_SIZE;

    /// Yields in every call, so that concurrent requests interleave.
    struct MemoryStore {
        bytes: Mutex<Vec<u8>>,
        failure: Option<StoreError>,
    }

    impl MemoryStore {
        fn new(failure: Option<StoreError>) -> Self {
            Self { bytes: Mutex::new(vec![0; SIZE as usize]), failure }
        }

        async fn check(&self, offset: u64, length: usize) -> Result<Range<usize>, StoreError> {
            assert!(offset.is_multiple_of(BLOCK_SIZE) && (length as u64).is_multiple_of(BLOCK_SIZE));
            tokio::task::yield_now().await;

            self.failure.clone().map_or(Ok(offset as usize..offset as usize + length), Err)
        }
    }

    impl BlockStore for MemoryStore {
        fn size(&self) -> u64 {
            SIZE
        }

        async fn read(&self, offset: u64, length: usize) -> Result<Bytes, StoreError> {
            let range = self.check(offset, length).await?;
            Ok(Bytes::copy_from_slice(&self.bytes.lock().await[range]))
        }

        async fn write(&self, offset: u64, data: Bytes) -> Result<(), StoreError> {
            let range = self.check(offset, data.len()).await?;
            self.bytes.lock().await[range].copy_from_slice(&data);
            Ok(())
        }

        async fn flush(&self) -> Result<(), StoreError> {
            self.check(0, 0).await.map(drop)
        }

        async fn discard(&self, offset: u64, length: u64) -> Result<(), StoreError> {
            self.write(offset, vec![0; length as usize].into()).await
        }
    }

    fn write(offset: u64, byte: u8, length: u64) -> Operation {
        Operation::Write { offset, data: vec![byte; length as usize].into() }
    }

    #[tokio::test]
    async fn any_range_behaves_as_in_a_file() {
        let store = MemoryStore::new(None);
        let handler = Handler::new(&store);
        let mut model = vec![0; SIZE as usize];
        let mut random = SplitMix64::new(1);

        for step in 0..3000_u64 {
            let mut points = [0; 3].map(|_| random.below(SIZE / 512 + 1) * 512);
            points.sort_unstable();
            let [start, cut, end] = points;
            let expected = &mut model[start as usize..end as usize];

            match random.below(3) {
                0 => {
                    let byte = step as u8;
                    tokio::join!(
                        handler.handle(write(start, byte, cut - start)),
                        handler.handle(write(cut, byte, end - cut))
                    );
                    expected.fill(byte);
                }
                1 => {
                    handler.handle(Operation::Zero { offset: start, length: end - start }).await;
                    expected.fill(0);
                }
                _ => {
                    let outcome = handler.handle(Operation::Read { offset: start, length: end - start }).await;
                    assert!(outcome == Outcome::Reply(Ok(Bytes::copy_from_slice(expected))), "step {step}");
                }
            }

            assert!(*store.bytes.lock().await == model, "step {step}");
        }
    }

    #[tokio::test]
    async fn file_ends_with_the_store() {
        let store = MemoryStore::new(None);
        let cases = [
            (write(SIZE - BLOCK_SIZE, 1, 2 * BLOCK_SIZE), Err(Errno::ENOSPC)),
            (Operation::Zero { offset: BLOCK_SIZE, length: u64::MAX }, Err(Errno::ENOSPC)),
            (Operation::SetAttributes { size: Some(SIZE + 1) }, Err(Errno::EPERM)),
            (Operation::Read { offset: SIZE - 1, length: BLOCK_SIZE }, Ok(Bytes::from_static(&[0]))),
            (Operation::Read { offset: u64::MAX, length: BLOCK_SIZE }, Ok(Bytes::new())),
        ];

        for (operation, expected) in cases {
            assert_eq!(Handler::new(&store).handle(operation).await, Outcome::Reply(expected));
        }
    }

    #[tokio::test]
    async fn failure_is_an_io_error_but_a_stop_is_not_answered() {
        let cases = [
            (StoreError::Fenced, Outcome::Reply(Err(Errno::EIO))),
            (StoreError::Failed("damaged".to_owned()), Outcome::Reply(Err(Errno::EIO))),
            (StoreError::Stopped, Outcome::StoreStopped),
        ];

        for (failure, expected) in cases {
            let store = MemoryStore::new(Some(failure));
            let read = Operation::Read { offset: 0, length: BLOCK_SIZE };
            let zero = Operation::Zero { offset: 0, length: BLOCK_SIZE };

            for operation in [read, write(0, 1, BLOCK_SIZE), zero, Operation::Sync] {
                assert_eq!(Handler::new(&store).handle(operation).await, expected);
            }
        }
    }
}
