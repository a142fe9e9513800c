//! One stream to one master, from Hello to its end.

use super::beat::Beats;
use super::desired::Desired;
use super::outbox::{Answered, Outbox};
use crate::promise::Standing;
use parking_lot::RwLock;
use raftsman_proto::v1::master_message::Message as FromMaster;
use raftsman_proto::v1::masters_client::MastersClient;
use raftsman_proto::v1::node_message::Message;
use raftsman_proto::v1::{Heartbeat, Hello, NodeMessage};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

/// Without an acknowledgement for so long, another master is asked.
pub const SILENCE: Duration = Duration::from_millis(2500);
const LARGEST: usize = 64 << 20;
const QUEUE: usize = 256;

/// Why a stream has ended.
#[derive(Debug, thiserror::Error)]
pub enum Ended {
    /// The master refused or broke off.
    #[error("{0}")]
    Status(String),
    /// Another host holds this node's name.
    #[error("{0}")]
    NameTaken(String),
    /// The master ended it in good order.
    #[error("the master closed the stream")]
    Closed,
    /// The promise had ended and was given anew: first the masters tell everything.
    #[error("the node's renewals were broken for a while")]
    Broken,
    /// No acknowledgement came.
    #[error("no heartbeat was acknowledged for {SILENCE:?}")]
    Silent,
}

/// Who speaks.
pub struct Speaker<'a> {
    /// The cluster's id.
    pub cluster_id: &'a str,
    /// The node's name.
    pub node: &'a str,
    /// This host's address.
    pub address: std::net::IpAddr,
    /// What is to be said.
    pub outbox: &'a Outbox,
    /// The row of renewals under which the node stands.
    pub standing: watch::Receiver<Standing>,
    /// Masters as far as they are known, for the renewals.
    pub known: &'a RwLock<Vec<String>>,
    /// Told when a sign of life was sent that a leader has heard.
    pub heard: &'a watch::Sender<Option<Instant>>,
}

/// Speaks with one master until the stream ends. `welcomed` is set once it has let us in.
pub async fn session(speaker: &Speaker<'_>, channel: Channel, desired: &mut Desired, welcomed: &mut bool) -> Ended {
    let mut standing = speaker.standing.clone();
    // What the masters tell from here on, they knew after this row had begun.
    let row = standing.borrow_and_update().epoch;
    let (sender, receiver) = mpsc::channel::<NodeMessage>(QUEUE);
    let send = |message: Message| sender.try_send(NodeMessage { message: Some(message) }).is_ok();
    let position = desired.position();
    let (revision, epoch) = (position.revision, position.epoch);
    let (cluster_id, node) = (speaker.cluster_id.to_owned(), speaker.node.to_owned());
    let hello = Hello {
        cluster_id,
        node,
        address: speaker.address.to_string(),
        revision,
        epoch,
        mounts_tokens: true,
        enforces_policies: true,
        detects_rollback: true,
    };
    let mut beats = Beats::new(speaker.node, desired.carriers());
    send(Message::Hello(hello));
    send(Message::Heartbeat(Heartbeat { sequence: beats.next() }));
    let mut client = MastersClient::new(channel).max_decoding_message_size(LARGEST);
    let call = timeout(SILENCE, client.connect(ReceiverStream::new(receiver))).await;
    let mut inbound = match call {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(status)) => return ended_by(&status),
        Err(_) => return Ended::Silent,
    };
    let mut acknowledged = Instant::now();
    loop {
        tokio::select! {
            message = inbound.message() => match message {
                Ok(Some(message)) => {
                    // Whatever comes, it comes from a master that serves.
                    acknowledged = Instant::now();
                    let Some(message) = message.message else { continue };
                    match message {
                        FromMaster::Welcome(welcome) => {
                            *welcomed = true;
                            desired.connected(&welcome, row);
                            speaker.outbox.reconnected();
                        }
                        FromMaster::Masters(list) => {
                            speaker.known.write().clone_from(&list.masters);
                            desired.masters(&list);
                        }
                        FromMaster::PoliciesFollow(_) => desired.policies_follow(),
                        FromMaster::HeartbeatAck(ack) => {
                            let heard = beats.heard(ack.sequence);
                            // Until everything was told, what is known may be of before this stream.
                            if heard.is_some() && *welcomed && desired.is_complete() {
                                speaker.heard.send_replace(heard);
                            }
                        }
                        FromMaster::Put(put) => desired.put(put),
                        FromMaster::Delete(delete) => desired.delete(delete),
                        FromMaster::Synced(synced) => desired.synced(&synced),
                        FromMaster::Answer(answer) => {
                            let now = Instant::now();
                            let about = speaker.outbox.answered(answer.sequence, &answer.error, answer.gone, now);
                            match about {
                                Some(about) if about.gone => desired.gone(about.uid),
                                Some(Answered { uid, word: Some(word), .. }) => desired.word(uid, word),
                                Some(Answered { uid, error: Some(error), .. }) => {
                                    tracing::warn!(uid, error, "a master could not take a report; it is sent again");
                                }
                                _ => {}
                            }
                        }
                    }
                }
                Ok(None) => return Ended::Closed,
                Err(status) => return ended_by(&status),
            },
            Ok(()) = standing.changed() => return Ended::Broken,
            () = beats.due() => {
                if acknowledged.elapsed() > SILENCE {
                    return Ended::Silent;
                }
                send(Message::Heartbeat(Heartbeat { sequence: beats.next() }));
                desired.keep_position();
                if *welcomed {
                    speaker.outbox.flush(Instant::now(), |message| sender.try_send(message).is_ok());
                }
            }
            () = speaker.outbox.news(), if *welcomed => {
                speaker.outbox.flush(Instant::now(), |message| sender.try_send(message).is_ok());
            }
        }
    }
}

fn ended_by(status: &tonic::Status) -> Ended {
    if status.code() == tonic::Code::AlreadyExists {
        return Ended::NameTaken(status.message().to_owned());
    }
    // A certificate that the master rejects shows only in the cause of a "transport error".
    let cause = std::error::Error::source(status).map(|cause| format!(" ({})", super::client::chain(cause)));
    Ended::Status(format!("{}: {}{}", status.code(), status.message(), cause.unwrap_or_default()))
}
