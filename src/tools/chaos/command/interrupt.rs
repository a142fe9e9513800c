//! Termination signals, which end a run early but only after its faults are reverted.

use raftsman_util::task;
use std::io::Write;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

pub struct Interrupt(watch::Receiver<bool>);

impl Interrupt {
    pub fn install() -> std::io::Result<Self> {
        let (sender, receiver) = watch::channel(false);

        // CI systems cancel a job with SIGTERM, and a closed terminal sends SIGHUP.
        for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
            let mut signals = signal(kind)?;
            let sender = sender.clone();
            task::spawn(async move {
                while signals.recv().await.is_some() {
                    sender.send_replace(true);
                    // Standard error may be gone with the terminal.
                    let _ = writeln!(std::io::stderr(), "interrupted: undoing the current fault first");
                }
            });
        }

        Ok(Self(receiver))
    }

    pub fn is_set(&self) -> bool {
        *self.0.borrow()
    }

    /// Returns `None` if the run is interrupted before the work ends.
    pub async fn or_cancel<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut receiver = self.0.clone();
        tokio::select! {
            biased;
            _ = receiver.wait_for(|interrupted| *interrupted) => None,
            output = work => Some(output),
        }
    }
}
