//! Delta encoding of a byte string against a similar one, the dictionary. Used only in memory.
//!
//! A delta is a sequence of instructions. Each has three little-endian `u16` (literal length, copy offset, copy length)
//! followed by the literal, and produces the literal and then that part of the dictionary.

/// The longest dictionary and input.
pub(crate) const MAX_LEN: usize = u16::MAX as usize;

const HEADER_LEN: usize = 6;
/// The size of the hash table that finds words in the dictionary.
const TABLE_BITS: u32 = 11;
const TABLE_LEN: usize = 1 << TABLE_BITS;
/// The smallest distance between the dictionary offsets in that table.
const MIN_STRIDE: usize = 4;

/// Encodes `input` in linear time. Returns `None` if the delta would exceed `limit`, or a string exceeds [`MAX_LEN`].
pub(crate) fn encode(dictionary: &[u8], input: &[u8], limit: usize) -> Option<Box<[u8]>> {
    if dictionary.len() > MAX_LEN || input.len() > MAX_LEN {
        return None;
    }
    let table = hash_table(dictionary);
    let mut delta = Vec::with_capacity(limit.min(input.len()));
    let (mut at, mut literal_start, mut copy_end) = (0, 0, 0);
    while let Some(word) = word_at(input, at) {
        if delta.len() + (at - literal_start) > limit {
            return None;
        }
        // Values that differ often have the same length, so the dictionary continues at the same distance.
        let candidates = [copy_end + (at - literal_start), usize::from(table[slot(word)])];
        let matches = candidates.into_iter().filter(|offset| word_at(dictionary, *offset) == Some(word));
        let longest = matches.map(|offset| (common_prefix_len(&dictionary[offset..], &input[at..]), offset)).max();
        let Some((length, offset)) = longest else {
            at += 1;
            continue;
        };
        let preceding = input[literal_start..at].iter().rev().zip(dictionary[..offset].iter().rev());
        let back = preceding.take_while(|(a, b)| a == b).count();
        push_instruction(&mut delta, &input[literal_start..at - back], offset - back, length + back);
        at += length;
        (literal_start, copy_end) = (at, offset + length);
    }
    if literal_start < input.len() {
        push_instruction(&mut delta, &input[literal_start..], 0, 0);
    }
    // Copy, because shrinking in place may keep the larger allocation.
    (delta.len() <= limit).then(|| Box::from(delta.as_slice()))
}

/// Reverses [`encode`] with the same dictionary. `len` is the length of the original input.
pub(crate) fn decode(dictionary: &[u8], mut delta: &[u8], len: usize) -> Vec<u8> {
    let mut output = Vec::with_capacity(len);
    while let Some((header, rest)) = delta.split_first_chunk::<HEADER_LEN>() {
        let field = |at: usize| usize::from(u16::from_le_bytes([header[at], header[at + 1]]));
        let (literal, rest) = rest.split_at(field(0));
        output.extend_from_slice(literal);
        output.extend_from_slice(&dictionary[field(2)..field(2) + field(4)]);
        delta = rest;
    }
    output
}

fn push_instruction(delta: &mut Vec<u8>, literal: &[u8], offset: usize, length: usize) {
    for field in [literal.len(), offset, length] {
        delta.extend_from_slice(&(field as u16).to_le_bytes());
    }
    delta.extend_from_slice(literal);
}

/// Maps [`slot`] to an offset in the dictionary. The stride keeps the table about half full.
fn hash_table(dictionary: &[u8]) -> [u16; TABLE_LEN] {
    let mut table = [0; TABLE_LEN];
    let stride = (dictionary.len() * 2 / TABLE_LEN).max(MIN_STRIDE);
    let mut offset = 0;
    while let Some(word) = word_at(dictionary, offset) {
        table[slot(word)] = offset as u16;
        offset += stride;
    }
    table
}

fn word_at(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..)?.first_chunk::<8>().map(|word| u64::from_le_bytes(*word))
}

/// Fibonacci hashing.
fn slot(word: u64) -> usize {
    (word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - TABLE_BITS)) as usize
}

fn common_prefix_len(a: &[u8], b: &[u8]) -> usize {
    let words = a.as_chunks::<8>().0.iter().zip(b.as_chunks::<8>().0);
    let len = words.take_while(|(a, b)| a == b).count() * 8;
    len + a[len..].iter().zip(&b[len..]).take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn respects_its_limits() {
        let (longest, other) = (vec![1; MAX_LEN], vec![2; MAX_LEN]);
        for input in [&longest, &other] {
            let delta = encode(&longest, input, usize::MAX).unwrap();
            assert_eq!(decode(&longest, &delta, MAX_LEN), *input);
        }
        assert_eq!(encode(&longest, &other, MAX_LEN), None);
        let too_long = vec![1; MAX_LEN + 1];
        assert_eq!(encode(&longest, &too_long, usize::MAX), None);
        assert_eq!(encode(&too_long, &longest, usize::MAX), None);
    }

    proptest! {
        #[test]
        fn edited_input_round_trips(
            // A small alphabet produces repeated words.
            dictionary in prop::collection::vec(0..3u8, 0..3000),
            edits in prop::collection::vec((0..3000usize, 0..200usize, prop::collection::vec(0..5u8, 0..40)), 0..12),
        ) {
            let mut input = dictionary.clone();
            for (at, removed, inserted) in edits {
                let at = at % (input.len() + 1);
                let end = (at + removed).min(input.len());
                input = [&input[..at], &inserted[..], &input[end..]].concat();
            }
            let delta = encode(&dictionary, &input, usize::MAX).unwrap();
            prop_assert_eq!(decode(&dictionary, &delta, input.len()), input);
        }
    }
}
