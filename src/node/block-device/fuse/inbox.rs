//! The requests in flight, in memory that outlives the engine.
//!
//! The kernel hands out each request once, and waits for its reply for ever. So the engine reads it straight into memory that
//! the keeper also holds, having first marked the place. A successor finds every request that may be unanswered by its mark.
//!
//! The first page has the layout's version, and one mark for each of the other pages. A request takes whole pages. An upgraded
//! engine reads what its predecessor wrote, so the layout must stay compatible.

use super::protocol::{HEADER_BYTES, Header, MAX_REQUEST_BYTES, Request};
use bytes::Bytes;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::memfd::{MFdFlags, memfd_create};
use raftsman_sys::SharedMemory;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

pub(super) const PAGE_BYTES: usize = 4096;
const VERSION: &[u8] = b"raftsman-inbox-1";
const MARKS_OFFSET: usize = 64;

/// The kernel refuses a read into less, whatever the size of the next request.
const RECEIVE_PAGES: usize = MAX_REQUEST_BYTES.div_ceil(PAGE_BYTES);
/// Bounds the writes that a volume has in the engine: four of the largest, or a full queue of small ones.
const PAGES: usize = 4 * RECEIVE_PAGES;
const MEMORY_BYTES: usize = (1 + PAGES) * PAGE_BYTES;
/// What one request at a time needs.
const IDLE_BYTES: usize = (1 + RECEIVE_PAGES) * PAGE_BYTES;

const _: () = assert!(MARKS_OFFSET + PAGES <= PAGE_BYTES);

pub(crate) fn create_memory() -> io::Result<File> {
    let memory = File::from(memfd_create(c"raftsman-inbox", MFdFlags::MFD_CLOEXEC)?);
    memory.set_len(MEMORY_BYTES as u64)?;
    memory.write_all_at(VERSION, 0)?;

    Ok(memory)
}

/// The place of one request.
#[derive(Debug)]
pub(super) struct Slot {
    page: usize,
}

impl Slot {
    fn offset(&self) -> usize {
        (1 + self.page) * PAGE_BYTES
    }
}

pub(crate) struct Inbox {
    memory: SharedMemory,
    /// The first page of each request, and the page after its last.
    occupied: BTreeMap<usize, usize>,
    /// The bytes before this offset are mapped in this process. The rest costs no memory until a deep queue needs it.
    prefaulted_bytes: usize,
}

impl Inbox {
    pub(super) fn open(file: &File) -> io::Result<Self> {
        let memory = SharedMemory::map(file)?;
        if file.metadata()?.len() != MEMORY_BYTES as u64 || memory.to_vec(0..VERSION.len()) != VERSION {
            return Err(io::Error::other(
                "an incompatible release has created the volume; unmount it with that release",
            ));
        }

        Ok(Self { memory, occupied: BTreeMap::new(), prefaulted_bytes: 0 })
    }

    /// Takes over the requests of a predecessor. It may have died between a reply and the release, and repeating that write
    /// could undo a later one, so only those count for which `is_pending` holds.
    pub(super) fn recover(&mut self, is_pending: impl Fn(u64) -> io::Result<bool>) -> io::Result<Vec<(Slot, Request)>> {
        let marks = self.memory.to_vec(MARKS_OFFSET..MARKS_OFFSET + PAGES);
        let marked = marks.iter().enumerate().filter(|(_, mark)| **mark != 0).map(|(page, _)| Slot { page });

        let mut requests = Vec::new();
        for slot in marked {
            let header = self.memory.to_vec(slot.offset()..slot.offset() + HEADER_BYTES);
            let header = Header::parse(&header).map_err(io::Error::other)?;

            if header.length != 0 && is_pending(header.unique)? {
                requests.push(self.occupy(slot, header.length)?);
            } else {
                self.release(slot);
            }
        }

        Ok(requests)
    }

    pub(super) fn has_room(&self) -> bool {
        self.free_slot().is_some()
    }

    /// Whether there is no request, but a deep queue has left memory behind.
    pub(super) fn can_shrink(&self) -> bool {
        self.occupied.is_empty() && self.prefaulted_bytes > IDLE_BYTES
    }

    /// Frees that memory of the inbox's `file`.
    pub(super) fn shrink(&mut self, file: &File) {
        if !self.can_shrink() {
            return;
        }
        self.prefaulted_bytes = IDLE_BYTES;

        let flags = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        if let Err(error) = fallocate(file, flags, IDLE_BYTES as i64, (MEMORY_BYTES - IDLE_BYTES) as i64) {
            tracing::warn!(%error, "failed to free the request buffer of an idle volume");
        }
    }

    /// The lowest place that can take any request.
    fn free_slot(&self) -> Option<Slot> {
        let mut page = 0;
        for (start, end) in &self.occupied {
            if page + RECEIVE_PAGES <= *start {
                break;
            }
            page = *end;
        }

        (page + RECEIVE_PAGES <= PAGES).then_some(Slot { page })
    }

    /// Reads the next request. Its data is copied to the heap, because the store may keep it after the reply.
    pub(super) fn receive(&mut self, fuse: &File) -> io::Result<(Slot, Request)> {
        let slot = self.free_slot().ok_or_else(|| io::Error::other("no room for a request"))?;
        let end = slot.offset() + RECEIVE_PAGES * PAGE_BYTES;

        // The kernel handles no page fault for a process that is being killed, and would fail the request with EIO.
        if self.prefaulted_bytes < end {
            self.memory.prefault(self.prefaulted_bytes..end);
            self.prefaulted_bytes = end;
        }

        // The page may hold a tenant's data, which a successor must not take for a request.
        self.memory.write(slot.offset(), &[0; HEADER_BYTES]);
        self.memory.write(MARKS_OFFSET + slot.page, &[1]);

        match self.memory.fill_from(fuse, slot.offset()..end) {
            Ok(length) => self.occupy(slot, length),
            Err(error) => {
                self.release(slot);
                Err(error)
            }
        }
    }

    fn occupy(&mut self, slot: Slot, length: usize) -> io::Result<(Slot, Request)> {
        let end = slot.page + length.div_ceil(PAGE_BYTES);
        if end > PAGES {
            return Err(io::Error::other(format!("a request of {length} bytes does not fit its place")));
        }

        let message = Bytes::from(self.memory.to_vec(slot.offset()..slot.offset() + length));
        let request = Request::parse(&message).map_err(io::Error::other)?;
        self.occupied.insert(slot.page, end);

        Ok((slot, request))
    }

    /// Forgets a request, once it has been answered.
    pub(super) fn release(&mut self, slot: Slot) {
        self.memory.write(MARKS_OFFSET + slot.page, &[0]);
        self.occupied.remove(&slot.page);
    }
}

#[cfg(test)]
mod tests {
    use super::super::protocol::write_request;
    use super::*;
    use crate::store::MAX_IO_BYTES;
    use raftsman_util::splitmix::SplitMix64;

    fn receive(inbox: &mut Inbox, message: &[u8]) -> (Slot, Request) {
        let source = File::from(memfd_create(c"request", MFdFlags::MFD_CLOEXEC).unwrap());
        source.write_all_at(message, 0).unwrap();
        inbox.receive(&source).unwrap()
    }

    #[test]
    fn successor_finds_exactly_the_unreleased_requests() {
        let mut random = SplitMix64::new(1);
        let memory = create_memory().unwrap();
        let mut inbox = Inbox::open(&memory).unwrap();
        let mut held: Vec<(Slot, Request)> = Vec::new();

        for step in 1..2000 {
            if inbox.has_room() && (held.is_empty() || random.below(3) > 0) {
                let length = [1, PAGE_BYTES, 30 * PAGE_BYTES, MAX_IO_BYTES][random.below(4) as usize];
                held.push(receive(&mut inbox, &write_request(2 * step, step, &vec![step as u8; length])));
            } else {
                let (slot, _) = held.swap_remove(random.below(held.len() as u64) as usize);
                inbox.release(slot);
            }

            if random.below(20) == 0 {
                inbox = Inbox::open(&memory).unwrap();
                let recovered = inbox.recover(|_| Ok(true)).unwrap();

                held.sort_by_key(|(slot, _)| slot.page);
                assert!(recovered.iter().map(|(_, request)| request).eq(held.iter().map(|(_, request)| request)));
                held = recovered;
            }
        }
    }

    #[test]
    fn answered_request_is_not_repeated() {
        let memory = create_memory().unwrap();
        let mut inbox = Inbox::open(&memory).unwrap();
        receive(&mut inbox, &write_request(2, 0, b"answered"));
        let (_, pending) = receive(&mut inbox, &write_request(4, 0, b"pending"));

        let recovered = Inbox::open(&memory).unwrap().recover(|unique| Ok(unique == 4)).unwrap();

        assert_eq!(Vec::from_iter(recovered.into_iter().map(|(_, request)| request)), [pending]);
    }

    #[test]
    fn old_content_of_a_marked_page_is_not_a_request() {
        let memory = create_memory().unwrap();
        let mut inbox = Inbox::open(&memory).unwrap();
        let (slot, _) = receive(&mut inbox, &write_request(2, 0, b"old"));
        inbox.release(slot);

        // An empty read leaves the mark, as a death just before the read would.
        inbox.receive(&File::open("/dev/null").unwrap()).unwrap_err();

        assert!(Inbox::open(&memory).unwrap().recover(|_| Ok(true)).unwrap().is_empty());
    }

    #[test]
    fn only_an_empty_inbox_frees_its_memory() {
        let memory = create_memory().unwrap();
        let mut inbox = Inbox::open(&memory).unwrap();
        let used_bytes = || std::os::unix::fs::MetadataExt::blocks(&memory.metadata().unwrap()) as usize * 512;
        let slots = [2, 4, 6].map(|unique| receive(&mut inbox, &write_request(unique, 0, &vec![1; MAX_IO_BYTES])).0);

        for slot in slots {
            inbox.shrink(&memory);
            assert!(used_bytes() > 3 * MAX_IO_BYTES);
            inbox.release(slot);
        }

        inbox.shrink(&memory);
        assert!(used_bytes() <= IDLE_BYTES, "{} bytes", used_bytes());
    }

    #[test]
    fn another_layout_is_refused() {
        let memory = create_memory().unwrap();
        memory.write_all_at(b"raftsman-inbox-2", 0).unwrap();

        assert!(Inbox::open(&memory).is_err_and(|error| error.to_string().contains("incompatible release")));
    }
}
