//! The result of planning a write, before it is proposed.

use bytes::Bytes;
use raftsman_state::{Body, Compare, Key, Meta, Object, Op, Txn};
use std::sync::Arc;

/// An object before it has a revision.
#[derive(Debug, Clone)]
pub(super) struct Draft {
    pub key: Key,
    pub meta: Arc<Meta>,
    pub body: Body,
}

impl Draft {
    pub(super) fn put(&self) -> Op {
        Op::Put { key: self.key.clone(), meta: self.meta.clone(), body: self.body.clone() }
    }

    pub(super) fn at(&self, revision: u64) -> Arc<Object> {
        Arc::new(Object::new(self.key.clone(), self.meta.clone(), &self.body, revision))
    }
}

/// Preconditions and operations of a write in addition to those on its own object.
#[derive(Debug, Clone, Default)]
pub struct Effects {
    pub compares: Vec<Compare>,
    /// Operations in the same transaction.
    pub ops: Vec<Op>,
}

impl From<Vec<(Compare, Op)>> for Effects {
    fn from(pairs: Vec<(Compare, Op)>) -> Self {
        let (compares, ops) = pairs.into_iter().unzip();
        Self { compares, ops }
    }
}

impl Effects {
    pub(crate) fn extend(&mut self, more: Self) {
        self.compares.extend(more.compares);
        self.ops.extend(more.ops);
    }
}

/// A planned transaction, and the object that the caller receives for it.
#[derive(Debug, Clone)]
pub(super) struct Change {
    /// The preconditions. The leader's term is added when proposing.
    pub compares: Vec<Compare>,
    /// The first operation is the object's own.
    pub ops: Vec<Op>,
    /// The object after the write; for a removal, its last state.
    pub draft: Draft,
    /// Whether the object is removed.
    pub removes: bool,
    /// The object's revision before the write, 0 if it is new. A dry run reports it.
    pub previous_revision: u64,
}

impl Change {
    pub(super) fn txn(&self, term: Option<u64>) -> Txn {
        let mut compares = Vec::with_capacity(self.compares.len() + 1);
        compares.extend(term.map(Compare::Term));
        compares.extend(self.compares.iter().cloned());
        Txn { compares, ops: self.ops.clone(), origin: None }
    }

    /// The result of a dry run: the object as it would be, without a new revision.
    pub(super) fn dry_run_object(&self) -> Arc<Object> {
        if self.previous_revision > 0 {
            return self.draft.at(self.previous_revision);
        }
        let draft = &self.draft;
        let body = Body::plain(without_revision(&draft.body));
        Arc::new(Object::new(draft.key.clone(), draft.meta.clone(), &body, 0))
    }
}

/// The key that a compare reads, if any.
pub(super) fn key_of(compare: &Compare) -> Option<&Key> {
    match compare {
        Compare::Absent(key) | Compare::Revision(key, _) | Compare::Uid(key, _) | Compare::NotDeleting(key) => {
            Some(key)
        }
        Compare::Term(_) => None,
    }
}

/// Returns the JSON without the `resourceVersion` placeholder.
fn without_revision(body: &Body) -> Bytes {
    const FIELD: &str = "\"resourceVersion\":\"";

    let split = body.at.and_then(|at| {
        let (before, after) = body.json.split_at_checked(at as usize)?;
        Some((before.strip_suffix(FIELD.as_bytes())?, after.strip_prefix(b"\"")?))
    });
    let Some((before, after)) = split else {
        return body.json.clone();
    };

    // Remove one adjacent comma too.
    let (before, after) = match (before.strip_suffix(b","), after.strip_prefix(b",")) {
        (_, Some(after)) => (before, after),
        (Some(before), None) => (before, after),
        (None, None) => (before, after),
    };
    Bytes::from([before, after].concat())
}

/// The outcome of planning.
#[derive(Debug, Clone)]
pub(super) enum Plan {
    /// The object is already in the desired state.
    Unchanged(Arc<Object>),
    Write(Box<Change>),
}

#[derive(Debug, Clone)]
pub(super) struct WriteResult {
    /// The object after the write; for a removal, its last state at the removal's revision.
    pub object: Arc<Object>,
    /// Whether the object was removed.
    pub removed: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_revision_removes_the_placeholder() {
        for (text, wanted) in [
            (r#"{"metadata":{"name":"a","resourceVersion":"","uid":"u"}}"#, r#"{"metadata":{"name":"a","uid":"u"}}"#),
            (r#"{"metadata":{"name":"a","resourceVersion":""}}"#, r#"{"metadata":{"name":"a"}}"#),
            (r#"{"metadata":{"resourceVersion":"","uid":"u"}}"#, r#"{"metadata":{"uid":"u"}}"#),
            (r#"{"metadata":{"resourceVersion":""}}"#, r#"{"metadata":{}}"#),
        ] {
            let at = text.find("n\":\"\"").unwrap() + 4;
            let body = Body::spliced(text, at).unwrap();
            assert_eq!(without_revision(&body), wanted);
        }
        assert_eq!(without_revision(&Body::plain("{}")), "{}");
    }
}
