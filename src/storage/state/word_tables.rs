//! Caches the word tables of recently used dictionaries. Siblings are mostly written together, and building the table
//! would be a large part of compressing each.

use crate::delta::WordTable;
use crate::stored_json::Dictionary;
use bytes::Bytes;
use std::cell::RefCell;
use std::sync::{Arc, Weak};

/// Each takes 4 KiB.
const MAX_TABLES: usize = 32;

/// The weak reference frees the dictionary's JSON, but keeps its address from being reused.
type Entry = (Weak<Bytes>, Box<WordTable>);

thread_local! {
    /// The most recently used comes first.
    static TABLES: RefCell<Vec<Entry>> = const { RefCell::new(Vec::new()) };
}

/// Calls `use_table` with the table of `dictionary`.
pub(crate) fn with<R>(dictionary: &Dictionary, use_table: impl FnOnce(&WordTable) -> R) -> R {
    TABLES.with_borrow_mut(|tables| use_table(get_or_build(tables, dictionary, WordTable::new)))
}

fn get_or_build<'a>(
    tables: &'a mut Vec<Entry>,
    dictionary: &Dictionary,
    build: impl FnOnce(&[u8]) -> WordTable,
) -> &'a WordTable {
    match tables.iter().position(|(cached, _)| std::ptr::eq(cached.as_ptr(), Arc::as_ptr(dictionary))) {
        Some(at) => tables[..=at].rotate_right(1),
        None => {
            tables.truncate(MAX_TABLES - 1);
            tables.insert(0, (Arc::downgrade(dictionary), Box::new(build(&dictionary[..]))));
        }
    }
    &tables[0].1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_built_once_while_its_dictionary_is_in_use() {
        let dictionary = || Arc::new(Bytes::from_static(b"the same content"));
        let busy = dictionary();
        let mut tables = Vec::new();
        let mut builds = 0;

        for _ in 0..3 * MAX_TABLES {
            for used in [busy.clone(), dictionary()] {
                get_or_build(&mut tables, &used, |json| {
                    builds += 1;
                    WordTable::new(json)
                });
            }
        }

        assert_eq!((builds, tables.len()), (1 + 3 * MAX_TABLES, MAX_TABLES));
    }
}
