//! A simulated node's stream: connects to a master, exchanges messages, and reconnects.

use super::REQUEST_TIMEOUT;
use super::host::Host;
use super::session::Session;
use crate::nodes::objects;
use crate::nodes::pods::{Output, Pods};
use anyhow::{Context, bail, ensure};
use futures::StreamExt as _;
use futures::channel::mpsc;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use raftsman_api::heartbeat;
use raftsman_proto::batch::BucketDigests;
use raftsman_proto::held::HeldObjects;
use raftsman_proto::v1::master_message::Message as Down;
use raftsman_proto::v1::node_message::Message as Up;
use raftsman_proto::v1::{Hello, NodeMessage, NodeReport};
use raftsman_util::error::error_chain;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Node reports have no response, so one is repeated until the Node appears on the stream.
const REGISTRATION_INTERVAL: Duration = Duration::from_secs(5);

/// The state that a node keeps from one stream to the next.
pub(super) struct Agent {
    host: Arc<Host>,
    pods: Pods,
    digests: BucketDigests,
    held: HeldObjects<()>,
    epoch: u64,
    revision: u64,
    is_registered: bool,
}

impl Agent {
    pub(super) fn new(host: Arc<Host>, pods: Pods) -> Self {
        let digests = BucketDigests::default();
        let held = HeldObjects::default();
        Self { host, pods, digests, held, epoch: 0, revision: 0, is_registered: false }
    }

    /// Streams from one master after another, with an agent's backoff.
    pub(super) async fn run(mut self) {
        let shared = self.host.shared.clone();
        let masters = shared.masters.len();
        let mut master = self.host.first_master();
        let mut failures = 0_usize;

        loop {
            let mut session = Session::new(master);
            let ended = self.stream(&mut session).await;
            {
                let mut statistics = shared.statistics.lock();
                statistics.synced[master] -= u32::from(session.is_synced);
                if let Err(error) = ended {
                    statistics.last_error = Some(error_chain(error.as_ref()));
                }
            }

            master = self.host.next_master(master);
            failures = if session.is_synced { 0 } else { failures + 1 };
            let rounds = u32::try_from(failures / masters).unwrap_or(u32::MAX);
            if rounds > 0 {
                let delay = heartbeat::reconnect_delay(self.host.interval(), rounds, rand::random());
                sleep(delay).await;
            }
        }
    }

    fn hello(&self) -> Hello {
        Hello {
            cluster_id: self.host.shared.cluster_id.clone(),
            node: self.host.name.clone(),
            address: self.host.address.to_string(),
            revision: self.revision,
            epoch: self.epoch,
            release: raftsman_util::version::RELEASE.to_owned(),
            mounts_tokens: true,
            enforces_policies: true,
            detects_rollback: true,
            reads_batches: true,
            bucket_digests: self.digests.offer(),
            object_digests: self.held.offer(),
            ..Hello::default()
        }
    }

    /// Runs one stream until it fails or the node has to leave the master.
    async fn stream(&mut self, session: &mut Session) -> anyhow::Result<()> {
        let host = self.host.clone();
        let permit = host.shared.stream_handshakes.acquire().await?;
        let mut client = host.connect(session.master).await?;
        drop(permit);

        let (sender, outbound) = mpsc::unbounded::<NodeMessage>();
        // A closed stream is noticed on the inbound side.
        let send = move |message: Up| drop(sender.unbounded_send(NodeMessage { message: Some(message) }));
        send(Up::Hello(self.hello()));
        send(session.heartbeat(&host));

        let response = timeout(REQUEST_TIMEOUT, client.connect(outbound)).await.context("no response to Hello")?;
        let mut inbound = response?.into_inner();

        let mut last_received = Instant::now();
        let mut last_registration = None::<Instant>;
        let mut tokens = FuturesUnordered::<BoxFuture<'static, (String, bool)>>::new();

        loop {
            if session.is_welcomed
                && !self.is_registered
                && last_registration.is_none_or(|sent| session.is_synced && sent.elapsed() >= REGISTRATION_INTERVAL)
            {
                last_registration = Some(Instant::now());
                send(Up::Node(NodeReport {
                    json: objects::node(host.number, host.shared.node_port).to_string().into(),
                }));
            }

            for output in std::mem::take(&mut self.pods.output) {
                match output {
                    Output::Send(message) => send(message),
                    Output::FetchToken(pod) => tokens.push(Box::pin(host.clone().fetch_token(client.clone(), pod))),
                }
            }

            let next_heartbeat = session.next_heartbeat;
            let resend_at = session.resend_at;
            tokio::select! {
                // Messages first: if this process was starved, queued messages must not count as a master's timeout.
                biased;
                message = inbound.message() => {
                    let Some(message) = message? else { bail!("the master closed the stream") };
                    last_received = Instant::now();
                    if let Some(message) = message.message {
                        self.receive(message, session)?;
                    }
                }
                Some((uid, has_token)) = tokens.next() => {
                    if has_token {
                        self.pods.start(&uid);
                    } else {
                        self.pods.token_failed(&uid);
                        session.schedule_resend();
                    }
                }
                () = sleep_until(resend_at.unwrap_or(next_heartbeat)), if resend_at.is_some() => {
                    session.resend_at = None;
                    self.pods.retry_failed();
                }
                () = sleep_until(next_heartbeat) => {
                    let idle_timeout = heartbeat::idle_timeout(host.interval());
                    ensure!(last_received.elapsed() <= idle_timeout, "no message from the master for {idle_timeout:?}");
                    if host.must_leave(session.master) {
                        return Ok(());
                    }

                    send(session.heartbeat(&host));
                }
            }
        }
    }

    /// Of a batch of shared objects, only the digests are kept.
    fn receive(&mut self, message: Down, session: &mut Session) -> anyhow::Result<()> {
        self.digests.observe(&message);
        self.held.observe(&message, |_| ());

        let shared = &self.host.shared;
        match message {
            Down::Welcome(welcome) => {
                session.is_welcomed = true;
                shared.statistics.lock().accepted += 1;
                self.epoch = welcome.epoch;
                self.pods.retry_unfinished();
            }
            Down::Put(put) if put.resource == "pods" => self.pods.put(serde_json::from_slice(&put.json)?),
            Down::Put(put) if put.resource == "nodes" && put.name == self.host.name => self.is_registered = true,
            Down::Delete(delete) if delete.resource == "pods" => self.pods.delete(&delete.namespace, &delete.name),
            Down::UnchangedObjects(unchanged) => {
                ensure!(self.held.confirm(&unchanged.digests).is_some(), "the master named an unknown object");
            }
            Down::Synced(synced) => {
                self.revision = synced.revision;
                if !std::mem::replace(&mut session.is_synced, true) {
                    shared.statistics.lock().synced[session.master] += 1;
                }
            }
            Down::HeartbeatAck(ack) => session.acknowledge(&ack, &self.host),
            Down::Answer(answer) => {
                if !answer.error.is_empty() {
                    shared.record_failure(&answer.error);
                    session.schedule_resend();
                }
                self.pods.answer(&answer);
            }
            _ => {}
        }

        Ok(())
    }
}
