//! Deserializes `Arc<str>` without an intermediate `String` and usually without allocating: transactions repeat the
//! same few resources, namespaces and labels.

use serde::de::{Deserialize, Deserializer, Error, Visitor};
use std::cell::RefCell;
use std::fmt;
use std::sync::Arc;

/// The size of each thread's direct-mapped cache, which needs no eviction order.
const CACHE_SLOTS: usize = 1024;
/// Longer strings rarely repeat.
const MAX_CACHED_LEN: usize = 64;

thread_local! {
    static CACHE: RefCell<Vec<Arc<str>>> = const { RefCell::new(Vec::new()) };
}

/// A multiplicative hash that takes eight bytes a step.
pub(crate) fn hash(text: &str) -> usize {
    let step = |hash: u64, word: u64| (hash.rotate_left(29) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let (words, rest) = text.as_bytes().as_chunks::<8>();
    let last = rest.iter().fold(1_u64, |word, byte| (word << 8) | u64::from(*byte));
    // The highest bits depend on all of the input.
    (step(words.iter().map(|word| u64::from_le_bytes(*word)).fold(0, step), last) >> 48) as usize
}

/// Returns a cached equal string if there is one.
fn intern(text: &str) -> Arc<str> {
    if text.len() > MAX_CACHED_LEN {
        return text.into();
    }

    CACHE.with_borrow_mut(|cache| {
        if cache.is_empty() {
            cache.resize(CACHE_SLOTS, Arc::from(""));
        }

        match cache.get_mut(hash(text) % CACHE_SLOTS) {
            Some(cached) if **cached == *text => cached.clone(),
            Some(cached) => {
                *cached = text.into();
                cached.clone()
            }
            None => text.into(),
        }
    })
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<str>, D::Error> {
    deserializer.deserialize_str(StrVisitor)
}

type Pair = (Arc<str>, Arc<str>);

/// Like [`deserialize`], for string pairs.
pub(crate) fn pairs<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Pair>, D::Error> {
    let pairs = Vec::<(InternedStr, InternedStr)>::deserialize(deserializer)?;
    Ok(pairs.into_iter().map(|(InternedStr(name), InternedStr(value))| (name, value)).collect())
}

struct InternedStr(Arc<str>);

impl<'de> Deserialize<'de> for InternedStr {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserialize(deserializer).map(Self)
    }
}

struct StrVisitor;

impl Visitor<'_> for StrVisitor {
    type Value = Arc<str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("text")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Arc<str>, E> {
        Ok(intern(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Meta;

    #[test]
    fn strings_round_trip_and_are_mostly_shared() {
        let pair = |name: &str, value: String| (name.into(), value.into());
        let mut shared = 0;
        for n in 0..3 * CACHE_SLOTS {
            let labels = vec![pair("app", "web".to_owned()), pair("n", n.to_string()), pair("", "x".repeat(n % 99))];
            let meta = Meta { labels, ..Meta::default() };
            let written = postcard::to_vec(&meta).unwrap();

            let read = || postcard::from_bytes::<Meta>(&written).unwrap();
            let one = read();
            let two = read();
            assert_eq!((&one, &two), (&meta, &meta));
            shared += usize::from(Arc::ptr_eq(&one.labels[0].0, &two.labels[0].0));
        }

        // Hash collisions occasionally evict the entry.
        assert!(shared > 2 * CACHE_SLOTS, "{shared}");
    }
}
