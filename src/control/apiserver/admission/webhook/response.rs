//! Checks the `AdmissionReview` that a webhook returns. An invalid one is a failed call, to which `failurePolicy` applies.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/admission/plugin/webhook/request/admissionreview.go`.

use super::hook::ReviewVersion;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_apimachinery::value::At;
use serde::Deserialize;
use serde_json::{Map, Value};

const JSON_PATCH: &str = "JSONPatch";

type TypeCheck = fn(&Value) -> bool;

/// The types of a response's fields. Any of them may be null.
const FIELD_TYPES: [(&str, TypeCheck); 10] = [
    ("uid", Value::is_string),
    ("allowed", Value::is_boolean),
    ("patchType", Value::is_string),
    ("warnings", is_string_list),
    ("auditAnnotations", is_string_map),
    ("status", Value::is_object),
    ("status.message", Value::is_string),
    ("status.reason", Value::is_string),
    ("status.code", Value::is_i64),
    ("status.details", Value::is_object),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Mutating,
    Validating,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidResponse {
    #[error("webhook response was absent")]
    Absent,
    #[error("response.{0} has the wrong type")]
    WrongType(&'static str),
    #[error("expected response.uid={expected:?}, got {found:?}")]
    OtherUid { expected: String, found: String },
    #[error("the response must have kind AdmissionReview and apiVersion {0}")]
    OtherKind(&'static str),
    #[error("response.patch and response.patchType must be set together")]
    IncompletePatch,
    #[error("only a mutating webhook may set response.patch or response.patchType")]
    UnexpectedPatch,
    #[error("response.patchType must be JSONPatch, not {0:?}")]
    PatchType(String),
    #[error("response.patch is not valid base64: {0}")]
    PatchEncoding(#[source] base64::DecodeError),
    #[error("response.patch is not a list of JSON patch operations: {0}")]
    PatchSyntax(#[source] serde_json::Error),
}

/// A valid response.
pub(super) struct Response<'a> {
    /// The review's `response`.
    pub fields: &'a Value,
    patch: Vec<u8>,
    patch_type: &'a str,
}

impl<'a> Response<'a> {
    /// Checks the review that was returned for the request with this UID.
    pub fn verify(review: &'a Value, version: ReviewVersion, phase: Phase, uid: &str) -> Result<Self, InvalidResponse> {
        let fields = review.at("response");
        if !fields.is_object() {
            return Err(InvalidResponse::Absent);
        }

        check_types(fields)?;
        check_kind(review, version)?;
        let patch = patch_bytes(fields.at("patch"))?;

        // As upstream, a v1beta1 webhook need not return the UID or the patch type.
        if version == ReviewVersion::V1Beta1 {
            return Ok(Self { fields, patch, patch_type: JSON_PATCH });
        }

        let response_uid = review.text("response.uid");
        if response_uid != uid {
            return Err(InvalidResponse::OtherUid { expected: uid.to_owned(), found: response_uid.to_owned() });
        }

        match (phase, patch.is_empty(), fields.at("patchType").as_str()) {
            (_, true, None) => Ok(Self { fields, patch, patch_type: JSON_PATCH }),
            (Phase::Validating, ..) => Err(InvalidResponse::UnexpectedPatch),
            (Phase::Mutating, true, _) | (Phase::Mutating, _, None | Some("")) => Err(InvalidResponse::IncompletePatch),
            (Phase::Mutating, false, Some(patch_type)) => Ok(Self { fields, patch, patch_type }),
        }
    }

    /// The JSON patch, or `None` if it has no operations. Separate from [`Response::verify`], because a denial counts even if
    /// its patch is unusable.
    pub fn json_patch(&self) -> Result<Option<Value>, InvalidResponse> {
        if self.patch.is_empty() {
            return Ok(None);
        }

        let operations: Option<Vec<Option<Map<String, Value>>>> =
            serde_json::from_slice(&self.patch).map_err(InvalidResponse::PatchSyntax)?;
        let Some(operations) = operations.filter(|operations| !operations.is_empty()) else { return Ok(None) };

        if self.patch_type != JSON_PATCH {
            return Err(InvalidResponse::PatchType(self.patch_type.to_owned()));
        }

        Ok(Some(operations.into_iter().map(|operation| Value::Object(operation.unwrap_or_default())).collect()))
    }
}

fn check_types(fields: &Value) -> Result<(), InvalidResponse> {
    for (path, has_type) in FIELD_TYPES {
        if fields.has(path) && !has_type(fields.at(path)) {
            return Err(InvalidResponse::WrongType(path));
        }
    }

    Ok(())
}

/// A v1beta1 review may omit its kind and version, but may not name others.
fn check_kind(review: &Value, version: ReviewVersion) -> Result<(), InvalidResponse> {
    let api_version = version.api_version();
    let is_valid = |actual: &Value, expected: &str| {
        let is_omitted = actual.is_null() || actual.as_str() == Some("");
        actual.as_str() == Some(expected) || (is_omitted && version == ReviewVersion::V1Beta1)
    };

    if is_valid(review.at("kind"), "AdmissionReview") && is_valid(review.at("apiVersion"), api_version) {
        Ok(())
    } else {
        Err(InvalidResponse::OtherKind(api_version))
    }
}

/// Decodes bytes as Go does: from base64, which may have line breaks, or from a list of numbers.
fn patch_bytes(patch: &Value) -> Result<Vec<u8>, InvalidResponse> {
    match patch {
        Value::Null => Ok(Vec::new()),
        Value::String(text) => STANDARD.decode(text.replace(['\r', '\n'], "")).map_err(InvalidResponse::PatchEncoding),
        other => Vec::<u8>::deserialize(other).map_err(|_| InvalidResponse::WrongType("patch")),
    }
}

fn is_string_or_null(value: &Value) -> bool {
    value.is_string() || value.is_null()
}

fn is_string_list(value: &Value) -> bool {
    value.as_array().is_some_and(|items| items.iter().all(is_string_or_null))
}

fn is_string_map(value: &Value) -> bool {
    value.as_object().is_some_and(|entries| entries.values().all(is_string_or_null))
}
