//! The dedicated thread that runs Raft.

use crate::member::raise_priority;
use crate::member::watchdog::{self, Liveness};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// A single-threaded runtime on its own thread, so that there are few thread hops and no other component can delay a
/// heartbeat.
pub(crate) struct RaftThread {
    handle: Handle,
    stop: Mutex<Option<(oneshot::Sender<()>, JoinHandle<()>)>>,
}

impl RaftThread {
    /// `set_boost`: see [`crate::StoreConfig::set_thread_priority`].
    pub(crate) fn start(set_boost: fn(i32, bool)) -> io::Result<Self> {
        let liveness = Liveness::new()?;
        // Weak, because the runtime's handles keep this hook after the thread has exited.
        let weak_liveness = Arc::downgrade(&liveness);
        let on_wake = move || {
            if let Some(liveness) = weak_liveness.upgrade() {
                liveness.on_wake(Instant::now());
            }
        };

        let runtime =
            Builder::new_current_thread().enable_all().thread_name("raft").on_thread_unpark(on_wake).build()?;
        let handle = runtime.handle().clone();

        let (stop, stopped) = oneshot::channel::<()>();
        let thread = std::thread::Builder::new().name("raft".into()).spawn(move || {
            raise_priority();
            let this = rustix::thread::gettid().as_raw_nonzero().get();
            // Set the unboosted policy from the start: the thread should wait until others yield, then process what has
            // accumulated.
            set_boost(this, false);
            if let Err(error) = watchdog::spawn_watchdog(this, Arc::downgrade(&liveness), set_boost) {
                tracing::warn!(%error, "failed to start the Raft thread watchdog; a busy machine may cause leader changes");
            }

            runtime.spawn(liveness.refresh_loop());
            // Stops on a message or when the sender is dropped.
            let _ = runtime.block_on(stopped);
            drop(runtime);
        })?;

        Ok(Self { handle, stop: Mutex::new(Some((stop, thread))) })
    }
}

impl crate::rt::TaskThread for RaftThread {
    fn handle(&self) -> &Handle {
        &self.handle
    }

    fn stop(&self) -> Box<dyn FnOnce() + Send> {
        let taken = self.stop.lock().take();
        Box::new(move || {
            let Some((stop, thread)) = taken else { return };
            let _ = stop.send(());
            if thread.join().is_err() {
                tracing::error!("the Raft thread panicked");
            }
        })
    }
}

impl Drop for RaftThread {
    fn drop(&mut self) {
        // Not joined: this may run on that very thread.
        drop(self.stop.lock().take());
    }
}
