//! `pods/portforward` over WebSocket channels, for clients without SPDY such as the JavaScript and Python ones. The
//! request lists the ports, and each port gets a data channel and an error channel. The first message on each channel
//! is the port number.

use super::InputError;
use super::channels::ChannelProtocol;
use super::portforward::{ClientSink, Forwarder};
use super::websocket::{self, Heartbeats, Socket, close_frame, error_frame};
use crate::http::Params;
use bytes::Bytes;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt as _, StreamExt as _, TryStreamExt as _};
use raftsman_apimachinery::status::Status;
use raftsman_util::task::SpawnBoxed;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_tungstenite::tungstenite::Message;

/// Supported subprotocols. The empty one is for clients that request none.
pub(super) const PROTOCOLS: [&str; 3] = ["v4.channel.k8s.io", "v4.base64.channel.k8s.io", ""];
/// Channels are numbered by one byte.
const MAX_PORTS: usize = 128;
/// Messages buffered for the slower side.
const QUEUE_CAPACITY: usize = 64;

/// Parses the `ports` parameters, which may be repeated or comma-separated.
///
/// # Errors
///
/// 400 if there are none or too many, or one is invalid.
pub(super) fn parse_ports(params: &Params) -> Result<Vec<u16>, Status> {
    let named = params.all("ports");
    let ports: Option<Vec<u16>> = named
        .iter()
        .flat_map(|list| list.split(','))
        .map(|port| port.parse::<u16>().ok().filter(|port| *port > 0))
        .collect();

    match ports {
        Some(ports) if ports.is_empty() => Err(Status::bad_request("query parameter \"ports\" is required")),
        Some(ports) if ports.len() > MAX_PORTS => {
            Err(Status::bad_request(format!("at most {MAX_PORTS} ports can be forwarded by one connection")))
        }
        Some(ports) => Ok(ports),
        None => Err(Status::bad_request(format!("ports {:?}: each must be a number from 1 to 65535", named.join(",")))),
    }
}

/// One channel of a port.
struct Channel {
    number: u8,
    dialect: ChannelProtocol,
    messages: mpsc::Sender<Message>,
}

impl ClientSink for Channel {
    async fn send(&self, data: &[u8]) -> bool {
        self.messages.send(self.dialect.message(self.number, data)).await.is_ok()
    }

    async fn closed(&self) {
        self.messages.closed().await;
    }
}

/// Serves a client until all connections to the pod have ended or the client disconnects. Input that it has already
/// sent is still delivered.
pub(super) async fn serve(forwarder: Arc<Forwarder>, socket: Socket, protocol: ChannelProtocol, ports: Vec<u16>) {
    let (mut to_client, mut from_client) = socket.split();
    let (messages, outgoing) = mpsc::channel(QUEUE_CAPACITY);

    let mut connections = JoinSet::new();
    let mut inputs = Vec::new();
    for (port, number) in ports.into_iter().zip((0..=u8::MAX).step_by(2)) {
        let (input, received) = mpsc::channel(QUEUE_CAPACITY);
        inputs.push(input);
        let channel = |number| Channel { number, dialect: protocol, messages: messages.clone() };
        connections.spawn_boxed(connect(forwarder.clone(), port, received, channel(number), channel(number | 1)));
    }
    drop(messages);

    let frame = tokio::select! {
        read = forward_input(&mut from_client, protocol, inputs) => read.err().map(|error| error_frame(&error.to_string())),
        () = forward_output(outgoing, &mut to_client) => Some(close_frame()),
        () = forwarder.wait_for_shutdown() => Some(error_frame("the master is shutting down")),
    };

    let closing = async move {
        if let Some(frame) = frame {
            websocket::close(to_client, from_client, frame).await;
        }
    };
    tokio::join!(closing, async { while connections.join_next().await.is_some() {} });
}

/// Passes messages to their ports until the client disconnects.
async fn forward_input(
    from_client: &mut SplitStream<Socket>,
    protocol: ChannelProtocol,
    inputs: Vec<mpsc::Sender<Bytes>>,
) -> Result<(), InputError> {
    let mut messages = std::pin::pin!(websocket::data_messages(from_client));

    while let Some(message) = messages.try_next().await? {
        let Some((number, mut data)) = protocol.split(&message)? else { continue };
        let Some(input) = inputs.get(usize::from(number / 2)).filter(|_| number % 2 == 0) else { continue };

        if let Some(permit) = crate::shares::current() {
            data = permit.reserve_when_free(data.len()).await.ok_or(InputError::ShareExhausted)?.attach(data);
        }

        // Input for a connection that has ended is discarded.
        let _ = input.send(data).await;
    }

    Ok(())
}

/// Returns when all connections have ended, but never if the client disconnects: its socket may still hold input.
async fn forward_output(mut outgoing: mpsc::Receiver<Message>, to_client: &mut SplitSink<Socket, Message>) {
    let mut heartbeats = Heartbeats::new();

    loop {
        let message = tokio::select! {
            message = outgoing.recv() => message,
            heartbeat = heartbeats.next() => Some(heartbeat),
        };
        let Some(message) = message else { return };

        if to_client.send(message).await.is_err() {
            drop(outgoing);
            return std::future::pending().await;
        }
    }
}

async fn connect(
    forwarder: Arc<Forwarder>,
    port: u16,
    mut input: mpsc::Receiver<Bytes>,
    data: Channel,
    errors: Channel,
) {
    let number = port.to_le_bytes();
    // Ignore failure: a client that has already left may have sent input.
    data.send(&number).await;
    errors.send(&number).await;

    let port = port.to_string();
    let result = forwarder.relay(&mut input, &data, &port).await;
    drop(input);

    if let Err(error) = result {
        errors.send(forwarder.error_message(&port, &error).as_bytes()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_may_be_repeated_or_comma_separated() {
        let parse = |query: &str| parse_ports(&Params::parse(query)).map_err(|status| status.message);
        assert_eq!(parse("ports=80").unwrap(), [80]);
        assert_eq!(parse("ports=80&ports=443,8080").unwrap(), [80, 443, 8080]);
        assert_eq!(parse("").unwrap_err(), "query parameter \"ports\" is required");
        for bad in ["ports=0", "ports=65536", "ports=", "ports=http", "ports=80,,81"] {
            assert!(parse(bad).unwrap_err().contains("from 1 to 65535"), "{bad}");
        }
        assert!(parse(&["ports=1"; 129].join("&")).unwrap_err().contains("at most 128"));
    }
}
