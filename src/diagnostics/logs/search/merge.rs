//! Merges the lines of several hosts by time.

use super::api::Warning;
use super::catalog::Assignment;
use super::host::Messages;
use super::order::{Order, SortKey};
use crate::model::StreamInfo;
use futures::StreamExt as _;
use futures::future::join_all;
use raftsman_proto::v1::{FoundLogLine, LogLineBatch};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;

/// A host that searches sends a message far more often.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A failing disk causes a warning for every block.
const MAX_WARNINGS_PER_HOST: usize = 10;

pub(super) struct Found {
    pub(super) info: Arc<StreamInfo>,
    pub(super) line: FoundLogLine,
    pub(super) is_archived: bool,
}

pub(super) enum Responses {
    Host(Messages<LogLineBatch>),
    Archive(Messages<Vec<Found>>),
}

struct Input {
    name: Arc<str>,
    responses: Responses,
    /// The requested ranges, less what was received.
    unread: Vec<Assignment>,
    lines: VecDeque<Found>,
    /// They count only once the input has ended: after a failure, another host counts the same records again.
    counts: Vec<u64>,
    warnings: Vec<String>,
    warnings_left: usize,
    outcome: Option<Result<(), Status>>,
}

/// An input that ended early.
pub(super) struct Failure {
    pub(super) name: Arc<str>,
    pub(super) status: Status,
    pub(super) unread: Vec<Assignment>,
}

pub(super) struct Merge {
    inputs: Vec<Input>,
    order: Order,
    pub(super) counts: Vec<u64>,
    pub(super) warnings: Vec<Warning>,
}

impl Merge {
    pub(super) fn new(order: Order, buckets: usize) -> Self {
        Self { inputs: Vec::new(), order, counts: vec![0; buckets], warnings: Vec::new() }
    }

    pub(super) fn add(&mut self, name: Arc<str>, responses: Responses, unread: Vec<Assignment>) {
        let lines = VecDeque::new();
        let counts = vec![0; self.counts.len()];
        let warnings = Vec::new();
        let warnings_left = MAX_WARNINGS_PER_HOST;
        self.inputs.push(Input { name, responses, unread, lines, counts, warnings, warnings_left, outcome: None });
    }

    /// Waits until every input has a line or has ended. Returns those that failed.
    pub(super) async fn fill(&mut self) -> Vec<Failure> {
        let mut receiving = Vec::new();
        for input in &mut self.inputs {
            if input.lines.is_empty() {
                receiving.push(input.fill(self.order));
            }
        }
        join_all(receiving).await;

        let mut failures = Vec::new();
        for mut input in std::mem::take(&mut self.inputs) {
            for message in std::mem::take(&mut input.warnings) {
                self.warnings.push(Warning { host: input.name.to_string(), message, unsupported: false });
            }
            match input.outcome.take() {
                None => self.inputs.push(input),
                Some(Ok(())) => add_counts(&mut self.counts, &input.counts),
                Some(Err(status)) => failures.push(Failure { name: input.name, status, unread: input.unread }),
            }
        }

        failures
    }

    /// After a `fill` without failures, takes lines in order until an input runs out. Empty at the end.
    pub(super) fn take(&mut self) -> Vec<Found> {
        let order = self.order;
        let heads = self.inputs.iter().enumerate();
        let mut queue: BinaryHeap<Reverse<(SortKey, usize)>> =
            heads.filter_map(|(index, input)| Some(Reverse((input.key(order)?, index)))).collect();

        let mut lines = Vec::new();
        while let Some(Reverse((_, index))) = queue.pop() {
            let input = &mut self.inputs[index];
            lines.extend(input.lines.pop_front());
            let Some(key) = input.key(order) else { break };
            queue.push(Reverse((key, index)));
        }

        lines
    }
}

fn add_counts(total: &mut [u64], counts: &[u64]) {
    for (total, count) in total.iter_mut().zip(counts) {
        *total = total.saturating_add(*count);
    }
}

impl Input {
    fn key(&self, order: Order) -> Option<SortKey> {
        self.lines.front().map(|hit| order.sort_key(hit.line.time, hit.line.position))
    }

    async fn fill(&mut self, order: Order) {
        while self.lines.is_empty() && self.outcome.is_none() {
            self.outcome = match tokio::time::timeout(STALL_TIMEOUT, self.receive(order)).await {
                Ok(Some(Ok(()))) => None,
                Ok(Some(Err(status))) => Some(Err(status)),
                Ok(None) => Some(Ok(())),
                Err(_) => Some(Err(no_response(STALL_TIMEOUT))),
            };
        }
    }

    async fn receive(&mut self, order: Order) -> Option<Result<(), Status>> {
        match &mut self.responses {
            Responses::Host(batches) => {
                let batch = batches.next().await?;
                Some(batch.map(|batch| self.accept(batch, order)))
            }
            Responses::Archive(pages) => {
                let page = pages.next().await?;
                Some(page.map(|lines| self.lines.extend(lines)))
            }
        }
    }

    fn accept(&mut self, batch: LogLineBatch, order: Order) {
        add_counts(&mut self.counts, &batch.counts);

        let count = batch.warnings.len();
        self.warnings.extend(batch.warnings.into_iter().take(self.warnings_left));
        self.warnings_left = self.warnings_left.saturating_sub(count);

        for line in batch.lines {
            let Some(Assignment { info, range, .. }) = self.unread.get_mut(line.range as usize) else { continue };
            if order == Order::NewestFirst {
                range.end = range.end.min(line.position);
            } else {
                range.start = range.start.max(line.position.saturating_add(1));
            }
            self.lines.push_back(Found { info: info.clone(), line, is_archived: false });
        }
    }
}

pub(super) fn no_response(timeout: Duration) -> Status {
    Status::deadline_exceeded(format!("no response within {} s", timeout.as_secs_f32()))
}
