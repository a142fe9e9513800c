//! `pods/portforward` over WebSocket channels, for clients without SPDY such as the JavaScript and Python ones. The
//! request lists the ports, and each port gets a data channel and an error channel. The first message on each channel
//! is the port number.

use super::channels::ChannelProtocol;
use super::portforward::{ClientSink, Forwarder};
use super::websocket::{Socket, close_frame, wait_for_close};
use crate::http::Params;
use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use raftsman_apimachinery::status::Status;
use raftsman_util::task::SpawnBoxed;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_tungstenite::tungstenite::Message;

/// Supported subprotocols. The empty one is for clients that request none.
pub(super) const PROTOCOLS: [&str; 3] = ["v4.channel.k8s.io", "v4.base64.channel.k8s.io", ""];
/// Channels are numbered by one byte.
const MAX_PORTS: usize = 128;
/// Messages buffered for the slower side.
const QUEUE_CAPACITY: usize = 64;
/// How long the pod has to read the remaining input after the client has disconnected.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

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
}

/// Serves a client until all connections to the pod have ended or the client disconnects. Input that it has already
/// sent is still delivered.
pub(super) async fn serve(forwarder: Arc<Forwarder>, socket: Socket, protocol: ChannelProtocol, ports: Vec<u16>) {
    let (mut to_client, mut from_client) = socket.split();
    let (messages, mut outgoing) = mpsc::channel(QUEUE_CAPACITY);

    // Dropping the set aborts the connections when this function returns.
    let mut connections = JoinSet::new();
    let mut inputs = Vec::new();
    for (port, number) in ports.into_iter().zip((0..=u8::MAX).step_by(2)) {
        let (input, received) = mpsc::channel(QUEUE_CAPACITY);
        inputs.push(input);
        let channel = |number| Channel { number, dialect: protocol, messages: messages.clone() };
        connections.spawn_boxed(connect(forwarder.clone(), port, received, channel(number), channel(number | 1)));
    }
    drop(messages);

    let reading = async {
        while let Some(Ok(message)) = from_client.next().await {
            let bytes = match message {
                Message::Binary(bytes) => bytes,
                Message::Text(text) => text.into(),
                Message::Close(_) => break,
                _ => continue,
            };

            if let Some((number, mut data)) = protocol.split(&bytes)
                && number % 2 == 0
                && let Some(input) = inputs.get(usize::from(number / 2))
            {
                if let Some(permit) = crate::shares::current() {
                    let Some(reservation) = permit.reserve_when_free(data.len()).await else { break };
                    data = reservation.attach(data);
                }

                // Input for a connection that has ended is discarded.
                let _ = input.send(data).await;
            }
        }
    };

    let writing = async {
        while let Some(message) = outgoing.recv().await {
            if to_client.send(message).await.is_err() {
                // The socket may still hold input.
                discard(&mut outgoing).await;
                return false;
            }
        }
        to_client.send(close_frame()).await.is_ok()
    };

    let close_sent = tokio::select! {
        () = reading => false,
        close_sent = writing => close_sent,
        () = forwarder.wait_for_shutdown() => return,
    };
    if close_sent {
        wait_for_close(&mut from_client).await;
    }

    drop((to_client, from_client, inputs));
    tokio::select! {
        () = discard(&mut outgoing) => {}
        () = forwarder.wait_for_shutdown() => {}
    }
}

/// Discards the pod's output until all connections have ended, or for [`DRAIN_TIMEOUT`].
async fn discard(outgoing: &mut mpsc::Receiver<Message>) {
    let rest = async { while outgoing.recv().await.is_some() {} };
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, rest).await;
}

async fn connect(
    forwarder: Arc<Forwarder>,
    port: u16,
    mut input: mpsc::Receiver<Bytes>,
    data: Channel,
    errors: Channel,
) {
    let number = port.to_le_bytes();
    if data.send(&number).await && errors.send(&number).await {
        let port = port.to_string();
        if let Err(error) = forwarder.relay(&mut input, &data, &port).await {
            errors.send(forwarder.error_message(&port, &error).as_bytes()).await;
        }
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
