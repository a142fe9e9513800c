//! Carries out the plans for one receiver, and retries.

use super::endpoint::{Endpoint, SendError};
use super::plan::{Delivery, Told, plan};
use super::situation::Situation;
use super::{message, record};
use jiff::Timestamp;
use parking_lot::Mutex;
use raftsman_config::{AlertReceiver, AlertReceiverKind};
use raftsman_master_base::LeaderStatus;
use raftsman_state::store::Store;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const FIRST_RETRY_DELAY: Duration = Duration::from_secs(4);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(600);
/// A master that has nothing to send reads the receiver's files this often, so that a mistake shows before it matters.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

/// The receivers that fail on this master. They are a notice in the list of problems.
pub struct Failures {
    status: Arc<LeaderStatus>,
    by_receiver: Mutex<BTreeMap<String, String>>,
}

impl Failures {
    pub fn new(status: Arc<LeaderStatus>) -> Self {
        Self { status, by_receiver: Mutex::default() }
    }

    fn set(&self, receiver: &str, error: Option<&SendError>) {
        let mut failures = self.by_receiver.lock();
        match error.map(ToString::to_string) {
            Some(error) => {
                if failures.insert(receiver.to_owned(), error.clone()).as_ref() != Some(&error) {
                    tracing::warn!(receiver, error, "failed to send alerts; retrying");
                }
            }
            None => {
                failures.remove(receiver);
            }
        }

        let lines: Vec<String> = failures.iter().map(|(name, error)| format!("receiver {name}: {error}")).collect();
        self.status.report_member_task("sending alerts", (!lines.is_empty()).then(|| lines.join("; ")));
    }
}

pub struct Sender {
    cluster: String,
    receiver: AlertReceiver,
    store: Arc<dyn Store>,
    failures: Arc<Failures>,

    told: Told,
    /// The term in which `told.cluster` was read from the store.
    term: Option<u64>,
    /// `told.cluster` may differ from the record.
    is_unrecorded: bool,

    last_sent: Option<Instant>,
    last_checked: Option<Instant>,
    retry: Option<Retry>,
}

#[derive(Clone, Copy)]
struct Retry {
    at: Instant,
    delay: Duration,
}

impl Sender {
    pub fn new(cluster: &str, receiver: AlertReceiver, store: Arc<dyn Store>, failures: Arc<Failures>) -> Self {
        Self {
            cluster: cluster.to_owned(),
            receiver,
            store,
            failures,
            told: Told::default(),
            term: None,
            is_unrecorded: false,
            last_sent: None,
            last_checked: None,
            retry: None,
        }
    }

    pub async fn run(mut self, mut situations: watch::Receiver<Arc<Situation>>) {
        while situations.changed().await.is_ok() {
            let situation = situations.borrow_and_update().clone();
            self.act(&situation, Instant::now()).await;
        }
    }

    pub async fn act(&mut self, situation: &Situation, now: Instant) {
        let term = situation.leading.as_ref().map(|(term, _)| *term);
        if term.is_some() && term != self.term {
            self.told.cluster = record::read(&self.store.view(), &self.receiver.name);
            self.term = term;
        }

        if self.retry.is_none_or(|retry| retry.at <= now) {
            match plan(&self.receiver, situation, &self.told, self.last_sent.map(|sent| now - sent)) {
                Some(delivery) => self.deliver(delivery, now).await,
                None => self.check_files(now).await,
            }
        }

        if let Some(term) = term.filter(|_| self.is_unrecorded) {
            self.record(term).await;
        }
    }

    async fn deliver(&mut self, delivery: Delivery, now: Instant) {
        let body = match self.receiver.kind {
            AlertReceiverKind::Alertmanager => Some(message::alertmanager(&self.cluster, &delivery, Timestamp::now())),
            AlertReceiverKind::Slack => Some(message::chat(&self.cluster, &delivery)),
            AlertReceiverKind::Heartbeat => None,
        };

        let result = async { Endpoint::open(&self.receiver).await?.send(body).await }.await;
        self.failures.set(&self.receiver.name, result.as_ref().err());
        self.last_checked = Some(now);

        match result {
            Ok(()) => {
                self.told = delivery.told;
                self.is_unrecorded = true;
                self.last_sent = Some(now);
                self.retry = None;
            }
            Err(error) => {
                let delay = self.retry.map_or(FIRST_RETRY_DELAY, |retry| MAX_RETRY_DELAY.min(retry.delay * 2));
                let requested = match error {
                    SendError::Status { retry_after: Some(wait), .. } => wait.min(MAX_RETRY_AFTER),
                    _ => Duration::ZERO,
                };
                self.retry = Some(Retry { at: now + delay.max(requested), delay });
            }
        }
    }

    async fn check_files(&mut self, now: Instant) {
        if self.last_checked.is_none_or(|checked| now >= checked + CHECK_INTERVAL) {
            let opened = Endpoint::open(&self.receiver).await;
            self.failures.set(&self.receiver.name, opened.as_ref().err());
            self.last_checked = Some(now);
        }
    }

    /// After the request, so that a leader that dies in between causes a repeated message, and not a lost one.
    async fn record(&mut self, term: u64) {
        let Some(txn) = record::write(&self.store.view(), &self.receiver.name, &self.told.cluster, term) else {
            self.is_unrecorded = false;
            return;
        };

        // The next call compares again, and so retries.
        if let Ok(Err(error)) = tokio::time::timeout(RECORD_TIMEOUT, self.store.propose(txn)).await {
            tracing::debug!(%error, receiver = self.receiver.name, "cannot record the alerts that were sent; retrying");
        }
    }
}
