//! Serves the VIP while this master holds it, and drains clients before the address is released: afterwards not even a
//! reset would reach them.

use super::SynGate;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftsman_store::LeaderTransferHook;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Time for TCP handshakes in progress to complete after the gate closes.
const HANDSHAKE_GRACE_PERIOD: Duration = Duration::from_millis(5);
/// Time for in-flight requests to finish before a leadership transfer.
const TRANSFER_DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for in-flight requests to finish after leadership is lost: the next leader already has the address, and this
/// kernel is about to drop it.
pub(super) const RELEASE_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves a listener until the token is cancelled, then finishes in-flight requests.
pub type ServeFn = Arc<dyn Fn(TcpListener, CancellationToken) -> io::Result<Server> + Send + Sync>;

/// A server on the virtual address.
pub struct Server {
    /// The connections to drain. Excludes that of a client that requested the leadership transfer.
    pub connections: TaskTracker,
    /// The server's future. Dropping it closes all connections.
    pub running: BoxFuture<'static, ()>,
}

/// The listener on the VIP. Starts a new server each time this master acquires the address.
#[derive(Debug)]
pub struct VipListener {
    gate: SynGate,
    state: Mutex<ListenerState>,
}

#[derive(Debug, Default)]
struct ListenerState {
    handle: Option<ServerHandle>,
    /// A leadership transfer is in progress.
    transferring: bool,
}

#[derive(Debug, Clone)]
struct ServerHandle {
    connections: TaskTracker,
    /// Tracks the server's task.
    running: TaskTracker,
    closing: CancellationToken,
    /// Aborts in-flight requests.
    abort: CancellationToken,
}

impl VipListener {
    pub fn new(gate: SynGate) -> Self {
        Self { gate, state: Mutex::default() }
    }

    /// Starts accepting clients, unless a leadership transfer is in progress.
    ///
    /// # Errors
    /// The server cannot be started.
    pub(crate) fn open(&self, serve: &ServeFn) -> io::Result<()> {
        let mut state = self.state.lock();
        let is_serving = |handle: &ServerHandle| !handle.closing.is_cancelled() && !handle.running.is_empty();
        if state.transferring || state.handle.as_ref().is_some_and(is_serving) {
            return Ok(());
        }

        let running = TaskTracker::new();
        let closing = CancellationToken::new();
        let abort = CancellationToken::new();
        let server = serve(self.gate.open()?, closing.clone())?;
        running.spawn(abort.clone().run_until_cancelled_owned(server.running));
        running.close();

        state.handle = Some(ServerHandle { connections: server.connections, running, closing, abort });
        Ok(())
    }

    /// Stops accepting connections and starts a graceful shutdown of the existing ones.
    async fn close(&self) -> Option<ServerHandle> {
        let handle = self.state.lock().handle.clone()?;
        if !handle.closing.is_cancelled() {
            // Cancel even if this future is dropped because leadership returned: a server behind a closed gate must not
            // count as open.
            let _cancel_guard = handle.closing.clone().drop_guard();
            if let Err(error) = self.gate.close() {
                tracing::warn!(%error, "failed to pause the virtual address's listener; new connections will be refused");
            }
            sleep(HANDSHAKE_GRACE_PERIOD).await;
        }
        Some(handle)
    }

    /// Drains clients after leadership is lost, before the address is released. Aborts those that do not finish in
    /// time.
    pub(crate) async fn drain(&self) {
        let Some(handle) = self.close().await else { return };
        if timeout(RELEASE_DRAIN_TIMEOUT, handle.running.wait()).await.is_err() {
            tracing::info!("the virtual address has moved; aborting unfinished requests");
            handle.abort.cancel();
            handle.running.wait().await;
        }
    }
}

impl LeaderTransferHook for VipListener {
    fn before_transfer(&self) -> BoxFuture<'_, ()> {
        async {
            self.state.lock().transferring = true;
            let Some(handle) = self.close().await else { return };
            if timeout(TRANSFER_DRAIN_TIMEOUT, handle.connections.wait()).await.is_err() {
                tracing::info!("some clients of the virtual address did not finish their requests in time");
            }
        }
        .boxed()
    }

    fn after_transfer(&self) {
        self.state.lock().transferring = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::SocketAddr;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;
    use tokio::sync::Notify;
    use tokio::task::JoinSet;

    /// Responds to a connection with the server's sequence number when notified.
    struct TestServer {
        respond: Arc<Notify>,
        serve: ServeFn,
    }

    fn test_server() -> TestServer {
        let respond = Arc::new(Notify::new());
        let signal = respond.clone();
        let served = std::sync::atomic::AtomicU8::new(0);

        let serve: ServeFn = Arc::new(move |listener, closing| {
            let signal = signal.clone();
            let connections = TaskTracker::new();
            let number = served.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            let tracker = connections.clone();

            let running = async move {
                let mut tasks = JoinSet::new();
                while let Some(Ok((mut stream, _))) = closing.run_until_cancelled(listener.accept()).await {
                    let signal = signal.clone();
                    tasks.spawn(tracker.track_future(async move {
                        signal.notified().await;
                        stream.write_all(&[number]).await.unwrap();
                    }));
                }
                tracker.close();
                while tasks.join_next().await.is_some() {}
            };

            Ok(Server { connections, running: running.boxed() })
        });

        TestServer { respond, serve }
    }

    fn new_listener() -> (Arc<VipListener>, SocketAddr) {
        let gate = SynGate::listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = gate.open().unwrap().local_addr().unwrap();
        (Arc::new(VipListener::new(gate)), address)
    }

    async fn read_response(mut client: TcpStream) -> Option<u8> {
        client.read_u8().await.ok()
    }

    #[tokio::test]
    async fn in_flight_requests_finish_before_leadership_transfer() {
        let (listener, address) = new_listener();
        let test_server = test_server();
        listener.open(&test_server.serve).unwrap();
        let client = TcpStream::connect(address).await.unwrap();

        let transferring = listener.clone();
        let transfer = tokio::spawn(async move { transferring.before_transfer().await });
        while !listener.state.lock().transferring {
            tokio::task::yield_now().await;
        }

        // Renewing the address does not reopen the listener.
        listener.open(&test_server.serve).unwrap();
        assert!(!transfer.is_finished());

        test_server.respond.notify_one();
        transfer.await.unwrap();
        assert_eq!(read_response(client).await, Some(0));

        // The transfer failed: the listener reopens, also for clients that connected in the meantime.
        let waiting = tokio::spawn(TcpStream::connect(address));
        tokio::task::yield_now().await;
        listener.after_transfer();
        listener.open(&test_server.serve).unwrap();
        test_server.respond.notify_one();
        assert_eq!(read_response(waiting.await.unwrap().unwrap()).await, Some(1));
    }

    #[tokio::test]
    async fn reopens_when_leadership_returns_during_drain() {
        let (listener, address) = new_listener();
        let test_server = test_server();
        listener.open(&test_server.serve).unwrap();
        assert!(listener.drain().now_or_never().is_none());
        listener.open(&test_server.serve).unwrap();
        let client = timeout(Duration::from_secs(5), TcpStream::connect(address)).await.unwrap().unwrap();
        test_server.respond.notify_one();
        assert_eq!(read_response(client).await, Some(1));
    }

    #[tokio::test(start_paused = true)]
    async fn drain_aborts_connections_after_timeout() {
        let (listener, address) = new_listener();
        let test_server = test_server();
        listener.drain().await;
        listener.open(&test_server.serve).unwrap();
        let client = TcpStream::connect(address).await.unwrap();
        // Wait until the connection is accepted.
        while listener.state.lock().handle.as_ref().is_some_and(|handle| handle.connections.is_empty()) {
            tokio::task::yield_now().await;
        }
        listener.drain().await;
        assert_eq!(read_response(client).await, None);
    }
}
