//! Reads a streaming response line by line, and detects a master that has died without closing the connection.

use crate::connect::masters::{MASTER_HEADER, Masters, ServedBy};
use bytes::{Buf, Bytes, BytesMut};
use http::{HeaderValue, Response};
use http_body_util::BodyExt as _;
use kube::client::Body;
use std::sync::Arc;
use std::time::Duration;

/// After this long without data, probe the master.
const IDLE_PROBE_INTERVAL: Duration = Duration::from_secs(3);

/// Why a streaming response ended early.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    /// `error` is no `source`, which would add the HTTP library's details to a command's message.
    #[error("{server}: {error}")]
    Broken { server: String, error: Box<kube::Error> },
    #[error("{server}: stopped responding")]
    Unresponsive { server: String },
}

/// Lines of a watch or of a log.
pub struct Lines {
    body: Body,
    buffer: BytesMut,
    scanned: usize,
    ended: bool,
    masters: Arc<Masters>,
    served_by: ServedBy,
    /// Name of the serving master, to detect that a virtual IP has moved to another.
    master_name: Option<HeaderValue>,
}

impl Lines {
    pub(super) fn new(response: Response<Body>, masters: Arc<Masters>) -> Self {
        let served_by = response.extensions().get::<ServedBy>().copied().unwrap_or(ServedBy(0));
        let master_name = response.headers().get(MASTER_HEADER).cloned();
        Self {
            body: response.into_body(),
            buffer: BytesMut::new(),
            scanned: 0,
            ended: false,
            masters,
            served_by,
            master_name,
        }
    }

    /// Returns the next line, including its newline if any, or `None` at the end of the response.
    ///
    /// # Errors
    /// Fails if the connection broke or the master stopped responding. The next request then goes to another master.
    pub async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        loop {
            if let Some(offset) = self.buffer[self.scanned..].iter().position(|byte| *byte == b'\n') {
                let line = self.buffer.split_to(self.scanned + offset + 1).freeze();
                self.scanned = 0;
                return Ok(Some(line));
            }
            self.scanned = self.buffer.len();

            if self.ended {
                self.scanned = 0;
                let rest = self.buffer.copy_to_bytes(self.buffer.len());
                return Ok((!rest.is_empty()).then_some(rest));
            }

            // Membership can change during a long stream.
            self.masters.discover_in_background(self.served_by.0);
            match tokio::time::timeout(IDLE_PROBE_INTERVAL, self.body.frame()).await {
                Ok(Some(Ok(frame))) => {
                    if let Ok(data) = frame.into_data() {
                        self.buffer.extend_from_slice(&data);
                    }
                }
                Ok(Some(Err(error))) => {
                    return Err(StreamError::Broken { server: self.abandon_master(), error: Box::new(error) });
                }
                Ok(None) => self.ended = true,
                Err(_) if self.masters.probe(self.served_by.0, self.master_name.as_ref()).await => {}
                Err(_) => return Err(StreamError::Unresponsive { server: self.abandon_master() }),
            }
        }
    }

    /// Makes the next request try another master first. Returns the name of this one.
    fn abandon_master(&self) -> String {
        self.masters.avoid(self.served_by.0);
        self.masters.name(self.served_by.0)
    }
}
