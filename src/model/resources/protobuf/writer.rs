//! The encoder's output buffer. Fields are written in JSON order and sorted by number when their struct ends.

use super::layout::{FieldOrder, Slot};
use super::wire::{kind, put_tag, put_varint, varint_size};

/// The encoded bytes, and the spans that still need sorting.
pub(super) struct Writer {
    pub out: Vec<u8>,
    /// Scratch buffer for one struct's fields in number order, before they are copied back to `out`.
    sorted: Vec<u8>,
    /// The ranges in `out` of the fields of all open structs.
    spans: Vec<(usize, usize)>,
}

/// A struct that is being written.
pub(super) struct StructFrame {
    start: usize,
    spans: usize,
}

/// How the end of a struct is marked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Framing {
    /// A top-level message, which ends with its buffer.
    Bare,
    /// The value of a field, which starts with its length.
    LengthPrefixed,
}

impl Writer {
    /// Creates a writer with capacity for `size` bytes.
    pub fn new(size: usize) -> Self {
        Self { out: Vec::with_capacity(size), sorted: Vec::new(), spans: Vec::new() }
    }

    /// Opens a struct with `fields` fields.
    pub fn begin(&mut self, fields: usize) -> StructFrame {
        let frame = StructFrame { start: self.out.len(), spans: self.spans.len() };
        self.spans.resize(frame.spans + fields, (0, 0));
        frame
    }

    /// Records that the bytes in `out` since `from` encode the field at `position`.
    pub fn record_field(&mut self, frame: &StructFrame, position: usize, from: usize) {
        let to = self.out.len();
        if let Some(span) = self.spans.get_mut(frame.spans + position) {
            *span = (from, to);
        }
    }

    /// Closes a struct: sorts its fields by number and adds what Go writes for absent ones.
    pub fn finish(&mut self, order: &FieldOrder, frame: &StructFrame, framing: Framing) {
        let mut sorted = std::mem::take(&mut self.sorted);
        sorted.clear();
        if framing == Framing::LengthPrefixed {
            put_varint(&mut sorted, self.size(order, frame) as u64);
        }
        self.sort(order, frame, &mut sorted);

        self.out.truncate(frame.start);
        self.out.extend_from_slice(&sorted);
        self.spans.truncate(frame.spans);
        self.sorted = sorted;
    }

    fn content<'a>(&'a self, frame: &StructFrame, position: usize, absent: &'a [u8]) -> &'a [u8] {
        let written = self.spans.get(frame.spans + position).and_then(|(from, to)| self.out.get(*from..*to));
        written.filter(|written| !written.is_empty()).unwrap_or(absent)
    }

    fn size(&self, order: &FieldOrder, frame: &StructFrame) -> usize {
        let slot = |(number, slot): &(u32, Slot)| match slot {
            Slot::Field { position, absent } => self.content(frame, *position, absent).len(),
            Slot::Embedded(inner) => {
                let size = self.size(inner, frame);
                varint_size(u64::from(number << 3)) + varint_size(size as u64) + size
            }
        };
        order.slots().iter().map(slot).sum()
    }

    fn sort(&self, order: &FieldOrder, frame: &StructFrame, sorted: &mut Vec<u8>) {
        for (number, slot) in order.slots() {
            match slot {
                Slot::Field { position, absent } => sorted.extend_from_slice(self.content(frame, *position, absent)),
                Slot::Embedded(inner) => {
                    put_tag(sorted, *number, kind::BYTES);
                    put_varint(sorted, self.size(inner, frame) as u64);
                    self.sort(inner, frame, sorted);
                }
            }
        }
    }
}
