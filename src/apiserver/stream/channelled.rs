//! `pods/portforward` for clients that speak no SPDY, such as those of JavaScript and Python: the request names the ports, and each has
//! two channels of one WebSocket, for its data and for what goes wrong. Each channel begins with the port's number.

use super::channels::Dialect;
use super::forward::{Forwarder, Way};
use super::socket::{Socket, goodbye, part};
use crate::http::Params;
use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use raftsman_api::status::Status;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_tungstenite::tungstenite::Message;

/// Sub-protocols. The empty one is spoken with clients that name none.
pub(super) const PROTOCOLS: [&str; 3] = ["v4.channel.k8s.io", "v4.base64.channel.k8s.io", ""];
/// Channels are numbered by one byte.
const PORTS_MOST: usize = 128;
/// Messages that wait for a side that is slower than the other.
const HELD: usize = 64;
/// How long the pod has to read the remaining input after the client has disconnected.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The ports that a request names, one by one or with commas between.
///
/// # Errors
/// 400 for none, too many, and what is no port.
pub(super) fn ports(params: &Params) -> Result<Vec<u16>, Status> {
    let named = params.all("ports");
    let ports: Option<Vec<u16>> = named
        .iter()
        .flat_map(|some| some.split(','))
        .map(|one| one.parse::<u16>().ok().filter(|port| *port > 0))
        .collect();
    match ports {
        Some(ports) if ports.is_empty() => Err(Status::bad_request("query parameter \"ports\" is required")),
        Some(ports) if ports.len() > PORTS_MOST => {
            Err(Status::bad_request(format!("at most {PORTS_MOST} ports can be forwarded by one connection")))
        }
        Some(ports) => Ok(ports),
        None => Err(Status::bad_request(format!("ports {:?}: each must be a number from 1 to 65535", named.join(",")))),
    }
}

/// One channel of a port.
struct Channel {
    number: u8,
    dialect: Dialect,
    messages: mpsc::Sender<Message>,
}

impl Way for Channel {
    async fn send(&self, data: &[u8]) -> bool {
        self.messages.send(self.dialect.message(self.number, data)).await.is_ok()
    }
}

/// Serves a client until all connections to the pod have ended, or it goes away. What it has sent by then is still delivered.
pub(super) async fn serve(forwarder: Arc<Forwarder>, socket: Socket, dialect: Dialect, ports: Vec<u16>) {
    let (mut to_client, mut from_client) = socket.split();
    let (messages, mut outgoing) = mpsc::channel(HELD);
    // They end with this function.
    let mut connections = JoinSet::new();
    let mut inputs = Vec::new();
    for (port, number) in ports.into_iter().zip((0..=u8::MAX).step_by(2)) {
        let (input, received) = mpsc::channel(HELD);
        inputs.push(input);
        let channel = |number| Channel { number, dialect, messages: messages.clone() };
        connections.spawn(connect(forwarder.clone(), port, received, channel(number), channel(number | 1)));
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
            if let Some((number, data)) = dialect.parts(&bytes)
                && number % 2 == 0
                && let Some(input) = inputs.get(usize::from(number / 2))
            {
                // Nobody reads it once the connection has ended: it goes nowhere.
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
        to_client.send(goodbye()).await.is_ok()
    };
    let told = tokio::select! {
        () = reading => false,
        told = writing => told,
        () = forwarder.ended() => return,
    };
    if told {
        part(&mut from_client).await;
    }
    drop((to_client, from_client, inputs));
    tokio::select! {
        () = discard(&mut outgoing) => {}
        () = forwarder.ended() => {}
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
        if let Err(why) = forwarder.carry(&mut input, &data, &port).await {
            errors.send(forwarder.failed(&port, &why).as_bytes()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn ports_are_named_one_by_one_or_together() {
        let of = |query: &str| ports(&Params::parse(query)).map_err(|status| status.message);
        assert_eq!(of("ports=80").unwrap(), [80]);
        assert_eq!(of("ports=80&ports=443,8080").unwrap(), [80, 443, 8080]);
        assert_eq!(of("").unwrap_err(), "query parameter \"ports\" is required");
        for bad in ["ports=0", "ports=65536", "ports=", "ports=http", "ports=80,,81"] {
            assert!(of(bad).unwrap_err().contains("from 1 to 65535"), "{bad}");
        }
        assert!(of(&["ports=1"; 129].join("&")).unwrap_err().contains("at most 128"));
    }
}
