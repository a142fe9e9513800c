//! The selectable fields of an object, packed into one allocation. An Event has eleven.
//!
//! Each field is a name and then a value. A name is one more than its slot in a table that all objects share, or zero
//! and then its text. A text is its length and then its bytes. This form exists only in memory: fields are serialized
//! as a sequence of string pairs.

use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::fmt;
use std::sync::OnceLock;

const NAME_SLOTS: usize = 1024;
/// The slots that are tried for one name.
const MAX_PROBES: usize = 16;
const MAX_SHARED_NAME_LEN: usize = 128;

/// Numbers take six bits a byte, least significant first, so that they are ASCII. This bit marks all but the last byte.
const CONTINUED: u8 = 0x40;

type NameTable = [OnceLock<Box<str>>; NAME_SLOTS];

/// Slots are never freed, so a name has one encoding for the life of the process and equal fields have equal bytes.
static NAMES: NameTable = [const { OnceLock::new() }; NAME_SLOTS];

/// Pairs of a field's path and its value, in the order in which they were collected.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Fields(Box<str>);

impl Fields {
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let mut rest = &*self.0;
        std::iter::from_fn(move || {
            let name = match take_number(&mut rest)?.checked_sub(1) {
                Some(slot) => &**NAMES.get(slot)?.get()?,
                None => take_text(&mut rest)?,
            };
            Some((name, take_text(&mut rest)?))
        })
    }

    /// The packed form, which contains each value verbatim.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl<N: AsRef<str>, V: AsRef<str>> FromIterator<(N, V)> for Fields {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(fields: I) -> Self {
        let mut packed = String::with_capacity(256);
        for (name, value) in fields {
            push_field(&mut packed, name.as_ref(), value.as_ref());
        }
        // Copy, because shrinking in place may keep the larger allocation.
        Self(packed.as_str().into())
    }
}

fn push_field(packed: &mut String, name: &str, value: &str) {
    if let Some(slot) = name_slot(&NAMES, name) {
        push_number(packed, slot + 1);
    } else {
        push_number(packed, 0);
        push_text(packed, name);
    }
    push_text(packed, value);
}

/// Finds or adds a name. Returns `None` if it is too long or the table is full.
fn name_slot(table: &NameTable, name: &str) -> Option<usize> {
    if name.len() > MAX_SHARED_NAME_LEN {
        return None;
    }
    let first = crate::shared_str::hash(name) % NAME_SLOTS;
    let mut slots = (first..first + MAX_PROBES).map(|slot| slot % NAME_SLOTS);
    slots.find(|slot| **table[*slot].get_or_init(|| name.into()) == *name)
}

fn push_number(packed: &mut String, mut number: usize) {
    while number >= usize::from(CONTINUED) {
        packed.push(char::from((number as u8 % CONTINUED) | CONTINUED));
        number /= usize::from(CONTINUED);
    }
    packed.push(char::from(number as u8));
}

fn take_number(packed: &mut &str) -> Option<usize> {
    let (digits, rest) = packed.split_at_checked(packed.bytes().position(|byte| byte < CONTINUED)? + 1)?;
    *packed = rest;
    Some(digits.bytes().rfold(0, |number, byte| number * usize::from(CONTINUED) + usize::from(byte % CONTINUED)))
}

fn push_text(packed: &mut String, text: &str) {
    push_number(packed, text.len());
    packed.push_str(text);
}

fn take_text<'a>(packed: &mut &'a str) -> Option<&'a str> {
    let len = take_number(packed)?;
    let (text, rest) = packed.split_at_checked(len)?;
    *packed = rest;
    Some(text)
}

impl fmt::Debug for Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl Serialize for Fields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut sequence = serializer.serialize_seq(Some(self.iter().count()))?;
        self.iter().try_for_each(|field| sequence.serialize_element(&field))?;
        sequence.end()
    }
}

/// A string that borrows from the input where the format allows it.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = Vec::<(Text<'de>, Text<'de>)>::deserialize(deserializer)?;
        Ok(fields.iter().map(|(name, value)| (&name.0, &value.0)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn names_keep_their_slot_when_the_table_is_full() {
        let table: NameTable = std::array::from_fn(|_| OnceLock::new());
        let slots = || (0..2 * NAME_SLOTS).map(|n| name_slot(&table, &n.to_string())).collect::<Vec<_>>();
        let first = slots();
        assert!(first[0].is_some() && first.contains(&None));
        assert_eq!(first, slots());
    }

    proptest! {
        #[test]
        fn fields_read_and_serialize_like_a_vector_of_pairs(
            fields in prop::collection::vec(("[ab\0é]{0,2}|x{127,130}", "(?s).{0,70}|y{4090,4100}"), 0..12),
        ) {
            let packed: Fields = fields.iter().cloned().collect();
            prop_assert!(packed.iter().eq(fields.iter().map(|(name, value)| (&**name, &**value))));
            let stored = postcard::to_vec(&fields).unwrap();
            prop_assert_eq!(&postcard::to_vec(&packed).unwrap(), &stored);
            prop_assert_eq!(&postcard::from_bytes::<Fields>(&stored).unwrap(), &packed);
            let json = serde_json::to_vec(&fields).unwrap();
            prop_assert_eq!(serde_json::from_reader::<_, Fields>(&json[..]).unwrap(), packed);
        }
    }
}
