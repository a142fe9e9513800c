//! The patch verb. A patch is applied to the current object, and applied again after a conflict.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/endpoints/handlers/patch.go`.

use super::context::WriteContext;
use super::convert::to_request_version;
use super::create::with_path_identity;
use super::decode::{decode_patched, require_name, with_unset_fields};
use super::integers::convert_whole_floats;
use super::managers::Ownership;
use super::plan::Plan;
use super::request::WriteRequest;
use super::status::plan_status;
use super::update::plan_update;
use super::{Target, scale};
use crate::webhook_client::PlanError;
use raftsman_apimachinery::patch;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::{MAX_DEPTH, depth_within};
use raftsman_resources::kind::{Schema, Subresource};
use raftsman_resources::registry;
use serde_json::Value;

/// The type of a patch, given by its content type.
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
    /// Parses a content type without its parameters.
    ///
    /// # Errors
    ///
    /// 415 for other types, listing the supported ones.
    pub fn from_content_type(text: &str) -> Result<Self, Status> {
        match text {
            "application/json-patch+json" => Ok(Self::Json),
            "application/merge-patch+json" => Ok(Self::Merge),
            "application/strategic-merge-patch+json" | "application/strategic-merge-patch+cbor" => Ok(Self::Strategic),
            other => Err(unsupported(other, "application/strategic-merge-patch+json, ")),
        }
    }
}

/// Returns a 415 that lists the supported types. `more` holds those that only built-in kinds support.
fn unsupported(content_type: &str, more: &str) -> Status {
    let message = format!(
        "the body of the request was in an unknown format ({content_type}) - accepted media types include: application/json-patch+json, application/merge-patch+json, {more}application/apply-patch+yaml, application/apply-patch+cbor"
    );
    Status::new(415, "UnsupportedMediaType", message)
}

pub(super) fn plan_patch(
    ctx: &WriteContext<'_>,
    request: WriteRequest<'_>,
    kind: PatchKind,
    body: &Value,
) -> Result<Plan, PlanError> {
    let WriteRequest { target, options, .. } = request;

    // Merging cannot fail for such a patch.
    if kind == PatchKind::Merge
        && body.is_object()
        && depth_within(body, MAX_DEPTH).is_some()
        && let Some(plan) = plan_status(ctx, request, &mut |old| patch::merge(old, body).ok())
    {
        return Ok(plan);
    }

    let current = target.find_in(ctx.view)?;
    let old = to_request_version(ctx, target, &current)?;
    let new = if target.subresource == Some(Subresource::Scale) {
        scale::patched(target, &old, options, |scale| apply_patch(target, kind, scale, body))?
    } else {
        let new = apply_patch(target, kind, &old, body)?;
        with_path_identity(target, require_name(target, decode_patched(target, new, body, options)?)?)?
    };

    plan_update(ctx, request, &current, &old, new, Ownership::Changes)
}

fn apply_patch(target: &Target, kind: PatchKind, old: &Value, body: &Value) -> Result<Value, Status> {
    let result = match kind {
        PatchKind::Json if target.subresource == Some(Subresource::Scale) => patch::json(old, body),
        PatchKind::Json => patch::json(&with_unset_fields(target, old), body),
        PatchKind::Merge => patch::merge(old, body),
        PatchKind::Strategic => {
            let definitions = registry::definitions();
            let shape = match (target.subresource, target.kind.schema()) {
                (Some(Subresource::Scale), _) => scale::shape(),
                (_, Schema::BuiltIn(shape)) => Some(shape),
                (_, Schema::Custom(_)) => None,
            };
            match shape {
                Some(shape) => {
                    let mut body = body.clone();
                    convert_whole_floats(shape, &mut body);
                    patch::strategic(definitions, shape, old, &body)
                }
                // Custom resources have no merge strategies for their lists.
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
