//! A stored object at one revision: its JSON, and the metadata that is needed without decoding it.

use crate::stored_json::StoredJson;
use crate::summary::Summaries;
use crate::typed_cache::TypedCache;
use crate::{Fields, Key};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// Approximate bytes that an object takes beside its JSON: key, metadata and index entries.
const OBJECT_OVERHEAD: u64 = 512;

/// An owner reference (`metadata.ownerReferences[]`), as far as garbage collection needs it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The owner's uid.
    #[serde(deserialize_with = "crate::shared_str::deserialize")]
    pub uid: Arc<str>,
    /// `controller: true`.
    pub controller: bool,
    /// `blockOwnerDeletion: true`.
    pub block_deletion: bool,
}

/// Metadata extracted from an object before it is proposed, so that selecting objects needs no JSON decoding.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    /// `metadata.uid`; empty for reservation keys.
    #[serde(deserialize_with = "crate::shared_str::deserialize")]
    pub uid: Arc<str>,
    /// `metadata.labels`, sorted by key.
    #[serde(deserialize_with = "crate::shared_str::pairs")]
    pub labels: Vec<(Arc<str>, Arc<str>)>,
    /// `metadata.ownerReferences`.
    pub owners: Vec<Owner>,
    /// Fields that field selectors may name, with their values (`spec.nodeName`, `status.phase`, …).
    pub fields: Fields,
    /// Entries of the reverse index that [`crate::View::by_index`] reads, such as (`spec.nodeName`, `n1`).
    #[serde(deserialize_with = "crate::shared_str::pairs")]
    pub index: Vec<(Arc<str>, Arc<str>)>,
    /// `metadata.deletionTimestamp` is set.
    pub deleting: bool,
}

impl Meta {
    pub fn label(&self, key: &str) -> Option<&str> {
        let at = self.labels.binary_search_by(|(k, _)| (**k).cmp(key)).ok()?;
        self.labels.get(at).map(|(_, value)| &**value)
    }

    /// The value of a selectable field.
    pub fn field(&self, path: &str) -> Option<&str> {
        self.fields.iter().find(|(name, _)| *name == path).map(|(_, value)| value)
    }

    /// The controller owner reference, if any.
    pub fn controller(&self) -> Option<&Owner> {
        self.owners.iter().find(|owner| owner.controller)
    }
}

/// An object's JSON before it has a revision: the digits are spliced in when the change is applied.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Body {
    /// The JSON with `"resourceVersion":""` where the revision belongs.
    #[serde(with = "crate::shared_bytes")]
    pub json: Bytes,
    /// The offset between the quotes of that empty string; `None` for bodies without a revision.
    pub at: Option<u32>,
}

impl Body {
    /// A body that has no `resourceVersion`.
    pub fn plain(json: impl Into<Bytes>) -> Self {
        Self { json: json.into(), at: None }
    }

    /// A body whose `"resourceVersion":""` has its closing quote at offset `at`. Returns `None` if `at` is not between
    /// two quotes.
    pub fn spliced(json: impl Into<Bytes>, at: usize) -> Option<Self> {
        let json = json.into();
        let at32 = u32::try_from(at).ok()?;
        (json.get(at.checked_sub(1)?) == Some(&b'"') && json.get(at) == Some(&b'"'))
            .then_some(Self { json, at: Some(at32) })
    }

    /// Bytes that an object with this body counts towards [`crate::View::object_bytes`].
    pub fn footprint(&self) -> u64 {
        self.json.len() as u64 + OBJECT_OVERHEAD
    }

    /// Returns a copy of the JSON with the revision spliced in, and where its digits are.
    fn at_revision(&self, revision: u64) -> (Bytes, Option<Digits>) {
        let Some(at) = self.at else {
            return (self.json.clone(), None);
        };

        let digits = revision.to_string();
        let split = (at as usize).min(self.json.len());

        let mut out = Vec::with_capacity(self.json.len() + digits.len());
        out.extend_from_slice(&self.json[..split]);
        out.extend_from_slice(digits.as_bytes());
        out.extend_from_slice(&self.json[split..]);

        (Bytes::from(out), Some(Digits { at, length: digits.len() as u32 }))
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.json))
    }
}

/// A [`Body`] whose JSON is in two parts.
pub struct BodyParts {
    /// The JSON before the revision's digits; all of it if there are none.
    pub before: Bytes,
    pub after: Bytes,
    /// See [`Body::at`].
    pub at: Option<u32>,
}

/// Where the digits of the revision are in an object's JSON.
#[derive(Clone, Copy)]
struct Digits {
    at: u32,
    length: u32,
}

/// An immutable object at a revision, shared by `Arc`.
pub struct Object {
    pub key: Key,
    pub meta: Arc<Meta>,
    /// `metadata.resourceVersion`.
    pub revision: u64,
    pub(crate) json: StoredJson,
    digits: Option<Digits>,
    pub(crate) typed: TypedCache,
    summaries: Summaries,
}

impl Object {
    /// Splices `revision` into `body`.
    pub fn new(key: Key, meta: Arc<Meta>, body: &Body, revision: u64) -> Self {
        let (json, digits) = body.at_revision(revision);
        let json = StoredJson::new(json);
        Self { key, meta, revision, json, digits, typed: TypedCache::default(), summaries: Summaries::default() }
    }

    /// Shares the key of the previous revision, and its metadata if that is equal.
    pub(crate) fn share_with(&mut self, previous: &Self) {
        self.key = previous.key.clone();
        if self.meta == previous.meta {
            self.meta = previous.meta.clone();
        }
    }

    /// The JSON as a client reads it, revision included, in the storage version. Unless the object was written
    /// recently this usually decompresses it, so hold the result only while it is needed.
    pub fn json(&self) -> Bytes {
        self.json.get()
    }

    /// The length of [`Self::json`], in O(1).
    pub fn json_len(&self) -> usize {
        self.json.len()
    }

    /// The same object at another revision, as a DELETED event carries it.
    pub fn with_revision(&self, revision: u64) -> Self {
        Self::new(self.key.clone(), self.meta.clone(), &self.body(), revision)
    }

    /// The [`Body::footprint`] of its body. The revision's digits do not count, so a rewrite never changes it.
    pub fn footprint(&self) -> u64 {
        let digits = self.digits.map_or(0, |digits| u64::from(digits.length));
        self.json.len() as u64 - digits + OBJECT_OVERHEAD
    }

    /// The body without its revision, for comparing content.
    pub fn body(&self) -> Body {
        let BodyParts { before, after, at } = self.body_parts();
        let json = if at.is_none() { before } else { Bytes::from([&before[..], &after[..]].concat()) };
        Body { json, at }
    }

    /// [`Self::body`] without joining its parts.
    pub fn body_parts(&self) -> BodyParts {
        let json = self.json();
        match self.digits {
            Some(Digits { at, length }) => BodyParts {
                before: json.slice(..at as usize),
                after: json.slice((at + length) as usize..),
                at: Some(at),
            },
            None => BodyParts { before: json, after: Bytes::new(), at: None },
        }
    }

    /// Returns the decoded object, which is shared and cached while it is among the recently used. Only one type is
    /// cached per object; a second type is decoded on every call.
    ///
    /// # Errors
    ///
    /// The error of `decode`.
    pub fn typed<T, E>(&self, decode: impl FnOnce(&[u8]) -> Result<T, E>) -> Result<Arc<T>, E>
    where
        T: Send + Sync + 'static,
    {
        self.typed.get(self.json_len(), || decode(&self.json()))
    }

    /// Returns a value that is built from the JSON on first use and kept for the life of the object. Keep it small, and
    /// use one type per resource.
    pub fn summary<T: Send + Sync + 'static>(&self, build: impl FnOnce(&[u8]) -> T) -> &T {
        self.summaries.get_or_build(|| build(&self.json()))
    }
}

impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} @{}", self.key, self.revision)
    }
}

impl PartialEq for Object {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
            && self.revision == other.revision
            && self.meta == other.meta
            && self.json() == other.json()
    }
}
