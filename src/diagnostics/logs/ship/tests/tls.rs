//! TLS, client certificates and headers.

use super::mock::{Engine, serve};
use super::protocols::{read_frame, syslog_server};
use super::{Host, info};
use raftsman_config::{LogSink, LogSinkKind};
use raftsman_util::tls::{parse_certificates, parse_key, root_store};
use rustls::server::WebPkiClientVerifier;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::io::BufReader;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

/// A certificate and its key, both PEM.
fn self_signed(name: &str) -> (String, String) {
    let issued = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    (issued.cert.pem(), issued.signing_key.serialize_pem())
}

fn file(host: &Host, name: &str, content: &str) -> Option<PathBuf> {
    let path = host.directory.path().join(name);
    std::fs::write(&path, content).unwrap();
    Some(path)
}

/// Puts a proxy that requires a client certificate before the sink's server, and configures the sink for it.
async fn add_tls(host: &Host, sink: &mut LogSink, server_name: &str) {
    let server = self_signed(server_name);
    let client = self_signed("n1");

    let provider = raftsman_util::tls::provider();
    let roots = Arc::new(root_store(client.0.as_bytes()).unwrap());
    let config = rustls::ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(WebPkiClientVerifier::builder_with_provider(roots, provider).build().unwrap())
        .with_single_cert(parse_certificates(server.0.as_bytes()).unwrap(), parse_key(server.1.as_bytes()).unwrap())
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let backend = sink.url.split_once("://").unwrap().1.to_owned();
    let scheme = if sink.kind == LogSinkKind::Syslog { "tls" } else { "https" };
    sink.url = format!("{scheme}://{}", listener.local_addr().unwrap());

    sink.ca_file = file(host, "ca.crt", &server.0);
    sink.cert_file = file(host, "client.crt", &client.0);
    sink.key_file = file(host, "client.key", &client.1);

    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let handshake = acceptor.accept(stream);
            let backend = backend.clone();
            tokio::spawn(async move {
                let mut client = handshake.await?;
                tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(backend).await?).await
            });
        }
    });
}

#[tokio::test]
async fn https_verifies_both_sides() {
    let (engine, mut sink) = Engine::start().await;
    let host = Host::new();
    let mut wrong_name = sink.clone();
    host.write(&info("shop", "web"), &["one"]);

    let error_of = async |sink: &LogSink| {
        let running = host.ship(sink);
        let error = running.until(|status| status.error.is_some() || status.shipped > 0).await.error;
        running.shut_down().await;
        error.unwrap()
    };

    add_tls(&host, &mut wrong_name, "other.example.com").await;
    assert!(error_of(&wrong_name).await.contains("not valid for name"));

    add_tls(&host, &mut sink, "127.0.0.1").await;
    let wrong_ca = LogSink { ca_file: file(&host, "other.crt", &self_signed("127.0.0.1").0), ..sink.clone() };
    assert!(error_of(&wrong_ca).await.contains("invalid peer certificate"));
    error_of(&LogSink { cert_file: None, key_file: None, ..sink.clone() }).await;
    assert!(engine.lock().messages().is_empty());

    host.ship(&sink).until_shipped(1).await;
    assert_eq!(engine.lock().messages(), ["one"]);
}

#[tokio::test]
async fn syslog_over_tls_loses_nothing_to_a_rejected_client_certificate() {
    let (listener, mut sink) = syslog_server().await;
    let host = Host::new();
    add_tls(&host, &mut sink, "127.0.0.1").await;
    host.write(&info("shop", "web"), &["one"]);
    let running = host.ship(&LogSink { cert_file: None, key_file: None, ..sink.clone() });
    assert_eq!(running.until(|status| status.error.is_some() || status.shipped > 0).await.shipped, 0);
    running.shut_down().await;
    let _running = host.ship(&sink);
    assert!(read_frame(&mut BufReader::new(listener.accept().await.unwrap().0)).await.ends_with("] one"));
}

#[tokio::test]
async fn headers_are_sent_and_never_shown() {
    let url = serve(|request| {
        let has = |name: &str, value: &str| request.headers.get(name).is_some_and(|sent| sent == value);
        (if has("authorization", "Bearer hunter2") && has("x-scope-orgid", "shop") { 204 } else { 401 }, Vec::new())
    });
    let mut sink = LogSink::new("otlp", LogSinkKind::Otlp, &url.await);
    let host = Host::new();
    sink.headers_file = file(&host, "headers", "X-Scope-OrgID: shop\nBearer hunter2\n");
    host.write(&info("shop", "web"), &["one"]);

    let running = host.ship(&sink);
    let error = running.until(|status| status.error.is_some()).await.error.unwrap();
    assert!(error.ends_with("headers: line 2: expected Name: value"), "{error}");

    file(&host, "headers", "\u{feff}X-Scope-OrgID: shop\r\n\r\nAuthorization: Bearer hunter2\r\n");
    running.until_shipped(1).await;
}
