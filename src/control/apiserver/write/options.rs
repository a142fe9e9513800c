//! Options of write and delete requests.

use parking_lot::Mutex;
pub use raftsman_api::propagation::Propagation;
use raftsman_apimachinery::status::{Cause, Status};
use std::sync::Arc;

/// `fieldValidation`: what happens to unknown and duplicate fields.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FieldValidation {
    /// Dropped silently.
    Ignore,
    /// Dropped, with a warning.
    #[default]
    Warn,
    /// The request is rejected.
    Strict,
}

impl FieldValidation {
    /// Parses the query parameter. Fails for an unsupported value.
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
    /// Adds a warning, ignoring duplicates. Warnings become response headers, so those beyond [`MAX_WARNINGS`] are
    /// dropped and long ones are truncated.
    pub fn add(&self, mut text: String) {
        if let Some((end, _)) = text.char_indices().nth(MAX_WARNING_CHARS) {
            text.truncate(end);
        }
        let mut all = self.0.lock();
        if all.len() < MAX_WARNINGS && !all.contains(&text) {
            all.push(text);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock())
    }
}

/// Options of create, update, patch and bind.
#[derive(Debug, Clone, Default)]
pub struct WriteOptions {
    /// Runs every step except the transaction.
    pub dry_run: bool,
    /// How unknown and duplicate fields are handled.
    pub validation: FieldValidation,
    /// `fieldManager`, if the request gave one.
    pub manager: Option<String>,
    /// Whether server-side apply takes conflicting fields from other managers.
    pub force: bool,
    /// Problems found while parsing the body (`duplicate field "spec.x"`), handled like unknown fields.
    pub duplicates: Vec<String>,
    /// The authorization error if the user may update the object but not create it. Used when a PUT or an apply would
    /// create it.
    pub create_denied: Option<Status>,
    pub warnings: Warnings,
}

impl WriteOptions {
    /// Fails if the user may not create a missing object.
    pub(super) fn check_create_allowed(&self) -> Result<(), Status> {
        self.create_denied.clone().map_or(Ok(()), Err)
    }
}

/// Conditions that the object must meet (`meta/v1 Preconditions`).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Preconditions {
    pub uid: Option<String>,
    pub resource_version: Option<String>,
}

/// Options of delete (`meta/v1 DeleteOptions`).
#[derive(Debug, Clone, Default)]
pub struct DeleteOptions {
    /// Runs every step except the transaction.
    pub dry_run: bool,
    /// `gracePeriodSeconds`; 0 deletes immediately.
    pub grace: Option<i64>,
    /// `propagationPolicy`; `None` for the kind's default, usually background.
    pub propagation: Option<Propagation>,
    /// `orphanDependents`, the deprecated alternative to `propagation`.
    pub orphan_dependents: Option<bool>,
    pub preconditions: Preconditions,
    pub warnings: Warnings,
}

impl DeleteOptions {
    /// Deletes the object with this UID without a grace period, as a node does once a pod's containers are gone.
    pub fn immediate(uid: &str) -> Self {
        Self {
            grace: Some(0),
            preconditions: Preconditions { uid: Some(uid.to_owned()), resource_version: None },
            ..Self::default()
        }
    }
}
