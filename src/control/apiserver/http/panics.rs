//! Panic recovery: a request that panics fails with 500 and is logged and counted. Other requests are unaffected.

use super::handler::Handler;
use super::response::{self, HttpResponse};
use crate::audit;
use http::{Method, Uri};
use raftsman_apimachinery::status::Status;
use raftsman_util::panic_guard::Panicked;

impl Handler {
    /// Logs and counts a panic in a request.
    pub(super) fn record_panic(&self, panic: &Panicked) {
        tracing::error!(panic = panic.message(), "request handler panicked");
        self.metrics.record_panic();
    }

    /// Builds the response for a request that panicked before producing one.
    pub(super) fn panic_response(&self, method: &Method, uri: &Uri, panic: &Panicked) -> HttpResponse {
        self.record_panic(panic);
        let verb = if matches!(*method, Method::GET | Method::HEAD) { "get" } else { "other" };
        self.metrics.record_request(verb, "other", 500, None);
        let mut response = response::error_response(&Status::internal(format!(
            "this request caused a server panic ({method} {}); it may or may not have taken effect, so check before retrying. See the server log for details",
            uri.path()
        )));
        response.extensions_mut().insert(audit::Panicked(panic.message().to_owned()));
        response
    }
}
