//! Runs the independent parts of a step at the same time, so that their waits overlap.

use crate::cluster::Cluster;
use anyhow::{Result, bail};

/// Calls `check` for each item on its own thread. Waits for all of them, and returns the first error in item order.
pub fn concurrently<T: Send>(items: impl IntoIterator<Item = T>, check: impl Fn(T) -> Result<()> + Sync) -> Result<()> {
    let check = &check;
    std::thread::scope(|scope| {
        let handles: Vec<_> = items.into_iter().map(|item| scope.spawn(move || check(item))).collect();
        handles.into_iter().try_for_each(|handle| handle.join().unwrap_or_else(|_| bail!("a check panicked")))
    })
}

/// Runs independent parts of a step concurrently.
pub fn run_concurrently(c: &Cluster, parts: &[fn(&Cluster) -> Result<()>]) -> Result<()> {
    concurrently(parts, |part| part(c))
}
