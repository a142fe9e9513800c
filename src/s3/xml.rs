//! The XML documents of the S3 API.

use crate::{Object, S3Error};
use roxmltree::{Document, Node};

/// Limits how much of a store's error message reaches logs and `raftsman status`.
const MAX_MESSAGE_CHARS: usize = 300;

/// One page of a listing, and the token for the next.
pub(crate) fn listing(body: &str) -> Result<(Vec<Object>, Option<String>), S3Error> {
    let document = parse(body, "ListBucketResult")?;
    let root = document.root_element();
    let object = |node: Node<'_, '_>| -> Result<Object, S3Error> {
        let bytes = required(node, "Size")?.parse().map_err(|_| S3Error::InvalidResponse("invalid Size".into()))?;
        Ok(Object { key: required(node, "Key")?, bytes })
    };
    let objects = root.children().filter(|node| node.has_tag_name("Contents")).map(object).collect::<Result<_, _>>()?;
    let is_truncated = text(root, "IsTruncated") == Some("true");
    Ok((objects, is_truncated.then(|| required(root, "NextContinuationToken")).transpose()?))
}

pub(crate) fn upload_id(body: &str) -> Result<String, S3Error> {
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

fn parse<'a>(body: &'a str, root: &str) -> Result<Document<'a>, S3Error> {
    let document =
        Document::parse(body.trim_start()).ok().filter(|document| document.root_element().has_tag_name(root));
    document.ok_or_else(|| S3Error::InvalidResponse(format!("not a {root}; check that the endpoint is an S3 API")))
}

fn text<'a>(element: Node<'a, '_>, name: &str) -> Option<&'a str> {
    element.children().find(|child| child.has_tag_name(name))?.text()
}

fn required(element: Node<'_, '_>, name: &str) -> Result<String, S3Error> {
    text(element, name).map(str::to_owned).ok_or_else(|| S3Error::InvalidResponse(format!("{name} is missing")))
}
