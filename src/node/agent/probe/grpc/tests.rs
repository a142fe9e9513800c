//! Tests for the gRPC probe, against servers with and without the health service.

use super::*;
use crate::probe::ProbeTarget;
use crate::probe::check::check as probe;
use crate::testing::FakePods;
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::task::{Context, Poll};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::Response;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service};
use tonic::server::{Grpc as GrpcServer, NamedService, UnaryService};

/// The server side of the codec.
struct ServerCodec;

impl Codec for ServerCodec {
    type Encode = u64;
    type Decode = String;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for ServerCodec {
    type Item = u64;
    type Error = Status;

    fn encode(&mut self, status: u64, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put_u8(STATUS_TAG as u8);
        put_varint(status, to);
        Ok(())
    }
}

impl Decoder for ServerCodec {
    type Item = String;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<String>, Status> {
        if !from.has_remaining() {
            return Ok(Some(String::new()));
        }
        assert_eq!(from.get_u8(), SERVICE_TAG);
        let length = usize::try_from(get_varint(from).unwrap()).unwrap();
        let name = from.copy_to_bytes(length);
        Ok(Some(String::from_utf8(name.to_vec()).unwrap()))
    }
}

/// The empty service name is SERVING, `sick` is NOT_SERVING, `odd` returns an unknown status, and all others are not
/// found.
#[derive(Clone)]
struct Server;

impl NamedService for Server {
    const NAME: &'static str = "grpc.health.v1.Health";
}

struct CheckMethod;

impl UnaryService<String> for CheckMethod {
    type Response = u64;
    type Future = Ready<Result<Response<u64>, Status>>;

    fn call(&mut self, request: Request<String>) -> Self::Future {
        let agent = request.metadata().get("user-agent").unwrap().to_str().unwrap().to_owned();
        assert!(agent.starts_with("kube-probe/"), "{agent}");
        ready(match request.into_inner().as_str() {
            "" => Ok(Response::new(SERVING)),
            "sick" => Ok(Response::new(2)),
            "odd" => Ok(Response::new(300)),
            other => Err(Status::not_found(format!("no service {other}"))),
        })
    }
}

impl Service<http::Request<Body>> for Server {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        assert_eq!(request.uri().path(), METHOD);
        Box::pin(async { Ok(GrpcServer::new(ServerCodec).unary(CheckMethod, request).await) })
    }
}

async fn listen() -> (tokio::net::TcpListener, u16) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

async fn outcome(port: u16, service: &str) -> ProbeResult {
    let target = ProbeTarget::Grpc { port, service: service.to_owned() };
    probe(&FakePods::new(), "u", "c", Some("127.0.0.1".parse().unwrap()), &target).await
}

fn failure(outcome: ProbeResult) -> String {
    match outcome {
        ProbeResult::Failure(text) => text,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn reports_serving_status() {
    let (listener, port) = listen().await;
    let serving = tonic::transport::Server::builder().add_service(Server);
    tokio::spawn(serving.serve_with_incoming(TcpListenerStream::new(listener)));
    assert_eq!(outcome(port, "").await, ProbeResult::Success);
    assert_eq!(failure(outcome(port, "sick").await), "service unhealthy (responded with \"NOT_SERVING\")");
    assert_eq!(failure(outcome(port, "odd").await), "service unhealthy (responded with \"300\")");
    let absent = failure(outcome(port, &"x".repeat(200)).await);
    assert!(absent.contains("health rpc probe failed") && absent.contains("no service xxx"), "{absent}");
}

#[derive(Clone)]
struct OtherService(Server);

impl NamedService for OtherService {
    const NAME: &'static str = "some.other.Service";
}

impl Service<http::Request<Body>> for OtherService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        self.0.call(request)
    }
}

#[tokio::test]
async fn reports_missing_health_service_and_connection_failure() {
    let (listener, port) = listen().await;
    let serving = tonic::transport::Server::builder().add_service(OtherService(Server));
    tokio::spawn(serving.serve_with_incoming(TcpListenerStream::new(listener)));
    let text = failure(outcome(port, "").await);
    assert!(text.contains("does not implement the grpc health protocol"), "{text}");
    let (listener, port) = listen().await;
    drop(listener);
    let text = failure(outcome(port, "").await);
    assert!(text.contains("failed to connect service at") && text.contains("refused"), "{text}");
}

#[test]
fn decoding_skips_unknown_fields() {
    for (bytes, expected) in [
        (&[][..], Some(0)),
        (&[8, 1], Some(1)),
        (&[8, 0xac, 2], Some(300)),
        (&[0x12, 2, 8, 2, 8, 1, 0x1d, 0, 0, 0, 0], Some(1)),
        (&[8], None),
        (&[0x12, 9, 0], None),
        (&[0x0b], None),
        (&[8, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff], None),
    ] {
        assert_eq!(decode_status(bytes), expected, "{bytes:?}");
    }
}
