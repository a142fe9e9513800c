//! Request targets with characters that the client did not encode.

use crate::serve::testing::{CATCH_ALL_INGRESS, FakePod, start_proxy};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

#[tokio::test]
async fn backend_gets_the_target_as_sent() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let pod = FakePod { address: listener.local_addr().unwrap(), requests: Arc::default() };
    let proxy = start_proxy(CATCH_ALL_INGRESS, &[&pod]);

    for target in [r#"/q?query=up{job="node"}"#, "/<a>?size>3&b=%3E", "/plain"] {
        let line = format!("GET {target} HTTP/1.1\r\n");
        let request = format!("{line}host: a.com\r\nraftsman-raw-target: /forged?>\r\nconnection: close\r\n\r\n");
        let mut client = TcpStream::connect(proxy.listener_configs[0].address).await.unwrap();
        client.write_all(request.as_bytes()).await.unwrap();

        let accepted = tokio::time::timeout(Duration::from_secs(30), listener.accept()).await.unwrap();
        let mut backend = BufReader::new(accepted.unwrap().0);
        let mut head = String::new();
        while backend.read_line(&mut head).await.unwrap() > 2 {}
        assert!(head.starts_with(&line) && !head.contains("raftsman"), "{head}");

        backend.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 204"), "{response}");
    }
    proxy.stop(Duration::from_secs(5)).await;
}
