//! Query parameters.

use crate::write::{FieldValidation, Propagation};
use percent_encoding::percent_decode_str;
use raftsman_apimachinery::duration;
use raftsman_apimachinery::status::{Cause, Status};
use std::time::Duration;

/// A request's query, decoded.
#[derive(Debug, Clone, Default)]
pub(crate) struct Params(Vec<(String, String)>);

impl Params {
    /// Parses a query string, without the leading `?`.
    pub(crate) fn parse(query: &str) -> Self {
        let decode = |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
        let pairs = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (decode(name), decode(value))
        });
        Self(pairs.collect())
    }

    /// The first value of a parameter, or empty.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.0.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    /// All values of a parameter.
    pub(crate) fn all(&self, name: &str) -> Vec<String> {
        self.0.iter().filter(|(key, _)| key == name).map(|(_, value)| value.clone()).collect()
    }

    /// Whether the parameter is present, with or without a value.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(key, _)| key == name)
    }

    /// Parses a boolean parameter; `None` if absent.
    ///
    /// # Errors
    ///
    /// 400 if the value is not a boolean.
    pub(crate) fn flag(&self, name: &str) -> Result<Option<bool>, Status> {
        match (self.has(name), self.text(name)) {
            (false, _) => Ok(None),
            (true, "" | "true" | "1" | "t" | "True" | "TRUE") => Ok(Some(true)),
            (true, "false" | "0" | "f" | "False" | "FALSE") => Ok(Some(false)),
            (true, other) => Err(Status::bad_request(format!("{name}: {other:?} is not a boolean: use true or false"))),
        }
    }

    /// Parses an integer parameter; `None` if absent or empty.
    ///
    /// # Errors
    ///
    /// 400 if the value is not an integer.
    pub(crate) fn number(&self, name: &str) -> Result<Option<i64>, Status> {
        match self.text(name) {
            "" => Ok(None),
            text => {
                text.parse().map(Some).map_err(|_| Status::bad_request(format!("{name}: {text:?} is not an integer")))
            }
        }
    }

    /// Parses the client's `timeout`; `None` if absent, zero or negative.
    ///
    /// # Errors
    ///
    /// 400 if the value is not a duration.
    pub(crate) fn timeout(&self) -> Result<Option<Duration>, Status> {
        let text = self.text("timeout");
        let message =
            || format!("invalid timeout specified in the request URL: {text:?} is not a duration such as 30s");
        match text {
            _ if text.is_empty() || text.starts_with('-') => Ok(None),
            _ => Ok(Some(duration::parse(text).ok_or_else(|| Status::bad_request(message()))?)
                .filter(|time| !time.is_zero())),
        }
    }

    /// Whether `dryRun=All` is set. Fails for any other value.
    pub(crate) fn dry_run(&self) -> Result<bool, Cause> {
        let given = self.all("dryRun");
        match given.iter().find(|value| *value != "All" && !value.is_empty()) {
            Some(other) => Err(Cause::not_supported("dryRun", other, &["All"])),
            None => Ok(given.iter().any(|value| value == "All")),
        }
    }

    /// Parses `fieldValidation`. Fails for an unsupported value.
    pub(crate) fn validation(&self) -> Result<FieldValidation, Cause> {
        FieldValidation::parse(self.text("fieldValidation"))
    }
}

/// Parses `propagationPolicy` or the deprecated `orphanDependents`. Fails for an unsupported value, or if both are set.
pub(crate) fn propagation(policy: &str, orphan: Option<bool>) -> Result<Option<Propagation>, Cause> {
    match (policy, orphan) {
        ("", Some(true)) | ("Orphan", None) => Ok(Some(Propagation::Orphan)),
        ("", Some(false)) | ("Background", None) => Ok(Some(Propagation::Background)),
        ("Foreground", None) => Ok(Some(Propagation::Foreground)),
        ("", None) => Ok(None),
        ("Orphan" | "Background" | "Foreground", Some(_)) => {
            let message = "orphanDependents and deletionPropagation cannot be both set";
            Err(Cause::invalid("propagationPolicy", policy, message))
        }
        (other, _) => Err(Cause::not_supported("propagationPolicy", other, &["Background", "Foreground", "Orphan"])),
    }
}
