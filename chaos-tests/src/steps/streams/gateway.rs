//! Streams through a gateway process on loopback, to a backend in this process.

use super::transfer::{Transfer, both_ways};
use super::websocket::expect_head;
use super::{Background, TIMEOUT};
use crate::cluster::Cluster;
use anyhow::{Result, ensure};
use futures::{StreamExt as _, stream};
use http::header::{CONNECTION, UPGRADE};
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use raftsman_util::relay::Resettable;
use serde_json::{Value, json};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::runtime::Runtime;

/// The backend's limit for each HTTP/2 connection.
const MAX_STREAMS: u32 = 2;
/// Longer than the gateway waits for a dead node.
const BACKEND_PAUSE: Duration = Duration::from_secs(6);
const UPGRADE_HEADERS: &str = "Connection: upgrade\r\nUpgrade: echo\r\n";

type Body = UnsyncBoxBody<Bytes, io::Error>;

/// The protocol between the gateway and the backend.
#[derive(Debug, Clone, Copy)]
pub enum Backend {
    Http1,
    Http2,
}

#[derive(Debug, Clone, Copy)]
pub enum Case {
    /// A request's body comes back as its response, to a client of this protocol.
    Http1(Backend),
    Http2(Backend),
    /// An upgraded connection, with a backend that pauses, and a half-close.
    Tunnel,
    /// More open requests than the backend allows on one connection.
    StreamLimit,
    /// The backend breaks off.
    CutResponse,
    CutTunnel,
}

pub struct Gateway {
    port: u16,
    _process: Background,
    _objects: NamedTempFile,
    _backend: Runtime,
}

impl Backend {
    fn host(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn objects(self, port: u16) -> [Value; 3] {
        let name = self.host();
        let metadata = json!({"name": name, "namespace": "default", "labels": {"kubernetes.io/service-name": name}});
        let protocol = match self {
            Self::Http1 => "http",
            Self::Http2 => "kubernetes.io/h2c",
        };
        let path =
            json!({"path": "/", "pathType": "Prefix", "backend": {"service": {"name": name, "port": {"number": 80}}}});

        [
            json!({"kind": "Service", "metadata": metadata, "spec": {"ports": [{"port": 80, "appProtocol": protocol}]}}),
            json!({"kind": "EndpointSlice", "metadata": metadata, "addressType": "IPv4", "ports": [{"port": port}],
                "endpoints": [{"addresses": ["127.0.0.1"]}]}),
            json!({"kind": "Ingress", "metadata": metadata,
                "spec": {"ingressClassName": "ours", "rules": [{"host": name, "http": {"paths": [path]}}]}}),
        ]
    }
}

impl Gateway {
    pub fn start(c: &Cluster) -> Result<Self> {
        let backend = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let listener = backend.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))?;
        let backend_port = listener.local_addr()?.port();
        backend.spawn(serve(listener));

        let class = json!({"kind": "IngressClass", "metadata": {"name": "ours"}, "spec": {"controller": "raftsman.io/ingress"}});
        let routes = [Backend::Http1, Backend::Http2].into_iter().flat_map(|backend| backend.objects(backend_port));
        let mut objects = NamedTempFile::new()?;
        for object in routes.chain([class]) {
            writeln!(objects, "---\n{object}")?;
        }

        let [http, https, status] = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0"));
        let [port, https, status] =
            [http?, https?, status?].map(|free| free.local_addr().map(|address| address.port()));
        let port = port?;

        let ports = format!("--http=80:{port} --https=443:{} --status-port={}", https?, status?);
        let mut command = c.raftsman_command(&format!("gateway {ports} --workers=1 --access-log=off --objects"));
        let process = Background(command.arg(objects.path()).spawn()?);

        let gateway = Self { port, _process: process, _objects: objects, _backend: backend };
        c.wait("the gateway serves", TIMEOUT, || {
            expect_head(&gateway.request(Backend::Http1, "GET /echo", "")?, 200).map(|()| true)
        })?;
        Ok(gateway)
    }

    /// Sends the head of a request on a new connection.
    fn request(&self, backend: Backend, line: &str, headers: &str) -> Result<TcpStream> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;

        stream.write_all(format!("{line} HTTP/1.1\r\nHost: {}\r\n{headers}\r\n", backend.host()).as_bytes())?;
        Ok(stream)
    }

    pub fn run(&self, case: Case, transfer: &Transfer<'_>) -> Result<()> {
        match case {
            Case::Http1(backend) => {
                let length = transfer.payload.len();
                let stream = self.request(backend, "POST /echo", &format!("Content-Length: {length}\r\n"))?;

                let receive = || {
                    expect_head(&stream, 200)?;
                    transfer.expect_from((&stream).take(length as u64))
                };
                both_ways(|| transfer.write_to(&stream), receive)
            }
            Case::Http2(backend) => {
                let mut curl = Command::new("curl");
                curl.args(["-sS", "--fail", "--http2-prior-knowledge", "--data-binary", "@-", "--header"]);
                curl.arg(format!("Host: {}", backend.host())).arg(format!("http://127.0.0.1:{}/echo", self.port));
                transfer.echo_through(curl, 0)
            }
            Case::Tunnel => {
                let stream = self.request(Backend::Http1, "GET /tunnel", UPGRADE_HEADERS)?;
                expect_head(&stream, 101)?;

                let send = || {
                    transfer.write_to(&stream)?;
                    Ok(stream.shutdown(Shutdown::Write)?)
                };
                both_ways(send, || transfer.expect_from(&stream))
            }
            Case::StreamLimit => {
                let mut open = Vec::new();
                for _ in 0..4 * MAX_STREAMS {
                    let stream = self.request(Backend::Http2, "GET /endless", "")?;
                    expect_head(&stream, 200)?;
                    open.push(stream);
                }
                Ok(())
            }
            Case::CutResponse => [Backend::Http1, Backend::Http2].into_iter().try_for_each(|backend| {
                // The backend fails at the first byte of the body.
                let mut stream = self.request(backend, "POST /cut", "Content-Length: 1\r\n")?;
                expect_head(&stream, 200)?;
                stream.write_all(b"x")?;

                let mut body = Vec::new();
                let is_closed = stream.read_to_end(&mut body).map_or_else(|error| is_reset(&error), |_| true);
                ensure!(is_closed && !body.ends_with(b"0\r\n\r\n"), "{backend:?}: received {}", body.escape_ascii());
                Ok(())
            }),
            Case::CutTunnel => {
                let mut stream = self.request(Backend::Http1, "GET /cut-tunnel", UPGRADE_HEADERS)?;
                expect_head(&stream, 101)?;
                stream.write_all(b"x")?;

                let end = stream.read(&mut [0]);
                ensure!(end.as_ref().is_err_and(is_reset), "the tunnel ended with {end:?}");
                Ok(())
            }
        }
    }
}

fn is_reset(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::ConnectionReset
}

async fn serve(listener: tokio::net::TcpListener) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(async move {
            let mut builder = auto::Builder::new(TokioExecutor::new());
            builder.http2().max_concurrent_streams(MAX_STREAMS);

            let io = TokioIo::new(Resettable::armed(stream));
            let _ = builder.serve_connection_with_upgrades(io, service_fn(respond)).await;
        });
    }
}

async fn respond(mut request: Request<Incoming>) -> http::Result<Response<Body>> {
    let upgrade = hyper::upgrade::on(&mut request);
    let (head, body) = request.into_parts();
    let upgraded = Response::builder().status(101).header(CONNECTION, "upgrade").header(UPGRADE, "echo");
    let first_frame = stream::iter([Ok(Frame::data(Bytes::from_static(b"part")))]);

    match head.uri.path() {
        "/tunnel" => {
            tokio::spawn(echo_after_pause(upgrade));
            upgraded.body(Body::default())
        }
        "/cut-tunnel" => {
            tokio::spawn(async { TokioIo::new(upgrade.await.ok()?).read_u8().await.ok() });
            upgraded.body(Body::default())
        }
        "/endless" => Ok(Response::new(Body::new(StreamBody::new(first_frame.chain(stream::pending()))))),
        "/cut" => {
            let failure = body.into_data_stream().map(|_| Err(io::Error::other("cut")));
            Ok(Response::new(Body::new(StreamBody::new(first_frame.chain(failure)))))
        }
        _ => Ok(Response::new(Body::new(body.map_err(io::Error::other)))),
    }
}

async fn echo_after_pause(upgrade: OnUpgrade) -> Result<()> {
    let (mut reader, mut writer) = tokio::io::split(TokioIo::new(upgrade.await?));
    tokio::time::sleep(BACKEND_PAUSE).await;

    tokio::io::copy(&mut reader, &mut writer).await?;
    Ok(writer.shutdown().await?)
}
