//! The address set of one pod selection, split into chunks that are sent individually.

use bytes::Bytes;
use raftsman_api::isolation::{AddressSetChunk, Protocol};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// An address, or an address with a port.
pub type Member = (IpAddr, Option<(Protocol, u16)>);

/// Upper bound on the average number of members per chunk.
const MAX_AVG_CHUNK_SIZE: usize = 128;
/// Factor by which the number of chunks grows or shrinks.
const RESIZE_FACTOR: usize = 4;

/// Members are reference-counted by pod: a new pod may briefly have the address of one that has terminated.
#[derive(Debug)]
pub struct AddressSet {
    chunks: Vec<Chunk>,
    members: usize,
}

#[derive(Debug, Default)]
struct Chunk {
    members: BTreeMap<Member, u32>,
    encoded: Option<Bytes>,
}

/// The chunks to resend after a change.
#[derive(Debug, PartialEq, Eq)]
pub enum SetChange {
    Nothing,
    /// Only the chunk with this index.
    Chunk(usize),
    /// All chunks; holds the previous chunk count.
    All(usize),
}

impl Default for AddressSet {
    fn default() -> Self {
        Self { chunks: vec![Chunk::default()], members: 0 }
    }
}

impl AddressSet {
    pub fn chunk_count(&self) -> usize {
        self.chunks.len()
    }

    /// Adds one pod's reference to `member`.
    pub fn add(&mut self, member: Member) -> SetChange {
        let index = chunk_index(member.0, self.chunks.len());
        let Some(chunk) = self.chunks.get_mut(index) else { return SetChange::Nothing };

        let pods = chunk.members.entry(member).or_default();
        *pods = pods.saturating_add(1);
        if *pods > 1 {
            return SetChange::Nothing;
        }

        chunk.encoded = None;
        self.members += 1;
        match self.members > MAX_AVG_CHUNK_SIZE * self.chunks.len() {
            true => self.rehash(self.chunks.len() * RESIZE_FACTOR),
            false => SetChange::Chunk(index),
        }
    }

    /// Removes one pod's reference to `member`.
    pub fn remove(&mut self, member: Member) -> SetChange {
        let index = chunk_index(member.0, self.chunks.len());
        let Some(chunk) = self.chunks.get_mut(index) else { return SetChange::Nothing };
        let Some(pods) = chunk.members.get_mut(&member) else { return SetChange::Nothing };

        *pods = pods.saturating_sub(1);
        if *pods > 0 {
            return SetChange::Nothing;
        }

        chunk.members.remove(&member);
        chunk.encoded = None;
        self.members = self.members.saturating_sub(1);

        // Hysteresis: shrink only far below the growth threshold, so that a flapping pod does not cause a full resend
        // each time.
        match self.chunks.len() > 1
            && self.members * RESIZE_FACTOR * RESIZE_FACTOR < MAX_AVG_CHUNK_SIZE * self.chunks.len()
        {
            true => self.rehash(self.chunks.len() / RESIZE_FACTOR),
            false => SetChange::Chunk(index),
        }
    }

    fn rehash(&mut self, chunks: usize) -> SetChange {
        let before = std::mem::take(&mut self.chunks);
        self.chunks.resize_with(chunks.max(1), Chunk::default);
        let count = before.len();
        for (member, pods) in before.into_iter().flat_map(|chunk| chunk.members) {
            let index = chunk_index(member.0, self.chunks.len());
            if let Some(chunk) = self.chunks.get_mut(index) {
                chunk.members.insert(member, pods);
            }
        }
        SetChange::All(count)
    }

    /// Returns a chunk's JSON, cached and shared by all nodes.
    pub fn encode_chunk(&mut self, set: &str, chunk: usize) -> Option<Bytes> {
        let chunk = self.chunks.get_mut(chunk)?;
        if chunk.encoded.is_none() {
            let pods = chunk.members.keys().filter(|(_, port)| port.is_none()).map(|(ip, _)| *ip);
            let endpoints =
                chunk.members.keys().filter_map(|(ip, port)| port.map(|(protocol, port)| (*ip, protocol, port)));
            let message = AddressSetChunk { set: set.to_owned(), pods: pods.collect(), endpoints: endpoints.collect() };
            chunk.encoded = serde_json::to_vec(&message).ok().map(Bytes::from);
        }
        chunk.encoded.clone()
    }
}

fn chunk_index(ip: IpAddr, chunks: usize) -> usize {
    let mix = |hash: usize, byte: &u8| hash.wrapping_mul(31).wrapping_add(usize::from(*byte));
    let hash = match ip {
        IpAddr::V4(ip) => ip.octets().iter().fold(0, mix),
        IpAddr::V6(ip) => ip.octets().iter().fold(0, mix),
    };
    hash % chunks.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn total_and_largest(set: &mut AddressSet) -> (usize, usize) {
        let chunks: Vec<usize> = (0..set.chunk_count())
            .map(|chunk| {
                serde_json::from_slice::<AddressSetChunk>(&set.encode_chunk("s", chunk).unwrap()).unwrap().pods.len()
            })
            .collect();
        (chunks.iter().sum(), chunks.into_iter().max().unwrap())
    }

    #[test]
    fn large_sets_are_split_into_small_chunks() {
        let member = |n: u32| (IpAddr::from((0x0af4_0000 + n).to_be_bytes()), None);
        let mut set = AddressSet::default();

        let mut rehashes = 0;
        for n in 0..5000 {
            rehashes += usize::from(matches!(set.add(member(n)), SetChange::All(_)));
        }
        assert_eq!((set.chunk_count(), rehashes), (64, 3));
        let (count, largest) = total_and_largest(&mut set);
        assert!(count == 5000 && largest < 3 * MAX_AVG_CHUNK_SIZE, "{largest}");

        assert_eq!(
            (set.add(member(7)), set.remove(member(7))),
            (SetChange::Nothing, SetChange::Nothing),
            "another pod still has the address"
        );
        assert!(matches!(set.remove(member(7)), SetChange::Chunk(_)));

        for n in 0..4990 {
            let _ = set.remove(member(n));
        }
        assert_eq!((set.chunk_count(), total_and_largest(&mut set).0), (1, 10));
        assert_eq!(set.remove(member(0)), SetChange::Nothing);
    }
}
