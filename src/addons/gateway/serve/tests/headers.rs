//! Limits of headers, which are the same in both HTTP versions.

use crate::plan::testing::TENANT;
use crate::serve::Proxy;
use crate::serve::testing::{CATCH_ALL_INGRESS, FakePod, full, send, start_proxy};
use http::{HeaderValue, Request, Response, StatusCode, request};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

fn request_with(count: usize, value_bytes: usize) -> request::Builder {
    (0..count).fold(Request::get("http://a.com/"), |request, index| {
        request.header(format!("x-{index}"), "a".repeat(value_bytes))
    })
}

async fn http2_status(proxy: &Proxy, request: request::Builder) -> StatusCode {
    let stream = TcpStream::connect(proxy.listener_configs[0].address).await.unwrap();
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);

    sender.send_request(request.body(full("")).unwrap()).await.unwrap().status()
}

/// A pod without limits of its own.
async fn tolerant_pod() -> FakePod {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();

    tokio::spawn(async move {
        loop {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            while stream.read_line(&mut String::new()).await.unwrap() > 2 {}
            stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();
        }
    });
    FakePod { address, requests: Arc::default() }
}

#[tokio::test]
async fn request_limits_do_not_depend_on_the_http_version() {
    let pod = tolerant_pod().await;

    for (tenant, count, value_bytes, expected) in
        [("", 15, 8000, 204), ("", 900, 1, 204), ("", 1001, 1, 431), (TENANT, 4, 7000, 204), (TENANT, 201, 1, 431)]
    {
        let proxy = start_proxy(&format!("{tenant}{CATCH_ALL_INGRESS}"), &[&pod]);

        let http1 = send(&proxy, request_with(count, value_bytes), "").await.status();
        let http2 = http2_status(&proxy, request_with(count, value_bytes)).await;
        assert_eq!([http1, http2].map(|status| status.as_u16()), [expected; 2], "{count} of {value_bytes} bytes");

        proxy.stop(Duration::from_secs(5)).await;
    }
}

#[tokio::test]
async fn response_limits_do_not_depend_on_the_http_version() {
    let own = &*TENANT.replace("shop", "default");

    for (tenant, count, value_bytes, expected) in
        [("", 1, 30_000, 200), ("", 900, 1, 200), ("", 1001, 1, 502), (own, 150, 1, 200), (own, 201, 1, 502)]
    {
        let pod = FakePod::start(move |_| {
            let mut response = Response::new(full(""));
            for _ in 0..count {
                response.headers_mut().append("set-cookie", HeaderValue::try_from("a".repeat(value_bytes)).unwrap());
            }
            std::future::ready(response)
        })
        .await;

        for port in ["number: 1", "name: h2"] {
            let proxy = start_proxy(&format!("{tenant}{}", CATCH_ALL_INGRESS.replace("number: 1", port)), &[&pod]);

            let stream = TcpStream::connect(proxy.listener_configs[0].address).await.unwrap();
            let mut stream = BufReader::new(stream);
            stream.write_all(b"GET / HTTP/1.1\r\nhost: a.com\r\nconnection: close\r\n\r\n").await.unwrap();

            let mut line = String::new();
            stream.read_line(&mut line).await.unwrap();
            assert!(line.starts_with(&format!("HTTP/1.1 {expected}")), "{count} fields from port {port}: {line}");

            proxy.stop(Duration::from_secs(5)).await;
        }
    }
}
