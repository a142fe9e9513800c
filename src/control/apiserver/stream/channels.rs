//! Kubernetes' WebSocket channel protocol (`channel.k8s.io`): each message starts with its channel number.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/streaming/pkg/httpstream/wsstream/conn.go`.

use super::InputError;
use super::websocket::DataEncoding;
use bytes::{Bytes, BytesMut};
use raftsman_proto::v1::Size;
use raftsman_proto::v1::stream_input::Input;
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

const STDIN: u8 = 0;
pub(super) const STDOUT: u8 = 1;
pub(super) const STDERR: u8 = 2;
pub(super) const STATUS: u8 = 3;
const RESIZE: u8 = 4;
/// `v5` only: closes the channel given by the next byte.
const CLOSE: u8 = 255;

/// Supported subprotocols. The empty one is for clients that request none.
pub(super) const PROTOCOLS: &[&str] = &[
    "v5.channel.k8s.io",
    "v4.channel.k8s.io",
    "v4.base64.channel.k8s.io",
    "channel.k8s.io",
    "base64.channel.k8s.io",
    "",
];

/// Parses a client's terminal resize message.
pub(super) fn parse_resize(data: &[u8]) -> Option<Size> {
    let size: Value = serde_json::from_slice(data).ok()?;
    let dimension = |name: &str| size.get(name).and_then(Value::as_u64).and_then(|n| u32::try_from(n).ok());
    Some(Size { width: dimension("Width")?, height: dimension("Height")? })
}

/// Builds the `Status` for a command's exit code.
pub(super) fn exit_status(code: i32) -> Value {
    if code == 0 {
        return json!({ "metadata": {}, "status": "Success" });
    }
    json!({
        "metadata": {}, "status": "Failure", "reason": "NonZeroExitCode",
        "message": format!("command terminated with non-zero exit code: exit status {code}"),
        "details": { "causes": [{ "reason": "ExitCode", "message": code.to_string() }] },
    })
}

/// Builds the `Status` for a failed stream.
pub(super) fn error_status(message: &str) -> Value {
    json!({ "metadata": {}, "status": "Failure", "reason": "InternalError", "code": 500, "message": message })
}

/// The features of a negotiated channel subprotocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ChannelProtocol {
    encoding: DataEncoding,
    /// Whether the result is sent as a `Status`. Before `v4` it is text, sent only on failure.
    sends_status: bool,
    /// Whether the client can signal the end of stdin.
    supports_close: bool,
}

impl ChannelProtocol {
    pub(super) fn from_subprotocol(protocol: &str) -> Self {
        Self {
            encoding: DataEncoding::from_subprotocol(protocol),
            sends_status: protocol.starts_with("v4.") || protocol.starts_with("v5."),
            supports_close: protocol.starts_with("v5."),
        }
    }

    /// Encodes a message for a channel.
    pub(super) fn message(self, channel: u8, data: &[u8]) -> Message {
        match self.encoding {
            DataEncoding::Plain => {
                let mut out = BytesMut::with_capacity(data.len() + 1);
                out.extend_from_slice(&[channel]);
                out.extend_from_slice(data);
                Message::Binary(out.freeze())
            }
            DataEncoding::Base64 => Message::Text(format!("{channel}{}", self.encoding.encode(data)).into()),
        }
    }

    /// Splits a client's message into channel and data; `None` if it is empty.
    pub(super) fn split(self, message: &Bytes) -> Result<Option<(u8, Bytes)>, InputError> {
        let Some(&channel) = message.first() else { return Ok(None) };
        let data = message.slice(1..);

        match self.encoding {
            DataEncoding::Plain => Ok(Some((channel, data))),
            DataEncoding::Base64 => match channel.checked_sub(b'0').zip(self.encoding.decode(&data)) {
                None => Err(InputError::Invalid("a message is not a channel's digit followed by base64".to_owned())),
                decoded => Ok(decoded),
            },
        }
    }

    /// Translates a client's message into input for the node; `None` if it carries nothing.
    pub(super) fn input(self, message: &Bytes) -> Result<Option<Input>, InputError> {
        let Some((channel, data)) = self.split(message)? else { return Ok(None) };

        Ok(match channel {
            STDIN if !data.is_empty() => Some(Input::Stdin(data)),
            CLOSE if self.supports_close && data.first() == Some(&STDIN) => Some(Input::StdinClosed(true)),
            RESIZE => parse_resize(&data).map(Input::Resize),
            _ => None,
        })
    }

    /// The last message of a session, if this subprotocol has one for `status`.
    pub(super) fn status_message(self, status: &Value) -> Option<Message> {
        if self.sends_status {
            return Some(self.message(STATUS, status.to_string().as_bytes()));
        }
        let message = status.get("message").and_then(Value::as_str)?;
        Some(self.message(STATUS, message.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn input(protocol: &str, message: &'static [u8]) -> Option<Input> {
        ChannelProtocol::from_subprotocol(protocol).input(&Bytes::from_static(message)).unwrap()
    }

    #[test]
    fn decodes_client_messages() {
        let v5 = "v5.channel.k8s.io";
        assert_eq!(input(v5, b"\0ls"), Some(Input::Stdin(Bytes::from_static(b"ls"))));
        assert_eq!(input(v5, b"\xff\0"), Some(Input::StdinClosed(true)));
        assert_eq!(input(v5, b"\x04{\"Width\":80,\"Height\":24}"), Some(Input::Resize(Size { width: 80, height: 24 })));
        for nothing in [b"".as_slice(), b"\0", b"\x04x", b"\x09x"] {
            assert_eq!(input(v5, nothing), None);
        }
        assert_eq!(input("v4.channel.k8s.io", b"\xff\0"), None);
        assert_eq!(input("base64.channel.k8s.io", b"0bHM="), Some(Input::Stdin(Bytes::from_static(b"ls"))));
        assert!(ChannelProtocol::from_subprotocol("base64.channel.k8s.io").input(&Bytes::from_static(b"0?")).is_err());
    }

    #[test]
    fn each_subprotocol_reports_the_exit_code() {
        let ended =
            |protocol: &str, code| ChannelProtocol::from_subprotocol(protocol).status_message(&exit_status(code));

        let message = ended("v4.channel.k8s.io", 3).unwrap().into_data();
        let status: Value = serde_json::from_slice(&message[1..]).unwrap();
        assert_eq!((message[0], &status["details"]["causes"][0]["message"]), (STATUS, &json!("3")));

        let message = "command terminated with non-zero exit code: exit status 3";
        assert_eq!(ended("channel.k8s.io", 3), Some(Message::Binary(format!("\x03{message}").into())));
        assert_eq!(ended("channel.k8s.io", 0), None);

        let message = ChannelProtocol::from_subprotocol("v4.base64.channel.k8s.io").message(STDOUT, b"hi");
        assert_eq!(message, Message::Text("1aGk=".into()));
    }
}
