//! gRPC servers on Unix sockets in the kubelet directory.
//!
//! Go clients that dial a socket by its path send that path as `:authority`, which the HTTP/2 server rejects as
//! malformed. Most device plugins do so. Each connection therefore passes through a relay that replaces the header.

use super::DeviceError;
use loona_hpack::Decoder;
use loona_hpack::encoder::encode_integer;
use std::fs::{self, DirBuilder, Permissions};
use std::io;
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

// HTTP/2 framing and default settings (RFC 9113).
const PREFACE_BYTES: usize = 24;
const MAX_FRAME_BYTES: usize = 16_384;
const HEADER_TABLE_BYTES: usize = 4096;
const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;

/// Serves `routes` on `kubelet.sock` in `dir`, to the agent's own user only. First removes all sockets in `dir`, which
/// tells device plugins to register again.
///
/// # Errors
/// Another process serves the socket, or it cannot be created.
pub(super) async fn serve(dir: &Path, routes: Routes) -> Result<(), DeviceError> {
    let path = dir.join(SOCKET_NAME);
    if raftsman_sys::connect_path(&path).is_ok() {
        return Err(DeviceError::io(&path, "another process serves this socket; stop it or set another kubeletDir"));
    }
    let listener = bind(dir, &path).map_err(|error| DeviceError::io(&path, error))?;
    let incoming = UnixListenerStream::new(listener).map(|accepted| accepted.map(relay));
    let served = Server::builder().add_routes(routes).serve_with_incoming(incoming).await;
    served.map_err(|error| DeviceError::io(&path, error))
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
    let (server_end, relay_end) = tokio::io::duplex(MAX_FRAME_BYTES);
    tokio::spawn(async move {
        let (from_client, mut to_client) = client.into_split();
        let (mut from_server, to_server) = tokio::io::split(relay_end);
        let result = tokio::select! {
            result = forward_requests(from_client, to_server) => result,
            result = tokio::io::copy(&mut from_server, &mut to_client) => result.map(drop),
        };
        if let Err(error) = result
            && error.kind() == io::ErrorKind::InvalidData
        {
            tracing::warn!(%error, "closed a connection to kubelet.sock");
        }
    });
    server_end
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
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
        let (flags, stream) = (from.read_u8().await?, from.read_u32().await?);
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if length > MAX_FRAME_BYTES {
            return Err(invalid("an HTTP/2 frame exceeds 16 KiB"));
        }
        let mut payload = vec![0; length];
        from.read_exact(&mut payload).await?;
        Ok(Self { kind, flags, stream, payload })
    }

    fn encode(&self) -> Vec<u8> {
        let [.., high, middle, low] = self.payload.len().to_be_bytes();
        [&[high, middle, low, self.kind, self.flags][..], &self.stream.to_be_bytes()[..], &self.payload[..]].concat()
    }

    /// The payload of a HEADERS frame without padding and priority.
    fn header_block(&self) -> Option<&[u8]> {
        let mut block = self.payload.as_slice();
        if self.flags & PADDED != 0 {
            let (padding, rest) = block.split_first()?;
            block = rest.get(..rest.len().checked_sub(usize::from(*padding))?)?;
        }
        if self.flags & PRIORITY != 0 { block.get(PRIORITY_BYTES..) } else { Some(block) }
    }
}

/// Forwards the client's frames until the connection ends, which is always an error.
async fn forward_requests(mut from: OwnedReadHalf, mut to: WriteHalf<DuplexStream>) -> io::Result<()> {
    let mut preface = [0; PREFACE_BYTES];
    from.read_exact(&mut preface).await?;
    to.write_all(&preface).await?;
    let mut decoder = Decoder::new();
    decoder.set_max_allowed_table_size(HEADER_TABLE_BYTES);
    loop {
        let mut frame = Frame::read(&mut from).await?;
        if frame.kind == HEADERS {
            let mut block = frame.header_block().ok_or_else(|| invalid("malformed HEADERS frame"))?.to_vec();
            let mut flags = frame.flags;
            while flags & END_HEADERS == 0 {
                let next = Frame::read(&mut from).await?;
                if next.kind != CONTINUATION || next.stream != frame.stream || block.len() > MAX_FRAME_BYTES {
                    return Err(invalid("request headers are incomplete or exceed 16 KiB"));
                }
                block.extend_from_slice(&next.payload);
                flags = next.flags;
            }
            frame.payload = replace_authority(&mut decoder, &block)?;
            frame.flags = (frame.flags & END_STREAM) | END_HEADERS;
        }
        to.write_all(&frame.encode()).await?;
    }
}

/// Encodes a header block again with `:authority: localhost`, as literals that the server does not index (RFC 7541).
fn replace_authority(decoder: &mut Decoder<'_>, block: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoded = Vec::new();
    let decoded = decoder.decode_with_cb(block, |name, value| {
        let (name, value) = (&*name, &*value);
        let value = if name == b":authority" { b"localhost".as_slice() } else { value };
        if encoded.len() <= MAX_FRAME_BYTES {
            encoded.push(0);
            for text in [name, value] {
                encoded.extend(encode_integer(text.len(), 7));
                encoded.extend_from_slice(text);
            }
        }
    });
    decoded.map_err(|error| invalid(&format!("malformed request headers: {error}")))?;
    if encoded.len() > MAX_FRAME_BYTES {
        return Err(invalid("request headers exceed 16 KiB"));
    }
    Ok(encoded)
}

#[cfg(test)]
mod tests {
    use super::*;
    use loona_hpack::Encoder;
    use raftsman_runtime::DirectoryWatch;

    const RST_STREAM: u8 = 0x3;
    const SETTINGS: u8 = 0x4;

    /// Starts a server without services, which responds to every valid request with a gRPC status.
    async fn connect(dir: &Path) -> UnixStream {
        let (watch, served) = (DirectoryWatch::new(dir).unwrap(), dir.to_owned());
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
        let mut encoder = Encoder::new();
        for (stream, authority) in [(1, "/var/lib/kubelet/kubelet.sock"), (3, "%2Fvar%2Flib%2Fkubelet.sock")] {
            // The second request refers to the first one's `x-client` in the dynamic table.
            let headers = [
                (":method", "POST"),
                (":scheme", "http"),
                (":path", "/a/b"),
                (":authority", authority),
                ("x-client", "go"),
            ];
            let mut first = encoder.encode(headers.map(|(name, value)| (name.as_bytes(), value.as_bytes())));
            let rest = first.split_off(4);
            let padded = [&[2_u8][..], &first[..], &[0, 0][..]].concat();
            for (kind, flags, payload) in [(HEADERS, END_STREAM | PADDED, padded), (CONTINUATION, END_HEADERS, rest)] {
                to.write_all(&Frame { kind, flags, stream, payload }.encode()).await.unwrap();
            }
            let response = loop {
                let frame = Frame::read(&mut from).await.unwrap();
                if frame.stream == stream && [HEADERS, RST_STREAM].contains(&frame.kind) {
                    break frame;
                }
            };
            assert_eq!(response.kind, HEADERS, "{authority}");
        }
    }

    #[test]
    fn rejects_headers_that_expand_beyond_the_limit() {
        let value = [b'x'; 1000];
        let block = Encoder::new().encode([(b"name".as_slice(), value.as_slice()); 20]);
        let error = replace_authority(&mut Decoder::new(), &block).unwrap_err();
        assert_eq!(error.to_string(), "request headers exceed 16 KiB");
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
        assert!(error.0.contains("another process serves this socket") && plugin.exists(), "{error}");
    }
}
