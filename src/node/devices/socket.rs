//! gRPC servers on Unix sockets in the kubelet directory.
//!
//! Go clients that dial a socket by its path send that path as `:authority`, which the HTTP/2 server rejects as
//! malformed. Most device plugins do so. Each connection therefore passes through a relay that replaces the value.

use crate::DeviceError;
use raftsman_util::task;
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt as _, FileTypeExt as _, PermissionsExt as _};
use std::path::Path;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, WriteHalf};
use tokio::net::unix::OwnedReadHalf;
use tokio::net::{UnixListener, UnixStream};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::service::Routes;
use tonic::transport::Server;

const SOCKET_NAME: &str = "kubelet.sock";

const RELAY_BUFFER_BYTES: usize = 16 << 10;

// HTTP/2 framing (RFC 9113).
const PREFACE_BYTES: usize = 24;
const HEADERS: u8 = 0x1;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

/// The index of `:authority` in HPACK's static table (RFC 7541).
const AUTHORITY_INDEX: usize = 1;
/// The new value, as an HPACK string. It is never longer than the old one, so the server's dynamic table evicts no entry
/// before the client's does, and the client's indexes stay valid.
const AUTHORITY: [u8; 2] = [1, b'x'];

/// Serves `routes` on `kubelet.sock` in `dir`, to the agent's own user only. First removes all sockets in `dir`, which
/// tells device plugins to register again.
///
/// # Errors
/// Another process serves the socket, or it cannot be created.
pub(crate) async fn serve(dir: &Path, routes: Routes) -> Result<(), DeviceError> {
    let path = dir.join(SOCKET_NAME);
    if raftsman_sys::connect_path(&path).is_ok() {
        return Err(DeviceError::SocketInUse { socket: path });
    }
    let listener = bind(dir, &path).map_err(|error| DeviceError::io(&path, error))?;
    let incoming = UnixListenerStream::new(listener).map(|accepted| accepted.map(relay));
    let served = Server::builder().add_routes(routes).serve_with_incoming(incoming).await;
    served.map_err(|source| DeviceError::Serve { socket: path, source })
}

fn bind(dir: &Path, path: &Path) -> io::Result<UnixListener> {
    fs::create_dir_all(dir.parent().unwrap_or(dir))?;
    DirBuilder::new().recursive(true).mode(0o750).create(dir)?;
    for entry in fs::read_dir(dir)?.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_socket())) {
        // A plugin may have removed its socket meanwhile.
        let _ = fs::remove_file(entry.path());
    }
    let listener = raftsman_sys::bind_listener(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

/// Returns the server's end of a relay to `client`.
fn relay(client: UnixStream) -> DuplexStream {
    let (server_end, relay_end) = tokio::io::duplex(RELAY_BUFFER_BYTES);
    task::spawn(async move {
        let (from_client, mut to_client) = client.into_split();
        let (mut from_server, to_server) = tokio::io::split(relay_end);
        tokio::select! {
            _ = forward_requests(from_client, to_server) => {}
            _ = tokio::io::copy(&mut from_server, &mut to_client) => {}
        }
    });
    server_end
}

struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

impl Frame {
    async fn read(from: &mut OwnedReadHalf) -> io::Result<Self> {
        let [high, middle, low, kind] = from.read_u32().await?.to_be_bytes();
        let flags = from.read_u8().await?;
        let stream = from.read_u32().await?;
        let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
        from.read_exact(&mut payload).await?;
        Ok(Self { kind, flags, stream, payload })
    }

    fn encode(&self) -> Vec<u8> {
        let [.., high, middle, low] = self.payload.len().to_be_bytes();
        [&[high, middle, low, self.kind, self.flags][..], &self.stream.to_be_bytes()[..], &self.payload[..]].concat()
    }
}

/// Forwards the client's frames until the connection ends. What it does not recognize is left to the server.
async fn forward_requests(mut from: OwnedReadHalf, mut to: WriteHalf<DuplexStream>) -> io::Result<()> {
    let mut preface = [0; PREFACE_BYTES];
    from.read_exact(&mut preface).await?;
    to.write_all(&preface).await?;

    loop {
        let mut frame = Frame::read(&mut from).await?;
        // gRPC clients set neither flag.
        if frame.kind == HEADERS
            && frame.flags & (PADDED | PRIORITY) == 0
            && let Some(value) = find_authority(&frame.payload)
        {
            frame.payload.splice(value, AUTHORITY);
        }
        to.write_all(&frame.encode()).await?;
    }
}

/// The position of the literal, nonempty value of `:authority` in an HPACK header block.
fn find_authority(block: &[u8]) -> Option<Range<usize>> {
    let mut rest = block;
    loop {
        let (prefix_bits, is_literal) = match *rest.first()? {
            // An indexed field.
            0x80.. => (7, false),
            0x40..0x80 => (6, true),
            // A change of the table's size.
            0x20..0x40 => (5, false),
            _ => (4, true),
        };

        let index = take_integer(&mut rest, prefix_bits)?;
        if is_literal {
            let is_authority = index == AUTHORITY_INDEX || (index == 0 && take_string(&mut rest)? == b":authority");
            let start = block.len() - rest.len();
            if !take_string(&mut rest)?.is_empty() && is_authority {
                return Some(start..block.len() - rest.len());
            }
        }
    }
}

fn take_integer(rest: &mut &[u8], prefix_bits: u32) -> Option<usize> {
    let limit = (1 << prefix_bits) - 1;
    let mut value = usize::from(*rest.split_off_first()?) & limit;
    if value < limit {
        return Some(value);
    }

    for shift in [0, 7, 14] {
        let byte = usize::from(*rest.split_off_first()?);
        value += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }

    None
}

/// Does not decode Huffman codes.
fn take_string<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_integer(rest, 7)?;
    rest.split_off(..length)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_runtime::DirectoryWatch;

    const RST_STREAM: u8 = 0x3;
    const SETTINGS: u8 = 0x4;
    const END_STREAM_AND_HEADERS: u8 = 0x5;

    /// Starts a server without services, which responds to every valid request with a gRPC status.
    async fn connect(dir: &Path) -> UnixStream {
        let watch = DirectoryWatch::new(dir).unwrap();
        let served = dir.to_owned();
        tokio::spawn(async move { serve(&served, Routes::default()).await });
        loop {
            watch.changed().await.unwrap();
            if let Ok(stream) = UnixStream::connect(dir.join(SOCKET_NAME)).await {
                return stream;
            }
        }
    }

    #[tokio::test]
    async fn accepts_a_socket_path_as_authority() {
        let dir = tempfile::tempdir().unwrap();
        let (mut from, mut to) = connect(dir.path()).await.into_split();
        to.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        to.write_all(&Frame { kind: SETTINGS, flags: 0, stream: 0, payload: Vec::new() }.encode()).await.unwrap();

        let authorities = [
            // As Go encodes it: added to the dynamic table, and then referenced.
            b"\x41\x18%2Fvar%2Flib%2Fkubelet.s".to_vec(),
            vec![0xbe],
            // With a literal name, and a length of two bytes.
            [b"\x00\x0a:authority\x7f\x49".as_slice(), &[b'/'; 200]].concat(),
        ];
        for (stream, authority) in [1, 3, 5].into_iter().zip(authorities) {
            // POST, http and a path.
            let payload = [b"\x83\x86\x04\x04/a/b".as_slice(), &authority].concat();
            let request = Frame { kind: HEADERS, flags: END_STREAM_AND_HEADERS, stream, payload };
            to.write_all(&request.encode()).await.unwrap();

            let response = loop {
                let frame = Frame::read(&mut from).await.unwrap();
                if frame.stream == stream && [HEADERS, RST_STREAM].contains(&frame.kind) {
                    break frame;
                }
            };
            assert_eq!(response.kind, HEADERS, "stream {stream}");
        }
    }

    #[test]
    fn authority_is_found_only_in_a_complete_field() {
        // A table size, and a path that looks like an authority field.
        let block = b"\x3f\xe1\x1f\x04\x03\x41\x01/\x41\x02/a";
        assert_eq!(find_authority(block), Some(9..12));
        assert!((0..block.len()).all(|end| find_authority(&block[..end]).is_none()));
        assert_eq!(find_authority(b"\x41\x00"), None);
        assert_eq!(find_authority(&[0x7f, 0xff, 0xff, 0xff, 0xff]), None);
    }

    #[tokio::test]
    async fn removes_stale_sockets_but_not_those_of_a_running_server() {
        let dir = tempfile::tempdir().unwrap();
        let plugin = dir.path().join("plugin.sock");
        drop(UnixListener::bind(&plugin).unwrap());
        fs::write(dir.path().join("checkpoint"), "kept").unwrap();
        connect(dir.path()).await;
        assert!(!plugin.exists() && dir.path().join("checkpoint").exists());
        let _plugin = UnixListener::bind(&plugin).unwrap();
        let error = serve(dir.path(), Routes::default()).await.unwrap_err();
        assert!(error.to_string().contains("another process serves this socket") && plugin.exists(), "{error}");
    }
}
