//! Patches: computed on what the object is, anew whenever another write came first.

use super::convert::present;
use super::create::addressed;
use super::decode::{decode_patched, named};
use super::known::Known;
use super::managers::Ownership;
use super::{Api, Caller, Target, WriteOptions, scale};
use raftsman_api::kind::{Schema, Subresource};
use raftsman_api::status::Status;
use raftsman_api::{patch, registry};
use raftsman_state::Object;
use serde_json::Value;
use std::sync::Arc;

/// How a patch is to be read, by its content type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PatchKind {
    /// `application/json-patch+json` (RFC 6902).
    Json,
    /// `application/merge-patch+json` (RFC 7386).
    Merge,
    /// `application/strategic-merge-patch+json`, or the same in CBOR.
    Strategic,
}

impl PatchKind {
    /// From a content type without its parameters.
    ///
    /// # Errors
    /// 415 for others, with the ones that are read.
    pub fn from_content_type(text: &str) -> Result<Self, Status> {
        match text {
            "application/json-patch+json" => Ok(Self::Json),
            "application/merge-patch+json" => Ok(Self::Merge),
            "application/strategic-merge-patch+json" | "application/strategic-merge-patch+cbor" => Ok(Self::Strategic),
            other => Err(unsupported(other, "application/strategic-merge-patch+json, ")),
        }
    }
}

/// 415 with what is read instead; `more` are types that only built-in kinds take.
fn unsupported(found: &str, more: &str) -> Status {
    let message = format!(
        "the body of the request was in an unknown format ({found}) - accepted media types include: application/json-patch+json, application/merge-patch+json, {more}application/apply-patch+yaml, application/apply-patch+cbor"
    );
    Status::new(415, "UnsupportedMediaType", message)
}

impl Api {
    /// Patches an object or a part of it.
    ///
    /// # Errors
    /// 400, 403, 404, 409 (the patch names a resourceVersion or uid that is not the present one), 415, 422, and what the
    /// store refuses.
    pub async fn patch(
        &self,
        caller: &Caller,
        target: &Target,
        kind: PatchKind,
        body: &Value,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, Status> {
        let plan = |known: &Known<'_>| {
            let current = self.current(known.view, target)?;
            let old = present(known, target, &current)?;
            let new = if target.part == Some(Subresource::Scale) {
                scale::patched(target, &old, options, |scale| patched(target, kind, scale, body))?
            } else {
                let new = patched(target, kind, &old, body)?;
                addressed(target, named(target, decode_patched(target, new, body, options)?)?)?
            };
            self.plan_update(known, caller, target, &current, &old, new, options, Ownership::Changes)
        };
        Ok(self.carry_out(caller, options.dry_run, plan).await?.object)
    }
}

fn patched(target: &Target, kind: PatchKind, old: &Value, body: &Value) -> Result<Value, Status> {
    let result = match kind {
        PatchKind::Json => patch::json(old, body),
        PatchKind::Merge => patch::merge(old, body),
        PatchKind::Strategic => {
            let definitions = registry::definitions();
            let shape = match (target.part, target.kind.schema()) {
                (Some(Subresource::Scale), _) => scale::shape(),
                (_, Schema::BuiltIn(shape)) => Some(shape),
                (_, Schema::Custom(_)) => None,
            };
            match shape {
                Some(shape) => patch::strategic(definitions, shape, old, body),
                // Nobody says how the lists of a custom kind merge.
                None => return Err(unsupported("application/strategic-merge-patch+json", "")),
            }
        }
    };
    result.map_err(|error| match error.code {
        400 => Status::bad_request(error.message),
        413 => Status::new(413, "RequestEntityTooLarge", error.message),
        code => Status::new(code, "Invalid", error.message),
    })
}
