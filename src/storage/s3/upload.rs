//! Uploads an object of unknown size, in several parts if it is large.

use crate::{Bucket, ResponseError, S3Error, xml};
use bytes::Bytes;
use reqwest::Method;
use tokio::sync::mpsc;

/// The size of every part but the last. S3 requires at least 5 MiB, and accepts 10,000 parts.
pub const PART_BYTES: usize = 8 << 20;

impl Bucket {
    /// Uploads the parts from this channel. The first that is shorter than [`PART_BYTES`] is the last, and may be empty.
    /// The object appears only once it is complete.
    ///
    /// # Errors
    /// A request fails, or the channel closes before the last part.
    pub async fn upload(&self, key: &str, mut parts: mpsc::Receiver<Bytes>) -> Result<(), S3Error> {
        let first = parts.recv().await.ok_or(S3Error::Cancelled)?;
        if first.len() < PART_BYTES {
            return self.put(key, first).await;
        }

        let id = xml::upload_id(&self.call(Method::POST, key, &[("uploads", "")], Bytes::new()).await?.body)?;
        let result = self.upload_parts(key, &id, first, parts).await;
        if result.is_err()
            && let Err(error) = self.call(Method::DELETE, key, &[("uploadId", &id)], Bytes::new()).await
        {
            tracing::warn!(key, %error, "failed to abort a multipart upload; its parts remain in the bucket");
        }

        result
    }

    async fn upload_parts(
        &self,
        key: &str,
        id: &str,
        mut part: Bytes,
        mut rest: mpsc::Receiver<Bytes>,
    ) -> Result<(), S3Error> {
        let mut etags = Vec::new();
        while !part.is_empty() {
            let is_last = part.len() < PART_BYTES;
            let number = (etags.len() + 1).to_string();
            let reply = self.call(Method::PUT, key, &[("partNumber", &number), ("uploadId", id)], part).await?;
            etags.push(reply.etag.ok_or(ResponseError::MissingEtag)?);
            part = if is_last { Bytes::new() } else { rest.recv().await.ok_or(S3Error::Cancelled)? };
        }

        self.call(Method::POST, key, &[("uploadId", id)], xml::completion(&etags).into()).await.map(drop)
    }
}
