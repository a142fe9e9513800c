//! Turns SIGINT and SIGTERM into a flag, so that a run can end early and still remove its faults, cluster and mounts.

use anyhow::{Result, ensure};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

static INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Returns the flag that a signal sets. It listens on a thread of its own, so the caller needs no runtime.
pub fn install() -> Result<Arc<AtomicBool>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut interrupt, mut terminate) = {
        let _context = runtime.enter();
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
    };

    std::thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        });
        INTERRUPTED.store(true, Ordering::Relaxed);
        eprintln!("interrupted: cleaning up before exiting");
    });

    Ok(Arc::clone(&*INTERRUPTED))
}

/// Fails once a signal has arrived.
pub fn check() -> Result<()> {
    ensure!(!INTERRUPTED.load(Ordering::Relaxed), "interrupted");
    Ok(())
}

/// Fails as soon as a signal arrives.
pub fn sleep(duration: Duration) -> Result<()> {
    let start = Instant::now();

    while let Some(remaining) = duration.checked_sub(start.elapsed()) {
        check()?;
        std::thread::sleep(remaining.min(CHECK_INTERVAL));
    }
    Ok(())
}
