//! Control protocol between the agent and the resolver process: length-prefixed JSON frames, one response per request.

use crate::interface::{ExternalDnsConfig, ServiceUpdate};
use ipnet::IpNet;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Name of the control socket in the resolver's directory.
const SOCKET: &str = "control";
const MAX_FRAME_BYTES: u32 = 1 << 30;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlRequest {
    /// Exec this binary, keeping the sockets. Every version must understand this request and [`ControlRequest::End`].
    Become { program: PathBuf, arguments: Vec<PathBuf> },
    /// Exit.
    End,
    /// Set the configuration: everything except the Services.
    Names(ResolverConfig),
    /// Update the Services. Queries wait in the socket until the first [`ServiceUpdate::All`].
    Services(ServiceUpdate),
    /// Return the Prometheus metrics.
    Figures,
    /// Replace the addresses of tenants' pods, each with its namespace.
    Tenants(Vec<(IpAddr, String)>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolverConfig {
    /// The DNS listen address. A process that listens elsewhere rejects the request.
    pub address: SocketAddr,
    pub domain: String,
    /// CIDRs whose reverse lookups are answered authoritatively.
    pub ranges: Vec<IpNet>,
    /// How names outside the cluster are resolved.
    pub outside: ExternalDnsConfig,
}

/// The requested data, if any, or an error message. It is text, so that every version can read it.
pub type ControlResponse = Result<Option<String>, String>;

/// Returns the socket's path via the directory's descriptor, because socket paths are limited to 108 bytes.
pub fn socket_path(directory: &std::fs::File) -> PathBuf {
    use std::os::fd::AsRawFd as _;
    Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string()).join(SOCKET)
}

pub fn encode_frame(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; 4];
    serde_json::to_writer(&mut bytes, value)?;
    let length = u32::try_from(bytes.len() - 4).map_err(io::Error::other)?;
    bytes[..4].copy_from_slice(&length.to_be_bytes());
    Ok(bytes)
}

pub async fn write(stream: &mut (impl AsyncWriteExt + Unpin), value: &impl Serialize) -> io::Result<()> {
    stream.write_all(&encode_frame(value)?).await
}

pub async fn read<T: DeserializeOwned>(stream: &mut (impl AsyncReadExt + Unpin)) -> io::Result<T> {
    let length = stream.read_u32().await?;
    if length > MAX_FRAME_BYTES {
        return Err(io::Error::other("control frame is too long"));
    }
    let mut bytes = vec![0; length as usize];
    stream.read_exact(&mut bytes).await?;
    serde_json::from_slice(&bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exec_and_exit_requests_keep_their_encoding() {
        let request = ControlRequest::Become { program: "/proc/7/exe".into(), arguments: vec!["a".into()] };
        let text = r#"{"Become":{"program":"/proc/7/exe","arguments":["a"]}}"#;
        let end = r#""End""#;
        assert_eq!(serde_json::to_string(&request).unwrap(), text);
        assert_eq!(serde_json::to_string(&ControlRequest::End).unwrap(), end);
        assert_eq!(encode_frame(&ControlRequest::End).unwrap(), [&[0, 0, 0, 5][..], end.as_bytes()].concat());
    }
}
