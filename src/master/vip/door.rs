//! Who comes by the virtual address is served while this master carries it, and is told to go before the address does: after
//! that, not even a refusal would reach a client.

use super::Gate;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftsman_store::Farewell;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Connections that clients had begun to make when the gate was closed are made by then.
const HANDSHAKES: Duration = Duration::from_millis(5);
/// Answers under way get so long before the leadership is given away.
const BEFORE: Duration = Duration::from_secs(3);
/// And so long once it is lost: the next leader has the address already, and this kernel is about to drop it.
pub(super) const AFTER: Duration = Duration::from_secs(1);

/// Serves a listener until the token is cancelled, and then to the end of what is under way.
pub type Serve = Arc<dyn Fn(TcpListener, CancellationToken) -> io::Result<Server> + Send + Sync>;

/// A server on the virtual address.
pub struct Server {
    /// Its connections; that of a client who asked for the move itself is not among them.
    pub awaited: TaskTracker,
    /// The server; all connections end with it.
    pub running: BoxFuture<'static, ()>,
}

/// The entrance by the virtual address, with one server for each time that this master carries it.
#[derive(Debug)]
pub struct Door {
    gate: Gate,
    inside: Mutex<Inside>,
}

#[derive(Debug, Default)]
struct Inside {
    service: Option<Service>,
    /// The leadership is being given away.
    leaving: bool,
}

#[derive(Debug, Clone)]
struct Service {
    awaited: TaskTracker,
    /// The server itself.
    running: TaskTracker,
    closing: CancellationToken,
    /// Ends what is still under way.
    over: CancellationToken,
}

impl Door {
    /// Nobody comes in yet.
    pub fn new(gate: Gate) -> Self {
        Self { gate, inside: Mutex::default() }
    }

    /// Lets clients in, unless the leadership is just being given away.
    ///
    /// # Errors
    /// There is no server.
    pub fn open(&self, serve: &Serve) -> io::Result<()> {
        let mut inside = self.inside.lock();
        let serves = |service: &Service| !service.closing.is_cancelled() && !service.running.is_empty();
        if inside.leaving || inside.service.as_ref().is_some_and(serves) {
            return Ok(());
        }
        let (running, closing, over) = (TaskTracker::new(), CancellationToken::new(), CancellationToken::new());
        let server = serve(self.gate.open()?, closing.clone())?;
        running.spawn(over.clone().run_until_cancelled_owned(server.running));
        running.close();
        inside.service = Some(Service { awaited: server.awaited, running, closing, over });
        Ok(())
    }

    /// Lets nobody in any more, and tells those who are in to go.
    async fn close(&self) -> Option<Service> {
        let service = self.inside.lock().service.clone()?;
        if !service.closing.is_cancelled() {
            // Also when this is given up, because the leadership is back: behind a closed gate it must not be taken for open.
            let _told = service.closing.clone().drop_guard();
            if let Err(error) = self.gate.close() {
                tracing::warn!(%error, "clients that come by the virtual address just now will be refused");
            }
            sleep(HANDSHAKES).await;
        }
        Some(service)
    }

    /// The leadership is lost, and the address goes next: whoever is still in then is put out.
    pub async fn clear(&self) {
        let Some(service) = self.close().await else { return };
        if timeout(AFTER, service.running.wait()).await.is_err() {
            tracing::info!("the virtual address has moved, and some of its clients get no answer");
            service.over.cancel();
            service.running.wait().await;
        }
    }
}

impl Farewell for Door {
    fn begin(&self) -> BoxFuture<'_, ()> {
        async {
            self.inside.lock().leaving = true;
            let Some(service) = self.close().await else { return };
            if timeout(BEFORE, service.awaited.wait()).await.is_err() {
                tracing::info!("some clients of the virtual address did not finish their requests in time");
            }
        }
        .boxed()
    }

    fn end(&self) {
        self.inside.lock().leaving = false;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::net::SocketAddr;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;
    use tokio::sync::Notify;
    use tokio::task::JoinSet;

    /// Answers every connection when it is told to, and says by whom it was served.
    struct Counter {
        answer: Arc<Notify>,
        serve: Serve,
    }

    fn counter() -> Counter {
        let answer = Arc::new(Notify::new());
        let told = answer.clone();
        let served = std::sync::atomic::AtomicU8::new(0);
        let serve: Serve = Arc::new(move |listener, closing| {
            let (told, awaited) = (told.clone(), TaskTracker::new());
            let number = served.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            let tracker = awaited.clone();
            let running = async move {
                let mut connections = JoinSet::new();
                while let Some(Ok((mut stream, _))) = closing.run_until_cancelled(listener.accept()).await {
                    let told = told.clone();
                    connections.spawn(tracker.track_future(async move {
                        told.notified().await;
                        stream.write_all(&[number]).await.unwrap();
                    }));
                }
                tracker.close();
                while connections.join_next().await.is_some() {}
            };
            Ok(Server { awaited, running: running.boxed() })
        });
        Counter { answer, serve }
    }

    fn door() -> (Arc<Door>, SocketAddr) {
        let gate = Gate::listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = gate.open().unwrap().local_addr().unwrap();
        (Arc::new(Door::new(gate)), address)
    }

    async fn answer(mut client: TcpStream) -> Option<u8> {
        client.read_u8().await.ok()
    }

    #[tokio::test]
    async fn answers_under_way_are_finished_before_the_leadership_goes() {
        let (door, address) = door();
        let counter = counter();
        door.open(&counter.serve).unwrap();
        let client = TcpStream::connect(address).await.unwrap();
        let leaving = door.clone();
        let farewell = tokio::spawn(async move { leaving.begin().await });
        while !door.inside.lock().leaving {
            tokio::task::yield_now().await;
        }
        // A renewal of the address does not open it again.
        door.open(&counter.serve).unwrap();
        assert!(!farewell.is_finished());
        counter.answer.notify_one();
        farewell.await.unwrap();
        assert_eq!(answer(client).await, Some(0));
        // Nobody took over: it opens again, for who came meanwhile, too.
        let waiting = tokio::spawn(TcpStream::connect(address));
        tokio::task::yield_now().await;
        door.end();
        door.open(&counter.serve).unwrap();
        counter.answer.notify_one();
        assert_eq!(answer(waiting.await.unwrap().unwrap()).await, Some(1));
    }

    #[tokio::test]
    async fn it_opens_again_when_the_leadership_is_back_before_it_was_closed() {
        let (door, address) = door();
        let counter = counter();
        door.open(&counter.serve).unwrap();
        assert!(door.clear().now_or_never().is_none());
        door.open(&counter.serve).unwrap();
        let client = timeout(Duration::from_secs(5), TcpStream::connect(address)).await.unwrap().unwrap();
        counter.answer.notify_one();
        assert_eq!(answer(client).await, Some(1));
    }

    #[tokio::test(start_paused = true)]
    async fn who_gets_no_answer_in_time_is_put_out() {
        let (door, address) = door();
        let counter = counter();
        door.clear().await;
        door.open(&counter.serve).unwrap();
        let client = TcpStream::connect(address).await.unwrap();
        // Once it has come in.
        while door.inside.lock().service.as_ref().is_some_and(|service| service.awaited.is_empty()) {
            tokio::task::yield_now().await;
        }
        door.clear().await;
        assert_eq!(answer(client).await, None);
    }
}
