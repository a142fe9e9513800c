//! The data plane between real sockets.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::plan::testing::{GIVEN, plan};
use crate::serve::testing::{ALL, Pod, ask, full, proxy, put};
use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::ServerName;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc};
use tokio_tungstenite::tungstenite::Message;

#[tokio::test]
async fn a_request_reaches_a_pod_and_says_who_asks() {
    let pod = Pod::telling().await;
    let proxy = proxy(ALL, &[&pod]);
    let answer = ask(&proxy, Request::get("/x/../y?z"), "").await;
    assert_eq!(answer.body(), "GET /y?z a.com 127.0.0.1");
    assert_eq!(answer.headers()["content-length"], "24");
    proxy.stop(Duration::from_secs(5)).await;
}

#[test]
fn clients_that_vanish_are_noticed() {
    let listener = super::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    listener.set_nonblocking(false).unwrap();
    let _client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (connection, _) = listener.accept().unwrap();
    assert!(socket2::SockRef::from(&connection).keepalive().unwrap());
}

#[tokio::test]
async fn what_is_for_nobody_is_refused() {
    let proxy = proxy("kind: Namespace\nmetadata: { name: x }", &[]);
    assert_eq!(ask(&proxy, Request::get("/"), "").await.status(), StatusCode::NOT_FOUND);
    put(&proxy, plan(&format!("{GIVEN}{ALL}")), &[]);
    assert_eq!(ask(&proxy, Request::get("/"), "").await.status(), StatusCode::SERVICE_UNAVAILABLE);
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_dead_pod_costs_no_request() {
    let (good, dead) = (Pod::telling().await, Pod::dead().await);
    let proxy = proxy(ALL, &[&dead, &good]);
    for _ in 0..10 {
        assert_eq!(ask(&proxy, Request::get("/"), "").await.status(), StatusCode::OK);
        assert_eq!(ask(&proxy, Request::post("/"), "body").await.status(), StatusCode::OK, "it never left");
    }
    assert_eq!(good.asked(), 20);
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn only_what_may_be_carried_out_twice_is_sent_twice() {
    let (good, dying) = (Pod::telling().await, Pod::dying().await);
    let proxy = proxy(ALL, &[&dying, &good]);
    for _ in 0..4 {
        assert_eq!(ask(&proxy, Request::put("/"), "body").await.status(), StatusCode::OK);
    }
    assert!(dying.asked() >= 1);
    put(&proxy, plan(&format!("{GIVEN}{ALL}")), &[]);
    put(&proxy, plan(&format!("{GIVEN}{ALL}")), &[&dying]);
    let before = dying.asked();
    assert_eq!(ask(&proxy, Request::post("/"), "body").await.status(), StatusCode::BAD_GATEWAY);
    assert_eq!(dying.asked(), before + 1);
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_request_that_pods_die_of_does_not_reach_all() {
    let pods = [Pod::dying().await, Pod::dying().await, Pod::dying().await, Pod::dying().await, Pod::dying().await];
    let proxy = proxy(ALL, &pods.each_ref());
    assert_eq!(ask(&proxy, Request::get("/"), "").await.status(), StatusCode::BAD_GATEWAY);
    assert_eq!(pods.iter().map(Pod::asked).sum::<usize>(), 3);
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_request_waits_for_the_pod_that_replaces_the_last_one() {
    let pod = Pod::telling().await;
    let proxy = proxy(ALL, &[&pod]);
    put(&proxy, plan(&format!("{GIVEN}{ALL}")), &[]);
    let (answer, ()) = tokio::join!(ask(&proxy, Request::post("/"), "x"), async {
        // Both ways lead to an answer: the pod is there before the request is, or it comes while that waits.
        tokio::task::yield_now().await;
        put(&proxy, plan(&format!("{GIVEN}{ALL}")), &[&pod]);
    });
    assert_eq!(answer.status(), StatusCode::OK);
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn copies_are_left_out_while_too_many_are_on_their_way() {
    let mirrored = "
kind: Gateway
metadata: { name: all, namespace: default }
spec: { gatewayClassName: ours, listeners: [{ name: http, port: 80, protocol: HTTP }] }
---
kind: HTTPRoute
metadata: { name: all, namespace: default }
spec:
  parentRefs: [{ name: all }]
  rules:
  - filters: [{ type: RequestMirror, requestMirror: { backendRef: { name: web, port: 2 } } }]
    backendRefs: [{ name: web, port: 1 }]
";
    let (tell, mut asked) = mpsc::unbounded_channel();
    let pod = Pod::start(move |_| {
        let _ = tell.send(());
        async { Response::new(full("")) }
    })
    .await;
    let proxy = proxy(mirrored, &[&pod]);
    let all = u32::try_from(proxy.shared.copies.available_permits()).unwrap();
    let room = proxy.shared.copies.acquire_many(all).await.unwrap();
    assert_eq!(ask(&proxy, Request::get("/"), "").await.status(), StatusCode::OK);
    drop(room);
    assert_eq!(ask(&proxy, Request::get("/"), "").await.status(), StatusCode::OK);
    for _ in 0..3 {
        asked.recv().await.unwrap();
    }
    assert_eq!(pod.asked(), 3, "the first request had no copy");
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn large_bodies_go_through_as_they_come() {
    let pod =
        Pod::start(|request| async move { Response::new(full(request.collect().await.unwrap().to_bytes())) }).await;
    let proxy = proxy(ALL, &[&pod]);
    let text = "0123456789abcdef".repeat(1 << 16);
    for request in [Request::post("/"), Request::put("/")] {
        assert!(*ask(&proxy, request, text.clone()).await.body() == text);
    }
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_get_keeps_a_body_of_unknown_length() {
    let pod =
        Pod::start(|request| async move { Response::new(full(request.collect().await.unwrap().to_bytes())) }).await;
    let proxy = proxy(ALL, &[&pod]);
    let mut stream = TcpStream::connect(proxy.entrances[0].address).await.unwrap();
    let head = "GET /_search HTTP/1.1\r\nhost: a.com\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n";
    stream.write_all(format!("{head}5\r\nquery\r\n0\r\n\r\n").as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.ends_with("\r\n\r\nquery"), "{answer}");
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_web_socket_goes_through() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let pod = Pod { address: listener.local_addr().unwrap(), asked: Arc::default() };
    tokio::spawn(async move {
        let mut socket = tokio_tungstenite::accept_async(listener.accept().await.unwrap().0).await.unwrap();
        while let Some(Ok(message)) = socket.next().await {
            if message.is_text() {
                socket.send(message).await.unwrap();
            }
        }
    });
    let proxy = proxy(ALL, &[&pod]);
    let stream = TcpStream::connect(proxy.entrances[0].address).await.unwrap();
    let (mut socket, _) = tokio_tungstenite::client_async("ws://a.com/chat", stream).await.unwrap();
    let mut say = async |text: &'static str| {
        socket.send(Message::text(text)).await.unwrap();
        assert_eq!(socket.next().await.unwrap().unwrap(), Message::text(text));
    };
    say("one").await;
    let address = proxy.entrances[0].address;
    let ended = tokio::spawn(proxy.stop(Duration::from_secs(60)));
    // From here on it takes nobody else.
    while TcpStream::connect(address).await.is_ok() {}
    say("two").await;
    assert!(!ended.is_finished(), "it ends with the last of them");
    drop(socket);
    ended.await.unwrap();
}

#[tokio::test]
async fn grpc_goes_through_with_its_trailers() {
    let pod = Pod::start(|request| async move {
        assert_eq!(request.version(), http::Version::HTTP_2);
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", "0".parse().unwrap());
        let data = request.collect().await.unwrap().to_bytes();
        let frames = [Ok(Frame::data(data)), Ok(Frame::trailers(trailers))];
        Response::new(http_body_util::BodyExt::boxed(StreamBody::new(futures::stream::iter(frames))))
    })
    .await;
    let proxy = proxy(ALL, &[&pod]);
    let stream = TcpStream::connect(proxy.entrances[0].address).await.unwrap();
    let client = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (mut sender, connection) = client.unwrap();
    tokio::spawn(connection);
    let request = Request::post("http://a.com/Service/Call").header("content-type", "application/grpc");
    let request = request.header("te", "trailers").body(Full::new(Bytes::from("hello"))).unwrap();
    let answer = sender.send_request(request).await.unwrap().into_body().collect().await.unwrap();
    assert_eq!(answer.trailers().unwrap()["grpc-status"], "0");
    assert_eq!(answer.to_bytes(), "hello");
    drop(sender);
    proxy.stop(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_new_certificate_counts_from_the_next_handshake_on() {
    let with_tls = format!(
        "kind: Secret\nmetadata: {{ name: a.com, namespace: default }}\n---{}  \n",
        ALL.replace("spec: {", "spec: { tls: [{ hosts: [a.com], secretName: a.com }],")
    );
    let proxy = proxy(&with_tls, &[]);
    let address = proxy.entrances[1].address;
    let shown = || async move {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config =
            rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let any = Arc::new(AnyCertificate);
        let config = config.dangerous().with_custom_certificate_verifier(any).with_no_client_auth();
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let stream = TcpStream::connect(address).await.unwrap();
        let stream = connector.connect(ServerName::try_from("a.com").unwrap(), stream).await.unwrap();
        stream.get_ref().1.peer_certificates().unwrap()[0].to_vec()
    };
    let first = shown().await;
    assert_eq!(shown().await, first);
    // The Secret's content is made anew by each plan.
    put(&proxy, plan(&format!("{GIVEN}{with_tls}")), &[]);
    assert_ne!(shown().await, first);
    proxy.stop(Duration::from_secs(5)).await;
}

/// Takes what it is shown: these tests look at it themselves.
#[derive(Debug)]
struct AnyCertificate;

impl rustls::client::danger::ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &rustls::pki_types::CertificateDer<'_>,
        _: &[rustls::pki_types::CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: rustls::pki_types::UnixTime,
    ) -> Result<rustls::client::danger::ServerCertVerified, rustls::Error> {
        Ok(rustls::client::danger::ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &rustls::pki_types::CertificateDer<'_>,
        _: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        Ok(rustls::client::danger::HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &rustls::pki_types::CertificateDer<'_>,
        _: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        Ok(rustls::client::danger::HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        rustls::crypto::ring::default_provider().signature_verification_algorithms.supported_schemes()
    }
}

#[tokio::test]
async fn a_request_that_has_begun_is_answered_while_the_proxy_ends() {
    let (begun, go) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let (says, waits) = (Arc::clone(&begun), Arc::clone(&go));
    let pod = Pod::start(move |_| {
        let (says, waits) = (Arc::clone(&says), Arc::clone(&waits));
        async move {
            says.notify_one();
            waits.notified().await;
            Response::new(full("done"))
        }
    })
    .await;
    let proxy = proxy(ALL, &[&pod]);
    let address = proxy.entrances[0].address;
    let (answer, ()) = tokio::join!(ask(&proxy, Request::get("/"), ""), async {
        begun.notified().await;
        proxy.shared.drain();
        go.notify_one();
    });
    assert_eq!(answer.body(), "done");
    assert_eq!(answer.headers()["connection"], "close");
    proxy.stop(Duration::from_secs(5)).await;
    assert!(TcpStream::connect(address).await.is_err());
}

#[tokio::test]
async fn no_spelling_of_a_path_gets_past_an_ingress_that_restricts_access() {
    let restricted = "---
kind: Ingress
metadata:
  name: admin
  namespace: default
  annotations: { nginx.ingress.kubernetes.io/whitelist-source-range: 192.0.2.0/24 }
spec:
  rules:
  - host: a.com
    http:
      paths:
      - { path: /admin, pathType: Prefix, backend: { service: { name: web, port: { number: 1 } } } }
      - { path: '/ops(/|$)(.*)', pathType: ImplementationSpecific, backend: { service: { name: web, port: { number: 1 } } } }
";
    let pod = Pod::telling().await;
    let proxy = proxy(&format!("{ALL}{restricted}"), &[&pod]);
    for path in [
        "/admin",
        "//admin/",
        "/%61dmin",
        "/x/../admin",
        "/admin%2fx",
        "/admin;v=1/x",
        "/OPS/x",
        "/.%2fadmin",
        "/.;/admin",
    ] {
        assert_eq!(ask(&proxy, Request::get(path), "").await.status(), StatusCode::FORBIDDEN, "{path}");
    }
    for path in ["/x/..%2fadmin", "/x%2F%2e%2e%2Fadmin", "/x/..;/admin", "/x/..%5cadmin"] {
        assert_eq!(ask(&proxy, Request::get(path), "").await.status(), StatusCode::BAD_REQUEST, "{path}");
    }
    assert_eq!(pod.asked(), 0);
    let answer = ask(&proxy, Request::get("/bucket//a%2fb%7E;v=1"), "").await;
    assert_eq!(answer.body(), "GET /bucket//a%2fb%7E;v=1 a.com 127.0.0.1", "backends get the client's spelling");
    proxy.stop(Duration::from_secs(5)).await;
}
