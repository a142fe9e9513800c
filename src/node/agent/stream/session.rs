//! A single stream to one master, from `Hello` until it ends.

use super::desired::DesiredState;
use super::heartbeat::Heartbeats;
use super::lineage::LineageFile;
use super::outbox::{Outbox, ReportResult};
use super::tunnel::TunnelRequests;
use crate::fencing::{LeaseEpoch, LeaseState};
use parking_lot::RwLock;
use raftsman_api::heartbeat::MIN_INTERVAL;
use raftsman_api::lineage::history::Conflict;
use raftsman_api::release::OutsideWindow;
use raftsman_node_monitoring::metrics::OperationMetrics;
use raftsman_proto::batch::InvalidBatch;
use raftsman_proto::v1::master_message::Message as FromMaster;
use raftsman_proto::v1::masters_client::MastersClient;
use raftsman_proto::v1::node_message::Message;
use raftsman_proto::v1::{Answer, Heartbeat, Hello, MasterMessage, NodeMessage, Put, Welcome};
use raftsman_util::error::error_chain;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

/// The node fails over to another master if `Hello` gets no response for this long.
const HELLO_TIMEOUT: Duration = Duration::from_millis(2500);
const MAX_MESSAGE_SIZE: usize = 64 << 20;
const QUEUE_CAPACITY: usize = 256;

#[derive(Debug, thiserror::Error)]
pub enum SessionEnd {
    /// The master rejected or aborted the stream.
    #[error("{0}")]
    Status(String),
    /// Another host holds this node's name.
    #[error("{0}")]
    NameTaken(String),
    /// The master closed the stream cleanly.
    #[error("the master closed the stream")]
    Closed,
    /// The fencing lease expired and was acquired again, which requires a new full sync.
    #[error("the node's lease renewals were interrupted")]
    LeaseEpochChanged,
    #[error("no heartbeat was acknowledged for {0:?}")]
    TimedOut(Duration),
    #[error("{0}")]
    InvalidBatch(InvalidBatch),
    #[error("the master named an object that this node does not hold")]
    UnknownDigest,
    #[error("{0}")]
    OtherHistory(Conflict),
    #[error("{0}")]
    MasterTooOld(OutsideWindow),
}

pub struct SessionContext<'a> {
    pub cluster_id: &'a str,
    pub node: &'a str,
    pub lineage: &'a LineageFile,
    pub address: std::net::IpAddr,
    pub outbox: &'a Outbox,
    pub lease: &'a LeaseState,
    /// The current epoch of the node's fencing lease.
    pub lease_epoch: watch::Receiver<LeaseEpoch>,
    /// All known masters, shared with the lease renewal task.
    pub known_masters: &'a RwLock<Vec<String>>,
    pub members: &'a RwLock<Vec<String>>,
    /// Set to `master` once that accepts the stream.
    pub stream_master: &'a RwLock<String>,
    /// The send time of the latest heartbeat that the leader acknowledged.
    pub last_acked_heartbeat: &'a watch::Sender<Option<Instant>>,
    pub tunnel_requests: &'a TunnelRequests,
    /// The master of this stream, as `ip:port`.
    pub master: &'a str,
    pub metrics: &'a OperationMetrics,
}

/// Runs one stream until it ends. `welcomed` is set once the master has accepted the node.
pub async fn run_session(
    context: &SessionContext<'_>,
    channel: Channel,
    desired: &mut DesiredState,
    welcomed: &mut bool,
) -> SessionEnd {
    let mut lease_epoch = context.lease_epoch.clone();
    // Everything received on this stream reflects the masters' state after this lease epoch began.
    let start_epoch = lease_epoch.borrow_and_update().epoch;

    let (sender, receiver) = mpsc::channel::<NodeMessage>(QUEUE_CAPACITY);
    let send = |message: Message| sender.try_send(NodeMessage { message: Some(message) }).is_ok();

    let hello = build_hello(context, desired);
    let mut heartbeats = Heartbeats::new(desired.announced(), context.lease.interval());
    send(Message::Hello(hello));
    send(Message::Heartbeat(Heartbeat { sequence: heartbeats.next() }));

    let mut inbound = match open_stream(context, channel, receiver).await {
        Ok(inbound) => inbound,
        Err(end) => return end,
    };

    let mut last_received = Instant::now();
    let mut last_resend = Instant::now();
    let save_and_resend = |desired: &mut DesiredState, welcomed: bool| {
        desired.save_position();
        if welcomed {
            context.outbox.flush(Instant::now(), |message| sender.try_send(message).is_ok());
        }
        Instant::now()
    };

    loop {
        let is_scaled = heartbeats.is_scaled();
        tokio::select! {
            message = inbound.message() => match message {
                Ok(Some(message)) => {
                    // Any message shows that the master is serving.
                    last_received = Instant::now();
                    let Some(message) = message.message else { continue };

                    let handled = handle_message(context, message, start_epoch, desired, &mut heartbeats, welcomed);
                    if let Err(end) = handled.await {
                        return end;
                    }
                }
                Ok(None) => return SessionEnd::Closed,
                Err(status) => return end_from_status(&status),
            },
            Ok(()) = lease_epoch.changed() => return SessionEnd::LeaseEpochChanged,
            () = heartbeats.due() => {
                let idle_timeout = heartbeats.idle_timeout();
                if last_received.elapsed() > idle_timeout {
                    return SessionEnd::TimedOut(idle_timeout);
                }

                send(Message::Heartbeat(Heartbeat { sequence: heartbeats.next() }));
                last_resend = save_and_resend(desired, *welcomed);
            }
            () = sleep_until(last_resend + MIN_INTERVAL), if is_scaled => {
                last_resend = save_and_resend(desired, *welcomed);
            }
            () = context.outbox.notified(), if *welcomed => {
                context.outbox.flush(Instant::now(), |message| sender.try_send(message).is_ok());
            }
        }
    }
}

fn build_hello(context: &SessionContext<'_>, desired: &DesiredState) -> Hello {
    let position = desired.position();
    let revision = position.revision;
    let epoch = position.epoch;
    let cluster_id = context.cluster_id.to_owned();
    let node = context.node.to_owned();

    Hello {
        cluster_id,
        node,
        address: context.address.to_string(),
        revision,
        epoch,
        release: raftsman_util::version::RELEASE.to_owned(),
        // Masters of 0.2.0 read these flags.
        mounts_tokens: true,
        enforces_policies: true,
        detects_rollback: true,
        dials_back: true,
        reads_batches: true,
        bucket_digests: desired.bucket_digests.offer(),
        object_digests: desired.held.offer(),
        lineage: context.lineage.followed(),
    }
}

async fn open_stream(
    context: &SessionContext<'_>,
    channel: Channel,
    outbound: mpsc::Receiver<NodeMessage>,
) -> Result<Streaming<MasterMessage>, SessionEnd> {
    let mut client = MastersClient::new(channel).max_decoding_message_size(MAX_MESSAGE_SIZE);
    let start = Instant::now();
    let call = timeout(HELLO_TIMEOUT, client.connect(ReceiverStream::new(outbound))).await;
    let code = call.as_ref().ok().map(|response| response.as_ref().map_or_else(Status::code, |_| Code::Ok));
    context.metrics.record_stream_request(context.master, code, start.elapsed());

    match call {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(end_from_status(&status)),
        Err(_) => Err(SessionEnd::TimedOut(HELLO_TIMEOUT)),
    }
}

/// Applies one message from the master. An error ends the session.
async fn handle_message(
    context: &SessionContext<'_>,
    message: FromMaster,
    start_epoch: u32,
    desired: &mut DesiredState,
    heartbeats: &mut Heartbeats,
    welcomed: &mut bool,
) -> Result<(), SessionEnd> {
    desired.bucket_digests.observe(&message);
    desired.held.observe(&message, copy_of);

    match message {
        FromMaster::Welcome(welcome) => {
            let Some(origin) = &welcome.origin else {
                let host = format!("master {}", context.master);
                return Err(SessionEnd::MasterTooOld(OutsideWindow::HostTooOld { host }));
            };
            context.lineage.follow(origin, welcome.epoch).await.map_err(SessionEnd::OtherHistory)?;

            *welcomed = true;
            handle_welcome(context, &welcome, start_epoch, desired);
        }
        FromMaster::Masters(list) => {
            context.known_masters.write().clone_from(&list.masters);
            context.members.write().clone_from(&list.masters);
            desired.update_masters(&list);
            desired.notify_masters_changed();
        }
        FromMaster::PoliciesFollow(_) => {}
        FromMaster::ClusterLevel(cluster) => desired.cache.set_cluster_level(cluster.level),
        FromMaster::HeartbeatAck(ack) => {
            let Some(sent) = heartbeats.acknowledge(ack.sequence) else { return Ok(()) };
            heartbeats.set_interval(context.lease.heartbeat_acknowledged(sent.boottime, &ack));
            // Until the full sync is complete, the cache may predate this stream.
            if *welcomed && desired.is_complete() {
                context.last_acked_heartbeat.send_replace(Some(sent.at));
            }
        }
        FromMaster::DialBack(request) => context.tunnel_requests.push(request, &desired.position().masters),
        FromMaster::Put(put) => desired.put(put),
        FromMaster::Delete(delete) => desired.delete(delete),
        FromMaster::Batch(batch) => {
            desired.batch(&batch, context.node).map_err(SessionEnd::InvalidBatch)?;
        }
        FromMaster::UnchangedBuckets(unchanged) => desired.unchanged_buckets(&unchanged, context.node),
        FromMaster::UnchangedObjects(unchanged) => match desired.held.confirm(&unchanged.digests) {
            Some(puts) => puts.into_iter().for_each(|put| desired.put(put)),
            None => return Err(SessionEnd::UnknownDigest),
        },
        FromMaster::Synced(synced) => desired.synced(&synced),
        FromMaster::Answer(response) => handle_answer(context, &response, desired),
    }

    Ok(())
}

fn handle_welcome(context: &SessionContext<'_>, welcome: &Welcome, start_epoch: u32, desired: &mut DesiredState) {
    context.master.clone_into(&mut context.stream_master.write());
    desired.connected(welcome, start_epoch);

    context.members.write().clone_from(&welcome.masters);
    if welcome.masters.iter().any(|master| !context.known_masters.read().contains(master)) {
        context.known_masters.write().clone_from(&welcome.masters);
        desired.notify_masters_changed();
    }

    context.outbox.reconnected();
}

/// Applies the master's response to a report from the outbox.
fn handle_answer(context: &SessionContext<'_>, response: &Answer, desired: &mut DesiredState) {
    let now = Instant::now();
    let result = context.outbox.acknowledge(response.sequence, &response.error, response.gone, now);

    match result {
        Some(result) if result.gone => desired.gone(result.uid),
        Some(ReportResult { uid, grant: Some(grant), .. }) => desired.on_grant(uid, grant),
        // A report about the node itself may arrive before its registration.
        Some(ReportResult { uid, error: Some(error), .. }) if uid.is_empty() && !desired.has_node(context.node) => {
            tracing::debug!(error, "the node is not registered yet; will resend the report");
        }
        Some(ReportResult { uid, error: Some(error), .. }) => {
            tracing::warn!(uid, error, "master failed to apply a report; will resend");
        }
        _ => {}
    }
}

/// A copy that does not keep the connection's receive buffer alive.
fn copy_of(put: &Put) -> Put {
    Put { json: put.json.to_vec().into(), ..put.clone() }
}

fn end_from_status(status: &Status) -> SessionEnd {
    if status.code() == Code::AlreadyExists {
        return SessionEnd::NameTaken(status.message().to_owned());
    }
    // A certificate that the master rejects shows only in the cause of a "transport error".
    let cause = std::error::Error::source(status).map(|cause| format!(" ({})", error_chain(cause)));
    SessionEnd::Status(format!("{}: {}{}", status.code(), status.message(), cause.unwrap_or_default()))
}
