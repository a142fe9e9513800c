//! The control plane's virtual address goes where the leadership goes.
//!
//! The leader holds it for a short time in the kernel and renews it while a majority confirms the leadership: a leader
//! that is cut off, stopped or dead loses it without doing anything. Old and new leader may both hold it for a moment, so
//! nothing may rest on there being one only.

mod door;
mod gate;
pub mod witness;

pub use door::{Door, Serve, Server};
use futures::FutureExt as _;
pub use gate::Gate;
use raftsman_network::border::VirtualAddress;
use raftsman_network::carry::{Act, Carrier, FRESH, Facts, LIFETIME};
use raftsman_store::border::Store;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// A new leader that answers reads has the address after this, also where processors are scarce.
const TAKE_OVER: Duration = Duration::from_millis(200);

/// Carries the address while this member leads, and serves who comes by it, until `over`; then it is taken away.
pub async fn carry(
    store: Arc<dyn Store>,
    address: Arc<dyn VirtualAddress>,
    door: Arc<Door>,
    serve: Serve,
    over: CancellationToken,
) {
    let epoch = Instant::now();
    let mut leadership = store.leadership();
    let mut carrier = Carrier::default();
    let mut failing = false;
    'look: loop {
        // What was begun before the end may still have taken this member for the leader: one more look takes the address away.
        let last = over.is_cancelled();
        let leading = leadership.borrow_and_update().leading.filter(|_| !last);
        let asked = epoch.elapsed();
        let confirmed = leading.is_some()
            && timeout(FRESH, store.read()).await.is_ok_and(|read| read.is_ok())
            && leadership.borrow().leading == leading;
        let facts = Facts { now: epoch.elapsed(), mine: leading.is_some(), confirmed: confirmed.then_some(asked) };
        let acts = carrier.next(facts);
        for act in acts {
            let done = match act {
                Act::Hold => match door.open(&serve) {
                    Ok(()) => address.hold(LIFETIME).await.map_err(|error| error.to_string()),
                    Err(error) => Err(format!("it cannot be served: {error}")),
                },
                Act::Announce => address.announce().await.map_err(|error| error.to_string()),
                Act::Release => {
                    let mut later = store.leadership();
                    let again = later.wait_for(|now| now.leading.is_some()).map(drop);
                    let left = async {
                        door.clear().await;
                        // From who leads to its end nobody takes over before it is gone.
                        if !(last && store.leadership().borrow().leading.is_some()) {
                            succeeded(&*store).await;
                        }
                    };
                    tokio::select! {
                        biased;
                        () = left => {}
                        () = again, if !last => {
                            carrier.failed(act);
                            continue 'look;
                        }
                    }
                    address.release().await.map_err(|error| error.to_string())
                }
            };
            match done {
                Ok(()) if act == Act::Hold && std::mem::take(&mut failing) => {
                    tracing::info!("the virtual address can be carried again");
                }
                Ok(()) => {}
                Err(error) => {
                    carrier.failed(act);
                    if !std::mem::replace(&mut failing, true) {
                        tracing::warn!(%error, "the virtual address: trying again");
                    }
                    break;
                }
            }
        }
        if last {
            return;
        }
        let wake = carrier.wake(Facts { now: epoch.elapsed(), ..facts });
        let pause = async {
            match wake {
                Some(wake) => sleep(wake).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = pause => {}
            () = over.cancelled() => {}
            changed = leadership.changed() => if changed.is_err() { over.cancel() },
        }
    }
}

/// Until the next leader has the address, or there is none for long: while nobody has it, clients are told that there is no
/// such host, and with two that have it they only wait for the right one.
async fn succeeded(store: &dyn Store) {
    let mut leadership = store.leadership();
    let taken = async {
        let _ = leadership.wait_for(|now| now.leader.is_some() && now.leading.is_none()).await;
        let _ = store.read().await;
        sleep(TAKE_OVER).await;
    };
    let _ = timeout(FRESH, taken).await;
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use raftsman_apiserver::Clients;
    use raftsman_network::border::{NetworkError, TcpConnection};
    use raftsman_store::border::Leadership;
    use raftsman_store::memory::MemoryStore;
    use std::sync::Mutex;

    /// A kernel with one address.
    #[derive(Default)]
    struct Kernel {
        until: Mutex<Option<Instant>>,
        announced: Mutex<u32>,
        broken: Mutex<bool>,
        tickled: Mutex<Vec<u16>>,
    }

    impl Kernel {
        fn has_it(&self) -> bool {
            self.until.lock().unwrap().is_some_and(|until| Instant::now() < until)
        }
    }

    #[async_trait::async_trait]
    impl VirtualAddress for Kernel {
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
            self.tickled.lock().unwrap().extend(connections.iter().map(|one| one.client.port()));
            Ok(())
        }
    }

    fn lead(store: &MemoryStore, leading: bool) {
        let leader = if leading { 1 } else { 2 };
        store.set_leadership(Leadership { term: 3, leader: Some(leader), leading: leading.then_some(3) });
    }

    /// Nobody comes.
    fn door() -> (Arc<Door>, Serve) {
        let serve = |_, closing: CancellationToken| {
            Ok(Server { awaited: Default::default(), running: closing.cancelled_owned().boxed() })
        };
        (Arc::new(Door::new(Gate::listen("127.0.0.1:0".parse().unwrap()).unwrap())), Arc::new(serve))
    }

    #[tokio::test(start_paused = true)]
    async fn it_is_where_the_leader_is_and_goes_with_it() {
        let (store, kernel, over) =
            (Arc::new(MemoryStore::default()), Arc::new(Kernel::default()), CancellationToken::new());
        lead(&store, false);
        let (door, serve) = door();
        let task = tokio::spawn(carry(store.clone(), kernel.clone(), door, serve, over.clone()));
        sleep(Duration::from_secs(5)).await;
        assert!(!kernel.has_it());
        lead(&store, true);
        sleep(Duration::from_millis(10)).await;
        assert!(kernel.has_it(), "at once");
        sleep(Duration::from_secs(60)).await;
        assert!(kernel.has_it(), "renewed");
        assert_eq!(*kernel.announced.lock().unwrap(), 17);
        lead(&store, false);
        sleep(TAKE_OVER - Duration::from_millis(10)).await;
        assert!(kernel.has_it(), "until the next leader has it");
        sleep(Duration::from_millis(20)).await;
        assert!(!kernel.has_it());
        lead(&store, true);
        sleep(Duration::from_millis(10)).await;
        assert!(kernel.has_it());
        let end = Instant::now();
        over.cancel();
        task.await.unwrap();
        assert!(!kernel.has_it(), "released at the end");
        assert!(end.elapsed() < TAKE_OVER, "nobody was to take over");
    }

    #[tokio::test(start_paused = true)]
    async fn it_is_released_also_when_the_end_comes_in_the_middle_of_a_look() {
        let (store, kernel, over) =
            (Arc::new(MemoryStore::default()), Arc::new(Kernel::default()), CancellationToken::new());
        let (door, serve) = door();
        let task = tokio::spawn(carry(store.clone(), kernel.clone(), door, serve, over.clone()));
        sleep(Duration::from_millis(10)).await;
        assert!(kernel.has_it());
        store.hold_reads(true);
        sleep(Duration::from_millis(600)).await;
        lead(&store, false);
        over.cancel();
        store.hold_reads(false);
        task.await.unwrap();
        assert!(!kernel.has_it());
    }

    #[tokio::test(start_paused = true)]
    async fn clients_that_a_former_leader_has_not_seen_off_are_tickled() {
        let (kernel, clients) = (Arc::new(Kernel::default()), Clients::default());
        let led_by = |leader| Leadership { term: 3, leader, leading: None };
        let (leadership, of_2) = (tokio::sync::watch::Sender::new(led_by(Some(2))), clients.clone());
        let witness = witness::Witness {
            me: 1,
            server: "192.0.2.10:6443".parse().unwrap(),
            address: kernel.clone(),
            ask: Arc::new(move |member| witness::lists(&if member == 2 { of_2.clone() } else { Clients::default() })),
            leadership: leadership.subscribe(),
        };
        tokio::spawn(witness.run());
        let [gone, answered, _left] = [1, 2, 3].map(|port| clients.connected(([198, 51, 100, 7], port).into()));
        let a_while = || sleep(Duration::from_secs(10));
        a_while().await;
        drop(gone);
        leadership.send_replace(led_by(None));
        a_while().await;
        assert_eq!(*kernel.tickled.lock().unwrap(), [0; 0], "nobody has the address who could reset them");
        leadership.send_replace(led_by(Some(3)));
        sleep(door::AFTER).await;
        drop(answered);
        a_while().await;
        assert_eq!(*kernel.tickled.lock().unwrap(), [3]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_kernel_that_refuses_is_asked_again() {
        let (store, kernel) = (Arc::new(MemoryStore::default()), Arc::new(Kernel::default()));
        *kernel.broken.lock().unwrap() = true;
        let (door, serve) = door();
        let task = tokio::spawn(carry(store, kernel.clone(), door, serve, CancellationToken::new()));
        sleep(Duration::from_secs(3)).await;
        *kernel.broken.lock().unwrap() = false;
        sleep(Duration::from_millis(600)).await;
        assert!(kernel.has_it());
        task.abort();
    }
}
