//! Sends a search's lines, counts and warnings to its client.

use super::Search;
use crate::model::StreamId;
use crate::search::api::Frame;
use crate::search::merge::{Found, Merge};
use crate::search::output::Output;
use crate::search::scan::Quota;
use crate::search::window::footprint;
use bytes::Bytes;
use std::collections::HashMap;

/// With `tail` or `limit`, lines are found newest first and held until they can be sent in order.
const MAX_HELD_BYTES: usize = 16 << 20;

impl Search {
    pub(super) async fn run(mut self, mut output: Output) {
        self.send(&mut output, Vec::new()).await;

        let mut merge = self.read_existing();
        let mut truncated = false;
        if let Some(mut counter) = self.counter.take() {
            while let Some(lines) = self.next_lines(&mut merge).await {
                lines.iter().for_each(|hit| counter.add(hit));
            }
            self.send(&mut output, Vec::new()).await;
            output.push(&Frame::Counts(counter.finish()));
        } else if self.query.is_newest_first() {
            let (lines, has_more) = self.newest(merge).await;
            truncated = has_more;
            self.send(&mut output, lines).await;
        } else {
            self.send_all(&mut output, merge).await;
        }

        output.push(&Frame::End { truncated });
        output.flush().await;

        if self.query.follow {
            let message = self.follow(&mut output).await;
            output.push(&Frame::Error { message });
            output.flush().await;
        }
    }

    async fn send(&mut self, output: &mut Output, lines: Vec<Found>) {
        for warning in std::mem::take(&mut self.warnings) {
            output.push(&Frame::Warning(warning));
        }
        output.send_lines(lines).await;
    }

    pub(super) async fn send_all(&mut self, output: &mut Output, mut merge: Merge) {
        while let Some(lines) = self.next_lines(&mut merge).await {
            self.send(output, lines).await;
        }
        self.send(output, Vec::new()).await;
    }

    /// Applies `tail` and `limit`. Returns the lines, oldest first, and whether they are truncated.
    async fn newest(&mut self, mut merge: Merge) -> (Vec<Found>, bool) {
        let tail = Quota::new(self.query.tail, self.query.context);
        let mut limit = Quota::new(self.query.limit, self.query.context);
        let mut tails: HashMap<StreamId, Quota> = HashMap::new();
        let mut held = Vec::new();
        let mut bytes = 0;
        let mut truncated = false;

        while !truncated && let Some(lines) = self.next_lines(&mut merge).await {
            for mut hit in lines {
                let is_context = hit.line.context;
                if !tails.entry(hit.info.id.clone()).or_insert(tail).admit(is_context) {
                    continue;
                }

                if bytes < MAX_HELD_BYTES && limit.admit(is_context) {
                    bytes += footprint(&hit.line);
                    // A copy, because the text shares the buffer of its whole batch.
                    hit.line.text = Bytes::copy_from_slice(&hit.line.text);
                    held.push(hit);
                } else if !is_context {
                    truncated = true;
                    break;
                }
            }
        }

        held.reverse();
        (held, truncated)
    }
}
