//! Refreshes each driver's volume limit for this node, as often as its CSIDriver's `nodeAllocatableUpdatePeriodSeconds`
//! says.

use super::driver::Driver;
use super::drivers::CsiDrivers;
use parking_lot::RwLock;
use raftsman_node_objects::cache::ObjectCache;
use std::sync::Arc;
use std::time::Duration;

fn period(driver: &Driver, cache: &RwLock<ObjectCache>) -> Option<Duration> {
    let seconds = cache.read().driver(&driver.name)?.spec.node_allocatable_update_period_seconds?;
    u64::try_from(seconds).ok().filter(|seconds| *seconds > 0).map(Duration::from_secs)
}

impl CsiDrivers {
    /// Queries the drivers that are due. Returns the time until the next one is, if any has an update period.
    pub async fn refresh_volume_limits(&self, cache: &RwLock<ObjectCache>) -> Option<Duration> {
        let drivers: Vec<Arc<Driver>> = self.all();
        let mut next: Option<Duration> = None;

        for driver in drivers {
            let Some(period) = period(&driver, cache) else { continue };
            let remaining = period.saturating_sub(driver.refreshed_at.elapsed());
            if remaining.is_zero() {
                // On failure, keep the old limit until the next period.
                let max_volumes = driver.fetch_max_volumes().await.unwrap_or(driver.max_volumes);
                self.set_max_volumes(&driver, max_volumes);
            }

            let remaining = if remaining.is_zero() { period } else { remaining };
            next = Some(next.map_or(remaining, |next| next.min(remaining)));
        }

        next
    }
}
