//! Delta encoding of a byte string against a similar one, the dictionary. Used only in memory.
//!
//! A delta is a sequence of instructions. Each has three little-endian `u16` (literal length, copy offset, copy length)
//! followed by the literal, and produces the literal and then that part of the dictionary.
//!
//! A dictionary is given in parts and addressed as their concatenation. The first part resembles the input as a whole;
//! the others hold values that may occur anywhere in it.

/// The longest dictionary and input.
pub(crate) const MAX_LEN: usize = u16::MAX as usize;

const HEADER_LEN: usize = 6;
/// The size of the hash table that finds words in the dictionary.
const TABLE_BITS: u32 = 11;
const TABLE_LEN: usize = 1 << TABLE_BITS;
/// The smallest distance between the dictionary offsets in that table.
const MIN_STRIDE: usize = 4;

/// Maps [`slot`] to an offset in a dictionary. That of a first part serves all dictionaries that begin with it.
#[derive(Clone)]
pub(crate) struct WordTable {
    offsets: [u16; TABLE_LEN],
    /// Keeps the table about half full.
    stride: usize,
    /// The first offset that has not been added.
    end: usize,
}

impl WordTable {
    pub(crate) fn new(first_part: &[u8]) -> Self {
        let stride = (first_part.len() * 2 / TABLE_LEN).max(MIN_STRIDE);
        let mut table = Self { offsets: [0; TABLE_LEN], stride, end: 0 };
        table.add_words(first_part);
        table
    }

    /// `dictionary` begins with what has been added before.
    fn add_words(&mut self, dictionary: &[u8]) {
        let mut offset = self.end;
        while let Some(word) = word_at(dictionary, offset) {
            self.offsets[slot(word)] = offset as u16;
            offset += self.stride;
        }
        self.end = offset;
    }
}

/// Encodes `input` in linear time. `table` is that of the first part. Returns `None` if the delta would exceed `limit`,
/// or a string exceeds [`MAX_LEN`].
pub(crate) fn encode(parts: &[&[u8]], table: &WordTable, input: &[u8], limit: usize) -> Option<Box<[u8]>> {
    if parts.iter().map(|part| part.len()).sum::<usize>() > MAX_LEN || input.len() > MAX_LEN {
        return None;
    }

    let dictionary = &parts.concat()[..];
    let first_part_len = parts.first()?.len();
    let mut table = table.clone();
    table.add_words(dictionary);

    let mut delta = Vec::with_capacity(limit.min(input.len()));
    let mut at = 0;
    let mut literal_start = 0;
    // Where the last copy from the first part ended, in the input and in the dictionary.
    let mut input_end = 0;
    let mut copy_end = 0;

    while let Some(word) = word_at(input, at) {
        // Values that differ often have the same length, so the dictionary continues at the same distance.
        let aligned = copy_end + (at - input_end);
        let hashed = usize::from(table.offsets[slot(word)]);
        let is_match = |offset: usize| word_at(dictionary, offset) == Some(word);
        let measure = |offset: usize| (common_prefix_len(&dictionary[offset..], &input[at..]), offset);
        let (length, offset) = match (is_match(aligned), hashed != aligned && is_match(hashed)) {
            (false, false) => {
                at += 1;
                continue;
            }
            (true, false) => measure(aligned),
            (false, true) => measure(hashed),
            (true, true) => measure(aligned).max(measure(hashed)),
        };

        if delta.len() + (at - literal_start) > limit {
            return None;
        }

        let preceding = input[literal_start..at].iter().rev().zip(dictionary[..offset].iter().rev());
        let back = preceding.take_while(|(a, b)| a == b).count();
        push_instruction(&mut delta, &input[literal_start..at - back], offset - back, length + back);

        at += length;
        literal_start = at;
        if offset < first_part_len {
            input_end = at;
            copy_end = offset + length;
        }
    }

    if literal_start < input.len() {
        push_instruction(&mut delta, &input[literal_start..], 0, 0);
    }

    // Copy, because shrinking in place may keep the larger allocation.
    (delta.len() <= limit).then(|| Box::from(delta.as_slice()))
}

/// Reverses [`encode`] with the same dictionary. `len` is the length of the original input.
pub(crate) fn decode(parts: &[&[u8]], mut delta: &[u8], len: usize) -> Vec<u8> {
    let mut output = Vec::with_capacity(len);
    while let Some((header, rest)) = delta.split_first_chunk::<HEADER_LEN>() {
        let field = |at: usize| usize::from(u16::from_le_bytes([header[at], header[at + 1]]));
        let (literal, rest) = rest.split_at(field(0));
        output.extend_from_slice(literal);
        copy_range(parts, field(2), field(4), &mut output);
        delta = rest;
    }
    output
}

/// Appends a range of the concatenation of `parts`.
fn copy_range(parts: &[&[u8]], mut start: usize, mut len: usize, output: &mut Vec<u8>) {
    for part in parts {
        if start >= part.len() {
            start -= part.len();
            continue;
        }

        let available = &part[start..];
        if let Some(range) = available.get(..len) {
            output.extend_from_slice(range);
            return;
        }

        output.extend_from_slice(available);
        len -= available.len();
        start = 0;
    }
}

fn push_instruction(delta: &mut Vec<u8>, literal: &[u8], offset: usize, length: usize) {
    delta.extend_from_slice([literal.len(), offset, length].map(|field| (field as u16).to_le_bytes()).as_flattened());
    delta.extend_from_slice(literal);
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

    fn encode(parts: &[&[u8]], input: &[u8], limit: usize) -> Option<Box<[u8]>> {
        super::encode(parts, &WordTable::new(parts[0]), input, limit)
    }

    #[test]
    fn respects_its_limits() {
        let longest = vec![1; MAX_LEN];
        let other = vec![2; MAX_LEN];
        for input in [&longest, &other] {
            let delta = encode(&[&longest], input, usize::MAX).unwrap();
            assert_eq!(decode(&[&longest], &delta, MAX_LEN), *input);
        }
        assert_eq!(encode(&[&longest], &other, MAX_LEN), None);
        let too_long = vec![1; MAX_LEN + 1];
        assert_eq!(encode(&[&longest], &too_long, usize::MAX), None);
        assert_eq!(encode(&[&too_long], &longest, usize::MAX), None);
        assert_eq!(encode(&[&longest, &[1]], &longest, usize::MAX), None);
    }

    proptest! {
        #[test]
        fn edited_input_round_trips(
            // A small alphabet produces repeated words.
            dictionary in prop::collection::vec(0..3u8, 0..3000),
            edits in prop::collection::vec((0..3000usize, 0..200usize, prop::collection::vec(0..5u8, 0..40)), 0..12),
            cuts in (0..3000usize, 0..100usize),
        ) {
            let mut input = dictionary.clone();
            for (at, removed, inserted) in edits {
                let at = at % (input.len() + 1);
                let end = (at + removed).min(input.len());
                input = [&input[..at], &inserted[..], &input[end..]].concat();
            }

            let (first, rest) = dictionary.split_at(cuts.0.min(dictionary.len()));
            let (second, third) = rest.split_at(cuts.1.min(rest.len()));
            let parts = [first, second, third];

            let delta = encode(&parts, &input, usize::MAX).unwrap();
            prop_assert_eq!(decode(&parts, &delta, input.len()), input);
        }
    }
}
