//! An object's JSON in memory. Its representation can change; its content cannot.

use crate::delta;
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
    Delta(Dictionary, Box<[u8]>),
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
            Form::Delta(dictionary, delta) => Bytes::from(delta::decode(dictionary, delta, self.len)),
        }
    }

    /// Replaces plain JSON by a delta of at most `limit` bytes and returns its size, or `None` if nothing changed.
    pub(crate) fn compress(&self, dictionary: Dictionary, limit: usize) -> Option<usize> {
        let mut form = self.form.lock();
        let Form::Plain(json) = &*form else { return None };
        let delta = delta::encode(&dictionary, json, limit)?;
        debug_assert!(delta::decode(&dictionary, &delta, self.len) == json[..]);
        let size = delta.len();
        *form = Form::Delta(dictionary, delta);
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
            Form::Delta(_, delta) => delta.len(),
            Form::Plain(_) | Form::Dictionary(_) => self.len,
        }
    }
}
