//! Query parameters.

use crate::write::{FieldValidation, Propagation};
use percent_encoding::percent_decode_str;
use raftsman_api::duration;
use raftsman_api::status::{Cause, Status};
use std::time::Duration;

/// A request's query, decoded.
#[derive(Debug, Clone, Default)]
pub(crate) struct Params(Vec<(String, String)>);

impl Params {
    /// Reads a query as it stands behind the question mark.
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
        self.0.iter().find(|(own, _)| own == name).map_or("", |(_, value)| value)
    }

    /// All values of a parameter.
    pub(crate) fn all(&self, name: &str) -> Vec<String> {
        self.0.iter().filter(|(own, _)| own == name).map(|(_, value)| value.clone()).collect()
    }

    /// The parameter is there, with a value or without.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(own, _)| own == name)
    }

    /// A boolean; absent is `None`.
    ///
    /// # Errors
    /// 400 for another word.
    pub(crate) fn flag(&self, name: &str) -> Result<Option<bool>, Status> {
        match (self.has(name), self.text(name)) {
            (false, _) => Ok(None),
            (true, "" | "true" | "1" | "t" | "True" | "TRUE") => Ok(Some(true)),
            (true, "false" | "0" | "f" | "False" | "FALSE") => Ok(Some(false)),
            (true, other) => Err(Status::bad_request(format!("{name}: {other:?} is no boolean: say true or false"))),
        }
    }

    /// A number; absent or empty is `None`.
    ///
    /// # Errors
    /// 400 for what is none.
    pub(crate) fn number(&self, name: &str) -> Result<Option<i64>, Status> {
        match self.text(name) {
            "" => Ok(None),
            text => text.parse().map(Some).map_err(|_| Status::bad_request(format!("{name}: {text:?} is no integer"))),
        }
    }

    /// How long the client waits for its answer; `None` if it does not say.
    ///
    /// # Errors
    /// 400 for what is no duration.
    pub(crate) fn timeout(&self) -> Result<Option<Duration>, Status> {
        let text = self.text("timeout");
        let why = || format!("invalid timeout specified in the request URL: {text:?} is no duration such as 30s");
        match text {
            _ if text.is_empty() || text.starts_with('-') => Ok(None),
            _ => {
                Ok(Some(duration::parse(text).ok_or_else(|| Status::bad_request(why()))?)
                    .filter(|time| !time.is_zero()))
            }
        }
    }

    /// `dryRun=All`.
    ///
    /// # Errors
    /// Another word.
    pub(crate) fn dry_run(&self) -> Result<bool, Cause> {
        let given = self.all("dryRun");
        match given.iter().find(|value| *value != "All" && !value.is_empty()) {
            Some(other) => Err(Cause::not_supported("dryRun", other, &["All"])),
            None => Ok(given.iter().any(|value| value == "All")),
        }
    }

    /// `fieldValidation`.
    ///
    /// # Errors
    /// Another word.
    pub(crate) fn validation(&self) -> Result<FieldValidation, Cause> {
        FieldValidation::parse(self.text("fieldValidation"))
    }
}

/// `propagationPolicy`, or the older `orphanDependents`.
///
/// # Errors
/// Another word, or both.
pub(crate) fn propagation(policy: &str, orphan: Option<bool>) -> Result<Option<Propagation>, Cause> {
    match (policy, orphan) {
        ("", Some(true)) | ("Orphan", None) => Ok(Some(Propagation::Orphan)),
        ("", Some(false)) | ("Background", None) => Ok(Some(Propagation::Background)),
        ("Foreground", None) => Ok(Some(Propagation::Foreground)),
        ("", None) => Ok(None),
        ("Orphan" | "Background" | "Foreground", Some(_)) => {
            let why = "orphanDependents and deletionPropagation cannot be both set";
            Err(Cause::invalid("propagationPolicy", policy, why))
        }
        (other, _) => Err(Cause::not_supported("propagationPolicy", other, &["Background", "Foreground", "Orphan"])),
    }
}
