//! Query parameters.

use percent_encoding::percent_decode_str;
use raftsman_apimachinery::duration;
use raftsman_apimachinery::status::Status;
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

    /// The first value of a parameter.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The first value of a parameter, or empty.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.get(name).unwrap_or("")
    }

    /// All values of a parameter.
    pub(crate) fn all(&self, name: &str) -> Vec<String> {
        self.0.iter().filter(|(key, _)| key == name).map(|(_, value)| value.clone()).collect()
    }

    /// Whether the parameter is present, with or without a value.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(key, _)| key == name)
    }

    /// Parses a boolean parameter; `None` if absent. As upstream, values other than `0` and `false` are true.
    ///
    /// # Errors
    ///
    /// 400 for another negative word, so that `force=no` does not force.
    pub(crate) fn flag(&self, name: &str) -> Result<Option<bool>, Status> {
        let Some(text) = self.get(name) else { return Ok(None) };

        match text.to_ascii_lowercase().as_str() {
            "0" | "false" => Ok(Some(false)),
            "f" | "n" | "no" | "off" => {
                Err(Status::bad_request(format!("{name}: {text:?} is not a boolean: use false")))
            }
            _ => Ok(Some(true)),
        }
    }

    /// Parses an integer parameter; `None` if absent or empty.
    ///
    /// # Errors
    ///
    /// 400 if the value is not an integer.
    pub(crate) fn number(&self, name: &str) -> Result<Option<i64>, Status> {
        let Some(text) = self.get(name).filter(|text| !text.is_empty()) else { return Ok(None) };

        text.parse().map(Some).map_err(|_| Status::bad_request(format!("{name}: {text:?} is not an integer")))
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
}
