//! Request bodies that cannot be forwarded.

use crate::serve::testing::{CATCH_ALL_INGRESS, FakePod, start_proxy};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

#[tokio::test]
async fn unreadable_body_is_not_the_backends_failure() {
    let pod = FakePod::start(|request| async move {
        let _unread = request;
        std::future::pending().await
    })
    .await;
    let proxy = start_proxy(CATCH_ALL_INGRESS, &[&pod]);

    for (codings, body, status) in [("chunked", "1\r\na\r\nz\r\n", "400"), ("gzip, chunked", "0\r\n\r\n", "501")] {
        let request = format!("POST / HTTP/1.1\r\nhost: a.com\r\ntransfer-encoding: {codings}\r\n\r\n{body}");
        let mut client = BufReader::new(TcpStream::connect(proxy.listener_configs[0].address).await.unwrap());
        client.write_all(request.as_bytes()).await.unwrap();

        let mut status_line = String::new();
        client.read_line(&mut status_line).await.unwrap();
        assert_eq!(status_line.split(' ').nth(1), Some(status), "{codings}");
    }

    assert_eq!(proxy.shared.metrics.failures.get(), 0);
    proxy.stop(Duration::from_secs(5)).await;
}
