//! The control plane's virtual IP (VIP), which follows the Raft leader.
//!
//! The leader assigns the address with a short lifetime and renews it while a majority confirms its leadership, so a
//! partitioned, stopped or dead leader loses it without doing anything. The old and the new leader may both hold it
//! briefly; nothing may rely on there being a single holder.

pub mod conn_sync;
mod gate;
mod listener;

use futures::FutureExt as _;
pub use gate::SynGate;
pub use listener::{ServeFn, Server, VipListener};
use raftsman_network::announcer::{ADDRESS_TTL, Announcer, CONFIRMATION_TTL, Ownership, VipAction};
use raftsman_network::interface::{NetworkError, VirtualAddress};
use raftsman_state::store::Store;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Time for a new leader that serves reads to take the address, even when CPU is scarce.
const TAKEOVER_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
enum VipError {
    #[error("failed to start the server: {0}")]
    Server(#[source] io::Error),
    #[error(transparent)]
    Address(#[from] NetworkError),
}

/// Holds the VIP and serves its clients while this member leads. Releases the address on `shutdown`.
pub async fn hold_while_leader(
    store: Arc<dyn Store>,
    address: Arc<dyn VirtualAddress>,
    listener: Arc<VipListener>,
    serve: ServeFn,
    shutdown: CancellationToken,
) {
    let epoch = Instant::now();
    let mut leadership = store.leadership();
    let mut announcer = Announcer::default();
    let mut failing = false;

    'look: loop {
        // An iteration that began before shutdown may still have seen this member as leader; one more iteration
        // releases the address.
        let is_last = shutdown.is_cancelled();
        let leading = leadership.borrow_and_update().leading.filter(|_| !is_last);

        let requested_at = epoch.elapsed();
        let confirmed = leading.is_some()
            && timeout(CONFIRMATION_TTL, store.read()).await.is_ok_and(|read| read.is_ok())
            && leadership.borrow().leading == leading;
        let ownership = Ownership {
            now: epoch.elapsed(),
            is_owner: leading.is_some(),
            confirmed_at: confirmed.then_some(requested_at),
        };

        let actions = announcer.next(ownership);
        for action in actions {
            let result = match action {
                VipAction::Hold => hold(&*address, &listener, &serve).await,
                VipAction::Announce => address.announce().await.map_err(VipError::from),
                VipAction::Release => {
                    if drain(&*store, &listener, is_last).await == Drain::Reelected {
                        announcer.on_failure(action);
                        continue 'look;
                    }

                    address.release().await.map_err(VipError::from)
                }
            };

            match result {
                Ok(()) if action == VipAction::Hold && std::mem::take(&mut failing) => {
                    tracing::info!("the virtual address is held again");
                }
                Ok(()) => {}
                Err(error) => {
                    announcer.on_failure(action);
                    if !std::mem::replace(&mut failing, true) {
                        tracing::warn!(%error, "failed to update the virtual address; retrying");
                    }
                    break;
                }
            }
        }

        if is_last {
            return;
        }

        let wake = announcer.next_wakeup(Ownership { now: epoch.elapsed(), ..ownership });
        tokio::select! {
            () = sleep_or_wait_forever(wake) => {}
            () = shutdown.cancelled() => {}
            changed = leadership.changed() => if changed.is_err() { shutdown.cancel() },
        }
    }
}

async fn hold(address: &dyn VirtualAddress, listener: &VipListener, serve: &ServeFn) -> Result<(), VipError> {
    listener.open(serve).map_err(VipError::Server)?;
    Ok(address.hold(ADDRESS_TTL).await?)
}

#[derive(PartialEq, Eq)]
enum Drain {
    /// The address may be released.
    Finished,
    /// This member leads again, and keeps the address.
    Reelected,
}

/// Drains the clients, and waits for the next holder.
async fn drain(store: &dyn Store, listener: &VipListener, is_shutting_down: bool) -> Drain {
    let mut leadership = store.leadership();
    let reelected = leadership.wait_for(|now| now.leading.is_some()).map(drop);

    let drained = async {
        listener.drain().await;
        // If this member still leads at shutdown, there is no successor to wait for.
        if !(is_shutting_down && store.leadership().borrow().leading.is_some()) {
            wait_for_successor(store).await;
        }
    };

    tokio::select! {
        biased;
        () = drained => Drain::Finished,
        () = reelected, if !is_shutting_down => Drain::Reelected,
    }
}

async fn sleep_or_wait_forever(duration: Option<Duration>) {
    match duration {
        Some(duration) => sleep(duration).await,
        None => std::future::pending().await,
    }
}

/// Waits, with a timeout, until the next leader has the address. With no holder, clients get "host unreachable"; with
/// two holders they merely wait for the right one.
async fn wait_for_successor(store: &dyn Store) {
    let mut leadership = store.leadership();
    let takeover = async {
        let _ = leadership.wait_for(|now| now.leader.is_some() && now.leading.is_none()).await;
        let _ = store.read().await;
        sleep(TAKEOVER_DELAY).await;
    };
    let _ = timeout(CONFIRMATION_TTL, takeover).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_apiserver::ConnectedClients;
    use raftsman_network::interface::TcpConnection;
    use raftsman_state::memory::MemoryStore;
    use raftsman_state::store::Leadership;
    use std::sync::Mutex;

    /// A kernel with one address.
    #[derive(Default)]
    struct FakeKernel {
        until: Mutex<Option<Instant>>,
        announced: Mutex<u32>,
        broken: Mutex<bool>,
        tickled: Mutex<Vec<u16>>,
    }

    impl FakeKernel {
        fn has_address(&self) -> bool {
            self.until.lock().unwrap().is_some_and(|until| Instant::now() < until)
        }
    }

    #[async_trait::async_trait]
    impl VirtualAddress for FakeKernel {
        async fn hold(&self, lifetime: Duration) -> Result<(), NetworkError> {
            if *self.broken.lock().unwrap() {
                return Err(NetworkError::Invalid("broken".to_owned()));
            }
            *self.until.lock().unwrap() = Some(Instant::now() + lifetime);
            Ok(())
        }

        async fn announce(&self) -> Result<(), NetworkError> {
            *self.announced.lock().unwrap() += 1;
            Ok(())
        }

        async fn release(&self) -> Result<(), NetworkError> {
            *self.until.lock().unwrap() = None;
            Ok(())
        }

        async fn tickle(&self, connections: Vec<TcpConnection>) -> Result<(), NetworkError> {
            self.tickled.lock().unwrap().extend(connections.iter().map(|connection| connection.client.port()));
            Ok(())
        }
    }

    fn lead(store: &MemoryStore, leading: bool) {
        let leader = if leading { 1 } else { 2 };
        store.set_leadership(Leadership { term: 3, leader: Some(leader), leading: leading.then_some(3) });
    }

    /// A listener whose server accepts no connections.
    fn idle_listener() -> (Arc<VipListener>, ServeFn) {
        let serve = |_, closing: CancellationToken| {
            Ok(Server { connections: Default::default(), running: closing.cancelled_owned().boxed() })
        };
        (Arc::new(VipListener::new(SynGate::listen("127.0.0.1:0".parse().unwrap()).unwrap())), Arc::new(serve))
    }

    #[tokio::test(start_paused = true)]
    async fn address_follows_leadership() {
        let store = Arc::new(MemoryStore::default());
        let kernel = Arc::new(FakeKernel::default());
        let shutdown = CancellationToken::new();
        lead(&store, false);
        let (listener, serve) = idle_listener();
        let task = tokio::spawn(hold_while_leader(store.clone(), kernel.clone(), listener, serve, shutdown.clone()));

        sleep(Duration::from_secs(5)).await;
        assert!(!kernel.has_address());

        lead(&store, true);
        sleep(Duration::from_millis(10)).await;
        assert!(kernel.has_address(), "at once");
        sleep(Duration::from_secs(60)).await;
        assert!(kernel.has_address(), "renewed");
        assert_eq!(*kernel.announced.lock().unwrap(), 17);

        lead(&store, false);
        sleep(TAKEOVER_DELAY - Duration::from_millis(10)).await;
        assert!(kernel.has_address(), "until the next leader has it");
        sleep(Duration::from_millis(20)).await;
        assert!(!kernel.has_address());

        lead(&store, true);
        sleep(Duration::from_millis(10)).await;
        assert!(kernel.has_address());

        let end = Instant::now();
        shutdown.cancel();
        task.await.unwrap();
        assert!(!kernel.has_address(), "released at the end");
        assert!(end.elapsed() < TAKEOVER_DELAY, "there was no successor to wait for");
    }

    #[tokio::test(start_paused = true)]
    async fn address_is_released_on_shutdown_during_confirmation() {
        let store = Arc::new(MemoryStore::default());
        let kernel = Arc::new(FakeKernel::default());
        let shutdown = CancellationToken::new();
        let (listener, serve) = idle_listener();
        let task = tokio::spawn(hold_while_leader(store.clone(), kernel.clone(), listener, serve, shutdown.clone()));

        sleep(Duration::from_millis(10)).await;
        assert!(kernel.has_address());

        store.block_reads(true);
        sleep(Duration::from_millis(600)).await;
        lead(&store, false);
        shutdown.cancel();
        store.block_reads(false);
        task.await.unwrap();
        assert!(!kernel.has_address());
    }

    #[tokio::test(start_paused = true)]
    async fn tickles_clients_left_by_former_leader() {
        let kernel = Arc::new(FakeKernel::default());
        let clients = ConnectedClients::default();
        let led_by = |leader| Leadership { term: 3, leader, leading: None };
        let leadership = tokio::sync::watch::Sender::new(led_by(Some(2)));

        let clients_of_2 = clients.clone();
        let witness = conn_sync::ClientTracker {
            member_id: 1,
            server: "192.0.2.10:6443".parse().unwrap(),
            address: kernel.clone(),
            watch_member: Arc::new(move |member| {
                conn_sync::local_clients(&if member == 2 { clients_of_2.clone() } else { ConnectedClients::default() })
            }),
            leadership: leadership.subscribe(),
        };
        tokio::spawn(witness.run());

        let [gone, drained, _left] = [1, 2, 3].map(|port| clients.register(([198, 51, 100, 7], port).into()));
        let settle = || sleep(Duration::from_secs(10));
        settle().await;

        drop(gone);
        leadership.send_replace(led_by(None));
        settle().await;
        assert_eq!(*kernel.tickled.lock().unwrap(), [0; 0], "no master holds the address to reset them");

        leadership.send_replace(led_by(Some(3)));
        sleep(listener::RELEASE_DRAIN_TIMEOUT).await;
        drop(drained);
        settle().await;
        assert_eq!(*kernel.tickled.lock().unwrap(), [3]);
    }

    #[tokio::test(start_paused = true)]
    async fn retries_after_kernel_error() {
        let store = Arc::new(MemoryStore::default());
        let kernel = Arc::new(FakeKernel::default());
        *kernel.broken.lock().unwrap() = true;
        let (listener, serve) = idle_listener();
        let task = tokio::spawn(hold_while_leader(store, kernel.clone(), listener, serve, CancellationToken::new()));
        sleep(Duration::from_secs(3)).await;
        *kernel.broken.lock().unwrap() = false;
        sleep(Duration::from_millis(600)).await;
        assert!(kernel.has_address());
        task.abort();
    }
}
