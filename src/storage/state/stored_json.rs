//! An object's JSON in memory. Its representation can change; its content cannot.

use crate::{Meta, delta, word_tables};
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;

/// The JSON of one object that others are encoded against. It is freed with the last of them.
pub(crate) type Dictionary = Arc<Bytes>;

pub(crate) struct StoredJson {
    len: usize,
    form: Mutex<Form>,
}

enum Form {
    Plain(Bytes),
    Dictionary(Dictionary),
    /// Holds its own reference to the metadata that it was encoded against, because `Object::meta` can be assigned.
    Delta(Dictionary, Arc<Meta>, Box<[u8]>),
}

/// The buffers that a delta copies from. Most of what sets an object apart from its sibling is also in its metadata.
fn sources<'a>(dictionary: &'a Bytes, meta: &'a Meta) -> [&'a [u8]; 3] {
    [dictionary, meta.uid.as_bytes(), meta.fields.as_bytes()]
}

impl StoredJson {
    pub(crate) fn new(json: Bytes) -> Self {
        Self { len: json.len(), form: Mutex::new(Form::Plain(json)) }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self) -> Bytes {
        match &*self.form.lock() {
            Form::Plain(json) => json.clone(),
            Form::Dictionary(json) => Bytes::clone(json),
            Form::Delta(dictionary, meta, delta) => {
                Bytes::from(delta::decode(&sources(dictionary, meta), delta, self.len))
            }
        }
    }

    /// Replaces plain JSON by a delta of at most `limit` bytes and returns its size, or `None` if nothing changed.
    pub(crate) fn compress(&self, dictionary: Dictionary, meta: &Arc<Meta>, limit: usize) -> Option<usize> {
        let mut form = self.form.lock();
        let Form::Plain(json) = &*form else { return None };

        let sources = sources(&dictionary, meta);
        let delta = word_tables::with(&dictionary, |table| delta::encode(&sources, table, json, limit))?;

        // Checked in release builds too: every member would make the same mistake, and could write it to disk.
        let is_exact = delta::decode(&sources, &delta, self.len) == json[..];
        debug_assert!(is_exact);
        if !is_exact {
            return None;
        }

        let size = delta.len();
        *form = Form::Delta(dictionary, meta.clone(), delta);
        Some(size)
    }

    /// Makes this JSON available as a dictionary.
    pub(crate) fn share(&self) -> Dictionary {
        let dictionary = Arc::new(self.get());
        *self.form.lock() = Form::Dictionary(dictionary.clone());
        dictionary
    }

    /// The bytes that this object holds, without another object's dictionary.
    #[cfg(test)]
    pub(crate) fn own_bytes(&self) -> usize {
        match &*self.form.lock() {
            Form::Delta(_, _, delta) => delta.len(),
            Form::Plain(_) | Form::Dictionary(_) => self.len,
        }
    }
}
