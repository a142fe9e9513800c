//! What a request may say about how it is carried out.

use parking_lot::Mutex;
pub use raftsman_api::propagation::Propagation;
use raftsman_api::status::{Cause, Status};
use std::sync::Arc;

/// `fieldValidation`: what happens to unknown and duplicate fields.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FieldValidation {
    /// Dropped in silence.
    Ignore,
    /// Dropped, with a warning.
    #[default]
    Warn,
    /// Refused.
    Strict,
}

impl FieldValidation {
    /// From the query parameter.
    ///
    /// # Errors
    /// Another word.
    pub fn parse(text: &str) -> Result<Self, Cause> {
        match text {
            "" | "Warn" => Ok(Self::Warn),
            "Ignore" => Ok(Self::Ignore),
            "Strict" => Ok(Self::Strict),
            other => Err(Cause::not_supported("fieldValidation", other, &["", "Ignore", "Strict", "Warn"])),
        }
    }
}

const MAX_WARNINGS: usize = 200;
const MAX_WARNING_CHARS: usize = 4096;

/// Collects the warnings of one request (`Warning: 299` headers).
#[derive(Debug, Clone, Default)]
pub struct Warnings(Arc<Mutex<Vec<String>>>);

impl Warnings {
    /// Adds one, once. They become response headers, so those beyond [`MAX_WARNINGS`] are dropped and long ones are cut.
    pub fn add(&self, mut text: String) {
        if let Some((end, _)) = text.char_indices().nth(MAX_WARNING_CHARS) {
            text.truncate(end);
        }
        let mut all = self.0.lock();
        if all.len() < MAX_WARNINGS && !all.contains(&text) {
            all.push(text);
        }
    }

    /// What was collected.
    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock())
    }
}

/// Options of create, update, patch and bind.
#[derive(Debug, Clone, Default)]
pub struct WriteOptions {
    /// Everything but the transaction.
    pub dry_run: bool,
    /// Unknown and duplicate fields.
    pub validation: FieldValidation,
    /// `fieldManager`, if the request gave one.
    pub manager: Option<String>,
    /// Server-side apply takes fields from other managers.
    pub force: bool,
    /// What was wrong with the text before it became JSON values (`duplicate field "spec.x"`), judged as unknown fields
    /// are.
    pub duplicates: Vec<String>,
    /// The refusal of who may change the object and not create it: for replacements and applied configurations.
    pub may_not_create: Option<Status>,
    /// Where warnings go.
    pub warnings: Warnings,
}

impl WriteOptions {
    /// Whether the object may be created, if it is not there.
    pub(super) fn may_create(&self) -> Result<(), Status> {
        self.may_not_create.clone().map_or(Ok(()), Err)
    }
}

/// What must be true of the object (`meta/v1 Preconditions`).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Preconditions {
    /// Its uid.
    pub uid: Option<String>,
    /// Its resourceVersion.
    pub resource_version: Option<String>,
}

/// Options of delete (`meta/v1 DeleteOptions`).
#[derive(Debug, Clone, Default)]
pub struct DeleteOptions {
    /// Everything but the transaction.
    pub dry_run: bool,
    /// `gracePeriodSeconds`; 0 removes at once.
    pub grace: Option<i64>,
    /// `propagationPolicy`; the kind's own (mostly background) when absent.
    pub propagation: Option<Propagation>,
    /// What must be true.
    pub preconditions: Preconditions,
}

impl DeleteOptions {
    /// Removes at once an object that is known to have this uid: what a node says when a pod's containers are gone.
    pub fn now(uid: &str) -> Self {
        Self {
            grace: Some(0),
            preconditions: Preconditions { uid: Some(uid.to_owned()), resource_version: None },
            ..Self::default()
        }
    }
}
