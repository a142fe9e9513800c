//! Adapts an async response body to a blocking reader.

use bytes::Bytes;
use http_body_util::BodyExt as _;
use kube::client::Body;
use raftsman_util::task;
use std::io::{self, Read};
use std::time::Duration;
use tokio::sync::mpsc;

/// The master is considered unreachable after this long without data.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The blocking reader returned by [`spawn_download`].
pub(super) struct Download {
    chunks: mpsc::Receiver<Result<Bytes, String>>,
    rest: Bytes,
    eof: bool,
}

/// Forwards the body in a background task until it ends or the reader is dropped.
pub(super) fn spawn_download(mut body: Body) -> Download {
    let (sender, chunks) = mpsc::channel(8);
    task::spawn(async move {
        loop {
            let chunk = match tokio::time::timeout(READ_TIMEOUT, body.frame()).await {
                Ok(None) => break,
                Ok(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) => Ok(data),
                    Err(_) => continue,
                },
                Ok(Some(Err(error))) => Err(error.to_string()),
                Err(_) => Err(format!("no data from the master for {} s", READ_TIMEOUT.as_secs())),
            };

            let last = chunk.is_err();
            if sender.send(chunk).await.is_err() || last {
                break;
            }
        }
    });

    Download { chunks, rest: Bytes::new(), eof: false }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() && !self.eof {
            match self.chunks.blocking_recv() {
                Some(Ok(chunk)) => self.rest = chunk,
                Some(Err(error)) => return Err(io::Error::other(error)),
                None => self.eof = true,
            }
        }
        let length = buffer.len().min(self.rest.len());
        buffer[..length].copy_from_slice(&self.rest.split_to(length));
        Ok(length)
    }
}
