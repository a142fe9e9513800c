//! The S3 operations, on one bucket in memory.

use crate::signature::{self, decode, sha256};
use crate::{BUCKET, Fault};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode};
use std::collections::BTreeMap;

/// Small, so that every test pages.
const PAGE_SIZE: usize = 2;
const MIN_PART_BYTES: usize = 5 << 20;

type Failure = (StatusCode, &'static str);

#[derive(Default)]
pub(crate) struct State {
    pub(crate) objects: BTreeMap<String, Bytes>,
    /// The parts of open multipart uploads, by upload ID and part number.
    pub(crate) uploads: BTreeMap<String, BTreeMap<String, Bytes>>,
    pub(crate) fault: Option<Fault>,
    pub(crate) requests: usize,
}

impl State {
    pub(crate) fn respond(&mut self, request: &Parts, body: Bytes) -> Response<Bytes> {
        self.requests += 1;
        self.execute(request, body).unwrap_or_else(|(status, code)| {
            let mut response = text(format!("<Error><Code>{code}</Code><Message>Rejected.</Message></Error>"));
            *response.status_mut() = status;
            if status.is_redirection() {
                response.headers_mut().insert("location", HeaderValue::from_static("/elsewhere"));
            }
            response
        })
    }

    fn execute(&mut self, request: &Parts, body: Bytes) -> Result<Response<Bytes>, Failure> {
        let method = request.method.as_str();
        match &mut self.fault {
            Some(Fault::Unavailable(left)) if *left > 0 => {
                *left -= 1;
                return Err((StatusCode::SERVICE_UNAVAILABLE, "SlowDown"));
            }
            Some(Fault::Redirect) => return Err((StatusCode::TEMPORARY_REDIRECT, "TemporaryRedirect")),
            _ => {}
        }

        if !signature::is_valid(request, &body) {
            return Err((StatusCode::FORBIDDEN, "SignatureDoesNotMatch"));
        }
        if matches!(method, "PUT" | "POST") && !request.headers.contains_key("content-length") {
            return Err((StatusCode::LENGTH_REQUIRED, "MissingContentLength"));
        }

        let path = decode(request.uri.path().trim_start_matches('/'));
        let (bucket, key) = path.split_once('/').unwrap_or((&path, ""));
        if bucket != BUCKET {
            return Err((StatusCode::NOT_FOUND, "NoSuchBucket"));
        }

        let query = signature::query(request);
        let parameter = |name: &str| query.get(name).map(String::as_str);
        let no_upload = (StatusCode::NOT_FOUND, "NoSuchUpload");

        match (method, key, parameter("uploadId")) {
            ("GET", "", _) if parameter("list-type") == Some("2") => {
                return Ok(self.list(parameter("prefix").unwrap_or_default(), parameter("continuation-token")));
            }
            (_, "", _) => return Err((StatusCode::NOT_IMPLEMENTED, "NotImplemented")),
            ("GET", _, None) => {
                let content = self.objects.get(key).cloned().ok_or((StatusCode::NOT_FOUND, "NoSuchKey"))?;
                let range = request.headers.get("range").and_then(|range| range.to_str().ok());
                return range
                    .map_or(Some(Response::new(content.clone())), |range| part_of(&content, range))
                    .ok_or((StatusCode::RANGE_NOT_SATISFIABLE, "InvalidRange"));
            }
            ("PUT", _, None) => self.store(key, body),
            ("DELETE", _, None) => {
                self.objects.remove(key);
            }
            ("POST", _, None) if parameter("uploads").is_some() => {
                let id = format!("id+/={}", self.requests);
                self.uploads.insert(id.clone(), BTreeMap::new());

                return Ok(text(format!(
                    "<InitiateMultipartUploadResult><UploadId>{id}</UploadId></InitiateMultipartUploadResult>"
                )));
            }
            ("PUT", _, Some(id)) => {
                let response = Response::builder().header("etag", etag(&body)).body(Bytes::new());
                let number = parameter("partNumber").unwrap_or_default().to_owned();
                self.uploads.get_mut(id).ok_or(no_upload)?.insert(number, body);

                return response.map_err(|_| (StatusCode::INTERNAL_SERVER_ERROR, "InternalError"));
            }
            ("POST", _, Some(_)) if self.fault == Some(Fault::FailCompletion) => {
                return Err((StatusCode::OK, "InternalError"));
            }
            ("POST", _, Some(id)) => {
                let content = assemble(self.uploads.get(id).ok_or(no_upload)?, &body);
                self.store(key, content.ok_or((StatusCode::BAD_REQUEST, "InvalidPart"))?);
                self.uploads.remove(id);

                return Ok(text("<CompleteMultipartUploadResult/>".to_owned()));
            }
            ("DELETE", _, Some(id)) => {
                self.uploads.remove(id).ok_or(no_upload)?;
            }
            _ => return Err((StatusCode::NOT_IMPLEMENTED, "NotImplemented")),
        }

        Ok(Response::default())
    }

    fn store(&mut self, key: &str, mut content: Bytes) {
        if self.fault == Some(Fault::TruncateUploads) {
            content.truncate(content.len() / 2);
        }
        self.objects.insert(key.to_owned(), content);
    }

    fn list(&self, prefix: &str, after: Option<&str>) -> Response<Bytes> {
        let escape = |text: &str| text.replace('&', "&amp;").replace('<', "&lt;");
        let mut matching = self.objects.iter().filter(|(key, _)| key.starts_with(prefix) && Some(key.as_str()) > after);

        let mut xml = String::new();
        let mut last = String::new();
        for (key, content) in matching.by_ref().take(PAGE_SIZE) {
            last = escape(key);
            xml += &format!("<Contents><Key>{last}</Key><Size>{}</Size></Contents>", content.len());
        }

        if matching.next().is_some() {
            xml += &format!("<IsTruncated>true</IsTruncated><NextContinuationToken>{last}</NextContinuationToken>");
        }

        text(format!(r#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{xml}</ListBucketResult>"#))
    }
}

fn part_of(content: &Bytes, range: &str) -> Option<Response<Bytes>> {
    let (first, last) = range.strip_prefix("bytes=")?.split_once('-')?;
    let first = first.parse().ok().filter(|first| *first < content.len())?;
    let last = last.parse::<usize>().ok()?.min(content.len() - 1);

    Response::builder().status(StatusCode::PARTIAL_CONTENT).body(content.slice(first..=last)).ok()
}

fn text(body: String) -> Response<Bytes> {
    Response::new(body.into())
}

fn etag(content: &[u8]) -> String {
    format!("\"{}\"", sha256(content))
}

/// Joins the parts that a completion request names. Returns `None` if one is unknown or, unless last, too small.
fn assemble(parts: &BTreeMap<String, Bytes>, request: &[u8]) -> Option<Bytes> {
    let document = roxmltree::Document::parse(std::str::from_utf8(request).ok()?).ok()?;

    let mut content = Vec::new();
    let mut previous = MIN_PART_BYTES;
    for node in document.root_element().children() {
        let field = |name: &str| node.children().find(|child| child.has_tag_name(name))?.text();
        let part = parts.get(field("PartNumber")?)?;
        if field("ETag")? != etag(part) || previous < MIN_PART_BYTES {
            return None;
        }

        content.extend_from_slice(part);
        previous = part.len();
    }

    Some(content.into())
}
