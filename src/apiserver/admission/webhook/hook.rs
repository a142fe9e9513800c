//! One webhook, as a configuration says it.

use super::super::Review;
use super::super::matching::Matching;
use super::request::conditions_hold;
use crate::outside::{Halt, Whom};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_api::cel::{Environment, Expression};
use raftsman_api::kind::Strategy;
use raftsman_api::value::At;
use raftsman_state::Object;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// A webhook.
pub(super) struct Hook {
    pub name: String,
    pub whom: Whom,
    pub authorities: Vec<u8>,
    pub patience: Duration,
    /// When it cannot be asked, the write goes on.
    pub ignored: bool,
    /// It may be asked about what is not stored in the end.
    pub dry: bool,
    pub reinvoked: bool,
    pub matching: Matching,
    /// `matchConditions`: their names and expressions.
    pub conditions: Vec<(String, Expression)>,
}

impl Hook {
    /// The webhooks of a configuration.
    pub fn all(_: &Object, configuration: &Value) -> Vec<Self> {
        configuration.list("webhooks").iter().map(Self::read).collect()
    }

    fn read(json: &Value) -> Self {
        let config = json.at("clientConfig");
        let seconds = json.int("timeoutSeconds").and_then(|seconds| u64::try_from(seconds).ok()).unwrap_or(10);
        let environment = Environment::for_admission(false, true);
        let condition = |condition: &Value| {
            // What does not compile was refused when it was written.
            let expression = environment.compile(condition.text("expression")).ok()?;
            Some((condition.text("name").to_owned(), expression))
        };
        Self {
            name: json.text("name").to_owned(),
            whom: Whom::read(config),
            authorities: STANDARD.decode(config.text("caBundle")).unwrap_or_default(),
            patience: Duration::from_secs(seconds.clamp(1, 30)),
            ignored: json.text("failurePolicy") == "Ignore",
            dry: matches!(json.text("sideEffects"), "None" | "NoneOnDryRun"),
            reinvoked: json.text("reinvocationPolicy") == "IfNeeded",
            matching: Matching::read(json),
            conditions: json.list("matchConditions").iter().filter_map(condition).collect(),
        }
    }

    /// The kind as which it wants to see a request; `None`: it does not.
    ///
    /// # Errors
    /// Its conditions cannot be judged, and it must not be left out.
    pub fn wants(&self, review: &Review<'_>) -> Result<Option<Arc<dyn Strategy>>, Halt> {
        let Some(kind) = self.matching.kind(review) else { return Ok(None) };
        match conditions_hold(&self.conditions, review, &kind, &Value::Null)? {
            Ok(true) => Ok(Some(kind)),
            Ok(false) => Ok(None),
            Err(_) if self.ignored => Ok(None),
            Err(error) => {
                let info = review.target.info();
                let why = format!("failed to evaluate match conditions of webhook {:?}: {error}", self.name);
                Err(raftsman_api::status::Status::forbidden(info.group, info.plural, &review.target.name, &why).into())
            }
        }
    }
}
