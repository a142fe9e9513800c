//! One webhook of a webhook configuration.

use super::super::AdmissionContext;
use super::super::matching::Matcher;
use super::request::conditions_hold;
use crate::webhook_client::{PlanError, WebhookEndpoint};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_apimachinery::value::At;
use raftsman_cel::{Environment, Expression};
use raftsman_resources::kind::Strategy;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// The version of `AdmissionReview` that a webhook is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReviewVersion {
    V1,
    V1Beta1,
}

impl ReviewVersion {
    fn parse(version: &Value) -> Option<Self> {
        match version.as_str()? {
            "v1" => Some(Self::V1),
            "v1beta1" => Some(Self::V1Beta1),
            _ => None,
        }
    }

    pub fn api_version(self) -> &'static str {
        match self {
            Self::V1 => "admission.k8s.io/v1",
            Self::V1Beta1 => "admission.k8s.io/v1beta1",
        }
    }
}

pub(super) struct Webhook {
    pub name: String,
    pub endpoint: WebhookEndpoint,
    pub ca_bundle: Vec<u8>,
    pub timeout: Duration,
    pub review_version: ReviewVersion,
    /// `failurePolicy: Ignore`: the write proceeds if the call fails.
    pub fail_open: bool,
    pub supports_dry_run: bool,
    pub reinvoke_if_needed: bool,
    pub matching: Matcher,
    /// The `matchConditions` that compile: their names and expressions.
    pub conditions: Vec<(String, Expression)>,
    /// Why a match condition does not compile. Unless another one is false, the failure policy applies.
    condition_error: Option<String>,
}

impl Webhook {
    /// The webhooks of a configuration.
    pub fn parse_all(configuration: &Value) -> Vec<Self> {
        configuration.list("webhooks").iter().map(Self::from_json).collect()
    }

    fn from_json(json: &Value) -> Self {
        let config = json.at("clientConfig");
        let seconds = json.int("timeoutSeconds").and_then(|seconds| u64::try_from(seconds).ok()).unwrap_or(10);
        let review_version = json.list("admissionReviewVersions").iter().find_map(ReviewVersion::parse);

        let environment = Environment::for_admission().with_authorizer();
        let mut conditions = Vec::new();
        let mut condition_error = None;
        for condition in json.list("matchConditions") {
            let name = condition.text("name");
            match environment.compile(condition.text("expression")) {
                Ok(expression) => conditions.push((name.to_owned(), expression)),
                // Writes are validated, but another version may have stored the configuration.
                Err(error) => condition_error = Some(format!("condition {name:?}: {error}")),
            }
        }

        Self {
            name: json.text("name").to_owned(),
            endpoint: WebhookEndpoint::from_client_config(config),
            ca_bundle: STANDARD.decode(config.text("caBundle")).unwrap_or_default(),
            timeout: Duration::from_secs(seconds.clamp(1, 30)),
            review_version: review_version.unwrap_or(ReviewVersion::V1),
            fail_open: json.text("failurePolicy") == "Ignore",
            supports_dry_run: matches!(json.text("sideEffects"), "None" | "NoneOnDryRun"),
            reinvoke_if_needed: json.text("reinvocationPolicy") == "IfNeeded",
            matching: Matcher::from_json(json),
            conditions,
            condition_error,
        }
    }

    /// The kind (version) under which the webhook wants to see the request, or `None` if it does not match.
    ///
    /// # Errors
    /// The match conditions cannot be compiled or evaluated and `failurePolicy` is `Fail`.
    pub fn matching_kind(&self, review: &AdmissionContext<'_>) -> Result<Option<Arc<dyn Strategy>>, PlanError> {
        let Some(kind) = self.matching.matching_kind(review) else { return Ok(None) };
        let holds = match (conditions_hold(&self.conditions, review, &kind, &Value::Null)?, &self.condition_error) {
            (Ok(true), Some(error)) => Err(error.clone()),
            (evaluated, _) => evaluated.map_err(|error| error.to_string()),
        };

        match holds {
            Ok(true) => Ok(Some(kind)),
            Ok(false) => Ok(None),
            Err(_) if self.fail_open => Ok(None),
            Err(error) => {
                let info = review.target.info();
                let message = format!("failed to evaluate match conditions of webhook {:?}: {error}", self.name);
                Err(raftsman_apimachinery::status::Status::forbidden(
                    info.group,
                    info.plural,
                    &review.target.name,
                    &message,
                )
                .into())
            }
        }
    }
}
