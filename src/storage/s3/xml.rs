//! The XML documents of the S3 API.

use crate::{Object, ResponseError, S3Error};
use roxmltree::{Document, Node};

/// Limits how much of a store's error message reaches logs and `raftsman status`.
const MAX_MESSAGE_CHARS: usize = 300;

/// One page of a listing.
pub(crate) struct Page {
    pub(crate) objects: Vec<Object>,
    /// `None` on the last page.
    pub(crate) next_token: Option<String>,
}

pub(crate) fn listing(body: &str) -> Result<Page, ResponseError> {
    let document = parse(body, "ListBucketResult")?;
    let root = document.root_element();

    let entries = root.children().filter(|node| node.has_tag_name("Contents"));
    let objects = entries.map(object).collect::<Result<_, _>>()?;

    let is_truncated = text(root, "IsTruncated") == Some("true");
    let next_token = is_truncated.then(|| required(root, "NextContinuationToken")).transpose()?;

    Ok(Page { objects, next_token })
}

fn object(entry: Node<'_, '_>) -> Result<Object, ResponseError> {
    let bytes = required(entry, "Size")?.parse().map_err(|_| ResponseError::InvalidSize)?;

    Ok(Object { key: required(entry, "Key")?, bytes })
}

pub(crate) fn upload_id(body: &str) -> Result<String, ResponseError> {
    required(parse(body, "InitiateMultipartUploadResult")?.root_element(), "UploadId")
}

/// The request that completes a multipart upload.
pub(crate) fn completion(etags: &[String]) -> String {
    let parts = etags.iter().zip(1..).map(|(etag, number)| {
        let etag = etag.replace('&', "&amp;").replace('<', "&lt;");
        format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
    });
    format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", parts.collect::<Vec<_>>().concat())
}

/// The error that the body describes, if any. A store can send one with status 200.
pub(crate) fn error(status: u16, body: &str) -> Option<S3Error> {
    let document = parse(body, "Error").ok()?;
    let field = |name: &str| -> String {
        let chars = text(document.root_element(), name).unwrap_or_default().chars().take(MAX_MESSAGE_CHARS);
        chars.map(|c| if c.is_control() { ' ' } else { c }).collect()
    };
    Some(S3Error::Rejected { status, code: field("Code"), message: field("Message") })
}

fn parse<'a>(body: &'a str, root: &'static str) -> Result<Document<'a>, ResponseError> {
    let document =
        Document::parse(body.trim_start()).ok().filter(|document| document.root_element().has_tag_name(root));
    document.ok_or(ResponseError::WrongDocument { expected: root })
}

fn text<'a>(element: Node<'a, '_>, name: &str) -> Option<&'a str> {
    element.children().find(|child| child.has_tag_name(name))?.text()
}

fn required(element: Node<'_, '_>, name: &'static str) -> Result<String, ResponseError> {
    text(element, name).map(str::to_owned).ok_or(ResponseError::MissingElement(name))
}
