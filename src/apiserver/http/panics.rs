//! Panic recovery: a request that panics fails with 500 and is logged and counted. Other requests are unaffected.

use super::handler::Handler;
use super::response::{self, HttpResponse};
use crate::audit::Panicked;
use http::{Method, Uri};
use raftsman_apimachinery::status::Status;
use std::any::Any;

pub(super) fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}

impl Handler {
    /// Logs and counts a panic in a request.
    pub(super) fn record_panic(&self, panic: &(dyn Any + Send)) {
        tracing::error!(panic = panic_message(panic), "request handler panicked");
        self.metrics.record_panic();
    }

    /// Builds the response for a request that panicked before producing one.
    pub(super) fn panic_response(&self, method: &Method, uri: &Uri, panic: &(dyn Any + Send)) -> HttpResponse {
        self.record_panic(panic);
        let verb = if matches!(*method, Method::GET | Method::HEAD) { "get" } else { "other" };
        self.metrics.record_request(verb, "other", 500, None);
        let mut response = response::error_response(&Status::internal(format!(
            "this request caused a server panic ({method} {}); it may or may not have taken effect, so check before retrying. See the server log for details",
            uri.path()
        )));
        response.extensions_mut().insert(Panicked(panic_message(panic).to_owned()));
        response
    }
}
