//! Calls an admission webhook and applies its response.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/admission/plugin/webhook/mutating/dispatcher.go` and
//! `staging/src/k8s.io/apiserver/pkg/admission/plugin/webhook/validating/dispatcher.go`.

use super::super::{AdmissionContext, Operation};
use super::hook::Webhook;
use super::request::{ReviewObjects, attributes, objects, replace_object};
use super::response::{Phase, Response};
use crate::audit;
use crate::webhook_client::{PlanError, WebhookRequest};
use raftsman_apimachinery::patch;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::Strategy;
use serde_json::{Value, json};

fn internal_error(message: &str) -> Status {
    Status::internal(format!("Internal error occurred: {message}"))
}

impl Webhook {
    /// Returns the webhook's response, or `None` if the call failed and `failurePolicy` is `Ignore`.
    fn call<'a>(
        &self,
        review: &AdmissionContext<'a>,
        kind: &dyn Strategy,
        phase: Phase,
    ) -> Result<Option<Response<'a>>, PlanError> {
        if review.dry_run && !self.supports_dry_run {
            let message = format!("admission webhook {:?} does not support dry run", self.name);
            return Err(Status::bad_request(message).into());
        }
        let mut request = attributes(review, kind);
        let ReviewObjects { object, old } = objects(review, kind)?;
        request["object"] = object;
        request["oldObject"] = old;

        let api_version = self.review_version.api_version();
        let webhook_request = WebhookRequest {
            endpoint: self.endpoint.clone(),
            ca_bundle: self.ca_bundle.clone(),
            body: json!({ "kind": "AdmissionReview", "apiVersion": api_version, "request": request }),
            timeout: self.timeout,
        };

        let message = match review.context.webhook_response(webhook_request)? {
            Ok(body) => match Response::verify(body, self.review_version, phase, review.context.request_uid) {
                Ok(response) => return Ok(Some(response)),
                Err(error) => error.to_string(),
            },
            Err(error) => format!("failed to call webhook: {error}"),
        };

        self.apply_failure_policy(&message)?;
        Ok(None)
    }

    /// Rejects the write after a failed call, unless `failurePolicy` is `Ignore`.
    fn apply_failure_policy(&self, failure: &str) -> Result<(), PlanError> {
        let message = format!("failed calling webhook {:?}: {failure}", self.name);
        if self.fail_open {
            tracing::warn!("{message}; ignored because the webhook's failurePolicy is Ignore");
            return Ok(());
        }

        Err(internal_error(&message).into())
    }

    /// Forwards the response's warnings and audit annotations.
    ///
    /// # Errors
    /// The webhook denied the request.
    fn check_response(&self, review: &AdmissionContext<'_>, response: &Value) -> Result<(), PlanError> {
        for warning in response.list("warnings").iter().filter_map(Value::as_str) {
            review.warnings.add(warning.to_owned());
        }
        for (key, value) in response.map("auditAnnotations").into_iter().flatten() {
            audit::annotate(format!("{}/{key}", self.name), value.as_str().unwrap_or_default());
        }

        if response.flag("allowed") {
            return Ok(());
        }

        let denied = format!("admission webhook {:?} denied the request", self.name);
        let message = match (response.text("status.message"), response.text("status.reason")) {
            ("", "") => format!("{denied} without explanation"),
            ("", detail) | (detail, _) => format!("{denied}: {detail}"),
        };
        let code = response.int("status.code").and_then(|code| u16::try_from(code).ok()).filter(|code| *code >= 400);
        let reason = super::reasons::intern(response.text("status.reason"));
        let details = Some(response.at("status.details").clone()).filter(Value::is_object);
        Err(Status { details, ..Status::new(code.unwrap_or(400), reason, message) }.into())
    }

    /// Runs a validating webhook.
    ///
    /// # Errors
    /// The write is denied, or the webhook must be called first.
    pub fn validate(&self, review: &AdmissionContext<'_>) -> Result<(), PlanError> {
        let Some(kind) = self.matching_kind(review)? else { return Ok(()) };
        match self.call(review, &*kind, Phase::Validating)? {
            Some(response) => self.check_response(review, response.fields),
            None => Ok(()),
        }
    }

    /// Runs a mutating webhook. Returns `false` if the webhook does not match the request.
    ///
    /// # Errors
    /// The write is denied, the webhook must be called first, or its patch cannot be applied.
    pub fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<bool, PlanError> {
        let Some(kind) = self.matching_kind(review)? else { return Ok(false) };
        let Some(response) = self.call(review, &*kind, Phase::Mutating)? else { return Ok(true) };
        self.check_response(review, response.fields)?;

        let patch = match response.json_patch() {
            Ok(Some(patch)) => patch,
            Ok(None) => return Ok(true),
            Err(error) => return self.apply_failure_policy(&error.to_string()).map(|()| true),
        };

        // From here on the call has succeeded, so `failurePolicy` does not apply.
        let invalid_patch =
            |message: String| PlanError::from(internal_error(&format!("admission webhook {:?}: {message}", self.name)));
        if review.operation == Operation::Delete {
            return Err(invalid_patch("a delete has no object to patch".to_owned()));
        }

        let object = objects(review, &*kind)?.object;
        let patched = patch::json(&object, &patch).map_err(|error| invalid_patch(error.to_string()))?;
        replace_object(review, &*kind, patched)?.map_err(invalid_patch)?;
        Ok(true)
    }
}
