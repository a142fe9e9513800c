//! The HTTP/1.1 server behind both proxies.

use bytes::Bytes;
use http::Response;
use http_body_util::Full;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use raftsman_util::task;
use std::convert::Infallible;
use std::net::{SocketAddr, TcpListener};

/// Starts a backend server with two addresses, on a thread that runs until this process exits.
pub(super) fn start_backends(bytes: usize) -> anyhow::Result<[SocketAddr; 2]> {
    let listeners = [TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?];
    let addresses = [listeners[0].local_addr()?, listeners[1].local_addr()?];

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let text = Bytes::from("x".repeat(bytes));
    let serve = move || {
        runtime.block_on(async {
            let [first, second] = listeners.map(|listener| serve_backend(listener, text.clone()));
            tokio::join!(first, second)
        })
    };
    std::thread::Builder::new().name("pods".to_owned()).spawn(serve)?;

    Ok(addresses)
}

async fn serve_backend(listener: TcpListener, text: Bytes) -> anyhow::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = tokio::net::TcpListener::from_std(listener)?;
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let text = text.clone();
        let service = service_fn(move |_: http::Request<hyper::body::Incoming>| {
            std::future::ready(Ok::<_, Infallible>(Response::new(Full::new(text.clone()))))
        });
        task::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}
