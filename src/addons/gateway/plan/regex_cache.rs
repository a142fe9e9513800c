//! Keeps compiled expressions between plans, so that a change in one namespace does not compile those of all others.

use parking_lot::Mutex;
use regex::{Regex, RegexSet};
use std::collections::HashMap;
use std::hash::Hash;

#[derive(Debug, Default)]
pub struct RegexCache {
    /// By text and size limit.
    pub expressions: Memo<(String, usize), Result<Regex, regex::Error>>,
    pub sets: Memo<Vec<String>, Option<RegexSet>>,
}

/// The results of a pure function.
#[derive(Debug)]
pub struct Memo<K, V>(Mutex<HashMap<K, Entry<V>>>);

#[derive(Debug)]
struct Entry<V> {
    value: V,
    is_used: bool,
}

impl<K, V> Default for Memo<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash, V: Clone> Memo<K, V> {
    pub fn get(&self, key: K, compute: impl FnOnce(&K) -> V) -> V {
        let mut entries = self.0.lock();
        let entry = entries.entry(key).or_insert_with_key(|key| Entry { value: compute(key), is_used: false });

        entry.is_used = true;
        entry.value.clone()
    }

    /// Drops the results that were not requested since the last call.
    pub fn remove_unused(&self) {
        self.0.lock().retain(|_, entry| std::mem::take(&mut entry.is_used));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_lasts_while_plans_use_it() {
        let memo = Memo::<&str, u8>::default();
        memo.get("a", |_| 1);

        memo.remove_unused();
        assert_eq!(memo.get("a", |_| 2), 1);

        memo.remove_unused();
        memo.remove_unused();
        assert_eq!(memo.get("a", |_| 3), 3);
    }
}
