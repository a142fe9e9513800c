//! Serves the dashboard's static files. They need no authentication because they contain no cluster data.

use super::body::buffered;
use super::browser::prefers_html;
use super::path::Path;
use super::response::HttpResponse;
use http::{HeaderMap, Method};

/// The response for a dashboard page or asset; `None` for any other request.
pub(super) fn serve(path: &Path, method: &Method, headers: &HeaderMap) -> Option<HttpResponse> {
    if !matches!(*method, Method::GET | Method::HEAD) {
        return None;
    }
    let file = match path {
        Path::Root if prefers_html(headers) => raftsman_dashboard::page(headers),
        Path::Dashboard(name) => raftsman_dashboard::file(name, headers),
        _ => None,
    };
    file.map(|file| file.map(buffered))
}
