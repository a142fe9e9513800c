//! Asking a webhook, and doing what it says.

use super::super::{Operation, Review};
use super::hook::Hook;
use super::request::{attributes, objects, take_in};
use crate::audit;
use crate::outside::{Halt, Question};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_api::kind::Strategy;
use raftsman_api::patch;
use raftsman_api::status::Status;
use raftsman_api::value::At;
use serde_json::{Value, json};

fn internal(why: &str) -> Status {
    Status::internal(format!("Internal error occurred: {why}"))
}

impl Hook {
    /// The webhook's `response`; `None` if it may be left out and cannot be asked.
    fn ask<'a>(&self, review: &Review<'a>, kind: &dyn Strategy) -> Result<Option<&'a Value>, Halt> {
        if review.dry_run && !self.dry {
            let why = format!("admission webhook {:?} does not support dry run", self.name);
            return Err(Status::bad_request(why).into());
        }
        let mut request = attributes(review, kind);
        let [object, old] = objects(review, kind)?;
        request["object"] = object;
        request["oldObject"] = old;
        let question = Question {
            whom: self.whom.clone(),
            authorities: self.authorities.clone(),
            body: json!({ "kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1", "request": request }),
            patience: self.patience,
        };
        let why = match review.known.ask(question)? {
            Ok(answer) if answer.text("response.uid") == review.known.request => {
                return Ok(Some(answer.at("response")));
            }
            Ok(answer) if answer.at("response").is_null() => "webhook response was absent".to_owned(),
            Ok(answer) => {
                let (found, wanted) = (answer.text("response.uid"), review.known.request);
                format!("expected response.uid={wanted:?}, got {found:?}")
            }
            Err(why) => format!("failed to call webhook: {why}"),
        };
        let why = format!("failed calling webhook {:?}: {why}", self.name);
        if self.ignored {
            tracing::warn!("{why}: the write goes on, as the webhook's failurePolicy says");
            return Ok(None);
        }
        Err(internal(&why).into())
    }

    /// Passes warnings on, and what the audit log should say.
    ///
    /// # Errors
    /// The webhook says no.
    fn heed(&self, review: &Review<'_>, response: &Value) -> Result<(), Halt> {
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
            ("", why) | (why, _) => format!("{denied}: {why}"),
        };
        let code = response.int("status.code").and_then(|code| u16::try_from(code).ok()).filter(|code| *code >= 400);
        let reason = raftsman_api::kind::kept(response.text("status.reason"));
        let details = Some(response.at("status.details").clone()).filter(Value::is_object);
        Err(Status { details, ..Status::new(code.unwrap_or(400), reason, message) }.into())
    }

    /// Asks whether the write may be.
    ///
    /// # Errors
    /// It may not, or the webhook must be asked first.
    pub fn validate(&self, review: &Review<'_>) -> Result<(), Halt> {
        let Some(kind) = self.wants(review)? else { return Ok(()) };
        match self.ask(review, &*kind)? {
            Some(response) => self.heed(review, response),
            None => Ok(()),
        }
    }

    /// Asks what the object should be. `false`: the webhook does not want to know.
    ///
    /// # Errors
    /// It refuses the write, it must be asked first, or its patch does not fit.
    pub fn mutate(&self, review: &mut Review<'_>) -> Result<bool, Halt> {
        let Some(kind) = self.wants(review)? else { return Ok(false) };
        let Some(response) = self.ask(review, &*kind)? else { return Ok(true) };
        self.heed(review, response)?;
        let patch = response.text("patch");
        if patch.is_empty() || review.operation == Operation::Delete {
            return Ok(true);
        }
        let unfit = |why: String| Halt::from(internal(&format!("admission webhook {:?}: {why}", self.name)));
        let bytes = STANDARD.decode(patch).map_err(|error| unfit(format!("the patch is no base64: {error}")))?;
        let patch: Value =
            serde_json::from_slice(&bytes).map_err(|error| unfit(format!("the patch is no JSON: {error}")))?;
        let [object, _] = objects(review, &*kind)?;
        let patched = patch::json(&object, &patch).map_err(|error| unfit(error.to_string()))?;
        take_in(review, &*kind, patched)?.map_err(unfit)?;
        Ok(true)
    }
}
